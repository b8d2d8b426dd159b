//! The record that clients rely on two slots sharing a shard. It is in the topology, so that it outlasts restarts and nodes.

use std::time::Duration;

use bytes::Bytes;
use rivermark_types::{NodeId, UnixMillis};

/// A command that worked only because the slots of its keys shared a shard. It may get CROSSSLOT once that shard is split.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Colocation {
    /// The node or router of the client.
    pub node: NodeId,
    pub at: UnixMillis,
    /// The names of two of its keys. For a command in a script that needs all keys, both are the name of that command.
    pub names: [Bytes; 2],
}

impl Colocation {
    /// Long enough to cover a daily job.
    pub const REMEMBERED_FOR: Duration = Duration::from_secs(24 * 60 * 60);
    /// An application may send such commands all the time, and each record is an epoch.
    pub const RECORDED_EVERY: Duration = Duration::from_secs(60 * 60);

    /// Whether this command or a later one may have come within the last day.
    pub(crate) fn is_recent(&self, now: UnixMillis) -> bool {
        Duration::from_millis(now.since_ms(self.at)) < Self::REMEMBERED_FOR + Self::RECORDED_EVERY
    }
}
