//! Queries, which run between batches and change nothing.

use std::sync::Arc;

use rivermark_commands::command::{Fence, Transaction};
use rivermark_commands::{BlobResult, Blobs, CachedOnly, NoBlobs, Outcome, Query, Rejection, Tally};
use rivermark_types::{StreamKey, UnixMillis};

use super::Machine;
use crate::commands::transaction::admission;
use crate::migration::MigrationState;
use crate::outbox::CrossShardState;
use crate::outbox::sharing::Sharing;
use crate::queries::{self, QuerySource, View};
use crate::session::Sessions;

impl Machine {
    /// About how many bytes it takes to answer a query: those of the outcome, or those that must be searched for it.
    pub fn estimate_bytes(&self, now: UnixMillis, query: &Query, blobs: &dyn Blobs) -> usize {
        queries::estimate(&self.view(now, &CachedOnly(blobs)), query)
    }

    /// Answers a query. Keys that have expired by `now`, or by the last stamp if that is later, count as
    /// missing.
    ///
    /// # Errors
    /// A blob is missing.
    pub fn try_query(&self, now: UnixMillis, query: &Query, blobs: &dyn Blobs) -> BlobResult<Outcome> {
        self.torn_by.map_or(Ok(()), Err)?;
        if !self.bounds.own(query.keys()) {
            return Ok(Outcome::Rejected(Rejection::ForeignSlot));
        }
        if self.migration.is_fenced() && matches!(query.fence(), Fence::CrossShard(_)) {
            return Ok(Outcome::Rejected(Rejection::Fenced));
        }
        if query.needs_memory()
            && let Some(shortage) = self.bounds.shortage(self.memory_bytes() as u64, now.max(self.last_stamp))
        {
            return Ok(Outcome::Rejected(shortage));
        }
        if let Some(message_id) = self.cross_shard.reservations.blocking_query(query) {
            return Ok(Outcome::Rejected(Rejection::Reserved(message_id)));
        }
        if let Query::PartAdmission { keys, part, .. } = query
            && keys.iter().any(|key| admission::has_limit(&self.keyspace, &self.queues, key))
            && let Ok(part) = Transaction::unpack(part)
        {
            let (refusal, ..) =
                self.excerpt(keys.iter()).change(now.max(self.last_stamp), blobs, |change, _| {
                    admission::refusal(change, &part.steps)
                })?;
            return Ok(refusal.unwrap_or(Outcome::Done));
        }
        queries::answer(&self.view(now, blobs), query)
    }

    /// A clone that gives the same answer to a query. If the query names its keys, it has only those.
    pub fn clone_for(&self, query: &Query) -> Self {
        // XINFO POLICY also counts the dead letters in the outbox.
        let is_confined = query.keys().next().is_some() && !matches!(query, Query::XInfoPolicy(..));
        if is_confined { self.excerpt(query.keys()) } else { self.clone() }
    }

    /// A clone for reading, with only these keys. Its cost does not depend on how many others there are.
    pub fn excerpt<'a>(&self, keys: impl Iterator<Item = &'a StreamKey>) -> Self {
        let reservations = self.cross_shard.reservations.clone();
        Self {
            keyspace: self.keyspace.excerpt(keys),
            sessions: Sessions::default(),
            cross_shard: CrossShardState { reservations, ..CrossShardState::default() },
            bounds: self.bounds.clone(),
            migration: MigrationState { map: self.migration.map.clone(), ..MigrationState::default() },
            queues: self.queues.clone(),
            sharing: Sharing::default(),
            numbering: Arc::clone(&self.numbering),
            ..*self
        }
    }

    /// Keeps the index that an earlier clone has built to answer a query, so that the next such query is light.
    pub fn adopt_index(&self, clone: &Self, query: &Query, blobs: &dyn Blobs) {
        if let Query::XRangeByScore(range) = query
            && let Some((own, theirs)) = self.keyspace.get(&range.key).zip(clone.keyspace.get(&range.key))
            && Arc::ptr_eq(&self.numbering, &clone.numbering)
        {
            // Without the index, the next query builds it again.
            let _ = own.entries.adopt_index(&theirs.entries, &range.field, &CachedOnly(blobs));
        }
    }

    /// Counts the keys that a query reads. The numbers are right for the state that answered the query.
    pub fn lookups(&self, now: UnixMillis, query: &Query) -> Tally {
        let mut tally = Tally::default();
        self.view(now, &NoBlobs).count_lookups(query, &mut tally);
        tally
    }

    pub(crate) fn view<'a>(&'a self, now: UnixMillis, blobs: &'a dyn Blobs) -> View<'a> {
        View {
            keyspace: &self.keyspace,
            cross_shard: &self.cross_shard,
            queues: &self.queues,
            bounds: &self.bounds,
            migration: &self.migration,
            settings: &self.settings,
            blobs,
            now: now.max(self.last_stamp),
            source: QuerySource::Client,
        }
    }
}
