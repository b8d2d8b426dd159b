//! A standby through the upgrade from release 0.5, whose follower copies key by key.

use std::process::{Child, Stdio};
use std::time::SystemTime;

use tempfile::NamedTempFile;

use super::*;

const QUEUE: [&str; 2] =
    ["XGROUP CREATE jobs g 0 MKSTREAM", "XGROUP SETPOLICY jobs g ACKWAIT 3600000 DEADLETTER dead"];

/// Killed when it is dropped.
struct Follower(Child, NamedTempFile);

impl Follower {
    fn start(program: &Path, source: &Cluster, target: &Cluster, options: &[&str]) -> Self {
        let output = NamedTempFile::new().expect("a temporary file");
        let writer = || output.as_file().try_clone().expect("a second handle");
        let [from, to] = [source, target].map(|it| format!("127.0.0.1:{}", it.port(0)));
        let mut command = Command::new(program);
        command.args(["import", &from, "--to", &to, "--standby"]).args(options);
        let child = command.stdin(Stdio::null()).stdout(writer()).stderr(writer()).spawn();
        let follower = Self(child.expect("the program starts"), output);
        target.wait_until("the copy is complete", |_| follower.printed().contains("The copy is complete"));
        follower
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
    let pair = info.items().chunks_exact(2).find(|pair| pair[0].text().as_deref() == Some(name));
    pair.map_or(Reply::Integer(0), |pair| pair[1].clone())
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

fn promote_and_work(source: &Cluster, standby: &Cluster) {
    ok(&mut standby.connect(0), "XSTANDBY PROMOTE");
    assert!(has_same_work(source, standby));
    let Reply::Integer(before) = ask(standby, "XLEN dead") else { panic!("no length") };
    let id = ask(standby, "XADD jobs * n failing").text().expect("an id");
    ok(&mut standby.connect(0), "XREADGROUP GROUP g ann STREAMS jobs >");
    ok(&mut standby.connect(0), &format!("XNACK jobs g FATAL IDS 1 {id}"));
    standby.wait_until("the queue has resumed", |it| ask(it, "XLEN dead") == Reply::Integer(before + 1));
}

fn start_sites(old: &Path) -> [Cluster; 2] {
    let sites = [2, 1].map(|shards| Cluster::start_build(old, 1, shards));
    for line in QUEUE {
        ok(&mut sites[0].connect(0), line);
    }
    sites
}

#[test]
fn a_standby_stays_complete_through_the_upgrade_and_switches_to_points_once_it_has_room() {
    for_builds(is_previous, |old| {
        let [mut source, mut standby] = start_sites(old);
        let follower = Follower::start(old, &source, &standby, &[]);
        work_and_catch_up(&source, &standby);
        upgrade(&mut standby);
        work_and_catch_up(&source, &standby);
        drop(follower);
        let follower = Follower::start(&binary(), &source, &standby, &[]);
        work_and_catch_up(&source, &standby);
        assert!(!has_point(&standby));
        // A pass that still has something to write would wait for the memory, and never get to the first point.
        let now_ms = SystemTime::UNIX_EPOCH.elapsed().expect("a clock").as_millis() as i64;
        standby.wait_until(
            "the pass has ended",
            |it| matches!(role_field(it, "complete-at"), Reply::Integer(at) if at > now_ms),
        );

        ok(&mut standby.connect(0), "CONFIG SET maxmemory 1");
        upgrade(&mut source);
        standby.wait_until("the follower asks for room", |_| follower.printed().contains("to its maxmemory"));
        ok(&mut standby.connect(0), "CONFIG SET maxmemory 0");
        work_and_catch_up(&source, &standby);
        standby.wait_until("the follower has switched", |it| {
            assert!(!role_field(it, "complete-at").is_null(), "the standby cannot be promoted");
            has_point(it)
        });
        work_and_catch_up(&source, &standby);
        promote_and_work(&source, &standby);
    });
}

#[test]
fn a_source_of_the_previous_release_fails_over_and_back() {
    for_builds(is_previous, |old| {
        let [source, mut standby] = start_sites(old);
        upgrade(&mut standby);
        let follower = Follower::start(&binary(), &source, &standby, &[]);
        for _ in 0..3 {
            work_and_catch_up(&source, &standby);
        }
        drop(follower);
        promote_and_work(&source, &standby);

        ok(&mut source.connect(0), "XADD unseen 1 n 1");
        let saved = source.data().with_extension("saved").display().to_string();
        Follower::start(&binary(), &standby, &source, &["--resync", "--save", &saved]);
        assert!(fs::read_to_string(saved).expect("the file exists").contains("unseen"));
        assert!(has_same_work(&standby, &source));
        assert_eq!(ask(&source, "EXISTS unseen"), Reply::Integer(0));
    });
}
