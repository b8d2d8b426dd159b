//! Decides what a connection does for a client that does not keep up with its replies, or has left.

use std::time::Duration;

use rivermark_types::limits::{CONNECTION_INPUT_BYTES_MAX, CONNECTION_OUTPUT_BYTES_MAX};

use crate::clients::reply_budget::STALL_TIMEOUT;

/// The socket of a client that reads is often full for a moment. Nothing is spooled for that.
const SPOOL_DELAY: Duration = Duration::from_millis(100);
/// A long reply is one allocation, which sending does not shrink. So it is spooled after this long even if no one needs its memory.
const LONG_REPLY_DELAY: Duration = Duration::from_secs(1);
const LONG_REPLY_BYTES_MIN: usize = 2 * CONNECTION_OUTPUT_BYTES_MAX;
/// Spooling less would free hardly more than the connection then reads back at a time.
const SPOOLED_REPLY_BYTES_MIN: usize = 128 * 1024;
/// No healthy shard takes this long to accept a command.
pub const LEADER_WAIT: Duration = Duration::from_millis(100);
/// A leader that is silent for this long may be cut off, although this node still takes it for the leader.
const ANSWER_WAIT: Duration = Duration::from_secs(1);

/// A client that has sent more requests than the connection takes before the client reads its replies.
#[derive(Clone, Copy, Debug)]
pub struct SendingClient {
    /// For how long its socket has accepted nothing.
    pub full_for: Duration,
    /// The same, but without the pauses that it is known to take, and since the connection has last read from it.
    pub stalled_for: Duration,
    /// How many bytes of its requests were read ahead, and how many may be.
    pub spooled: u64,
    pub limit: u64,
    /// The same for all spools of the node.
    pub total: u64,
    pub total_max: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestAction {
    /// Leave them in the socket, so that TCP holds the client back.
    Wait,
    Spool,
    Close,
}

/// A client that still reads is only held back at a limit. One that has stopped would wait for ever. It is closed at its own limit, and
/// may exceed the node's, which then closes the client with the largest spool.
pub fn for_requests(client: SendingClient) -> RequestAction {
    let has_stopped = client.stalled_for >= STALL_TIMEOUT;
    let has_room = client.total + CONNECTION_INPUT_BYTES_MAX as u64 <= client.total_max;
    if client.spooled >= client.limit {
        if has_stopped { RequestAction::Close } else { RequestAction::Wait }
    } else if client.full_for >= SPOOL_DELAY && has_room || has_stopped && client.total <= client.total_max {
        RequestAction::Spool
    } else {
        RequestAction::Wait
    }
}

/// Whether to spool the replies that take `held` bytes of memory, and of which the first has waited so long for the socket.
pub fn should_spool_replies(held: usize, waited: Duration, is_memory_short: impl FnOnce() -> bool) -> bool {
    held >= LONG_REPLY_BYTES_MIN && waited >= LONG_REPLY_DELAY
        || held > SPOOLED_REPLY_BYTES_MIN && waited >= SPOOL_DELAY && is_memory_short()
}

/// Whether a client that has closed its side has given up. It may also just have nothing more to send, and still read. A connection cannot
/// tell the two apart, so it goes by how long the client has waited for an answer.
pub fn has_given_up(waited: Duration, lacks_leader: impl FnOnce() -> bool) -> bool {
    waited >= ANSWER_WAIT || waited >= LEADER_WAIT && lacks_leader()
}

#[cfg(test)]
mod tests {
    use super::RequestAction::{Close, Spool, Wait};
    use super::*;

    const MIB: u64 = 1 << 20;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn requests_are_spooled_up_to_a_limit_at_which_only_a_stopped_client_is_closed() {
        for (case, full_ms, stalled_ms, spooled, total, expected) in [
            ("the socket is full for a moment", 99, 99, 0, 0, Wait),
            ("the client does not read", 100, 0, 0, 0, Spool),
            ("below its limit", 5000, 0, 10 * MIB - 1, 50 * MIB, Spool),
            ("at its limit", 5000, 1999, 10 * MIB, 50 * MIB, Wait),
            ("at its limit, and stopped", 5000, 2000, 10 * MIB, 50 * MIB, Close),
            ("the node is full", 5000, 1999, 0, 100 * MIB, Wait),
            ("the node is full, and it has stopped", 5000, 2000, 0, 100 * MIB, Spool),
            ("the node is about to close a client", 5000, 2000, 0, 100 * MIB + 1, Wait),
        ] {
            let client = SendingClient {
                full_for: ms(full_ms),
                stalled_for: ms(stalled_ms),
                spooled,
                limit: 10 * MIB,
                total,
                total_max: 100 * MIB,
            };
            assert_eq!(for_requests(client), expected, "{case}");
        }
    }

    #[test]
    fn replies_are_spooled_if_they_are_long_or_their_memory_is_needed() {
        for (kib, waited_ms, is_short, expected) in [
            (8192, 1000, false, true),
            (8192, 999, false, false),
            (8191, 9000, false, false),
            (129, 100, true, true),
            (129, 99, true, false),
            (128, 9000, true, false),
        ] {
            assert_eq!(
                should_spool_replies(kib * 1024, ms(waited_ms), || is_short),
                expected,
                "{kib} KiB, {waited_ms} ms"
            );
        }
    }

    #[test]
    fn a_client_that_has_closed_its_side_gives_up_only_while_a_shard_does_not_answer() {
        for (waited_ms, lacks_leader, expected) in
            [(99, true, false), (100, true, true), (999, false, false), (1000, false, true)]
        {
            assert_eq!(has_given_up(ms(waited_ms), || lacks_leader), expected, "{waited_ms} ms");
        }
    }
}
