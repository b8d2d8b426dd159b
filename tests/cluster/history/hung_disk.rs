//! A disk that hangs or crawls stops no shard, and the status and the probes say what is wrong.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rivermark_tests::cluster::{binary, expect_success, http_get};
use rivermark_tests::keys::run;
use rivermark_tests::resp::encode;
use rivermark_tests::{Cluster, Reply};
use rustix::process::Signal;

use super::stream::{Stream, ok, save};
use super::{MIB, NODES, leader, start};

const HANG: &str = "DEBUG SET-DISK-DELAY 3600000";
/// No single read takes long enough for the disk to count as hung, but a hundred of them are a stall.
const SLOW_READS: &str = "DEBUG SET-DISK-DELAY 50 READ .history";
const READ_OLD_ENTRIES: &str = "XREADGROUP GROUP g c COUNT 100 STREAMS old >";
const COUNT_OLD_ENTRIES: [&str; 5] = [
    "EVAL",
    "return redis.call('INCRBY', KEYS[2], #redis.call('XRANGE', KEYS[1], '-', '+'))",
    "2",
    "old",
    "{old}count",
];

/// A cluster with entries that are only in files, and the node that leads their shard.
fn cluster_with_history() -> (Cluster, u16) {
    with_history(start(MIB))
}

fn with_history(cluster: Cluster) -> (Cluster, u16) {
    Stream::new("old").add(&cluster, 3000);
    ok(&mut cluster.connect(0), "XGROUP CREATE old g 0");
    for node in 0..NODES {
        save(&cluster, node);
    }
    cluster.wait_until("the preferred node leads", |cluster| {
        let status = cluster.status(0);
        status["healthy"] == true
            && status["shards"][1]["leader"] == status["shards"][1]["replicas"][0]["node"]
    });
    let leader = leader(&cluster);
    (cluster, leader)
}

fn wait_for_finding(cluster: &Cluster, kind: &str, node: u16, cause: &str) {
    cluster.wait_until(
        &format!("the status has {kind} on node {}, because of {cause}", node + 1),
        |cluster| {
            cluster.status(node)["findings"].as_array().into_iter().flatten().any(|finding| {
                finding["kind"] == kind
                    && finding["node"] == node + 1
                    && finding["what"].to_string().contains(cause)
            })
        },
    );
}

/// Whether `/livez`, `/servingz` and `/readyz` pass.
fn probes(cluster: &Cluster, node: u16) -> [bool; 3] {
    let passes = |(route, text)| http_get(cluster.http_port(node), route).is_ok_and(|body| body == text);
    [("/livez", "ok\n"), ("/servingz", "serving\n"), ("/readyz", "ready\n")].map(passes)
}

fn wait_for_write(cluster: &Cluster, node: u16) {
    cluster.wait_until("the shard takes a write", |it| {
        !run(&mut it.connect(node), "XADD live * n 1").is_error()
    });
}

#[test]
fn a_leader_whose_disk_hangs_hands_over_and_stops_in_time() {
    let (mut cluster, hung) = cluster_with_history();
    let other = (hung + 1) % NODES;
    let began = Instant::now();
    ok(&mut cluster.connect(hung), HANG);
    let mut reader = cluster.connect(other);
    assert!(matches!(run(&mut reader, READ_OLD_ENTRIES), Reply::Array(_)));
    println!("another leader has answered after {:.1?}", began.elapsed());
    wait_for_write(&cluster, hung);
    wait_for_finding(&cluster, "disk-stalled", hung, "does not return");
    assert_ne!(cluster.status(other)["shards"][1]["leader"], hung + 1);
    assert_eq!(probes(&cluster, hung), [true, false, false]);
    cluster.wait_until("the others pass all probes", |cluster| probes(cluster, other) == [true; 3]);
    cluster.signal(hung, Signal::TERM);
    cluster.restart(hung);
    cluster.wait_until_healthy();
}

/// Runs [`COUNT_OLD_ENTRIES`], and returns how often leaders have handed over because they were stalled.
fn handovers_during_script(cluster: &Cluster) -> usize {
    let reply = cluster.connect(0).command(&COUNT_OLD_ENTRIES);
    assert_eq!(reply.expect("a reply"), Reply::Integer(3000));
    (0..NODES).map(|node| cluster.log(node).matches("the leader has stalled").count()).sum()
}

#[test]
fn a_leader_whose_script_waits_for_a_slow_disk_hands_over() {
    let (cluster, slow) = cluster_with_history();
    ok(&mut cluster.connect(slow), SLOW_READS);
    assert_ne!(handovers_during_script(&cluster), 0);
}

#[test]
fn a_script_causes_no_repeated_handovers_if_all_disks_read_slowly() {
    let (cluster, _) = cluster_with_history();
    for node in 0..NODES {
        ok(&mut cluster.connect(node), SLOW_READS);
    }
    // A busy machine may cause a stall of its own.
    let handovers = handovers_during_script(&cluster);
    assert!((1..=2).contains(&handovers), "{handovers} handovers");
}

#[test]
fn script_kill_reports_no_success_while_a_script_waits_for_a_hung_disk() {
    let count_read_only = ["EVAL_RO", "return #redis.call('XRANGE', KEYS[1], '-', '+')", "1", "old"];
    for script in [&COUNT_OLD_ENTRIES[..], &count_read_only] {
        let mut cluster =
            Cluster::start_with(1, 1, &format!("history-memory = {MIB}\nenable-debug-command = 'local'"));
        Stream::new("old").add(&cluster, 3000);
        save(&cluster, 0);
        cluster.kill_all();
        cluster.restart_all();
        let mut operator = cluster.connect(0);
        ok(&mut operator, &format!("{HANG} READ .history"));
        let mut client = cluster.connect(0);
        client.send(&encode(script)).expect("the node takes it");
        wait_for_finding(&cluster, "disk-stalled", 0, "a read of");
        for _ in 0..2 {
            let reply = format!("{:?}", run(&mut operator, "SCRIPT KILL"));
            assert!(reply.contains("has not ended yet"), "{}: {reply}", script[0]);
        }
        ok(&mut operator, "DEBUG SET-DISK-DELAY 0");
        assert!(client.reply().expect("a reply").is_error());
        assert_eq!(ok(&mut operator, "EXISTS {old}count"), Reply::Integer(0));
    }
}

/// A cluster in which one follower of the shard applies nothing.
struct StalledFollower {
    cluster: Cluster,
    first_leader: u16,
    /// It has the greater id of the two followers, and so would campaign first after the leader's exit.
    stalled: u16,
    healthy: u16,
}

impl StalledFollower {
    /// Starts the cluster, with election timeouts so long that a busy machine changes no leader. `election_min_ms` is that of the stalled
    /// follower, and the others have 2,900.
    fn start(election_min_ms: i64) -> Self {
        let settings = format!(
            "history-memory = {MIB}\nenable-debug-command = 'local'\nelection-min-ms = 2900\nelection-max-ms = 3000"
        );
        let (mut cluster, first_leader) = with_history(Cluster::start_with(NODES, 1, &settings));
        let followers: Vec<_> = (0..NODES).filter(|node| *node != first_leader).collect();
        let healthy = followers[0];
        let stalled = followers[1];
        // The restart also empties its cache of history.
        cluster.signal(stalled, Signal::TERM);
        cluster.configure(stalled, |config| {
            config.insert("election-min-ms".to_owned(), election_min_ms.into());
        });
        cluster.restart(stalled);
        cluster.wait_until_healthy();
        ok(&mut cluster.connect(stalled), &format!("{HANG} READ .history"));
        ok(&mut cluster.connect(healthy), READ_OLD_ENTRIES);
        wait_for_finding(&cluster, "replica-stalled", stalled, "a read of");
        Self { cluster, first_leader, stalled, healthy }
    }

    fn wait_for_equal_logs(&self) {
        self.cluster.wait_until("all replicas have the same log", |cluster| {
            let replicas = &cluster.status(self.healthy)["shards"][1]["replicas"];
            let last = &replicas[0]["last_log"];
            last.is_u64() && *last == replicas[1]["last_log"] && *last == replicas[2]["last_log"]
        });
    }

    /// Counts how often the stalled follower has become the leader. It soon hands over, so only its log shows that.
    fn terms_led(&self) -> usize {
        let log = self.cluster.log(self.stalled);
        let changes = log.lines().filter(|line| line.contains("leadership changed"));
        changes.filter(|line| line.contains("shard=1 ") && line.contains("leads=true")).count()
    }

    /// Ends or suspends the leader, and checks that only the healthy follower takes over.
    fn assert_healthy_takes_over(&self, signal: Signal) {
        self.wait_for_equal_logs();
        let led_before = self.terms_led();
        self.cluster.signal(self.first_leader, signal);
        wait_for_write(&self.cluster, self.healthy);
        self.cluster.kill(self.first_leader);
        assert_eq!(self.terms_led(), led_before, "the stalled follower has led");
    }
}

#[test]
fn a_follower_that_applies_nothing_still_votes_but_does_not_lead() {
    let shard = StalledFollower::start(2900);
    let mut client = shard.cluster.connect(shard.healthy);
    // Each is large enough to be applied by itself, and together they are more than the engine queues by default.
    let value = "x".repeat(65 * 1024);
    for _ in 0..1200 {
        assert!(
            !client.command(&["XADD", "live", "MAXLEN", "1", "*", "v", &value]).expect("a reply").is_error()
        );
    }
    shard.assert_healthy_takes_over(Signal::KILL);
}

#[test]
fn a_stalled_follower_lets_another_campaign_first_although_its_timeout_is_shorter() {
    StalledFollower::start(300).assert_healthy_takes_over(Signal::STOP);
}

#[test]
fn a_stalled_follower_leads_if_no_other_has_the_whole_log() {
    let mut shard = StalledFollower::start(2900);
    let led_before = shard.terms_led();
    shard.cluster.kill(shard.healthy);
    shard.cluster.wait_for_exit(shard.healthy);
    wait_for_write(&shard.cluster, shard.first_leader);
    shard.cluster.kill(shard.first_leader);
    shard.cluster.restart(shard.healthy);
    wait_for_write(&shard.cluster, shard.healthy);
    assert!(shard.terms_led() > led_before);
}

#[test]
fn a_shard_whose_disks_all_hang_is_down_until_they_return() {
    let (cluster, first) = cluster_with_history();
    for node in 0..NODES {
        ok(&mut cluster.connect(node), &format!("{HANG} READ .history"));
    }
    thread::scope(|threads| {
        threads.spawn(|| run(&mut cluster.connect(first), READ_OLD_ENTRIES));
        cluster.wait_until("the status says down", |cluster| {
            let status = cluster.status(first);
            status["health"] == "down" && status["findings"].to_string().contains("shard-stalled")
        });
        cluster.wait_until("no node is ready", |cluster| (0..NODES).all(|node| !probes(cluster, node)[2]));
        assert!((0..NODES).all(|node| probes(&cluster, node)[0]));
        for node in 0..NODES {
            ok(&mut cluster.connect(node), "DEBUG SET-DISK-DELAY 0");
        }
    });
    wait_for_write(&cluster, first);
    cluster.wait_until_healthy();
}

#[test]
fn a_leader_whose_reads_are_slow_hands_over() {
    let (cluster, slow) = cluster_with_history();
    ok(&mut cluster.connect(slow), "DEBUG SET-DISK-DELAY 400 READ .history");
    let is_over = AtomicBool::new(false);
    let began = Instant::now();
    thread::scope(|threads| {
        threads.spawn(|| {
            let mut reader = cluster.connect(slow);
            while !is_over.load(Ordering::Relaxed) && began.elapsed() < Duration::from_secs(90) {
                if !matches!(run(&mut reader, READ_OLD_ENTRIES), Reply::Array(_)) {
                    run(&mut reader, "XGROUP SETID old g 0");
                }
            }
        });
        cluster.wait_until("another node leads", |cluster| leader(cluster) != slow);
        is_over.store(true, Ordering::Relaxed);
    });
    println!("leadership moved after {:.1?}", began.elapsed());
}

#[test]
fn a_backup_turns_to_the_next_leader() {
    let (cluster, hung) = cluster_with_history();
    ok(&mut cluster.connect(hung), &format!("{HANG} READ .history"));
    let address = format!("127.0.0.1:{}", cluster.http_port((hung + 1) % NODES));
    let mut backup = Command::new("timeout");
    backup.arg("90").arg(binary()).args(["backup", "all.backup", "--address", &address]);
    expect_success(&backup.current_dir(cluster.data()).output().expect("the binary runs"));
}

#[test]
fn a_node_whose_disk_hangs_can_be_replaced() {
    let (mut cluster, hung) = cluster_with_history();
    let new = cluster.start_node(4);
    expect_success(&cluster.operate(&["add-node", &format!("127.0.0.1:{}", new.http_port)]));
    ok(&mut cluster.connect(hung), HANG);
    wait_for_write(&cluster, hung);
    wait_for_finding(&cluster, "disk-stalled", hung, "does not return");
    let replaced = cluster.operate(&["replace-node", &(hung + 1).to_string(), "4", "--wait-seconds", "60"]);
    println!("{}", expect_success(&replaced));
    wait_for_write(&cluster, (hung + 1) % NODES);
}

#[test]
fn a_scan_by_score_holds_up_no_other_large_read() {
    let mut cluster = Cluster::start_with(1, 1, "history-memory = '32mb'\nenable-debug-command = 'local'");
    let mut scanned = Stream::new("scanned");
    let mut other = Stream::new("other");
    scanned.add(&cluster, 3000);
    save(&cluster, 0);
    cluster.kill_all();
    cluster.restart_all();
    other.add(&cluster, 3000);
    ok(&mut cluster.connect(0), &format!("{HANG} READ .history"));
    // Together the streams that they scan would take all of it.
    ok(&mut cluster.connect(0), "CONFIG SET maxmemory-clients 8mb");
    let _scanners = [(); 4].map(|()| {
        let mut scanner = cluster.connect(0);
        let scan = encode(&["XRANGEBYSCORE", "scanned", "-inf", "5", "COUNT", "1"]);
        scanner.send(&scan).map(|()| scanner).expect("the node takes it")
    });
    wait_for_finding(&cluster, "disk-stalled", 0, "a read of");
    other.assert_entries(&ok(&mut cluster.connect(0), "XRANGE other - +"), &other.live);
}

#[test]
fn doctor_reports_a_shard_whose_followers_both_hang() {
    let (cluster, leader) = cluster_with_history();
    let mut followers = [1, 2].map(|next| cluster.connect((leader + next) % NODES));
    for follower in &mut followers {
        ok(follower, HANG);
    }
    let address = format!("--address=127.0.0.1:{}", cluster.http_port(leader));
    let output = std::process::Command::new(binary()).args(["doctor", &address]).output().expect("it runs");
    assert!(String::from_utf8_lossy(&output.stdout).contains("could not be compared"), "{output:?}");
    assert_eq!(output.status.code(), Some(1));
    for follower in &mut followers {
        ok(follower, "DEBUG SET-DISK-DELAY 0");
    }
    cluster.wait_until_healthy();
}
