//! Applies commands. The code of each is in the file named after it.

mod expire;
mod keys;
mod load;
mod migration;
mod outbox;
pub(crate) mod queue;
pub(crate) mod rename;
mod transaction;
mod version;
mod xack;
mod xadd;
pub(crate) mod xautoclaim;
mod xcfgset;
mod xclaim;
mod xdel;
mod xdelex;
mod xgroup;
mod xnack;
mod xreadgroup;
mod xsetid;
mod xtrim;

use rivermark_commands::BlobResult;
use rivermark_commands::Tally;
use rivermark_commands::command::{Command, Route, Settings, Slice};
use rivermark_commands::outcome::{Outcome, Rejection};
use rivermark_types::{StreamKey, UnixMillis, versions};

use crate::bounds::Bounds;
use crate::effect::Effects;
use crate::keyspace::{Keyspace, StreamMut, Watchers};
use crate::migration::MigrationState;
use crate::outbox::CrossShardState;
use crate::queues::QueueState;
use crate::stream::blob::BlobContext;
use crate::version::Version;

/// The state that a transition may change, and the current stamp.
pub(crate) struct Change<'a> {
    pub keyspace: &'a mut Keyspace,
    pub cross_shard: &'a mut CrossShardState,
    pub queues: &'a mut QueueState,
    pub bounds: &'a mut Bounds,
    pub migration: &'a mut MigrationState,
    pub version: &'a mut Version,
    pub settings: &'a mut Settings,
    pub effects: &'a mut Effects,
    pub tally: &'a mut Tally,
    pub context: &'a BlobContext<'a>,
    pub stamp: UnixMillis,
}

impl Change<'_> {
    pub fn version(&self) -> u32 {
        self.version.get(self.bounds)
    }

    /// Whether WATCH notices a change that leaves the entries and the deadline as they are.
    pub fn metadata_watchers(&self) -> Watchers {
        if self.version.0 >= versions::WATCH_IGNORES_METADATA { Watchers::Ignore } else { Watchers::Notify }
    }

    /// The bytes that count against the shard's memory limit.
    pub fn memory_bytes(&self) -> usize {
        let in_transit =
            if self.version.0 >= versions::ORDERED_OUTBOX { self.cross_shard.memory_bytes() } else { 0 };
        self.keyspace.memory_bytes().saturating_add(in_transit)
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
        if self.bounds.limit_memory(self.stamp)
            && let Some(shortage) = self.bounds.shortage(self.memory_bytes() as u64, self.stamp)
            && command.needs_memory()
        {
            return Some(shortage);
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

    /// Removes a key if its deadline has been reached.
    pub fn expire(&mut self, key: &StreamKey) {
        if self
            .keyspace
            .get(key)
            .and_then(|stream| stream.deadline)
            .is_some_and(|deadline| deadline <= self.stamp)
        {
            keys::remove(self, key);
            self.tally.expired += 1;
        }
    }

    /// Whether a key is there and has not expired.
    pub fn exists(&mut self, key: &StreamKey) -> bool {
        self.expire(key);
        self.keyspace.get(key).is_some()
    }
}

/// Applies one command. Neither before nor after it does any of its keys have a deadline at or before the stamp.
pub(crate) fn apply(change: &mut Change<'_>, command: &Command) -> BlobResult<Outcome> {
    if change.keyspace.first_expired(change.stamp).is_some() {
        command.keys().for_each(|key| change.expire(key));
    }
    Ok(match command {
        Command::XAdd(arguments) => xadd::apply(change, arguments)?,
        Command::XTrim(arguments) => xtrim::apply(change, arguments)?,
        Command::XDel(arguments) => xdel::apply(change, arguments)?,
        Command::XSetId(arguments) => xsetid::apply(change, arguments)?,
        Command::XGroupCreate(arguments) => xgroup::create(change, arguments)?,
        Command::XGroupSetId(arguments) => xgroup::set_id(change, arguments)?,
        Command::XGroupDestroy(target) => xgroup::destroy(change, target),
        Command::XGroupCreateConsumer(target) => xgroup::create_consumer(change, target),
        Command::XGroupDelConsumer(target) => xgroup::delete_consumer(change, target),
        Command::XReadGroup(arguments) => xreadgroup::apply(change, arguments)?,
        Command::XAck(arguments) => xack::apply(change, arguments)?,
        Command::XClaim(arguments) => xclaim::apply(change, arguments)?,
        Command::XAutoClaim(arguments) => xautoclaim::apply(change, arguments)?,
        Command::XDelEx(arguments) => xdelex::delete(change, arguments)?,
        Command::XAckDel(arguments) => xdelex::acknowledge(change, arguments)?,
        Command::XNack(arguments) => xnack::apply(change, arguments)?,
        Command::XCfgSet(arguments) => xcfgset::configure(change, arguments),
        Command::XIdmpRecord(arguments) => xcfgset::record(change, arguments)?,
        Command::Rename(arguments) => rename::rename(change, arguments),
        Command::Copy(arguments) => rename::copy(change, arguments),
        Command::Restore(arguments) => rename::restore(change, arguments),
        Command::Load(arguments) => load::apply(change, arguments)?,
        Command::Slice(slice) => match &**slice {
            Slice::DeleteConsumer(target) => xgroup::delete_consumer_slice(change, target),
            Slice::Trim { trim, from } => xtrim::apply_slice(change, trim, *from)?,
            Slice::Flush { database, from } => keys::flush_slice(change, *database, *from),
            Slice::Read { read, progress } => xreadgroup::apply_slice(change, read, *progress)?,
        },
        Command::Delete(keys) => keys::delete(change, keys),
        Command::Expire(arguments) => expire::expire(change, arguments),
        Command::Persist(key) => expire::persist(change, key),
        Command::FlushDatabase(database) => keys::flush_database(change, *database),
        Command::FlushAll => keys::flush_all(change),
        Command::Configure(settings) => {
            *change.settings = *settings;
            Outcome::Done
        }
        Command::Bound(bound) => {
            change.bounds.set(bound, change.stamp);
            Outcome::Done
        }
        Command::Refused(first, last) => Outcome::Rejected(Rejection::EntriesDamaged(*first, *last)),
        Command::Version(version) => version::raise_version(change, *version)?,
        Command::Transaction(transaction) => transaction::apply(change, transaction)?,
        Command::Outbox(arguments) => outbox::apply(change, arguments)?,
        Command::Queue(command) => queue::apply(change, command)?,
        Command::Migration(command) => migration::apply(change, command)?,
        Command::ClusterInfo(info) => queue::set_cluster_info(change, info),
    })
}

/// An integer outcome, saturating at `i64::MAX`.
pub(crate) fn integer(count: u64) -> Outcome {
    Outcome::Integer(i64::try_from(count).unwrap_or(i64::MAX))
}

/// The outcome of a slice that removes, unless it is the last one.
fn unfinished(removed: u64, next: Slice) -> Outcome {
    Outcome::Unfinished { removed: removed.cast_signed(), read: Vec::new(), next: Box::new(next) }
}
