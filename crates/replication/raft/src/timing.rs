//! The timing of heartbeats, elections and leases.

use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The time between two heartbeats of a leader.
    pub heartbeat_ms: u64,
    /// The minimum election timeout. Each follower chooses its timeout at random.
    pub election_min_ms: u64,
    /// The maximum election timeout, and the length of a leader's lease.
    pub election_max_ms: u64,
    /// Whether a leader that a majority has confirmed answers reads for a while without asking again. Must be the same on all
    /// nodes.
    pub lease_reads: bool,
}

impl Default for Timing {
    fn default() -> Self {
        Self { heartbeat_ms: 100, election_min_ms: 300, election_max_ms: 600, lease_reads: false }
    }
}

impl Timing {
    pub(crate) fn election_max(&self) -> Duration {
        Duration::from_millis(self.election_max_ms)
    }

    /// Returns how long no other leader can be elected after the start of a successful leadership confirmation. Returns
    /// `None` without lease reads.
    ///
    /// A follower does not vote until the maximum election timeout has passed since it last heard from its leader. If
    /// it has restarted and lost that time, it neither votes nor campaigns for [`Self::vote_pause`]. Three tenths of
    /// that pause are a margin for clock drift. The guarantee breaks if a machine's monotonic clock stops while others
    /// go on, for example because a virtual machine is suspended.
    pub(crate) fn read_lease(&self) -> Option<Duration> {
        self.vote_pause().map(|pause| pause * 7 / 10)
    }

    /// Returns how long a replica does not vote after it has started. Returns `None` without lease reads.
    pub(crate) fn vote_pause(&self) -> Option<Duration> {
        self.lease_reads.then(|| Duration::from_millis(self.election_min_ms))
    }
}
