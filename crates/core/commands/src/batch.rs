//! Batches: the payload of a shard's log entries.
//!
//! A router encodes each command once and groups the commands for a shard into a [`Part`], which holds
//! consecutive sequence numbers of the router's session. The leader's proposer joins the waiting parts and
//! stamps the batch, which becomes the log entry. Nothing is encoded again on the way to any replica.
//!
//! Sessions provide exactly-once execution: the machine applies a session's commands in sequence, each once,
//! and remembers their outcomes until the router acknowledges them. So if a part arrives twice (a retry after
//! a leader change), the second one is answered from memory.

use bytes::Bytes;
use rivermark_types::{SessionId, Stamp};

use crate::outcome::Outcome;

/// Consecutive commands of one session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// Parts of [`SessionId::NONE`] are applied as often as they are proposed, and their sequence numbers are
    /// ignored.
    pub session: SessionId,
    /// The first command's number. A session starts at 1.
    pub first_sequence: u64,
    /// The router holds the outcomes of all commands with lower numbers, so the machine may forget them.
    pub acknowledged_below: u64,
    /// The number of commands. A part with none only refreshes the session.
    pub count: u32,
    /// The commands, encoded one after another.
    pub commands: Bytes,
}

/// One log entry: parts that share a stamp.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The leader's clock. If it goes back, or is from before a reset of the time, the machine keeps using the latest stamp.
    pub stamp: Stamp,
    /// In proposal order.
    pub parts: Vec<Part>,
}

/// The result of applying a part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartOutcome {
    /// One outcome per command, whether it was applied now or earlier.
    Applied(Vec<Outcome>),
    /// Not applied: commands before it are missing. The router resends from `expected`.
    Gap {
        /// The number of the next command the machine will accept.
        expected: u64,
    },
    /// Not applied: the session is unknown (it expired), or its outcomes were acknowledged and forgotten.
    SessionUnknown,
}
