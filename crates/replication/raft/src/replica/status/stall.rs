//! Measures how long a replica has had work without applying a log entry, whatever the cause.
//!
//! Time is counted in ticks of the node, so a process that was suspended does not blame its disk.

use std::collections::BTreeSet;
use std::time::Duration;

use rivermark_types::NodeId;

/// A stall of this length is a finding, and fails probes.
pub const STALL_REPORTED_AFTER: Duration = Duration::from_secs(5);
/// A leader hands over after a stall of this length. Together with the transfer, that keeps the wait of writers under three seconds.
pub(crate) const HANDOVER_AFTER: Duration = Duration::from_millis(1500);
/// A replica whose stalls come and go has not recovered.
const REMEMBERED_FOR: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Stall {
    /// Zero while there is progress, or nothing to do.
    pub(crate) current: Duration,
    /// The longest of late, including the current one, that was not a wait for other nodes.
    pub(crate) recent: Duration,
}

/// What a replica has to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    /// A leader has commands that are not in its log yet.
    Propose,
    /// A leader waits for a quorum.
    Commit,
    Apply,
    /// The replica may apply more only once entries have left the memory, or its snapshot is written.
    WriteOut,
}

#[derive(Debug, Default)]
pub(crate) struct StallTimer {
    position: Option<(u64, bool)>,
    stall: Stall,
    /// The time since the last stall that was about as long as `stall.recent`.
    recent_age: Duration,
}

impl StallTimer {
    /// Must be called once per `tick`. `position` is `None` if there is nothing to do, and changes with each step forward.
    pub(crate) fn sample(&mut self, position: Option<u64>, awaits_others: bool, tick: Duration) -> Stall {
        let position = position.map(|position| (position, awaits_others));
        let is_stalled = std::mem::replace(&mut self.position, position) == position && position.is_some();
        self.stall.current = if is_stalled { self.stall.current + tick } else { Duration::ZERO };
        let own = if awaits_others { Duration::ZERO } else { self.stall.current };
        self.recent_age = if own * 2 >= self.stall.recent { Duration::ZERO } else { self.recent_age + tick };
        self.stall.recent = if self.recent_age < REMEMBERED_FOR { self.stall.recent.max(own) } else { own };
        self.stall
    }
}

/// What a replica knows about its own stalls and those of its peers.
#[derive(Debug, Default)]
pub(crate) struct Stalls {
    pub(crate) timer: StallTimer,
    /// Checkpoints bypass the proposer, so the log may move while no command gets into it.
    pub(crate) preflight_timer: StallTimer,
    /// Zero on a follower.
    pub(crate) led_for: Duration,
    /// Whether this leader has had stalls ever since it took over from a stalled one.
    pub(crate) is_inherited: bool,
    /// How long a majority has been unable to forward commands to this leader.
    pub(crate) unreachable_for: Duration,
    pub(crate) report: Option<StallReport>,
    /// The nodes whose replicas are stalled now, and so must not lead.
    pub(crate) peers: BTreeSet<NodeId>,
}

/// A replica that has had work, and has applied nothing, for [`STALL_REPORTED_AFTER`] or longer. A leader gets there sooner if it has
/// inherited the stall.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StallReport {
    pub duration: Duration,
    /// For people.
    pub cause: String,
    /// The node that it waits for, if the cause is not on its own.
    pub awaited: Option<NodeId>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(timer: &mut StallTimer, position: Option<u64>, awaits_others: bool) -> (u64, u64) {
        let stall = timer.sample(position, awaits_others, Duration::from_secs(1));
        (stall.current.as_secs(), stall.recent.as_secs())
    }

    #[test]
    fn only_work_without_progress_is_a_stall() {
        let mut timer = StallTimer::default();
        let positions = [None, None, Some(1), Some(2), Some(2), Some(2), Some(3), None, Some(3)];
        assert_eq!(positions.map(|at| seconds(&mut timer, at, false).0), [0, 0, 0, 0, 1, 2, 0, 0, 0]);
    }

    #[test]
    fn a_stall_is_remembered_while_similar_ones_recur() {
        let mut timer = StallTimer::default();
        for _ in 0..5 {
            seconds(&mut timer, Some(0), false);
        }
        for position in 1..10 {
            let samples = [(); 3].map(|()| seconds(&mut timer, Some(position), false));
            assert_eq!(samples, [(0, 4), (1, 4), (2, 4)]);
        }
        assert_eq!((1..).find(|_| seconds(&mut timer, None, false).1 == 0), Some(REMEMBERED_FOR.as_secs()));
    }

    #[test]
    fn a_wait_for_others_is_not_held_against_a_replica() {
        let mut timer = StallTimer::default();
        let samples = [true, true, true, false].map(|awaits| seconds(&mut timer, Some(7), awaits));
        assert_eq!(samples, [(0, 0), (1, 0), (2, 0), (0, 0)]);
    }
}
