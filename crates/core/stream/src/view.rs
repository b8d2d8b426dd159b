//! The read-only view of a shard, from which queries, estimates and predictions read.

use rivermark_commands::command::Settings;
use rivermark_commands::{Blobs, Query, Tally};
use rivermark_types::{StreamKey, UnixMillis};

use crate::bounds::Bounds;
use crate::keyspace::Keyspace;
use crate::keyspace::object::ObjectRef;
use crate::migration::MigrationState;
use crate::outbox::CrossShardState;
use crate::queues::QueueState;
use crate::stream::Stream;
use crate::value::Value;

/// The shard at one moment. Keys whose deadline has been reached are missing.
pub(crate) struct View<'a> {
    pub keyspace: &'a Keyspace,
    pub cross_shard: &'a CrossShardState,
    pub queues: &'a QueueState,
    pub bounds: &'a Bounds,
    pub migration: &'a MigrationState,
    pub settings: &'a Settings,
    pub blobs: &'a dyn Blobs,
    pub now: UnixMillis,
    pub source: QuerySource,
    /// The cluster's.
    pub version: u32,
}

/// Where a query comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QuerySource {
    /// From a client. Only this replica answers it.
    Client,
    /// From a transaction. Every replica answers it, so the answer must follow from the replicated state
    /// alone, which includes the cluster's version.
    Transaction,
}

impl<'a> View<'a> {
    pub fn get(&self, key: &StreamKey) -> Option<&'a Stream> {
        self.keyspace.get(key).filter(|stream| ObjectRef::Stream(stream).is_alive_at(self.now))
    }

    pub fn object(&self, key: &StreamKey) -> Option<ObjectRef<'a>> {
        self.keyspace.object(key).filter(|object| object.is_alive_at(self.now))
    }

    pub fn value(&self, key: &StreamKey) -> Option<&'a Value> {
        self.keyspace.value(key).filter(|value| ObjectRef::Value(value).is_alive_at(self.now))
    }

    pub fn count_lookups(&self, query: &Query, tally: &mut Tally) {
        if !query.counts_lookups() {
            return;
        }
        for key in query.keys() {
            tally.count_lookup(self.object(key).is_some());
        }
    }
}
