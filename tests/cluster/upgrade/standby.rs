//! A standby through an upgrade, and one that the follower of release 0.5 has copied key by key.

use std::process::{Child, Stdio};

use rivermark_types::versions;
use tempfile::NamedTempFile;

use super::archive::command_of;
use super::*;
use crate::backup::operator::{Operator, ends};

const QUEUE: [&str; 2] =
    ["XGROUP CREATE jobs g 0 MKSTREAM", "XGROUP SETPOLICY jobs g ACKWAIT 3600000 DEADLETTER dead"];

const NOT_ONE_INSTANT: &str = "not one instant";

/// A follower and its output. It is killed when it is dropped.
struct Follower(Child, NamedTempFile);

impl Follower {
    fn spawn(program: &Path, source: &Cluster, target: &Cluster, options: &[&str]) -> Self {
        let output = NamedTempFile::new().expect("a temporary file");
        let writer = || output.as_file().try_clone().expect("a second handle");
        let [from, to] = [source, target].map(|it| format!("127.0.0.1:{}", it.port(0)));
        let mut command = Command::new(program);
        command.args(["import", &from, "--to", &to, "--standby"]).args(options);
        let child = command.stdin(Stdio::null()).stdout(writer()).stderr(writer()).spawn();
        Self(child.expect("the program starts"), output)
    }

    /// Starts a follower, and waits for its first copy.
    fn start(program: &Path, source: &Cluster, target: &Cluster) -> Self {
        let follower = Self::spawn(program, source, target, &[]);
        target.wait_until("the copy is complete", |_| follower.printed().contains("The copy is complete"));
        follower
    }

    /// Runs this build's follower until it exits with a status, and returns its output.
    fn run(source: &Cluster, target: &Cluster, options: &[&str], status: i32) -> String {
        let mut follower = Self::spawn(&binary(), source, target, options);
        target.wait_until("the follower has exited", |_| follower.0.try_wait().expect("a status").is_some());
        assert_eq!(follower.0.wait().expect("a status").code(), Some(status));
        follower.printed()
    }

    fn printed(&self) -> String {
        fs::read_to_string(self.1.path()).expect("the output")
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        println!("{}", self.printed());
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn ask(cluster: &Cluster, line: &str) -> Reply {
    keys::run(&mut cluster.connect(0), line)
}

fn role_field(standby: &Cluster, name: &str) -> Reply {
    let info = ask(standby, "XSTANDBY INFO");
    let pair = info.items().as_chunks().0.iter().find(|[key, _]| key.text().as_deref() == Some(name));
    pair.map_or(Reply::Integer(0), |[_, value]| value.clone())
}

fn has_point(standby: &Cluster) -> bool {
    role_field(standby, "point") != Reply::Integer(0)
}

/// Makes one job a dead letter and leaves another pending, and waits until the standby has both. It must stay complete meanwhile.
fn work_and_catch_up(source: &Cluster, standby: &Cluster) {
    let id = ask(source, "XADD jobs * n failing").text().expect("an id");
    let failure = format!("XNACK jobs g FATAL IDS 1 {id}");
    for line in ["XADD jobs * n pending", "XREADGROUP GROUP g ann STREAMS jobs >", &failure, "RPUSH list x"] {
        ok(&mut source.connect(0), line);
    }
    standby.wait_until("the standby has the work", |_| {
        assert!(!role_field(standby, "complete-at").is_null(), "the standby cannot be promoted");
        has_same_work(source, standby)
    });
}

fn has_same_work(source: &Cluster, standby: &Cluster) -> bool {
    let reads = ["XRANGE jobs - +", "XPENDING jobs g", "XRANGE dead - +", "LLEN list"];
    reads.iter().all(|line| ask(source, line) == ask(standby, line))
}

fn upgrade(cluster: &mut Cluster) {
    cluster.use_build(&binary());
    cluster.signal(0, Signal::TERM);
    cluster.restart(0);
    cluster.wait_until("the upgrade is finished", |it| it.operate(&["finish-upgrade"]).status.success());
}

fn promote(standby: &Cluster) -> String {
    let address = format!("127.0.0.1:{}", standby.http_port(0));
    let output =
        Command::new(binary()).args(["promote", "--address", &address]).output().expect("the program runs");
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    expect_success(&output)
}

/// Promotes the standby, and checks that it has the source's work and goes on with it. Returns what `promote` has printed.
fn promote_and_work(source: &Cluster, standby: &Cluster) -> String {
    let printed = promote(standby);
    assert!(has_same_work(source, standby));
    let Reply::Integer(before) = ask(standby, "XLEN dead") else { panic!("no length") };
    let id = ask(standby, "XADD jobs * n failing").text().expect("an id");
    ok(&mut standby.connect(0), "XREADGROUP GROUP g ann STREAMS jobs >");
    ok(&mut standby.connect(0), &format!("XNACK jobs g FATAL IDS 1 {id}"));
    standby.wait_until("the queue has resumed", |it| ask(it, "XLEN dead") == Reply::Integer(before + 1));
    printed
}

fn start_sites(build: &Path) -> [Cluster; 2] {
    let sites = [2, 1].map(|shards| Cluster::start_build(build, 1, shards));
    for line in QUEUE {
        ok(&mut sites[0].connect(0), line);
    }
    sites
}

fn copies_by_key(release: &Release) -> bool {
    release.protocol_version == versions::STANDBY
}

/// Starts two sites of this build, and lets an old follower copy some work.
fn sites_copied_by(old: &Path) -> [Cluster; 2] {
    let [source, standby] = start_sites(&binary());
    let _follower = Follower::start(old, &source, &standby);
    work_and_catch_up(&source, &standby);
    assert!(!has_point(&standby));
    [source, standby]
}

fn assert_has_one_instant(source: &Cluster, standby: &Cluster) {
    assert!(has_point(standby));
    standby.wait_until("the status has no warning", |it| !it.status(0).to_string().contains(NOT_ONE_INSTANT));
    assert_eq!(standby.status(0)["standby"]["is_copied_by_key"], false);
    let printed = promote_and_work(source, standby);
    assert!(!printed.contains(NOT_ONE_INSTANT), "{printed}");
}

#[test]
fn a_standby_stays_complete_through_the_upgrade_of_both_sites_and_its_follower() {
    for_builds(is_previous, |old| {
        let [mut source, mut standby] = start_sites(old);
        let follower = Follower::start(old, &source, &standby);
        work_and_catch_up(&source, &standby);
        upgrade(&mut standby);
        work_and_catch_up(&source, &standby);
        drop(follower);
        let _follower = Follower::start(&binary(), &source, &standby);
        work_and_catch_up(&source, &standby);
        upgrade(&mut source);
        work_and_catch_up(&source, &standby);
        assert_has_one_instant(&source, &standby);
    });
}

#[test]
fn a_follower_with_another_selection_warns_that_the_copy_becomes_incomplete() {
    const WARNING: &str = "cannot be promoted until";
    let [source, standby] = start_sites(&binary());
    for (options, warns) in [(&[][..], false), (&[], false), (&["--exclude", "cache:*"], true)] {
        let follower = Follower::spawn(&binary(), &source, &standby, options);
        standby.wait_until("the copy is complete", |_| follower.printed().contains("The copy is complete"));
        assert_eq!(follower.printed().contains(WARNING), warns, "{options:?}");
    }
}

#[test]
fn a_source_of_the_previous_release_fails_over_and_back() {
    for_builds(is_previous, |old| {
        let [source, mut standby] = start_sites(old);
        upgrade(&mut standby);
        let follower = Follower::start(&binary(), &source, &standby);
        work_and_catch_up(&source, &standby);
        drop(follower);
        assert_has_one_instant(&source, &standby);

        ok(&mut source.connect(0), "XADD unseen 1 n 1");
        let saved = source.data().with_extension("saved").display().to_string();
        Follower::run(&standby, &source, &["--resync", "--save", &saved], 0);
        assert!(fs::read_to_string(saved).expect("the file exists").contains("unseen"));
        assert!(has_same_work(&standby, &source));
        assert_eq!(ask(&source, "EXISTS unseen"), Reply::Integer(0));
    });
}

#[test]
fn the_status_and_each_promotion_say_that_a_copy_made_key_by_key_is_not_one_instant() {
    for_builds(copies_by_key, |old| {
        let [source, standby] = sites_copied_by(old);
        let printed = String::from_utf8_lossy(&standby.operate(&["status"]).stdout).into_owned();
        assert!(
            printed.contains(NOT_ONE_INSTANT) && printed.contains("follower of this release"),
            "{printed}"
        );
        let status = standby.status(0);
        assert_eq!(status["standby"]["is_copied_by_key"], true);
        assert!(status["findings"].to_string().contains("standby-not-one-instant"), "{status}");
        assert!(standby.doctor(0).expect("a report").to_string().contains(NOT_ONE_INSTANT));
        for printed in [promote_and_work(&source, &standby), promote(&standby)] {
            assert!(printed.contains(NOT_ONE_INSTANT), "{printed}");
        }
    });
}

#[test]
fn a_copy_made_key_by_key_stays_complete_while_the_follower_switches_to_points() {
    for_builds(copies_by_key, |old| {
        let [source, standby] = sites_copied_by(old);
        let _follower = Follower::spawn(&binary(), &source, &standby, &[]);
        standby.wait_until("the follower has switched", |it| {
            assert!(!role_field(it, "complete-at").is_null(), "the standby cannot be promoted");
            has_point(it)
        });
        work_and_catch_up(&source, &standby);
        assert_has_one_instant(&source, &standby);
    });
}

#[test]
fn without_room_for_its_first_point_the_follower_stops_and_leaves_the_old_copy() {
    for_builds(copies_by_key, |old| {
        let [source, standby] = sites_copied_by(old);
        let complete_at = role_field(&standby, "complete-at");
        ok(&mut source.connect(0), "SET later 1");
        ok(&mut standby.connect(0), "CONFIG SET maxmemory 1");
        // Status 1 keeps systemd from starting it again.
        let printed = Follower::run(&source, &standby, &[], 1);
        assert!(printed.contains("maxmemory") && printed.contains("--resync"), "{printed}");
        standby.wait_until("the status names the remedy", |it| {
            it.status(0)["findings"].to_string().contains("--resync")
        });
        assert_eq!(role_field(&standby, "complete-at"), complete_at);
        ok(&mut standby.connect(0), "CONFIG SET maxmemory 0");
        assert!(promote_and_work(&source, &standby).contains(NOT_ONE_INSTANT));
        assert_eq!(ask(&standby, "EXISTS later"), Reply::Integer(0));
    });
}

#[test]
fn a_resync_switches_to_points_without_room_for_a_second_copy() {
    const VALUES: usize = 40;
    const VALUE_BYTES: usize = 200_000;
    for_builds(copies_by_key, |old| {
        let [source, standby] = sites_copied_by(old);
        let write_all = |letter: &str| {
            for n in 0..VALUES {
                ok(&mut source.connect(0), &format!("SET large:{n} {}", letter.repeat(VALUE_BYTES)));
            }
        };
        write_all("a");
        drop(Follower::start(old, &source, &standby));
        write_all("b");
        let maxmemory = VALUES * VALUE_BYTES * 5 / 4;
        ok(&mut standby.connect(0), &format!("CONFIG SET maxmemory {maxmemory}"));
        assert!(Follower::run(&source, &standby, &[], 1).contains("--resync"));

        let saved = standby.data().with_extension("saved").display().to_string();
        Follower::run(&source, &standby, &["--resync", "--save", &saved], 0);
        assert_eq!(ask(&standby, "GETRANGE large:7 0 0").text().as_deref(), Some("b"));
        assert_has_one_instant(&source, &standby);
    });
}

#[test]
fn a_resync_fits_although_a_stream_that_has_grown_comes_before_one_that_was_trimmed() {
    const ENTRIES: usize = 80;
    const ENTRY_BYTES: usize = 100_000;
    for_builds(copies_by_key, |old| {
        let [source, standby] = sites_copied_by(old);
        let fill = |key: &str| {
            for _ in 0..ENTRIES {
                ok(&mut source.connect(0), &format!("XADD {key} * n {}", "x".repeat(ENTRY_BYTES)));
            }
        };
        // Both keys belong to the source's first shard, and `b` has the lower slot.
        ok(&mut source.connect(0), "XGROUP CREATE b g 0 MKSTREAM");
        fill("c");
        drop(Follower::start(old, &source, &standby));
        ok(&mut source.connect(0), "XTRIM c MAXLEN 0");
        fill("b");
        let maxmemory = ENTRIES * ENTRY_BYTES * 9 / 8;
        ok(&mut standby.connect(0), &format!("CONFIG SET maxmemory {maxmemory}"));

        let saved = standby.data().with_extension("saved").display().to_string();
        let printed = Follower::run(&source, &standby, &["--resync", "--save", &saved], 0);
        assert!(printed.contains("starts over"), "{printed}");
        assert_eq!(ask(&standby, "XLEN b"), Reply::Integer(ENTRIES as i64));
        assert_eq!(ask(&standby, "XLEN c"), Reply::Integer(0));
        assert_has_one_instant(&source, &standby);
    });
}

#[test]
fn the_follower_refuses_a_site_without_points_and_names_the_fix() {
    for_builds(copies_by_key, |old| {
        let [old_site, new_site] = [old, &binary()].map(|build| Cluster::start_build(build, 1, 1));
        for (source, target, side) in [(&old_site, &new_site, "source"), (&new_site, &old_site, "target")] {
            let printed = Follower::run(source, target, &[], 2);
            let culprit = format!("the {side} 127.0.0.1:{}", old_site.port(0));
            assert!(printed.contains(&culprit) && printed.contains("finish-upgrade"), "{printed}");
            assert_eq!(role_field(target, "role").text().as_deref(), Some("primary"));
        }
    });
}

#[test]
fn a_backup_of_a_standby_is_one_instant_once_its_nodes_are_upgraded() {
    let is_0_6_0 = |release: &Release| release.protocol_version == versions::POINTS;
    for_builds(is_0_6_0, |old| {
        let source = Cluster::start_build(old, 1, 1);
        let mut standby = Cluster::start_build(old, 1, 2);
        let operator = Operator::new();
        ask(&source, "XADD jobs * n 1");
        let _follower = Follower::start(old, &source, &standby);
        operator.fails(&standby, "backup file", "a node runs release 0.6.0");
        operator.succeeds(&standby, "backup --partial file", "not one instant");

        standby.use_build(&binary());
        standby.signal(0, Signal::TERM);
        standby.restart(0);
        standby.wait_for_service(0);
        operator.succeeds(&standby, "backup new --wait-seconds 30", "the backup is its source as of");
        ends(&mut command_of(old, &operator, &standby, "backup old"), 0, "1 stream with 1 entry");
    });
}
