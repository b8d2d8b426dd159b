//! Corruption on the disk of a stopped node is detected or harmless, reaches no client or other node, and is repaired
//! automatically.

use std::fs;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rivermark_chaos::all_vote;
use rivermark_chaos::disk::damage;
use rivermark_tests::{Cluster, Connection};
use rustix::process::Signal;

/// The node whose disk is damaged; nodes count from 0.
const VICTIM: u16 = 2;
const STREAMS: u64 = 6;

/// `RIVERMARK_FLIPS=200 cargo test --test extended corruption -- --ignored --nocapture` does it 200 times.
/// The tests of the `raft` crate rebuild one replica for each kind of damage.
#[test]
#[ignore = "restarts a node for each flip: run by hand"]
fn flipped_bits_are_repaired_or_harmless() {
    let from_environment = |name: &str| std::env::var(name).ok().and_then(|text| text.parse().ok());
    let count = from_environment("RIVERMARK_FLIPS").unwrap_or(6);
    let seed = from_environment("RIVERMARK_SEED").unwrap_or(7);
    let mut test = CorruptionTest::start(seed);
    for number in 0..count {
        test.damage_once(number);
    }
    println!("{count} times, seed {seed}: {} detected, {} harmless", test.detected, count - test.detected);
}

struct CorruptionTest {
    cluster: Cluster,
    random: StdRng,
    /// Acknowledged ids, by stream. The `n`-th entry of a stream contains `n`.
    written: Vec<Vec<String>>,
    detected: u64,
}

impl CorruptionTest {
    fn start(seed: u64) -> Self {
        let written = vec![Vec::new(); STREAMS as usize];
        let mut test =
            Self { cluster: Cluster::start(3, 3), random: StdRng::seed_from_u64(seed), written, detected: 0 };
        test.write(300);
        test
    }

    /// Writes through nodes whose disks stay intact.
    fn write(&mut self, count: usize) {
        let mut connection = self.cluster.connect(self.random.random_range(0..VICTIM));
        for _ in 0..count {
            let stream = self.random.random_range(0..self.written.len());
            let number = self.written[stream].len().to_string();
            let key = format!("decay:{stream}");
            let reply = connection.command(&["XADD", &key, "*", "n", &number]).expect("an answer");
            self.written[stream].push(reply.text().unwrap_or_else(|| panic!("{reply:?}")));
        }
    }

    fn damage_once(&mut self, number: u64) {
        if number.is_multiple_of(2) {
            let saved = self.cluster.connect(VICTIM).command(&["SAVE"]).expect("an answer");
            assert!(!saved.is_error(), "{saved:?}");
        }
        self.write(20);
        self.cluster.signal(VICTIM, Signal::TERM);
        self.cluster.wait_for_exit(VICTIM);
        let directory = self.cluster.data().join(format!("node-{}", VICTIM + 1));
        let what = damage(&directory, &mut self.random).expect("a file is damaged");
        self.write(5);
        let log = self.cluster.data().join(format!("node-{}.log", VICTIM + 1));
        let log_offset = fs::read_to_string(&log).expect("the node's log").len();
        let started = Instant::now();
        self.cluster.restart(VICTIM);
        // Everything that the node serves must be right from the first moment.
        self.check(&what);
        self.wait_until_repaired(&what);
        self.check(&what);
        let logged = fs::read_to_string(&log).expect("the node's log").split_off(log_offset);
        let is_detected = logged.contains("damaged")
            || logged.contains("discarded the on-disk cache")
            || logged.contains("rewriting a damaged copy");
        self.detected += u64::from(is_detected);
        let verdict = if is_detected { "detected" } else { "harmless" };
        println!("{number}: {what}: {verdict}, healthy after {:.1} s", started.elapsed().as_secs_f64());
    }

    /// Waits until all replicas vote and hold the same state.
    fn wait_until_repaired(&self, what: &str) {
        let deadline = Instant::now() + Duration::from_secs(120);
        loop {
            let report = self.cluster.doctor(0);
            let status = self.cluster.status(0);
            if report.as_ref().is_some_and(|report| report["is_sound"] == true) && all_vote(&status) {
                return;
            }
            assert!(Instant::now() < deadline, "{what}: not repaired: {report:#?} {status:#}");
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    /// Checks that every stream, read through the damaged node, holds exactly what was acknowledged.
    fn check(&self, what: &str) {
        let mut connection = self.cluster.connect(VICTIM);
        for (stream, ids) in self.written.iter().enumerate() {
            let found = read(&mut connection, &format!("decay:{stream}"));
            let expected = ids.iter().enumerate().map(|(number, id)| (id.clone(), number.to_string()));
            assert!(found.iter().cloned().eq(expected), "{what}: stream {stream} differs: {found:?}");
        }
    }
}

fn read(connection: &mut Connection, key: &str) -> Vec<(String, String)> {
    let reply = connection.command(&["XRANGE", key, "-", "+"]).expect("an answer");
    let text = |reply: &rivermark_tests::Reply| reply.text().unwrap_or_else(|| panic!("{reply:?}"));
    assert!(!reply.is_error(), "{key}: {reply:?}");
    reply.items().iter().map(|entry| (text(&entry.items()[0]), text(&entry.items()[1].items()[1]))).collect()
}
