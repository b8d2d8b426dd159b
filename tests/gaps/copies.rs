//! `rivermark backup`, `restore` and `promote`, of clusters that may not have all their data.

use rand::RngExt;
use rivermark_output::gaps::Gap;
use rivermark_tests::Cluster;

use super::contents::{Contents, add_key, contents, differences};
use super::{Judge, Run};
use crate::backup::operator::{Operator, set_maxmemory};
use crate::import::client::Client;
use crate::import::program::import;

pub const KINDS: &[Gap] = &[Gap::Shards, Gap::UnfinishedRestore, Gap::IncompleteCopy];
const RANDOM_CASES: usize = 2;

struct Sites {
    judge: Judge,
    operator: Operator,
    /// What every copy should have.
    original: Contents,
    /// Backups are restored here, to see what they have.
    scratch: Cluster,
}

#[test]
fn a_backup_a_restore_and_a_promotion_succeed_only_if_they_have_all_keys() {
    let source = Cluster::start(1, 2);
    let mut judge = Judge::new(KINDS);
    let mut client = Client::open(source.port(0));
    for number in 0..40 {
        add_key(&mut client, &format!("key:{number}"), judge.random.random(), &mut judge.random);
    }
    client.run_all((1..=12).map(|id| format!("XADD large {id} text {}", "x".repeat(1 << 19))));
    let original = contents(&mut client);
    let mut sites = Sites { judge, operator: Operator::new(), original, scratch: Cluster::start(1, 3) };
    sites.back_up_and_restore(&source, "whole");

    let restored = Cluster::start(1, 1);
    set_maxmemory(&restored, "2mb");
    sites.operator.fails(&restored, "restore whole", "maxmemory");
    set_maxmemory(&restored, "0");
    sites.back_up_and_restore(&restored, "unfinished");
    sites.operator.succeeds(&restored, "restore whole", "");
    sites.back_up_and_restore(&restored, "finished");

    for case in 0..=RANDOM_CASES {
        let standby = Cluster::start(1, 1);
        let mut target = Client::open(standby.port(0));
        if case == 0 {
            target.run("XSTANDBY FOLLOW 7 0 east:6379 id * v1");
        } else {
            let mut follower = import(&client, &target, "--standby");
            follower.prints("The copy is complete");
        }
        sites.back_up_and_restore(&standby, &format!("standby-{case}"));
        let is_incomplete = !sites.missing_in(&standby).is_empty();
        // A script may repeat a forced promotion without the flag.
        if sites.judge.random.random() || is_incomplete {
            sites.operator.succeeds(&standby, "promote --force", "");
        } else {
            sites.judge.interrupt(&mut sites.operator.command(&standby, "promote"), 200);
        }
        let run = Run::of(&mut sites.operator.command(&standby, "promote"));
        sites.judge.check(&run, &sites.missing_in(&standby));
        if run.code == 0 {
            target.run("RENAME large large:rivermark-swap");
            let run = Run::of(&mut sites.operator.command(&standby, "promote"));
            sites.judge.check(&run, &sites.missing_in(&standby));
        }
    }
    sites.judge.finish();
}

impl Sites {
    fn missing_in(&self, cluster: &Cluster) -> Vec<String> {
        differences(&self.original, &contents(&mut Client::open(cluster.port(0))))
    }

    fn back_up_and_restore(&mut self, cluster: &Cluster, file: &str) {
        let line = format!("backup {file} --replace");
        self.judge.interrupt(&mut self.operator.command(cluster, &line), 300);
        let backup = Run::of(&mut self.operator.command(cluster, &line));
        if backup.code != 0 {
            self.operator.succeeds(cluster, &format!("{line} --partial"), "");
        }
        let verify = Run::of(&mut self.operator.command(cluster, &format!("backup --verify {file}")));
        Client::open(self.scratch.port(0)).run("FLUSHALL");
        let line = format!("restore {file} --skip-existing");
        self.judge.interrupt(&mut self.operator.command(&self.scratch, &line), 300);
        let restore = Run::of(&mut self.operator.command(&self.scratch, &line));
        let missing = self.missing_in(&self.scratch);
        for run in [backup, verify, restore] {
            self.judge.check(&run, &missing);
        }
        self.operator.succeeds(&self.scratch, &format!("{line} --accept shards,unfinished-restore"), "");
    }
}
