//! Decides whether a batch lingers for more commands on a node that is short of CPU time.
//!
//! Clients that wait for each reply send their next commands one after another, which spreads them over several small
//! batches. Each batch costs all replicas a wake-up, a sync and messages. So the next batch waits until it has as many
//! commands as the leader held when the last one was answered. That trades latency for CPU time, which pays off only if
//! the CPU is the bottleneck.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// Fewer commands than this coincide on a node by chance, and are not worth waiting for. All its shards count together, because
/// with many shards even a busy node has only a few commands for each.
const ON_NODE_MIN: usize = 8;
/// From this size on, a batch costs little besides its commands.
const ENOUGH_BYTES: usize = 128 * 1024;
/// Time for the batch in flight to be answered, and for its clients to come back.
const LINGER_COMMIT_TIMES: u32 = 2;
const LINGER_MAX: Duration = Duration::from_millis(10);

/// The load on all shards that a node leads.
#[derive(Default)]
pub(crate) struct NodeLoad {
    pub(crate) is_cpu_starved: AtomicBool,
    commands: AtomicUsize,
}

/// Commands that count towards a [`NodeLoad`] until this is dropped.
pub(crate) struct Counted(Arc<NodeLoad>, usize);

impl NodeLoad {
    pub(crate) fn count(self: &Arc<Self>, commands: usize) -> Counted {
        self.commands.fetch_add(commands, Ordering::Relaxed);
        Counted(Arc::clone(self), commands)
    }

    /// The commands that wait or are in flight.
    pub(crate) fn commands(&self) -> usize {
        self.commands.load(Ordering::Relaxed)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.commands.fetch_sub(self.1, Ordering::Relaxed);
    }
}

/// The parts that wait to be proposed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingParts {
    pub(crate) commands: usize,
    pub(crate) bytes: usize,
    /// When the first of them arrived.
    pub(crate) since: Instant,
}

/// The expected size of the next batch, derived from the last completed one.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ExpectedBatch {
    /// The commands that were answered, in flight or waiting at that moment.
    pub(crate) commands: usize,
    /// The same for all shards of the node.
    pub(crate) on_node: usize,
    /// How long the answered batch took.
    pub(crate) commit_time: Duration,
}

impl ExpectedBatch {
    /// Returns the deadline until which the parts wait for more, or `None` if they should be proposed now.
    pub(crate) fn linger_until(&self, pending: PendingParts, now: Instant) -> Option<Instant> {
        let until = pending.since + (self.commit_time * LINGER_COMMIT_TIMES).min(LINGER_MAX);
        let is_enough = pending.commands >= self.commands || pending.bytes >= ENOUGH_BYTES;
        (self.on_node >= ON_NODE_MIN && !is_enough && now < until).then_some(until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_waits_for_the_expected_commands_but_not_for_long() {
        let (since, ms) = (Instant::now(), Duration::from_millis);
        for (case, expected, commit_ms, commands, bytes, waited_ms, until_ms) in [
            ("some are missing", 16, 1, 5, 100, 0, Some(2)),
            ("all are back", 16, 1, 16, 100, 0, None),
            ("they do not come", 16, 1, 5, 100, 2, None),
            ("the followers are far away", 16, 300, 5, 100, 0, Some(10)),
            ("a few met by chance", ON_NODE_MIN - 1, 1, 1, 100, 0, None),
            ("more than a few", ON_NODE_MIN, 1, 1, 100, 0, Some(2)),
            ("nearly large enough", 16, 1, 5, ENOUGH_BYTES - 1, 0, Some(2)),
            ("large enough", 16, 1, 5, ENOUGH_BYTES, 0, None),
        ] {
            let expected =
                ExpectedBatch { commands: expected, on_node: expected, commit_time: ms(commit_ms) };
            let until = expected.linger_until(PendingParts { commands, bytes, since }, since + ms(waited_ms));
            assert_eq!(until, until_ms.map(|until| since + ms(until)), "{case}");
        }
    }

    #[test]
    fn a_shard_with_few_commands_waits_for_them_only_on_a_busy_node() {
        let (load, since) = (Arc::<NodeLoad>::default(), Instant::now());
        let waits = |commands| {
            let expected = ExpectedBatch { commands, on_node: load.commands(), commit_time: LINGER_MAX };
            expected.linger_until(PendingParts { commands: 1, bytes: 100, since }, since).is_some()
        };
        let (_own, others) = (load.count(3), load.count(ON_NODE_MIN - 3));
        assert_eq!((waits(3), waits(1)), (true, false));
        drop(others);
        assert!(!waits(3));
    }
}
