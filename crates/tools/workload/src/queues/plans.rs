//! The queues of a run, and their policies.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rivermark_oracle::queues::{Policy, Queue, Retention};

use super::QueueOptions;

/// A group without workers, which holds one lease for the whole run. So its shard holds all leases after every leader change.
pub const IDLE_GROUP: &str = "idle";
const GROUP: &str = "workers";
/// Enough for some to go on while the leases of others are held after a failover.
const KEYS: u64 = 7;
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

#[derive(Default)]
pub struct Plan {
    /// Without calls.
    pub queue: Queue,
    /// The stream in the same shard that its clock is read from.
    pub clock_key: String,
    /// Whether some entries are delayed, and some of those cancelled.
    pub delays: bool,
    pub pauses: bool,
    pub redrives: bool,
    /// Whether workers fall behind the producer, so that retention removes unfinished work.
    pub is_overloaded: bool,
}

pub fn all(QueueOptions { seed, prefix, has_keys, .. }: &QueueOptions<'_>) -> Vec<Plan> {
    let seed = *seed;
    let mut random = StdRng::seed_from_u64(seed.rotate_left(29));
    // Dead letters go to the queue's own shard at a distance of 0.
    let mut plan = |number: u32, name: &str, retention, distance: Option<u32>, policy: Policy| {
        let key = format!("{}{name}", prefix(number));
        let dead_letter = distance.map(|distance| format!("{}{name}:dead", prefix(number + distance)));
        let policy = Policy { ack_wait_ms: random.random_range(400..=1_200), dead_letter, ..policy };
        let clock_key = format!("{key}:clock");
        let groups = [(GROUP.to_owned(), policy)].into();
        Plan { queue: Queue { key, retention, groups, ..Queue::default() }, clock_key, ..Plan::default() }
    };
    let policy = |backoff_ms: &[u64], max_deliver| Policy {
        backoff_ms: backoff_ms.to_vec(),
        max_deliver,
        ..Policy::default()
    };
    let either = Some((seed % 2) as u32);

    let mut retried = plan(0, "retried", Retention::Forever, Some(1), policy(&[300, 700], 3));
    retried.queue.groups.insert(IDLE_GROUP.to_owned(), Policy { ack_wait_ms: DAY_MS, ..policy(&[0], 0) });
    let mut redriven =
        plan(1, "redriven", Retention::UntilAcked, either, Policy { prefetch: 3, ..policy(&[0, 300], 2) });
    let closing = Policy { ack_wait_ms: 2_000, close_wait_ms: 400, ..policy(&[200], 0) };
    redriven.queue.groups.insert("closing".to_owned(), closing);
    let ordered =
        plan(2, "ordered", Retention::Forever, Some(0), Policy { max_pending: 1, ..policy(&[0], 3) });
    let retention =
        if (seed / 2).is_multiple_of(2) { Retention::AgeSeconds(2) } else { Retention::Bytes(1_024) };
    let bounded = plan(3, "bounded", retention, either, Policy { max_pending: 8, ..policy(&[500], 4) });
    let by_key =
        Policy { is_ordered: true, max_queued: [4, 1_000][(seed / 4 % 2) as usize], ..policy(&[0, 200], 3) };
    let kept = [Retention::Forever, Retention::UntilAcked, Retention::AgeSeconds(3), Retention::Bytes(1_024)];
    let mut keyed = plan(4, "keyed", kept[(seed % 4) as usize], Some((seed / 8 % 2) as u32), by_key);
    keyed.queue.keys = KEYS;
    keyed.queue.groups.insert(
        "filtered".to_owned(),
        Policy { ack_wait_ms: 800, filter: vec![0, 3, 4], ..policy(&[100], 0) },
    );
    let keyed = Plan { delays: true, redrives: seed % 4 < 2, is_overloaded: seed % 4 == 3, ..keyed };
    let all = [
        Plan { delays: true, ..retried },
        Plan { redrives: true, ..redriven },
        Plan { pauses: true, ..ordered },
        Plan { delays: true, is_overloaded: true, ..bounded },
    ];
    all.into_iter().chain(has_keys.then_some(keyed)).collect()
}
