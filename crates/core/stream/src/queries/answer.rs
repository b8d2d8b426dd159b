//! The read-only view of a shard, and the dispatch of queries.

use rivermark_commands::command::Settings;
use rivermark_commands::outcome::Outcome;
use rivermark_commands::query::Query;
use rivermark_commands::{BlobResult, Blobs, Tally};
use rivermark_types::{StreamKey, UnixMillis};

use super::{dump, keys, policy, xinfo, xpending, xrange, xrangebyscore, xread};
use crate::bounds::Bounds;
use crate::commands::integer;
use crate::keyspace::Keyspace;
use crate::migration::MigrationState;
use crate::outbox::CrossShardState;
use crate::queues::QueueState;
use crate::stream::Stream;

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
}

/// Where a query comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QuerySource {
    /// From a client. Only this replica answers it.
    Client,
    /// From a transaction. Every replica answers it, so the answer must follow from the replicated state
    /// alone, which includes the cluster's version.
    Transaction { version: u32 },
}

impl<'a> View<'a> {
    pub fn get(&self, key: &StreamKey) -> Option<&'a Stream> {
        self.keyspace.get(key).filter(|stream| self.is_alive(stream))
    }

    pub fn count_lookups(&self, query: &Query, tally: &mut Tally) {
        query.keys_read().for_each(|key| tally.count_lookup(self.get(key).is_some()));
    }

    pub fn is_alive(&self, stream: &Stream) -> bool {
        stream.deadline.is_none_or(|deadline| deadline > self.now)
    }
}

pub(crate) fn answer(view: &View<'_>, query: &Query) -> BlobResult<Outcome> {
    Ok(match query {
        Query::XLen(key) => integer(view.get(key).map_or(0, Stream::length)),
        Query::XRange(arguments) => xrange::answer(view, arguments)?,
        Query::XRangeDelayed(arguments) => xrange::delayed(view, arguments),
        Query::XInfoPolicy(key, group) => policy::answer(view, key, group.as_ref()),
        Query::XRangeByScore(arguments) => xrangebyscore::answer(view, arguments)?,
        Query::XRead(arguments) => xread::answer(view, arguments)?,
        Query::XPendingSummary(arguments) => xpending::summary(view, arguments),
        Query::XPendingRange(arguments) => xpending::range(view, arguments),
        Query::XInfoStream(key) => xinfo::stream(view, key)?,
        Query::XInfoStreamFull(arguments) => xinfo::stream_full(view, arguments)?,
        Query::XInfoGroups(key) => xinfo::groups(view, key),
        Query::XInfoConsumers(arguments) => xinfo::consumers(view, arguments),
        Query::GroupsExist(arguments) => xread::groups_exist(view, arguments),
        Query::Exists(keys) => keys::exists(view, keys),
        Query::KeyType(key) => keys::key_type(view, key),
        Query::TimeToLive(arguments) => keys::time_to_live(view, arguments),
        Query::Keys(arguments) => keys::keys(view, arguments),
        Query::Scan(arguments) => keys::scan(view, arguments),
        Query::KeyCount(database) => keys::key_count(view, *database),
        Query::KeyspaceCounts => keys::keyspace_counts(view),
        Query::CountKeysInSlot(slot) => keys::count_in_slot(view, *slot),
        Query::KeysInSlot(arguments) => keys::keys_in_slot(view, arguments),
        Query::Dump(key) => dump::answer(view, key)?,
        Query::KeyProperty(arguments) => keys::property(view, arguments),
        Query::KeyVersions(keys) => keys::versions(view, keys),
        // No query is left unanswered, so there is no size to report.
        Query::ReadBatch(_) => integer(0),
        // The machine has found nothing to refuse.
        Query::Admission { .. } => Outcome::Done,
        // The host has compared it.
        Query::SlotEpoch(_) => Outcome::Done,
        Query::Drained { epoch }
            if view.migration.is_drained(*epoch, view.bounds, view.cross_shard, view.now) =>
        {
            Outcome::Done
        }
        Query::Drained { .. } => Outcome::Waiting { progress: 0 },
        Query::Reservation(message_id) => match view.cross_shard.reservations.key_of(*message_id) {
            Some(_) => view.cross_shard.waiting_for(*message_id),
            None => Outcome::Done,
        },
        Query::MoveWatermarks => Outcome::MoveWatermarks(view.cross_shard.watermarks()),
        Query::Receipt(message_id) => view.cross_shard.outcome_of_move(*message_id),
    })
}
