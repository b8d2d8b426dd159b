//! What the programs have in common: the disturbance halfway through, and the numbers that they write and
//! read.

use std::time::{Duration, Instant};

use redis::streams::{StreamAddOptions, StreamId, StreamRangeReply};
use rivermark_tests::Cluster;

/// How long a program may take in total.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(90);

/// What happens halfway through a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disturbance {
    None,
    /// A node is killed, and comes back once the program is done.
    Kill(u16),
}

impl Disturbance {
    pub fn inject(self, cluster: &Cluster) {
        if let Self::Kill(node) = self {
            cluster.kill(node);
        }
    }

    /// Undoes what [`Self::inject`] did.
    pub fn repair(self, cluster: &mut Cluster) {
        if let Self::Kill(node) = self {
            cluster.restart(node);
        }
    }
}

/// The time limit of a program that waits for others.
pub struct Deadline(Instant);

impl Deadline {
    pub fn start() -> Self {
        Self(Instant::now() + PROGRAM_TIMEOUT)
    }

    /// # Panics
    /// If the program takes too long.
    pub fn check(&self) {
        assert!(Instant::now() < self.0, "the program takes longer than {PROGRAM_TIMEOUT:?}");
    }
}

/// Makes the XADD of this number idempotent, since redis-rs retries commands that got no reply.
pub fn once(number: u32) -> StreamAddOptions {
    StreamAddOptions::default().idmp("producer", number.to_string())
}

/// The number in an entry.
pub fn number_of(entry: &StreamId) -> u32 {
    entry.get("n").expect("every entry has a number")
}

pub fn numbers_of(range: &StreamRangeReply) -> Vec<u32> {
    range.ids.iter().map(number_of).collect()
}
