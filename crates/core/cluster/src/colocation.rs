//! The record that clients rely on two slots sharing a shard. It is in the topology, so that it outlasts restarts and nodes.

use std::time::Duration;

use bytes::Bytes;
use rivermark_types::{NodeId, UnixMillis};

use crate::topology::Topology;

/// A command that worked only because the slots of its keys shared a shard. It may get CROSSSLOT once that shard is split.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Colocation {
    /// The node or router of the client.
    pub node: NodeId,
    pub at: UnixMillis,
    /// The names of two of its keys.
    pub names: [Bytes; 2],
}

impl Colocation {
    /// Long enough to cover a daily job.
    pub const REMEMBERED_FOR: Duration = Duration::from_secs(24 * 60 * 60);
    /// An application may send such commands all the time, and each record is an epoch.
    pub const RECORDED_EVERY: Duration = Duration::from_secs(60 * 60);
}

impl Topology {
    /// The recorded command, if it or a later one may have come within the last day.
    pub fn colocation(&self, now: UnixMillis) -> Option<&Colocation> {
        let lifetime = Colocation::REMEMBERED_FOR + Colocation::RECORDED_EVERY;
        self.colocation.as_ref().filter(|it| Duration::from_millis(now.since_ms(it.at)) < lifetime)
    }
}
