//! Decides whether a batch lingers for more commands.
//!
//! Clients that wait for each reply send their next commands one after another, which spreads them over several small
//! batches. Each batch costs all replicas a wake-up, a sync and messages. So on a node that is short of CPU time, the next batch
//! waits until it has as many commands as the leader held when the last one was answered. That trades latency for CPU time.
//!
//! On any node, a batch also waits for the commands that were [`Announced`].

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
/// A round trip between zones. Readers that are further away get a log entry of their own.
const ANNOUNCED_WAIT_MAX: Duration = Duration::from_millis(2);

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
    /// The expected commands for all shards of the node.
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

/// Blocked readers have been woken for the waiting XADDs. If their reads join the batch, one commit adds the entries and delivers
/// them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Announced {
    /// How many commands will be waiting once they have arrived.
    commands: usize,
    until: Instant,
}

impl Announced {
    /// Waiting for longer than half a commit would cost the writers more than it saves the readers.
    pub(crate) fn new(commands: usize, commit_time: Duration, since: Instant) -> Self {
        Self { commands, until: since + (commit_time / 2).min(ANNOUNCED_WAIT_MAX) }
    }

    pub(crate) fn linger_until(self, waiting: usize, now: Instant) -> Option<Instant> {
        (waiting < self.commands && now < self.until).then_some(self.until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_waits_for_the_expected_commands_but_not_for_long() {
        let since = Instant::now();
        let ms = Duration::from_millis;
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
    fn a_batch_waits_for_announced_commands_for_half_a_commit() {
        let since = Instant::now();
        let us = Duration::from_micros;
        for (case, commit_us, waiting, waited_us, until_us) in [
            ("the read is missing", 800, 1, 0, Some(400)),
            ("it has arrived", 800, 2, 100, None),
            ("it does not come", 800, 1, 400, None),
            ("the followers are far away", 300_000, 1, 0, Some(2000)),
        ] {
            let until = Announced::new(2, us(commit_us), since).linger_until(waiting, since + us(waited_us));
            assert_eq!(until, until_us.map(|until| since + us(until)), "{case}");
        }
    }

    #[test]
    fn a_shard_with_few_commands_waits_for_them_only_on_a_busy_node() {
        let load = Arc::<NodeLoad>::default();
        let since = Instant::now();
        let waits = |commands| {
            let expected = ExpectedBatch { commands, on_node: load.commands(), commit_time: LINGER_MAX };
            expected.linger_until(PendingParts { commands: 1, bytes: 100, since }, since).is_some()
        };
        let _own = load.count(3);
        let others = load.count(ON_NODE_MIN - 3);
        assert_eq!((waits(3), waits(1)), (true, false));
        drop(others);
        assert!(!waits(3));
    }
}
