//! A machine's state at one moment, and its records in order.

use std::borrow::Cow;
use std::sync::Arc;

use rivermark_commands::Tiered;
use rivermark_commands::command::Settings;
use rivermark_commands::outcome::Losses;
use rivermark_types::{BlobId, StreamKey, UnixMillis, versions};

use super::chunks::Chunks;
use super::record::{HistoryHead, Record, Start, tag};
use super::stream_records::snapshot_records;
use crate::bounds::Bounds;
use crate::chunk_map::ChunkMap;
use crate::digest::Digest;
use crate::keyspace::merged::MergedCollections;
use crate::keyspace::object::{ObjectRef, in_key_order};
use crate::keyspace::value_key::ValueKey;
use crate::keyspace::{RemovedKeys, TermTimes};
use crate::machine::Machine;
use crate::migration::MigrationState;
use crate::migration::records::migration_records;
use crate::outbox::CrossShardState;
use crate::outbox::records::cross_shard_records;
use crate::outbox::sharing::Sharing;
use crate::queues::QueueState;
use crate::session::Sessions;
use crate::staging::StagedPoint;
use crate::stream::Stream;
use crate::value::Value;
use crate::version::Version;

/// A machine's state at one moment.
#[derive(Clone, Debug)]
pub struct Snapshot {
    start: Start,
    pub(crate) streams: ChunkMap<StreamKey, Arc<Stream>>,
    values: ChunkMap<ValueKey, Value>,
    sessions: Sessions,
    cross_shard: CrossShardState,
    queues: QueueState,
    bounds: Bounds,
    migration: MigrationState,
    sharing: Sharing,
    version: Version,
    last_blob: BlobId,
    time_epoch: u32,
    position: u64,
    script_time_us: u64,
    published: u64,
    losses: Losses,
    terms: TermTimes,
    removed_keys: Option<RemovedKeys>,
    merged: MergedCollections,
}

impl Machine {
    /// The current state. It shares memory with the machine until the machine changes.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot {
            start: Start {
                settings: self.settings,
                last_stamp: self.last_stamp,
                version: self.keyspace.version(),
            },
            streams: self.keyspace.streams().clone(),
            values: self.keyspace.values().by_key().clone(),
            sessions: self.sessions.clone(),
            cross_shard: self.cross_shard.clone(),
            queues: self.queues.clone(),
            bounds: self.bounds.clone(),
            migration: MigrationState { offered: None, ..self.migration.clone() },
            sharing: self.sharing.clone(),
            version: self.version,
            last_blob: self.last_blob(),
            time_epoch: self.time_epoch,
            position: self.position,
            script_time_us: self.script_time_us,
            published: self.published,
            losses: self.keyspace.losses.clone(),
            terms: self.keyspace.terms.clone(),
            removed_keys: self.keyspace.removed_keys.clone(),
            merged: self.keyspace.merged.clone(),
        }
    }

    /// A hash of the whole state: streams and where their blocks end, groups, values, sessions, deadlines, settings, counters.
    /// Machines with different states have the same digest only by chance. With history, no cold blob is read:
    /// their fingerprints stand for them.
    pub fn digest(&self) -> u64 {
        self.snapshot().digest()
    }
}

impl Snapshot {
    pub fn chunks(&self) -> Chunks<'_> {
        Chunks::new(self.records())
    }

    /// The same as [`Machine::digest`] at the time of the snapshot.
    pub fn digest(&self) -> u64 {
        let mut digest = Digest::default();
        let mut encoded = Vec::new();
        for record in self.records() {
            encoded.clear();
            record.encode(&mut encoded);
            digest.update(&encoded);
        }
        digest.value()
    }

    /// The greatest stamp applied before the snapshot.
    pub fn last_stamp(&self) -> UnixMillis {
        self.start.last_stamp
    }

    /// In key order.
    pub(crate) fn objects(&self) -> impl Iterator<Item = (Cow<'_, StreamKey>, ObjectRef<'_>)> {
        in_key_order(self.streams.iter().map(|(key, stream)| (key, &**stream)), self.values.iter())
    }

    fn has_later_settings(&self) -> bool {
        let Settings { block_entries_max, block_bytes_max, .. } = self.start.settings;
        self.start.settings != Settings { block_entries_max, block_bytes_max, ..Settings::default() }
    }

    fn records(&self) -> impl Iterator<Item = Record<'_>> {
        let keys = self.objects().flat_map(|(key, object)| snapshot_records(key, object, self.version));
        let sessions = self.sessions.iter().flat_map(|(id, session)| {
            let outcomes = session.outcomes.iter().map(Record::Outcome);
            std::iter::once(Record::Session(id, session)).chain(outcomes)
        });
        let settings = self.has_later_settings().then_some(Record::Settings(&self.start.settings));
        let history =
            HistoryHead { last_blob: self.last_blob.get(), disk_held_until: self.bounds.disk_held_until };
        // A hold may reach the log before the version does.
        let needs_history = self.version.has_history() || history.disk_held_until != UnixMillis::default();
        std::iter::once(Record::Start(&self.start))
            .chain(settings)
            .chain(self.bounds.are_set().then(|| Record::of(tag::BOUNDS, &self.bounds)))
            .chain(
                (!self.bounds.databases.is_empty())
                    .then(|| Record::of(tag::DATABASE_BOUNDS, &self.bounds.databases)),
            )
            .chain(
                (self.version != Version::default())
                    .then(|| Record::of(tag::CLUSTER_VERSION, &self.version.0)),
            )
            .chain(needs_history.then(|| Record::of(tag::HISTORY, &history)))
            .chain((self.queues != QueueState::default()).then(|| Record::of(tag::QUEUES, &self.queues)))
            .chain((self.version.0 >= versions::ACCOUNTS).then(|| Record::of(tag::SHARING, &self.sharing)))
            .chain((self.time_epoch > 0).then(|| Record::of(tag::TIME_EPOCH, &self.time_epoch)))
            .chain((self.position > 0).then(|| Record::of(tag::POSITION, &self.position)))
            .chain((self.script_time_us > 0).then(|| Record::of(tag::SCRIPT_TIME, &self.script_time_us)))
            .chain((self.published > 0).then(|| Record::of(tag::PUBLISHED, &self.published)))
            .chain(self.removed_keys.iter().map(|removed| Record::of(tag::REMOVED_KEYS, removed)))
            .chain((self.queues.assigned.epoch > 0).then(|| Record::of(tag::ROLE, &self.queues.assigned)))
            .chain(self.queues.holds_point.then(|| Record::of(tag::HOLDS_POINT, &true)))
            .chain((!self.losses.is_empty()).then(|| Record::of(tag::LOSSES, &self.losses)))
            .chain(self.terms.latest().map(|_| Record::of(tag::TERMS, &self.terms)))
            .chain(self.merged.pages().map(|page| Record::of(tag::MERGED_COLLECTIONS, &page)))
            .chain(keys)
            .chain(migration_records(&self.migration, self.bounds.slot_epoch, self.version))
            .chain(sessions)
            .chain(cross_shard_records(&self.cross_shard, self.version))
            .chain(self.cross_shard.staged.iter().flat_map(|staged| self.staged_records(staged)))
    }

    /// They come last: all keys behind the first of them are staged.
    fn staged_records<'a>(&self, staged: &'a StagedPoint) -> impl Iterator<Item = Record<'a>> + use<'a> {
        let version = self.version;
        let waiting = staged.waiting.iter().flat_map(|(key, all)| {
            all.iter().map(|edits| Record::of(tag::STAGED_EDITS, &(key.clone(), edits.clone())))
        });
        let removed = staged.keys().filter(|(_, object)| object.is_none());
        let kept = staged.keys().filter_map(|(key, object)| Some((key, object?.view())));
        std::iter::once(Record::of(tag::STAGED_POINT, &(staged.point, staged.bytes)))
            .chain(waiting)
            .chain(removed.map(|(key, _)| Record::of(tag::STAGED_REMOVAL, key)))
            .chain(kept.flat_map(move |(key, object)| snapshot_records(Cow::Borrowed(key), object, version)))
    }
}
