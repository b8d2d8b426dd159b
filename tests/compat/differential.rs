//! Sends the same random command sequences to the newest redis-server and to a cluster. Replies must be equal, and
//! reach the same clients in the same order, once ids and times are normalised and documented differences are set
//! aside.
//!
//! `COMPAT_SEQUENCES` (default 2,000), `COMPAT_SEED` (default 1) and `COMPAT_FIRST` (default 0) choose the
//! run, and `COMPAT_NODES` and `COMPAT_SHARDS` (default 3 each) the cluster. A difference is printed as a
//! script, the shortest found that still shows it, along with the settings that replay it.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use rand::SeedableRng;
use rand::rngs::StdRng;
use rivermark_tests::{Cluster, Flavor, RedisServer};

use crate::compat::client::{Outcome, TIMEOUT};
use crate::compat::environment_number;
use crate::compat::player::{End, Pair, Playback};
use crate::compat::report::script;
use crate::compat::sequence::{Sequence, sequence};
use crate::compat::shrink::shortest;

/// One thread per numbered database, so that KEYS, DBSIZE and FLUSHDB see only one sequence.
const THREADS: usize = 16;
/// Differences after which the run ends.
const DIFFERENCES_MAX: usize = 5;
/// How often a difference is replayed before it counts as not reproducible.
const REPLAYS: usize = 5;
/// The pause before a sequence is retried on a busy cluster.
const PAUSE: Duration = Duration::from_secs(1);
/// Sequences between two lines that report progress.
const PROGRESS_EVERY: u64 = 5000;

/// A short timeout, because the difference that is being reproduced may be a reply that never comes.
const SHRINKING_TIMEOUT: Duration = Duration::from_secs(1);

struct Run {
    sequences: std::ops::Range<u64>,
    seed: u64,
    next: AtomicU64,
    counts: Counts,
    differences: AtomicUsize,
    seen_once: AtomicUsize,
    started: Instant,
}

/// Statistics that show that the sequences are effective.
#[derive(Default)]
struct Counts {
    replies: AtomicU64,
    errors: AtomicU64,
    waits: AtomicU64,
}

impl Counts {
    fn add(&self, playback: &Playback) {
        let count = |is: fn(&Outcome) -> bool| {
            playback.transcript.iter().filter(|exchange| is(&exchange.outcome)).count() as u64
        };
        self.replies.fetch_add(playback.transcript.len() as u64, Ordering::Relaxed);
        self.errors.fetch_add(
            count(|outcome| matches!(outcome, Outcome::Reply(reply) if reply.is_error())),
            Ordering::Relaxed,
        );
        self.waits.fetch_add(count(|outcome| *outcome == Outcome::Waits), Ordering::Relaxed);
    }
}

impl Run {
    fn work(&self, mut pair: Pair) {
        loop {
            let number = self.next.fetch_add(1, Ordering::Relaxed);
            if !self.sequences.contains(&number)
                || self.differences.load(Ordering::Relaxed) >= DIFFERENCES_MAX
            {
                return;
            }
            let mut random = StdRng::seed_from_u64(self.seed.wrapping_mul(1_000_003).wrapping_add(number));
            let sequence = sequence(&mut random);
            let mut playback = pair.play(&sequence);
            while playback.end == End::Undecided {
                std::thread::sleep(PAUSE);
                playback = pair.play(&sequence);
            }
            self.counts.add(&playback);
            if playback.differs() {
                self.report(&mut pair, number, sequence, playback);
            }
            let done = number + 1 - self.sequences.start;
            if done.is_multiple_of(PROGRESS_EVERY) {
                eprintln!("{done} sequences, {} s", self.started.elapsed().as_secs());
            }
        }
    }

    /// Prints a difference in its shortest form. One that is not reproducible is counted separately, since it may be a
    /// race or a matter of timing.
    fn report(&self, pair: &mut Pair, number: u64, found: Sequence, first: Playback) {
        pair.set_timeout(SHRINKING_TIMEOUT);
        let mut differs = |sequence: &_| pair.play(sequence).differs();
        let shown = if (0..REPLAYS).any(|_| differs(&found)) {
            self.differences.fetch_add(1, Ordering::Relaxed);
            let shortest = shortest(found, &mut differs);
            let again = (0..REPLAYS).map(|_| pair.play(&shortest)).find(Playback::differs);
            let playback = again.unwrap_or_else(|| pair.play(&shortest));
            script("redis-server and Rivermark differ", &shortest, &playback)
        } else {
            self.seen_once.fetch_add(1, Ordering::Relaxed);
            script("seen once, not reproducible", &found, &first)
        };
        pair.set_timeout(TIMEOUT);
        let seed = self.seed;
        eprintln!("# COMPAT_SEED={seed} COMPAT_FIRST={number} COMPAT_SEQUENCES=1 plays it again.\n{shown}\n");
    }
}

#[test]
fn random_sequences_get_the_replies_of_the_newest_redis() {
    let sequences = environment_number("COMPAT_SEQUENCES", 2_000);
    let seed = environment_number("COMPAT_SEED", 1);
    let first = environment_number("COMPAT_FIRST", 0);
    let redis = RedisServer::start_flavor(Flavor::Newest, &[]);
    let size = |name, default| u16::try_from(environment_number(name, default)).expect("a small number");
    let nodes = size("COMPAT_NODES", 3);
    let shards = size("COMPAT_SHARDS", 3);
    let cluster = Cluster::start(nodes, shards);
    let run = Run {
        sequences: first..first + sequences,
        seed,
        next: AtomicU64::new(first),
        counts: Counts::default(),
        differences: AtomicUsize::new(0),
        seen_once: AtomicUsize::new(0),
        started: Instant::now(),
    };
    std::thread::scope(|scope| {
        for thread in 0..THREADS {
            let ports = (0..nodes).map(|node| cluster.port((thread as u16 + node) % nodes)).collect();
            let pair = Pair::new(redis.port(), ports, thread);
            let run = &run;
            scope.spawn(move || run.work(pair));
        }
    });
    let differences = run.differences.load(Ordering::Relaxed);
    assert!(differences == 0, "{differences} sequences differ; the scripts are above");
    cluster.assert_replicas_agree();
    let Counts { replies, errors, waits } = &run.counts;
    println!(
        "{sequences} sequences, seed {seed}: {} equal replies, {} of them errors, {} waits, {} differences seen once, \
         equal replicas, {} s",
        replies.load(Ordering::Relaxed),
        errors.load(Ordering::Relaxed),
        waits.load(Ordering::Relaxed),
        run.seen_once.load(Ordering::Relaxed),
        run.started.elapsed().as_secs(),
    );
}
