//! Applies commands. The code of each is in the file named after it.

pub(crate) mod damaged;
mod erase;
pub(crate) mod expire;
mod keys;
mod load;
mod merge;
mod migration;
mod outbox;
pub(crate) mod queue;
pub(crate) mod rename;
pub(crate) mod standby;
pub(crate) mod transaction;
mod value;
mod version;
mod xack;
mod xadd;
mod xautoclaim;
mod xcfgset;
mod xclaim;
mod xdel;
mod xdelex;
mod xgroup;
mod xnack;
mod xreadgroup;
mod xsetid;
pub(crate) mod xtrim;

use std::slice::from_ref;

use rivermark_commands::command::{Command, Route, Settings, Slice};
use rivermark_commands::limit::Limit;
use rivermark_commands::outcome::{Outcome, Rejection};
use rivermark_commands::script::Publish;
use rivermark_commands::{BlobResult, Effect, Tally, table};
use rivermark_types::limits::{
    DATABASES, KEPT_JOBS_BYTES_MAX, KEPT_JOBS_BYTES_MAX_WHEN_SHORT, LIGHT_STEPS_MAX, SLICE_ENTRIES,
};
use rivermark_types::{BlobId, DatabaseIndex, SessionId, ShardId, Slot, StreamKey, UnixMillis, versions};

use self::transaction::evaluated;
use self::value::multi_key;
use self::xtrim::TrimBudget;
use crate::bounds::Bounds;
use crate::cost;
use crate::effect::Effects;
use crate::keyspace::object::wrong_type;
use crate::keyspace::{Keyspace, StreamMut, Watchers};
use crate::migration::MigrationState;
use crate::needs::access::Accesses;
use crate::outbox::CrossShardState;
use crate::outbox::sharing::Sharing;
use crate::queues::QueueState;
use crate::sizes::steps_of_bytes;
use crate::stream::blob::BlobContext;
use crate::stream::jobs::CopyLimits;
use crate::version::Version;
use crate::view::{QuerySource, View};

/// The state that a transition may change, and the current stamp.
pub(crate) struct Change<'a> {
    pub keyspace: &'a mut Keyspace,
    pub cross_shard: &'a mut CrossShardState,
    pub queues: &'a mut QueueState,
    pub bounds: &'a mut Bounds,
    pub migration: &'a mut MigrationState,
    pub sharing: &'a mut Sharing,
    pub version: &'a mut Version,
    pub settings: &'a mut Settings,
    pub effects: &'a mut Effects,
    pub tally: &'a mut Tally,
    pub context: &'a BlobContext<'a>,
    pub stamp: UnixMillis,
    pub time_epoch: &'a mut u32,
    pub script_time_us: &'a mut u64,
    pub published: &'a mut u64,
    pub trim_budget: TrimBudget,
    /// Set within a transaction that can no longer be refused.
    pub is_admitted: bool,
    /// Set within a transaction that begins with XIMPORT WRITE.
    pub is_import: bool,
    /// Sessions that are to forget their outcomes below a sequence, once the current part no longer uses its own.
    pub forgotten: Vec<(SessionId, u64)>,
    /// Whether all sessions are to end then.
    pub forgets_sessions: bool,
}

impl Change<'_> {
    pub fn version(&self) -> u32 {
        self.version.get(self.bounds)
    }

    /// For a query that is a step of a command.
    pub fn view(&self) -> View<'_> {
        View {
            keyspace: self.keyspace,
            cross_shard: self.cross_shard,
            queues: self.queues,
            bounds: self.bounds,
            migration: self.migration,
            settings: self.settings,
            blobs: self.context.blobs,
            now: self.stamp,
            source: QuerySource::Transaction,
            version: self.version(),
        }
    }

    /// Lets `act` change a copy of some keys, in a shard that has nothing in transit. Everything that it does is discarded.
    pub fn on_copy<T>(&self, mut keyspace: Keyspace, act: impl FnOnce(&mut Change<'_>) -> T) -> T {
        let mut version = *self.version;
        let mut settings = *self.settings;
        act(&mut Change {
            keyspace: &mut keyspace,
            cross_shard: &mut CrossShardState::default(),
            queues: &mut self.queues.clone(),
            bounds: &mut self.bounds.clone(),
            migration: &mut MigrationState::default(),
            sharing: &mut Sharing::default(),
            version: &mut version,
            settings: &mut settings,
            effects: &mut Effects::default(),
            tally: &mut Tally::default(),
            context: &self.context.clone(),
            stamp: self.stamp,
            time_epoch: &mut 0,
            script_time_us: &mut 0,
            published: &mut 0,
            trim_budget: TrimBudget::FULL,
            is_admitted: false,
            is_import: false,
            forgotten: Vec::new(),
            forgets_sessions: false,
        })
    }

    /// Must be called whenever two streams may come to have the same blocks.
    pub fn note_shared_blobs(&mut self) {
        self.sharing.shared_upto = self.context.last_id.get();
    }

    /// Continues the numbering above blobs that come from another shard.
    pub fn attach_blobs(&mut self, highest: BlobId) {
        let last_blob = BlobId::new(self.context.last_id.get().max(highest).get() + 1);
        self.context.last_id.set(last_blob);
        self.migration.attach_blob = last_blob;
        self.note_shared_blobs();
    }

    /// The shard that owns a slot, as far as the log has said. There is a slot map from the cluster's first migration on.
    pub fn owner(&self, slot: Slot) -> Option<ShardId> {
        let owners = self.migration.map.as_ref().map_or(&self.queues.cluster.owners, |map| &map.owners);
        owners[..owners.partition_point(|(first, _)| *first <= slot)].last().map(|(_, shard)| *shard)
    }

    /// Whether WATCH notices a change that leaves the entries and the deadline as they are.
    pub fn metadata_watchers(&self) -> Watchers {
        if self.version.0 >= versions::WATCH_IGNORES_METADATA { Watchers::Ignore } else { Watchers::Notify }
    }

    #[inline]
    pub fn copy_limits(&self, database: DatabaseIndex) -> CopyLimits {
        let is_short = self.stamp < self.bounds.held_until.max(self.bounds.disk_held_until);
        let mut spare_bytes = self
            .bounds
            .bytes_max
            .map_or(usize::MAX, |max| (max as usize).saturating_sub(self.memory_bytes()));
        if let Some(room) = self.bounds.room_in(self.keyspace, database, Limit::Memory) {
            spare_bytes = spare_bytes.min(room as usize);
        }
        CopyLimits {
            group_bytes: if is_short { KEPT_JOBS_BYTES_MAX_WHEN_SHORT } else { KEPT_JOBS_BYTES_MAX },
            spare_bytes,
        }
    }

    #[inline]
    pub fn guards_imports(&self) -> bool {
        !self.is_import && self.version.0 >= versions::STANDBY
    }

    /// Tells followers that what is missing from a database, or from all of them, may not have been deleted on purpose.
    pub fn record_loss(&mut self, database: Option<DatabaseIndex>) {
        if self.version.0 < versions::STANDBY {
            return;
        }
        for lost in
            (0..DATABASES).filter_map(DatabaseIndex::new).filter(|it| database.is_none_or(|only| only == *it))
        {
            self.keyspace.record_loss(lost, self.stamp);
        }
    }

    /// The bytes that count against the shard's memory limit.
    pub fn memory_bytes(&self) -> usize {
        let in_transit =
            if self.version.0 >= versions::ORDERED_OUTBOX { self.cross_shard.memory_bytes() } else { 0 };
        self.keyspace.counted_bytes(self.version.0).saturating_add(in_transit)
    }

    /// The rejection, if the shard cannot apply a command now regardless of its streams. A transaction is checked as a
    /// whole.
    pub fn refusal(&self, route: &Route, command: &Command) -> Option<Rejection> {
        if let Some(rejection) = self.migration.refusal(self.bounds, route, command) {
            return Some(rejection);
        }
        if !self.bounds.own(command.keys()) {
            return Some(Rejection::ForeignSlot);
        }
        if let Some(rejection) = self.queues.refusal(command) {
            return Some(rejection);
        }
        if self.bounds.limit_memory(self.stamp)
            && let Some(shortage) = self.bounds.shortage(self.memory_bytes() as u64, self.stamp)
            && command.needs_memory()
        {
            return Some(shortage);
        }
        if let Some(full) = self.bounds.full_databases(self.keyspace).find(|full| command.grows(*full)) {
            return Some(Rejection::DatabaseFull(full.database, full.limit));
        }
        self.cross_shard.reservations.blocking_command(command).map(Rejection::Reserved)
    }

    /// The stream of a key that counts as a hit or a miss. As in Redis, commands about pending entries count their key,
    /// and others that write do not.
    pub fn look_up(&mut self, key: &StreamKey) -> Option<StreamMut<'_>> {
        let stream = self.keyspace.get_mut(key);
        self.tally.count_lookup(stream.is_some());
        stream
    }

    /// Returns the number of the message.
    pub fn publish(&mut self, message: &Publish) -> u64 {
        let number = *self.published;
        *self.published += 1;
        self.effects.push(Effect::Published(number, message.clone()));
        number
    }

    /// Removes a key if its deadline has been reached, or those of all its fields.
    pub fn expire(&mut self, key: &StreamKey) {
        if !self.is_import && self.queues.keeps_expired_keys(self.version.0) {
            return;
        }
        let Some(object) = self.keyspace.object(key).filter(|object| !object.is_alive_at(self.stamp)) else {
            return;
        };
        match object.value().filter(|value| value.have_all_fields_expired(self.stamp)) {
            Some(hash) => self.tally.expired_fields += hash.length() as u64,
            None => self.tally.expired += 1,
        }
        keys::remove(self, key);
        queue::dead_letters::deliver_freed(self);
    }

    /// Whether a key is there and has not expired.
    pub fn exists(&mut self, key: &StreamKey) -> bool {
        self.expire(key);
        self.keyspace.contains(key)
    }
}

/// Applies one command. Neither before nor after it does any of its keys have a deadline at or before the stamp.
pub(crate) fn apply(change: &mut Change<'_>, command: &Command) -> BlobResult<Outcome> {
    let Change { keyspace, stamp, .. } = change;
    if keyspace.first_expired(*stamp).is_some() || keyspace.first_with_expired_field(*stamp).is_some() {
        for key in command.keys() {
            change.expire(key);
        }
    }
    if change.keyspace.has_values() && command.needs_streams() {
        let group = if let Command::XReadGroup(read) = command { Some(&read.group) } else { None };
        if let Some(rejection) = wrong_type(command.keys(), group, |key| change.keyspace.object(key)) {
            return Ok(Outcome::Rejected(rejection));
        }
    }
    let outcome = execute(change, command);
    queue::dead_letters::deliver_freed(change);
    outcome
}

table! {
    columns {
        fn execute(change: &mut Change<'_>, command: &Command) -> BlobResult<Outcome>;
        /// The estimated work, in [steps](crate::cost).
        pub(crate) fn steps(view: &View<'_>, command: &Command) -> u64;
        /// Adds the entries that it may read, so that cold ones can be fetched first.
        pub(crate) fn access<'a>(view: &View<'_>, accesses: &mut Accesses<'a>, command: &'a Command) -> ();
    }
    match command {
        Command::XAdd(it) =>
            xadd::apply(change, it), it.trim.map_or(0, |trim| cost::of_trim(view, &it.key, &trim)), accesses.on(&it.key).add(it);
        Command::XTrim(it) =>
            xtrim::apply(change, it), cost::of_trim(view, &it.key, &it.trim), accesses.on(&it.key).trim(&it.trim);
        Command::XDel(it) => xdel::apply(change, it), it.ids.len() as u64, accesses.on(&it.key).delete(&it.ids);
        Command::XDelEx(it) =>
            xdelex::delete(change, it), cost::of_deletion(view, &it.key, &it.ids, it.references),
            accesses.on(&it.key).delete(&it.ids);
        Command::XAckDel(it) =>
            xdelex::acknowledge(change, it), cost::of_deletion(view, &it.target.key, &it.ids, it.references),
            accesses.on(&it.target.key).delete(&it.ids);
        Command::XSetId(it) => xsetid::apply(change, it), 1, accesses.on(&it.key).set_last_id(it.last_id);
        Command::XGroupCreate(it) => xgroup::create(change, it), 1, accesses.on(&it.target.key).set_cursor(&it.start);
        Command::XGroupSetId(it) =>
            xgroup::set_id(change, it), cost::of_ordered(view, &it.target), accesses.on(&it.target.key).set_cursor(&it.start);
        Command::XGroupDestroy(it) => Ok(xgroup::destroy(change, it)), 1, accesses.on(&it.key).changes_groups = true;
        Command::XGroupCreateConsumer(it) => Ok(xgroup::create_consumer(change, it)), 1, ();
        Command::XGroupDelConsumer(it) =>
            Ok(xgroup::delete_consumer(change, it)), cost::of_pending(view, it), accesses.on(&it.key).changes_groups = true;
        Command::XReadGroup(it) =>
            xreadgroup::apply(change, it), cost::of_group_read(view, it, u64::MAX), accesses.group_read(it, u64::MAX);
        Command::XAck(it) => xack::apply(change, it), it.ids.len() as u64, accesses.on(&it.target.key).acknowledge(&it.ids);
        Command::XClaim(it) => xclaim::apply(change, it), it.ids.len() as u64, accesses.on(&it.target.key).claim(it);
        Command::XAutoClaim(it) =>
            xautoclaim::apply(change, it), it.count.min(cost::of_pending(view, &it.target)), xautoclaim::access(accesses, it);
        Command::XNack(it) =>
            xnack::apply(change, it), it.ids.len() as u64, accesses.on(&it.target.key).fail(&it.target.group, &it.ids);
        Command::XCfgSet(it) => Ok(xcfgset::configure(change, it)), 1, ();
        Command::XIdmpRecord(it) => xcfgset::record(change, it), 1, accesses.on(&it.key).ids.push(from_ref(&it.entry));
        Command::XDelDamaged(it) => damaged::delete(change, it), cost::of_all_pending(view, &it.key), accesses.is_unknown = true;
        Command::Value(it) => value::apply(change, it), value::steps(view, it), value::access(accesses, it);
        Command::MultiKey(it) => multi_key::apply(change, it), multi_key::steps(view, it), multi_key::access(accesses, it);
        // Only a message of another shard could bring one here, and no router posts such a message.
        Command::Script(_) => Ok(Outcome::Rejected(Rejection::ScriptCrossesShards { first_key: None })), 1, ();
        Command::Evaluated(it) => evaluated::apply(change, it), evaluated::steps(view, it), evaluated::access(view, accesses, it);
        Command::Packed(it) => evaluated::apply_packed(change, it), LIGHT_STEPS_MAX + 1, accesses.is_unknown = true;
        Command::ScriptTime(it) => { *change.script_time_us = *it; Ok(Outcome::Done) }, 1, ();
        Command::Publish(it) => Ok(Outcome::Published(change.publish(it))), 1, ();
        Command::Lock(it) => Ok(value::lock::apply(change, it).unwrap_or_else(Outcome::Rejected)), it.keys.len() as u64, ();
        Command::Rename(it) => Ok(rename::rename(change, it)), 1, accesses.replaced.push(&it.to);
        Command::Copy(it) => Ok(rename::copy(change, it)), 1, accesses.replaced.push(&it.to);
        Command::Restore(it) => Ok(rename::restore(change, it)), rename::restore_steps(view, it), ();
        Command::Load(it) => load::apply(change, it), 1, accesses.on(&it.key).load(it);
        Command::Merge(it) => merge::apply(change, it), SLICE_ENTRIES, accesses.is_unknown = true;
        Command::Delete(keys) => Ok(keys::delete(change, keys)), keys.len() as u64, ();
        Command::Expire(it) => Ok(expire::expire(change, it)), 1, ();
        Command::Persist(key) => Ok(expire::persist(change, key)), 1, ();
        Command::FlushDatabase(it) => Ok(keys::flush_database(change, *it)), cost::of_flush(view, *it), ();
        Command::FlushAll => Ok(keys::flush_all(change)), 1, ();
        // The sizes of blocks may change.
        Command::Configure(it) => { *change.settings = *it; Ok(Outcome::Done) }, 1, accesses.is_unknown = true;
        Command::Bound(it) => { change.bounds.set(it, change.stamp); Ok(Outcome::Done) }, 1, ();
        Command::Refused(first, last) => Ok(Outcome::Rejected(Rejection::EntriesDamaged(*first, *last))), 1, ();
        Command::Amend(it) => damaged::rewind(change, it), 1, accesses.is_unknown = true;
        Command::Erase(it) => erase::apply(change, it), it.blocks.len() as u64, accesses.is_unknown = true;
        // A new version may visit every block and every group.
        Command::Version(it) => version::raise_version(change, *it), steps_of_bytes(view.keyspace.memory_bytes()), ();
        Command::ResetTime(it) => Ok(expire::reset_time::apply(change, *it)), steps_of_bytes(view.keyspace.memory_bytes()), accesses.is_unknown = true;
        Command::ClusterInfo(it) => Ok(queue::set_cluster_info(change, it)), 1, ();
        Command::SetRole(it) => Ok(standby::set_role(change, *it, None)), 1, ();
        Command::Standby(it) => standby::apply(change, it), standby::steps(view, it), accesses.is_unknown = true;
        // Keys may arrive, and held dead letters may be appended.
        Command::Migration(it) => migration::apply(change, it), cost::of_migration(view, it), accesses.is_unknown = true;
        Command::Transaction(it) =>
            transaction::apply(change, it), transaction::steps(view, it), transaction::access(view, accesses, &it.steps);
        Command::Slice(it) => apply_slice(change, it), slice_steps(view, it), slice_access(accesses, it);
        Command::Outbox(it) => outbox::apply(change, it), outbox::steps(view, it), outbox::access(view, accesses, it);
        Command::Queue(it) => queue::apply(change, it), queue::steps(view, it), queue::access(accesses, it);
    }
}

table! {
    columns {
        fn apply_slice(change: &mut Change<'_>, slice: &Slice) -> BlobResult<Outcome>;
        fn slice_steps(view: &View<'_>, slice: &Slice) -> u64;
        fn slice_access<'a>(accesses: &mut Accesses<'a>, slice: &'a Slice) -> ();
    }
    match slice {
        Slice::DeleteConsumer(it) =>
            Ok(xgroup::delete_consumer_slice(change, it)), SLICE_ENTRIES, accesses.on(&it.key).changes_groups = true;
        Slice::Trim { trim, from } =>
            xtrim::apply_slice(change, trim, *from), cost::of_trim_slice(view, trim), accesses.on(&trim.key).reads_everything = true;
        Slice::BoundedTrim { trim, from, last } =>
            xtrim::apply_bounded_slice(change, trim, *from, *last), cost::of_trim_slice(view, trim),
            accesses.on(&trim.key).reads_everything = true;
        Slice::Flush { database, from } => Ok(keys::flush_slice(change, *database, *from)), SLICE_ENTRIES, ();
        Slice::Read { read, progress } =>
            xreadgroup::apply_slice(change, read, *progress), cost::of_group_read(view, read, SLICE_ENTRIES),
            accesses.group_read(read, SLICE_ENTRIES);
    }
}

/// The outcome of a slice that removes, unless it is the last one.
fn unfinished(removed: u64, next: Slice) -> Outcome {
    Outcome::Unfinished { removed: removed.cast_signed(), read: Vec::new(), next: Box::new(next) }
}
