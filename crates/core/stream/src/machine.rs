//! The machine of a shard: batches go in, outcomes and effects come out. Start here.
//!
//! Every batch goes through `apply_decoded`: on a replica from `replicated.rs`, in tools and tests from [`Machine::try_apply`].
//! The result depends on nothing but the
//! machine and the batch. So all replicas that have applied the same batches hold the same state
//! ([`Machine::digest`] compares them). The outcome of a command that is refused is a
//! [`rivermark_commands::Rejection`], replicated like any other. The only error is a cold blob that the host cannot get.
//!
//! Time is the batch's stamp, and only a reset sets it back. Keys whose deadline the stamp has reached are removed before the batch's
//! first command. If they are many, some are left to later batches, or to the first command that names them. So no command
//! sees an expired key. Queries run between batches and treat such keys as missing. The timers of
//! policies are handled around the commands, within a budget as well (`commands/queue/timers.rs`).
//!
//! The machine does not know which node leads, which readers are waiting or which client sent a command. Effects name
//! the changes after which the host may check blocked readers with [`Machine::readiness`].

pub(crate) mod decoded;
pub mod scripts;

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::batch::PartOutcome;
use rivermark_commands::command::{
    Acknowledgement, Amend, AmendedRange, AssignedRole, Bound, ClusterInfo, Erase, Fence, GroupReadFrom,
    MessageId, MoveWatermarks, QueueCommand, Settings, SlotMap, Step, Transaction, XReadGroup,
};
use rivermark_commands::query::{Direction, XRange};
use rivermark_commands::value::ValueType;
use rivermark_commands::{
    Batch, BlobLocation, BlobResult, Blobs, CachedOnly, Command, Effect, Footprint, FreshBlob, ImageLookup,
    InFlight, MissingBlob, NoBlobs, Outcome, Part, PartBuilder, PrefetchPlan, Query, Rejection, SlotImage,
    Tally, dead_letter,
};
use rivermark_types::limits::{
    BATCH_COMMANDS_MAX, CLAIM_RECHECK_MS_MIN, EXPIRED_PER_BATCH, LIGHT_STEPS_MAX, READ_BYTES_MAX,
    SECTION_BLOCKS_MAX, SMALL_ANSWER_BYTES_MAX, TIMER_STEPS_PER_BATCH,
};
use rivermark_types::{
    BlobId, BlobRef, ConsumerName, EntryId, GroupName, KeyPosition, Roots, SessionId, ShardId, Slot, Stamp,
    StreamKey, UnixMillis, versions,
};

use self::decoded::DecodedBatch;
use crate::bounds::Bounds;
use crate::commands::queue::timers;
use crate::commands::transaction::{admission, evaluated};
use crate::commands::xtrim::TrimBudget;
use crate::commands::{self, Change};
use crate::cost;
use crate::effect::Effects;
use crate::history::{locate_around_in, locate_in};
use crate::inspect::StreamView;
use crate::inspect::keys::KeyView;
use crate::keyspace::{Keyspace, ValueTotals};
use crate::migration::{MigrationState, pending_attach};
use crate::needs::access::Accesses;
use crate::needs::in_flight::{InFlightEffect, Summary};
use crate::needs::{self, is_cold, of_batch_behind};
use crate::outbox::CrossShardState;
use crate::outbox::outgoing::OutboxMessage;
use crate::outbox::sharing::Sharing;
use crate::queries::{self, QuerySource, View};
use crate::queues::QueueState;
use crate::session::{Admission, Sessions};
use crate::sizes::steps_of_bytes;
use crate::stream::Stream;
use crate::stream::blob::{BlobContext, Position};
use crate::stream::entries::Finder;
use crate::stream::group::Group;
use crate::stream::policy::Sweep;
use crate::timers::Timer;
use crate::usage::Usage;
use crate::version::Version;

/// The most available entries that are counted for a blocked read. The host never tries more waiting readers
/// than this in one round.
const AVAILABLE_COUNTED_MAX: u64 = 65_536;
/// The most claimable entries that are counted. Each one takes a lookup in the stream.
const CLAIMABLE_COUNTED_MAX: usize = 1024;
/// Bounds the work for timers. A batch visits about a thousand jobs.
const TIMER_BATCHES_MAX: usize = 1000;

/// The state of one shard. A clone shares the streams until either side changes them.
#[derive(Clone, Debug)]
pub struct Machine {
    pub(crate) keyspace: Keyspace,
    pub(crate) sessions: Sessions,
    pub(crate) cross_shard: CrossShardState,
    pub(crate) queues: QueueState,
    pub(crate) bounds: Bounds,
    pub(crate) migration: MigrationState,
    pub(crate) sharing: Sharing,
    pub(crate) version: Version,
    pub(crate) settings: Settings,
    pub(crate) last_stamp: UnixMillis,
    /// See [`Stamp::epoch`].
    pub(crate) time_epoch: u32,
    /// Counts the batches and terms since the shard's first script, and is 0 before that. See [`crate::scripts`].
    pub(crate) position: u64,
    /// The id that was issued last.
    pub(crate) last_blob: BlobId,
    /// This limit is the same on all replicas. Only tests lower it.
    pub(crate) section_blocks_max: usize,
    /// Shared by the clones in which an id stands for the same blob. Without history, that is not true of all machines.
    pub(crate) numbering: Arc<()>,
    /// Set if a batch was abandoned halfway. Nothing may be read from the machine then.
    pub(crate) interrupted_by: Option<MissingBlob>,
    pub(crate) torn_at: Position,
}

/// What became of a batch that was to be applied only if it is light.
pub(crate) enum LightAttempt {
    /// With the number of steps that it took.
    Applied(Applied, u64),
    PrefetchPlan(Vec<BlobRef>),
    /// The source and the id of the migration.
    NeedsImage(ShardId, u64),
    Heavy,
}

/// The result of applying a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// One per part, in order.
    pub parts: Vec<PartOutcome>,
    /// For the leader's host. A stream that got entries is listed once, and only if it still exists after the
    /// batch.
    pub effects: Vec<Effect>,
    pub tally: Tally,
}

impl Machine {
    pub fn new(settings: Settings) -> Self {
        Self {
            keyspace: Keyspace::default(),
            sessions: Sessions::default(),
            cross_shard: CrossShardState::default(),
            queues: QueueState::default(),
            bounds: Bounds::default(),
            migration: MigrationState::default(),
            sharing: Sharing::default(),
            version: Version::default(),
            settings,
            last_stamp: UnixMillis::default(),
            time_epoch: 0,
            position: 0,
            last_blob: BlobId::default(),
            section_blocks_max: SECTION_BLOCKS_MAX,
            numbering: Arc::default(),
            interrupted_by: None,
            torn_at: Position::default(),
        }
    }

    /// Removes expired keys, forgets idle sessions, then applies the parts in order.
    ///
    /// # Errors
    /// A blob is missing. The batch may be applied in part, and the machine must be dropped.
    ///
    /// # Panics
    /// If a part cannot be decoded. The leader proposes only parts that [`Part::check`] accepts, and the
    /// log's checksums keep them intact; a replica that cannot follow must stop rather than diverge. Also if the batch
    /// has a [missing image](Self::missing_image).
    pub fn try_apply(&mut self, batch: &Batch, blobs: &dyn Blobs) -> BlobResult<Applied> {
        let decoded = DecodedBatch::new(batch);
        assert_eq!(
            self.missing_for(decoded.with_migration()),
            None,
            "the host must offer the slot image first"
        );
        self.apply_decoded(&decoded, blobs)
    }

    /// Like [`Self::try_apply`], but does nothing if the batch would take more than [`LIGHT_STEPS_MAX`] steps, or may need
    /// blobs that are not in memory.
    pub(crate) fn attempt(&mut self, batch: &Batch, blobs: &dyn Blobs) -> BlobResult<LightAttempt> {
        let decoding = steps_of_bytes(batch.parts.iter().map(|part| part.commands.len()).sum());
        let Some(left) = LIGHT_STEPS_MAX.checked_sub(decoding) else {
            return Ok(LightAttempt::Heavy);
        };
        let decoded = DecodedBatch::new(batch);
        let cached = CachedOnly(blobs);
        if let Some((source, id)) = self.missing_for(decoded.with_migration()) {
            return Ok(LightAttempt::NeedsImage(source, id));
        }
        // Detach and Attach would renumber every block.
        if decoded.has_migration && !self.version.has_history() {
            return Ok(LightAttempt::Heavy);
        }
        let commands = &decoded.commands;
        let view = self.view(self.stamp_of(&decoded), &cached);
        let expired = self.keyspace.deadlines().take_while(|(deadline, _)| *deadline <= view.now);
        let due = self.queues.due(&self.keyspace, view.now);
        let of_timers = due.iter().map(|due| cost::of_timers(&view, due, commands));
        let expiring = expired.take(self.expired_max(commands)).map(|_| 1);
        let mut steps = expiring.chain(of_timers).chain(cost::of_each(&view, commands, commands::steps));
        let Some(left) = steps.try_fold(left, u64::checked_sub) else { return Ok(LightAttempt::Heavy) };
        drop(steps);
        Ok(match needs::of_batch(&view, commands, due.as_ref()) {
            PrefetchPlan::Blobs(missing) if missing.is_empty() => {
                LightAttempt::Applied(self.apply_decoded(&decoded, blobs)?, LIGHT_STEPS_MAX - left)
            }
            PrefetchPlan::Blobs(missing) => LightAttempt::PrefetchPlan(missing),
            PrefetchPlan::Unknown => LightAttempt::Heavy,
        })
    }

    /// The first release removes all expired keys at once, and replicas must agree.
    fn expired_max(&self, commands: &[Command]) -> usize {
        if self.version() >= versions::BOUNDS { EXPIRED_PER_BATCH + commands.len() } else { usize::MAX }
    }

    /// Time goes back neither for the shard nor for the keys that it attaches.
    fn stamp_of(&self, decoded: &DecodedBatch<'_>) -> UnixMillis {
        let attach = pending_attach(decoded.with_migration(), self.bounds.slot_epoch);
        let image = attach.and_then(|(_, id)| self.migration.offered_for(id));
        self.time_at(decoded.batch.stamp).max(image.map_or(UnixMillis::default(), |image| image.head.stamp))
    }

    /// The batch must have no missing image.
    pub(crate) fn apply_decoded(
        &mut self,
        decoded: &DecodedBatch<'_>,
        blobs: &dyn Blobs,
    ) -> BlobResult<Applied> {
        if decoded.is_misplaced(self.position) {
            self.position = self.position.max(1);
            let resend = |part: &Part| PartOutcome::Gap { expected: part.first_sequence };
            let parts = decoded.batch.parts.iter().map(resend).collect();
            return Ok(Applied { parts, effects: Vec::new(), tally: Tally::default() });
        }
        self.advance_position();
        self.apply_with(decoded, blobs, &mut |_, _| unreachable!("a batch with a script is misplaced"))
    }

    pub(crate) fn advance_position(&mut self) {
        if self.position > 0 {
            self.position += 1;
        }
    }

    pub(crate) fn apply_with(
        &mut self,
        decoded: &DecodedBatch<'_>,
        blobs: &dyn Blobs,
        on_script: &mut OnScript<'_>,
    ) -> BlobResult<Applied> {
        debug_assert!(self.missing_for(decoded.with_migration()).is_none());
        let DecodedBatch { batch, commands, .. } = decoded;
        let stamp = self.stamp_of(decoded);
        let expired_max = self.expired_max(commands);
        self.cross_shard.advance_time(std::mem::replace(&mut self.last_stamp, stamp), stamp);
        self.sessions.forget_idle(stamp);
        self.keyspace.discarded.clear();
        if let Some(unused) = self.keyspace.prepared.take_expired(stamp) {
            self.keyspace.discarded.push(unused);
        }
        self.keyspace.sweep_values();
        self.queues.begin_batch(stamp);
        let due = self.queues.due(&self.keyspace, stamp);
        let budget = TIMER_STEPS_PER_BATCH + commands.len() as u64;
        let ((parts, ended_at), effects, tally) = self.change(stamp, blobs, |change, sessions| {
            for _ in 0..expired_max {
                let Some(key) = change.keyspace.first_expired(stamp).cloned() else { break };
                change.expire(&key);
            }
            if let Some(due) = &due {
                timers::before_commands(change, due, budget)?;
            }
            let mut outcomes = Vec::with_capacity(batch.parts.len());
            let mut first = 0;
            for part in &batch.parts {
                let own = first..first + part.count as usize;
                first = own.end;
                outcomes.push(apply_part(change, sessions, part, decoded, own, on_script)?);
                for (session, below) in change.forgotten.drain(..) {
                    sessions.forget_below(session, below);
                }
                if std::mem::take(&mut change.forgets_sessions) {
                    *sessions = Sessions::default();
                }
            }
            if let Some(due) = &due {
                timers::after_commands(change, due, budget)?;
            }
            change.effects.queues_changed(change.keyspace.take_changed_queues());
            Ok((outcomes, change.stamp))
        })?;
        if ended_at < stamp {
            self.last_stamp = ended_at;
            self.sessions.reset_time(ended_at);
        }
        if self.version.0 >= versions::STANDBY {
            self.keyspace.terms.record_batch(Stamp { epoch: self.time_epoch, at: self.last_stamp });
        }
        let effects = effects.finish(|key| self.keyspace.contains(key));
        Ok(Applied { parts, effects, tally })
    }

    /// Lets `act` apply commands. Also returns their effects and their tally.
    pub(crate) fn change<T>(
        &mut self,
        stamp: UnixMillis,
        blobs: &dyn Blobs,
        act: impl FnOnce(&mut Change<'_>, &mut Sessions) -> BlobResult<T>,
    ) -> BlobResult<(T, Effects, Tally)> {
        self.interrupted_by.map_or(Ok(()), Err)?;
        let had_history = self.version.has_history();
        let context = &BlobContext {
            blobs,
            last_id: self.last_blob.into(),
            section_blocks_max: self.section_blocks_max,
            zeroes_deleted: (self.version.0 >= versions::ACCOUNTS).into(),
            failed_at: Position::default().into(),
        };
        let mut all_effects = Effects::default();
        let mut all_tally = Tally::default();
        let effects = &mut all_effects;
        let tally = &mut all_tally;
        let result = act(
            &mut Change {
                keyspace: &mut self.keyspace,
                cross_shard: &mut self.cross_shard,
                queues: &mut self.queues,
                bounds: &mut self.bounds,
                migration: &mut self.migration,
                sharing: &mut self.sharing,
                version: &mut self.version,
                settings: &mut self.settings,
                time_epoch: &mut self.time_epoch,
                effects,
                tally,
                context,
                stamp,
                trim_budget: TrimBudget::FULL,
                is_admitted: false,
                is_import: false,
                forgotten: Vec::new(),
                forgets_sessions: false,
            },
            &mut self.sessions,
        );
        self.last_blob = context.last_id.get();
        self.interrupted_by = result.as_ref().err().copied();
        self.torn_at = context.failed_at.get();
        if self.version.has_history() != had_history {
            self.numbering = Arc::default();
        }
        Ok((result?, all_effects, all_tally))
    }

    /// The shard's time according to a leader's stamp. A stamp from before a reset says nothing about it.
    pub fn time_at(&self, stamp: Stamp) -> UnixMillis {
        if stamp.epoch == self.time_epoch { stamp.at.max(self.last_stamp) } else { self.last_stamp }
    }

    /// The greatest stamp applied.
    pub fn last_stamp(&self) -> UnixMillis {
        self.last_stamp
    }

    /// When the next key expires or the next timer is due. Once the clock has passed this, the leader proposes a batch, without
    /// commands if need be.
    pub fn next_deadline(&self) -> Option<UnixMillis> {
        match (self.keyspace.next_deadline(), self.queues.next_timer(&self.keyspace)) {
            (Some(expiry), Some(timer)) => Some(expiry.min(timer)),
            (expiry, timer) => expiry.or(timer),
        }
    }

    pub fn cluster_info(&self) -> &ClusterInfo {
        &self.queues.cluster
    }

    pub fn role(&self) -> AssignedRole {
        self.queues.assigned
    }

    /// The streams that an import has suspended.
    pub fn importing(&self) -> impl ExactSizeIterator<Item = &StreamKey> {
        self.keyspace.importing()
    }

    /// The streams whose policies have been suspended since a time or earlier, the longest first.
    pub fn suspended_since(&self, latest: UnixMillis) -> impl Iterator<Item = &StreamKey> {
        self.keyspace.timers().due(Timer::Suspension, latest)
    }

    /// Whether a stream exists, and its policies are not suspended.
    pub fn is_active(&self, key: &StreamKey) -> bool {
        self.keyspace.get(key).is_some_and(|stream| !stream.is_suspended())
    }

    /// The oldest unacknowledged outbox messages that may be sent, at most `count` for each receiver.
    pub fn pending_messages(&self, count: usize) -> Vec<(MessageId, OutboxMessage)> {
        self.cross_shard.outbox.sendable(count).map(|(id, message)| (id, message.clone())).collect()
    }

    /// The current state of an unacknowledged outbox message.
    pub fn outbox_message(&self, id: MessageId) -> Option<OutboxMessage> {
        self.cross_shard.outbox.get(id).cloned()
    }

    pub fn move_watermarks(&self) -> Vec<MoveWatermarks> {
        self.cross_shard.watermarks()
    }

    /// The cluster version, as far as the shard's log has recorded it.
    pub fn version(&self) -> u32 {
        self.version.get(&self.bounds)
    }

    pub fn settings(&self) -> Settings {
        self.settings
    }

    /// Keys of all databases, including expired ones that are not removed yet.
    pub fn key_count(&self) -> usize {
        self.keyspace.len()
    }

    /// The size of user data: keys, values, entries, groups, pending entries and idempotent ids, and data in transit between
    /// shards. It is the same on all replicas. A slot image counts at its target.
    pub fn memory_bytes(&self) -> usize {
        self.keyspace.memory_bytes().saturating_add(self.cross_shard.memory_bytes())
    }

    pub fn bounds(&self) -> &Bounds {
        &self.bounds
    }

    /// The streams from a key on, in the order of keys, including expired ones that have not been removed yet.
    pub fn views_from<'a>(
        &'a self,
        from: &'a StreamKey,
        blobs: &'a dyn Blobs,
    ) -> impl Iterator<Item = StreamView<'a>> {
        self.keyspace.streams().range_from(from).map(move |(key, stream)| StreamView::of(key, stream, blobs))
    }

    pub fn has_values(&self) -> bool {
        self.keyspace.values().memory_bytes() > 0
    }

    pub fn value_totals(&self) -> impl Iterator<Item = (ValueType, ValueTotals)> {
        self.keyspace.values().totals()
    }

    /// The keys that hold a value although dead letters were sent to them, each with the number of those.
    pub fn waiting_dead_letters(&self) -> impl Iterator<Item = (&StreamKey, u64)> {
        self.keyspace.values().with_dead_letters().map(|(key, value)| (key, value.dead_letter_count() as u64))
    }

    pub fn view_of<'a>(
        &'a self,
        key: &'a StreamKey,
        now: UnixMillis,
        blobs: &'a dyn Blobs,
    ) -> Option<StreamView<'a>> {
        self.keyspace
            .get(key)
            .map(|stream| StreamView::of(key, stream, blobs))
            .filter(|view| view.exists_at(now))
    }

    pub fn key_view<'a>(&'a self, key: &'a StreamKey, now: UnixMillis) -> Option<KeyView<'a>> {
        Some(KeyView { key, object: self.keyspace.object(key)? }).filter(|view| view.exists_at(now))
    }

    /// Visits the keys from a position on until `visit` returns false, including expired ones that have not been removed yet.
    pub fn visit_keys(&self, from: KeyPosition, mut visit: impl FnMut(KeyView<'_>) -> bool) {
        self.keyspace.visit_from(from, |key, object| visit(KeyView { key, object }));
    }
}

/// Queries, which run between batches and change nothing.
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
        self.interrupted_by.map_or(Ok(()), Err)?;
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

    /// Answers a query only if its reply is small, and needs nothing from the disk.
    pub fn small_answer(&self, now: UnixMillis, query: &Query) -> Option<Outcome> {
        if self.estimate_bytes(now, query, &NoBlobs) > SMALL_ANSWER_BYTES_MAX {
            return None;
        }
        self.try_query(now, query, &NoBlobs).ok()
    }

    /// A clone that gives the same answer to a query. If the query names its keys, it has only those.
    pub fn clone_for(&self, query: &Query) -> Self {
        // XINFO POLICY also counts the dead letters in the outbox.
        let needs_only_its_keys = query.keys().next().is_some() && !matches!(query, Query::XInfoPolicy(..));
        if needs_only_its_keys { self.excerpt(query.keys()) } else { self.clone() }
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

/// Whether a blocked read would be served. No cold blob is read for that, so counts may be too high.
impl Machine {
    pub fn readiness(&self, now: UnixMillis, condition: &WaitCondition, blobs: &dyn Blobs) -> Readiness {
        self.readiness_after(0, now, condition, blobs)
    }

    /// How many elements a blocked pop of this type would find. `None` if the key's slot has moved.
    pub fn poppable(&self, now: UnixMillis, key: &StreamKey, kind: ValueType) -> Option<u64> {
        let value = self.view(now, &NoBlobs).value(key).filter(|value| value.value_type() == kind);
        self.owns(key).then(|| value.map_or(0, |value| value.length() as u64))
    }

    /// Like [`Self::readiness`], after so many XADDs to the stream. They do not count if they may be delayed or refused.
    pub fn readiness_after(
        &self,
        adds: u64,
        now: UnixMillis,
        condition: &WaitCondition,
        blobs: &dyn Blobs,
    ) -> Readiness {
        let (WaitCondition::Entries { key, .. }
        | WaitCondition::Group { key, .. }
        | WaitCondition::Claim { key, .. }) = condition;
        if !self.owns(key) {
            return Readiness::Ready { available: 0 };
        }
        let blobs = &CachedOnly(blobs);
        let view = self.view(now, blobs);
        let available = |key: &StreamKey, after: EntryId| {
            let Some(stream) = view.get(key) else { return 0 };
            let is_added_at_once =
                stream.options().is_none_or(|options| options.delay_field.is_none() && !options.full_error);
            // A cursor may be ahead of its stream.
            let added = if is_added_at_once && after <= stream.last_id { adds } else { 0 };
            stream.entries.count_after(after, AVAILABLE_COUNTED_MAX, blobs) + added
        };
        let (available, refused) = match condition {
            WaitCondition::Entries { key, after } => (available(key, *after), false),
            WaitCondition::Group { key, group } | WaitCondition::Claim { key, group, .. } => {
                match (view.get(key).and_then(|stream| Some((stream, stream.group(group)?))), condition) {
                    (None, _) => (0, true),
                    (Some((_, group)), _) if group.is_paused(view.now) => (0, false),
                    (Some((_, group)), _) if group.policy.is_some() => {
                        let new = if group.is_queue_full() { 0 } else { available(key, group.last_id) };
                        ((new + group.pending.ready()).min(group.shared_capacity()), false)
                    }
                    (Some((stream, group)), WaitCondition::Claim { min_idle_ms, .. }) => (
                        available(key, group.last_id)
                            + claimable(stream, group, *min_idle_ms, view.now, blobs),
                        false,
                    ),
                    (Some((_, group)), _) => (available(key, group.last_id), false),
                }
            }
        };
        if available > 0 || refused { Readiness::Ready { available } } else { Readiness::Wait }
    }

    /// How many of a group's available entries its policy lets one reader take.
    pub fn reader_quota(
        &self,
        (key, group): (&StreamKey, &GroupName),
        consumer: &ConsumerName,
        acknowledgement: Acknowledgement,
        blobs: &dyn Blobs,
    ) -> u64 {
        let found = self.keyspace.get(key).and_then(|stream| Some((stream, stream.group(group)?)));
        let Some((stream, group)) = found.filter(|(_, group)| group.policy.is_some()) else {
            return u64::MAX;
        };
        let capacity = group.capacity(group.consumers.id(consumer));
        match acknowledgement {
            Acknowledgement::Explicit => capacity,
            Acknowledgement::Implicit => stream.entries.count_after(
                group.last_id,
                capacity.min(AVAILABLE_COUNTED_MAX),
                &CachedOnly(blobs),
            ),
        }
    }

    /// When to call [`Self::readiness`] again even though no effect asks for it: time alone can make pending
    /// entries claimable. `None` if time changes nothing. Until that instant, a later batch can end the wait
    /// only with an effect. If nothing is ready then, call this again.
    pub fn recheck_at(
        &self,
        now: UnixMillis,
        condition: &WaitCondition,
        blobs: &dyn Blobs,
    ) -> Option<UnixMillis> {
        let WaitCondition::Claim { key, group, min_idle_ms } = condition else { return None };
        let blobs = &CachedOnly(blobs);
        let view = self.view(now, blobs);
        let stream = view.get(key)?;
        // A policy has timers of its own.
        let group = stream.group(group).filter(|group| group.policy.is_none())?;
        let mut finder = Finder::new(&stream.entries, blobs);
        let oldest = group.pending.by_claim_order().find(|(id, _)| may_exist(&mut finder, *id));
        let from = oldest.map_or(view.now, |(_, record)| record.delivery_time.min(view.now));
        let soonest = view.now.get().saturating_add(CLAIM_RECHECK_MS_MIN);
        Some(UnixMillis::new(from.get().saturating_add(*min_idle_ms).max(soonest)))
    }
}

/// Estimates the replies of commands. No outcome depends on that.
impl Machine {
    /// About how many bytes a command that [returns data](Command::returns_data) would return from this shard now.
    pub fn reply_bytes(&self, command: &Command) -> usize {
        if let Command::Transaction(transaction) = command {
            let of_step = |step: &Step| match step {
                Step::Command(command) => self.reply_bytes(command),
                Step::Query(query) => self.estimate_bytes(self.last_stamp, query, &NoBlobs),
            };
            return transaction.steps.iter().filter(|step| step.returns_data()).map(of_step).sum();
        }
        if let Command::XReadGroup(read) = command {
            let of_streams = read.streams.iter().map(|(key, from)| self.read_bytes(read, key, *from));
            return of_streams.sum::<usize>().min(READ_BYTES_MAX);
        }
        let count = if let Command::XClaim(claim) = command {
            claim.ids.len() as u64
        } else if let Command::XAutoClaim(claim) = command {
            self.group_of(&claim.target.key, &claim.target.group)
                .map_or(0, |group| claim.count.min(group.pending.len() as u64))
        } else if let Command::Value(command) = command {
            command.write.properties().returned
        } else if let Command::MultiKey(write) = command {
            write.as_pop().and_then(|pop| pop.count).unwrap_or(1)
        } else {
            1
        };
        command.keys().map(|key| self.average_bytes(key, count)).sum()
    }

    /// The size of the reply for a read with `>`, without CLAIM.
    pub fn delivery_bytes(
        &self,
        (key, name): (&StreamKey, &GroupName),
        consumer: &ConsumerName,
        count: Option<u64>,
    ) -> usize {
        let Some(group) = self.group_of(key, name) else { return 0 };
        let mut count = count.unwrap_or(u64::MAX);
        let mut retried = 0;
        if group.policy.is_some() {
            count = count.min(group.capacity(group.consumers.id(consumer)));
            retried = self.average_bytes(key, count.min(group.pending.ready()));
        }
        let start = group.last_id.successor().unwrap_or(EntryId::MAX);
        let new = XRange {
            key: key.clone(),
            start,
            end: EntryId::MAX,
            count: Some(count),
            direction: Direction::Forward,
        };
        (retried + self.estimate_bytes(self.last_stamp, &Query::XRange(new), &NoBlobs)).min(READ_BYTES_MAX)
    }

    fn read_bytes(&self, read: &XReadGroup, key: &StreamKey, from: GroupReadFrom) -> usize {
        let Some(group) = self.group_of(key, &read.group) else { return 0 };
        let count = [read.count, read.budget.entries].into_iter().flatten().min();
        let of_pending =
            |pending: usize| self.average_bytes(key, count.unwrap_or(u64::MAX).min(pending as u64));
        if from != GroupReadFrom::New {
            return group
                .consumers
                .id(&read.consumer)
                .map_or(0, |id| of_pending(group.consumers.get(id).pending.len()));
        }
        let claimed = read.claim_min_idle_ms.map_or(0, |_| of_pending(group.pending.len()));
        claimed + self.delivery_bytes((key, &read.group), &read.consumer, count)
    }

    fn group_of(&self, key: &StreamKey, name: &GroupName) -> Option<&Group> {
        self.keyspace.get(key)?.group(name)
    }

    /// The size of so many average entries or members.
    fn average_bytes(&self, key: &StreamKey, count: u64) -> usize {
        let of_stream = self.keyspace.get(key).map(|stream| (stream.entries.memory_bytes(), stream.length()));
        let of_value = || self.keyspace.value(key).map(|value| (value.memory_bytes(), value.length() as u64));
        let (bytes, length) = of_stream.or_else(of_value).unwrap_or_default();
        bytes / length.max(1) as usize * count.min(length) as usize
    }
}

/// Whether a command needs slices, as far as this replica can tell.
impl Machine {
    /// Whether a command by itself would take more than [`LIGHT_STEPS_MAX`] steps, and may be sliced. FULL-ERROR must see an XADD
    /// together with its trim.
    pub fn is_heavy(&self, command: &Command) -> bool {
        commands::steps(&self.view(self.last_stamp, &NoBlobs), command) > LIGHT_STEPS_MAX
            && !command.keys().any(|key| self.keyspace.get(key).is_some_and(|stream| stream.has_full_error()))
    }
}

/// What the host may ask about the shard's slots and migrations.
impl Machine {
    /// The id of the last migration that changed the shard's slots, or 0.
    pub fn slot_epoch(&self) -> u64 {
        self.bounds.slot_epoch
    }

    pub fn slot_map(&self) -> Option<&SlotMap> {
        self.migration.map.as_deref()
    }

    /// Whether the key's slot is the shard's. Until its slots are set, any is.
    pub fn owns(&self, key: &StreamKey) -> bool {
        self.bounds.own(std::iter::once(key))
    }

    /// The dead letters that wait for a slot map, oldest first: the slot of each one's stream, and its outbox message. Those in
    /// the slot image are not included.
    pub fn held_dead_letters(&self) -> Vec<(Slot, Bytes)> {
        self.cross_shard.held.iter().map(|letter| (letter.to.slot(), letter.part.clone())).collect()
    }

    /// The slot image: its migration's id, its slots, and its size, which [`Self::memory_bytes`] does not include.
    pub fn detached(&self) -> Option<(u64, &[SlotRange], u64)> {
        let image = self.migration.image.as_ref()?;
        Some((image.head.id, &image.head.slots, image.memory_bytes() as u64))
    }

    /// The source and the id of a slot image that must be offered before the batch is applied.
    pub fn missing_image(&self, batch: &Batch) -> Option<(ShardId, u64)> {
        self.missing_for(&batch.parts.iter().flat_map(Part::iter).flatten().collect::<Vec<_>>())
    }

    pub(crate) fn missing_for(&self, commands: &[Command]) -> Option<(ShardId, u64)> {
        pending_attach(commands, self.slot_epoch())
            .filter(|(_, id)| self.migration.offered_for(*id).is_none())
    }

    pub(crate) fn look_up_image(&self, id: u64) -> ImageLookup {
        match &self.migration.image {
            Some(image) if image.head.id == id => ImageLookup::Found(SlotImage(Arc::clone(image) as _)),
            _ if self.slot_epoch() >= id => ImageLookup::Released,
            _ => ImageLookup::NotYet,
        }
    }
}

/// Finds where a machine may still hold the values of removed entries, and the copies that it keeps on purpose.
impl Machine {
    pub fn remains(&self) -> Remains {
        let sessions = self.sessions.iter().filter_map(|(id, session)| {
            let last = session.outcomes.iter().rposition(|outcome| outcome.has_values())?;
            Some((id, session.first_remembered() + last as u64 + 1))
        });
        let state = &self.cross_shard;
        let receipts =
            state.receipts.iter().filter(|(_, receipt)| receipt.outcome.has_values()).map(|(id, _)| *id);
        Remains {
            outcomes: Erase {
                blocks: Vec::new(),
                sessions: sessions.collect(),
                receipts: receipts.collect(),
            },
            messages: self.messages_in_transit().collect(),
        }
    }

    /// Whether it still has a slot image, or a message that was in transit at that moment.
    pub fn is_still_sending(&self, remains: &Remains) -> bool {
        self.migration.image.is_some() || self.messages_in_transit().any(|id| remains.messages.contains(&id))
    }

    fn messages_in_transit(&self) -> impl Iterator<Item = MessageId> {
        let state = &self.cross_shard;
        state.outbox.oldest(usize::MAX).map(|(id, _)| id).chain(state.inbox.arriving.keys().copied())
    }

    /// Reads the blocks from a place on, about `blocks_max` of them.
    ///
    /// # Errors
    /// A blob is missing.
    pub fn scan_for_erasure(
        &self,
        from: Option<&(StreamKey, EntryId)>,
        blocks_max: usize,
        blobs: &dyn Blobs,
    ) -> BlobResult<ErasureScan> {
        let start = StreamKey::lower_bound(KeyPosition::START);
        let mut scan = ErasureScan::default();
        let mut blocks = 0..blocks_max;
        if from.is_none() {
            scan.letters.extend(self.waiting_dead_letters().map(|(key, count)| (key.clone(), count)));
        }
        let (start, mut first) = from.map_or((&start, EntryId::MIN), |(key, id)| (key, *id));
        for (key, stream) in self.keyspace.streams().range_from(start) {
            for row in stream.entries.blocks.rows(
                std::mem::take(&mut first),
                EntryId::MAX,
                Direction::Forward,
                blobs,
            ) {
                let row = row?;
                if blocks.next().is_none() {
                    return Ok(ErasureScan { next: Some((key.clone(), row.first)), ..scan });
                }
                let block = row.block.get(blobs)?;
                // The last live entry is the one that trimming leaves longest.
                if block.has_deleted_values() {
                    scan.blocks.push((key.clone(), row.last_live));
                }
                let letters = block
                    .iter()
                    .filter(|entry| dead_letter::value(entry.fields(), dead_letter::ID).is_some());
                scan.letters
                    .extend(Some((key.clone(), letters.count() as u64)).filter(|(_, count)| *count > 0));
            }
        }
        Ok(scan)
    }

    /// Each group that has its own copies of jobs, with their number.
    pub fn kept_jobs(&self) -> Vec<(StreamKey, GroupName, u64)> {
        let groups = self
            .keyspace
            .iter()
            .flat_map(|(key, stream)| stream.groups.iter().map(move |group| (key, group)));
        let kept = groups.filter_map(|(key, (name, group))| {
            let jobs = group.jobs.all().iter().filter(|(_, job)| job.fields.is_some()).count() as u64;
            (jobs > 0).then(|| (key.clone(), name.clone(), jobs))
        });
        kept.collect()
    }
}

/// Decides whether a log can be replayed without lost entries. Clients and other shards have acted on its first run, so whatever
/// comes out differently must stay within the damaged streams.
///
/// Dead letters do not: they take the numbers of outbox messages, to which later log entries and the receivers refer. Nor do the
/// versions of keys, which one counter issues and which a later WATCH has recorded, nor the memory that `maxmemory` has gone by.
impl Machine {
    /// See [`rivermark_commands::Tiered::is_safe_to_replay`].
    pub(crate) fn is_safe_to_replay(&self, amendment: &Amend, payload: &Bytes) -> bool {
        let damaged: Vec<&StreamKey> = amendment.ranges.iter().map(|range| &range.key).collect();
        let arriving = self.cross_shard.inbox.streams().filter(|(key, _)| damaged.contains(key));
        let mut streams =
            damaged.iter().filter_map(|key| self.keyspace.get(key)).chain(arriving.map(|(_, stream)| stream));
        let Ok(Batch { parts, .. }) = Batch::decode(payload) else { return false };
        self.bounds.bytes_max.is_none()
            && !self.cross_shard.inbox.has_queued()
            && streams.all(is_self_contained)
            && parts
                .iter()
                .flat_map(Part::iter)
                .all(|command| command.is_ok_and(|it| self.is_command_safe_to_replay(it, &damaged)))
    }

    fn is_command_safe_to_replay(&self, mut command: Command, damaged: &[&StreamKey]) -> bool {
        let mut is_safe = true;
        let is_transaction = command.change_transaction(|transaction| {
            let is_step_safe_to_replay = |step: &Step| {
                if let Step::Command(step) = step {
                    self.is_command_safe_to_replay(step.clone(), damaged)
                } else {
                    true
                }
            };
            is_safe = transaction.watches.is_empty() && transaction.steps.iter().all(is_step_safe_to_replay);
        });
        if is_transaction {
            return is_safe;
        }
        let concerns_all = matches!(command, Command::Migration(_) | Command::Bound(Bound::Bytes(Some(_))))
            || matches!(&command, Command::ClusterInfo(info) if !info.defaults.is_empty());
        !concerns_all
            && command.keys().filter(|key| damaged.contains(key)).all(|key| self.affects_only(&command, key))
    }

    /// Whether it affects only this stream, and loses no entry there if it comes out differently.
    fn affects_only(&self, command: &Command, key: &StreamKey) -> bool {
        let has_no_default = || self.queues.default_for(key, self.version()).is_none();
        matches!(
            command,
            Command::XAdd(_)
                | Command::XTrim(_)
                | Command::XDel(_)
                | Command::XDelEx(_)
                | Command::XDelDamaged(_)
                | Command::XIdmpRecord(_)
                | Command::XAck(_)
                | Command::XAckDel(_)
                | Command::XNack(_)
                | Command::XClaim(_)
                | Command::XAutoClaim(_)
                | Command::XGroupSetId(_)
                | Command::XGroupDestroy(_)
                | Command::XGroupCreateConsumer(_)
                | Command::XGroupDelConsumer(_)
                | Command::Delete(_)
                | Command::Expire(_)
                | Command::Persist(_)
        ) || matches!(command, Command::XGroupCreate(_) if has_no_default())
            || matches!(command, Command::XReadGroup(read) if read.streams.len() == 1 && read.acknowledgement == Acknowledgement::Explicit)
            || matches!(command, Command::Queue(it) if matches!(
                **it,
                QueueCommand::ConnectionClosed { .. } | QueueCommand::Suspend { .. } | QueueCommand::SetDamaged { .. }
            ))
    }
}

/// Applies commands to a copy of a machine, for a preview.
impl Machine {
    /// The machine as it would be after these commands, and after the timers that are due then. Call it on an
    /// [excerpt](Self::excerpt).
    ///
    /// # Errors
    /// A blob is missing.
    pub fn after(
        &self,
        all: &[Command],
        now: UnixMillis,
        blobs: &dyn Blobs,
    ) -> BlobResult<Result<Self, Rejection>> {
        let now = now.max(self.last_stamp);
        let mut copy = self.clone();
        copy.keyspace.is_scratch = true;
        for command in all {
            if let (Outcome::Rejected(rejection), ..) =
                copy.change(now, blobs, |change, _| commands::apply(change, command))?
            {
                return Ok(Err(rejection));
            }
        }
        // RETAIN-ACKED 0 puts its search off for a moment.
        for (key, _) in self.keyspace.iter() {
            if let Some(mut stream) = copy.keyspace.get_mut(key) {
                stream.change_policy(|state| {
                    state.head.sweep = state.head.sweep.map(|sweep| Sweep { due: now, ..sweep });
                });
            }
        }
        let timers = Batch { stamp: Stamp { at: now, epoch: self.time_epoch }, parts: Vec::new() };
        for _ in 0..TIMER_BATCHES_MAX {
            if copy.next_deadline().is_none_or(|deadline| deadline > now) {
                break;
            }
            copy.try_apply(&timers, blobs)?;
        }
        Ok(Ok(copy))
    }
}

/// Each of these is described in [`rivermark_commands::StateMachine`].
impl Machine {
    pub(crate) fn measure_footprint(&self) -> Footprint {
        let mut usage = self.keyspace.usage();
        let has_history = self.version.has_history();
        usage += self.cross_shard.inbox.streams().map(|(_, stream)| Usage::of(stream)).sum();
        usage += self.migration.detached_keys().map(Keyspace::usage).unwrap_or_default();
        Footprint {
            stored: self.memory_bytes() as u64,
            fresh: if has_history { usage.fresh_bytes } else { 0 },
            cold: usage.cold_bytes,
            garbage: self.keyspace.garbage(),
            has_history,
        }
    }

    pub(crate) fn visit_fresh(&self, take: &mut dyn FnMut(FreshBlob) -> io::Result<()>) -> io::Result<()> {
        let keyspaces = [&self.keyspace].into_iter().chain(self.migration.detached_keys());
        let streams = keyspaces
            .flat_map(Keyspace::fresh_streams)
            .chain(self.cross_shard.streams().map(|(_, stream)| stream));
        let mut streams = streams.filter(|stream| self.version.has_history() && has_fresh(stream));
        streams.try_for_each(|stream| stream.entries.blocks.fresh_blobs(take))
    }

    pub(crate) fn release(&mut self, upto: BlobId, from: Option<&StreamKey>) -> Option<StreamKey> {
        if !self.version.has_history() || upto < self.migration.attach_blob {
            return None;
        }
        if from.is_none() {
            self.cross_shard.change_blobs(has_fresh, |stream| stream.entries.blocks.release(upto));
        }
        let image = self.migration.image.as_mut().filter(|image| image.keyspace.usage().fresh_bytes > 0);
        let keyspaces =
            image.map(|image| &mut Arc::make_mut(image).keyspace).into_iter().chain([&mut self.keyspace]);
        keyspaces.filter_map(|keys| keys.release(upto, from)).min()
    }

    pub(crate) fn collect_roots(&self) -> Roots {
        let leaving = self.cross_shard.outbox.streams().filter_map(|leaving| leaving.object.stream());
        let arriving =
            self.cross_shard.inbox.arriving.iter().filter(|(id, _)| !self.sharing.staged.contains_key(id));
        let arriving = arriving.filter_map(|(_, arriving)| arriving.object.as_ref()?.1.stream());
        let streams = self.own_and_detached().map(|(_, stream)| stream).chain(leaving).chain(arriving);
        Roots {
            last_id: self.last_shared_blob(),
            last_attach: self.attach_with(self.migration.last_attach),
            shared_upto: if self.version() >= versions::ACCOUNTS {
                self.sharing.shared_upto
            } else {
                self.last_blob
            },
            staged: self
                .sharing
                .staged
                .values()
                .filter_map(|attempt| self.roots_of_staged(*attempt))
                .collect(),
            ..roots_of(streams.take_while(|_| self.version.has_history()))
        }
    }

    /// A sum of two numbers that only increase. Without staged streams it is the migration's id, as in earlier releases.
    pub(crate) fn attach_with(&self, migration: u64) -> u64 {
        migration.wrapping_add(self.sharing.attempts)
    }

    pub(crate) fn roots_of_staged(&self, attempt: u64) -> Option<Roots> {
        let (id, _) = self.sharing.staged.iter().find(|(_, staged)| **staged == attempt)?;
        Some(roots_of(
            self.cross_shard.inbox.arriving.get(id)?.object.iter().filter_map(|(_, it)| it.stream()),
        ))
    }

    /// Without history, the ids mean nothing to the host.
    pub(crate) fn last_shared_blob(&self) -> BlobId {
        if self.version.has_history() { self.last_blob } else { BlobId::default() }
    }

    pub(crate) fn locate_blobs(&self, wanted: &BTreeSet<BlobRef>, blobs: &dyn Blobs) -> Vec<BlobLocation> {
        self.streams_with_history().flat_map(|(key, stream)| locate_in(key, stream, wanted, blobs)).collect()
    }

    /// In each stream that needs a blob, the run of entries that lie in it and in its neighbours among `others`.
    pub fn locate_around(
        &self,
        blob: BlobRef,
        others: &BTreeSet<BlobRef>,
        blobs: &dyn Blobs,
    ) -> Vec<BlobLocation> {
        self.streams_with_history()
            .filter_map(|(key, stream)| locate_around_in(key, stream, blob, others, blobs))
            .collect()
    }

    fn own_and_detached(&self) -> impl Iterator<Item = (&StreamKey, &Stream)> {
        self.keyspace.iter().chain(self.migration.detached_keys().into_iter().flat_map(Keyspace::iter))
    }

    fn streams_with_history(&self) -> impl Iterator<Item = (&StreamKey, &Stream)> {
        // A leaving stream returns to its old key if it cannot be read.
        let leaving =
            self.cross_shard.outbox.streams().filter_map(|it| Some((&it.moved.from, it.object.stream()?)));
        let streams = self.own_and_detached().chain(leaving).chain(self.cross_shard.inbox.streams());
        streams.take_while(|_| self.version.has_history())
    }
}

impl Machine {
    /// See [`rivermark_commands::Tiered::plan_prefetch`].
    pub(crate) fn plan_prefetch(
        &self,
        next: &mut InFlight,
        earlier: &[InFlight],
        blobs: &dyn Blobs,
    ) -> PrefetchPlan {
        if self.keyspace.usage().cold_bytes == 0 && self.cross_shard.streams().next().is_none() {
            return PrefetchPlan::Blobs(Vec::new());
        }
        let Ok(batch) = Batch::decode(&next.payload) else { return PrefetchPlan::Blobs(Vec::new()) };
        let commands: Vec<Command> =
            batch.parts.iter().flat_map(|part| part.iter().map_while(Result::ok)).collect();
        let blobs = CachedOnly(blobs);
        let mut summary = None;
        let view = self.view(self.time_at(batch.stamp), &blobs);
        let due = self.queues.due(&self.keyspace, view.now);
        let needs = of_batch_behind(&view, &commands, due.as_ref(), |accesses| {
            summary = Some(self.summarise(accesses));
            let summaries =
                earlier.iter().filter_map(|earlier| earlier.summary.as_ref()?.downcast_ref::<Summary>());
            for earlier in summaries {
                earlier.add_to(accesses);
            }
        });
        let summary = summary
            .unwrap_or_else(|| Summary { is_unknown: needs == PrefetchPlan::Unknown, ..Summary::default() });
        next.summary = (summary.is_unknown || !summary.shifts.is_empty()).then(|| Arc::new(summary) as _);
        needs
    }

    fn summarise(&self, accesses: &Accesses<'_>) -> Summary {
        let cold = accesses.by_key.iter().filter(|(key, _)| self.keyspace.get(key).is_some_and(is_cold));
        let shifts = cold.map(|(key, access)| (StreamKey::clone(key), InFlightEffect::of(access)));
        let replaced = accesses.replaced.iter().map(|key| {
            (StreamKey::clone(key), InFlightEffect { is_unknown: true, ..InFlightEffect::default() })
        });
        Summary { shifts: shifts.chain(replaced).collect(), is_unknown: false }
    }
}

impl Machine {
    /// The range around these entries that the log has recorded as damaged on every replica.
    pub fn recorded_range(
        &self,
        BlobLocation { key, first, last }: &BlobLocation,
    ) -> Option<(EntryId, EntryId)> {
        self.keyspace.get(key)?.damaged().iter().copied().find(|range| range.0 <= *first && *last <= range.1)
    }

    /// The commands that record these ranges, which are in the order of keys, unless the log has them already.
    pub fn unrecorded_damage(&self, lost: &[BlobLocation], blobs: &dyn Blobs) -> Option<Part> {
        let missing = lost.chunk_by(|one, next| one.key == next.key).filter_map(|same| {
            let stream = self.keyspace.get(&same[0].key).filter(|_| self.version() >= versions::ACCOUNTS)?;
            // The list may be older than the removal of a range.
            let is_left = |(first, last): &(EntryId, EntryId)| {
                stream.entries.count_between(*first, *last, 1, &CachedOnly(blobs)) > 0
            };
            let ranges: Vec<_> = same.iter().map(|lost| (lost.first, lost.last)).collect();
            let ranges: Vec<_> = if ranges == stream.damaged() {
                return None;
            } else {
                ranges.into_iter().filter(is_left).collect()
            };
            (!ranges.is_empty() && ranges != stream.damaged())
                .then(|| QueueCommand::SetDamaged { key: same[0].key.clone(), ranges })
        });
        let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
        for command in missing.take(BATCH_COMMANDS_MAX) {
            part.push(&command.into());
        }
        Some(part.finish()).filter(|part| part.count > 0)
    }

    /// See [`rivermark_commands::Tiered::plan_amendment`].
    pub(crate) fn plan_amendment(
        &self,
        index: u64,
        blob: BlobRef,
        lost: &BTreeSet<BlobRef>,
        blobs: &dyn Blobs,
    ) -> Option<Amend> {
        let stored = self.keyspace.iter().map(|(key, stream)| (key, stream, false));
        let streams = stored.chain(self.cross_shard.inbox.streams().map(|(key, stream)| (key, stream, true)));
        let ranges = streams.filter_map(|(key, stream, is_arriving)| {
            let BlobLocation { key, first, last } = locate_around_in(key, stream, blob, lost, blobs)?;
            let delivered = stream.groups.iter().map(|(name, group)| {
                let before = group.counts.map_or(0, |counts| counts.delivered);
                (name.clone(), if group.last_id < last { before } else { u64::MAX })
            });
            let entries = stream.entries.count_between(first, last, u64::MAX, blobs);
            Some(AmendedRange { key, is_arriving, first, last, entries, delivered: delivered.collect() })
        });
        let amendment = Amend { index, blob, ranges: ranges.collect() };
        (!amendment.ranges.is_empty() && self.clone().amend(&amendment, blobs).is_ok()).then_some(amendment)
    }

    /// See [`rivermark_commands::Tiered::amend`]. No key gets a new version, or a replayed WATCH would fail.
    pub(crate) fn amend(&mut self, amendment: &Amend, blobs: &dyn Blobs) -> BlobResult<()> {
        let remove = |change: &mut Change<'_>, range: &AmendedRange| {
            let context = change.context;
            let lose = |stream: &mut Stream| stream.lose_entries(range.first, range.last, context).map(drop);
            if !range.is_arriving {
                return change.keyspace.get_mut(&range.key).map_or(Ok(()), |mut stream| lose(&mut stream));
            }
            let arriving = change
                .cross_shard
                .inbox
                .arriving
                .values_mut()
                .filter_map(|arriving| arriving.object.as_mut());
            arriving
                .filter(|(key, _)| *key == range.key)
                .filter_map(|(_, it)| it.stream_mut())
                .try_for_each(lose)
        };
        self.change(self.last_stamp, blobs, |change, _| {
            amendment.ranges.iter().try_for_each(|range| remove(change, range))
        })
        .map(drop)
    }
}

/// Applies the command of a batch that has this index, and a script.
pub(crate) type OnScript<'a> = dyn FnMut(&mut Change<'_>, usize) -> BlobResult<Outcome> + 'a;

fn apply_part(
    change: &mut Change<'_>,
    sessions: &mut Sessions,
    part: &Part,
    decoded: &DecodedBatch<'_>,
    own: Range<usize>,
    on_script: &mut OnScript<'_>,
) -> BlobResult<PartOutcome> {
    let stamp = change.stamp;
    let has_router = part.session != SessionId::NONE;
    let mut apply = |index: usize| {
        let command = &decoded.commands[index];
        change.trim_budget.applies = has_router
            && matches!(command, Command::XAdd(_) | Command::XTrim(_))
            && change.version.0 >= versions::ACCOUNTS;
        if let Command::Evaluated(writes) = command {
            return evaluated::apply(change, writes)
                .inspect_err(|_| change.context.note_failed_command(index));
        }
        if decoded.has_scripts && command.has_script() {
            return on_script(change, index);
        }
        match change.refusal(decoded.route(index), command) {
            Some(rejection) => Ok(Outcome::Rejected(rejection)),
            None => {
                commands::apply(change, command).inspect_err(|_| change.context.note_failed_command(index))
            }
        }
    };
    if !has_router {
        return own.map(apply).collect::<BlobResult<_>>().map(PartOutcome::Applied);
    }
    Ok(match sessions.admit(part, stamp) {
        Admission::Gap { expected } => PartOutcome::Gap { expected },
        Admission::Unknown => PartOutcome::SessionUnknown,
        Admission::Take { remembered: mut outcomes, session } => {
            let fresh = own.start + outcomes.len()..own.end;
            outcomes.reserve_exact(fresh.len());
            let mut is_suspended = session.is_suspended();
            for index in fresh {
                let outcome =
                    if is_suspended { Outcome::Rejected(Rejection::Skipped) } else { apply(index)? };
                is_suspended = outcome.suspends_session();
                session.remember(outcome.clone());
                outcomes.push(outcome);
            }
            PartOutcome::Applied(outcomes)
        }
    })
}

/// What a blocked read of one stream waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitCondition {
    /// XREAD waits for entries above an id.
    Entries { key: StreamKey, after: EntryId },
    /// XREADGROUP `>` waits for entries above the group's cursor, or for the group to be removed.
    Group { key: StreamKey, group: GroupName },
    /// XREADGROUP `>` with CLAIM also waits for a pending entry that has been idle for long enough.
    Claim { key: StreamKey, group: GroupName, min_idle_ms: u64 },
}

/// Whether a blocked read would be served now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    Wait,
    /// The reader would be served, or refused because the group is missing or the key's slot has moved. If it would be refused, nothing
    /// is available.
    Ready {
        /// The number of entries it could read, counted only up to a limit.
        available: u64,
    },
}

/// The number of entries that could be claimed, counted only up to a limit.
fn claimable(stream: &Stream, group: &Group, min_idle_ms: u64, now: UnixMillis, blobs: &dyn Blobs) -> u64 {
    let idle = group.pending.by_claim_order().take_while(|(_, record)| record.is_idle_for(min_idle_ms, now));
    let mut finder = Finder::new(&stream.entries, blobs);
    idle.filter(|(id, _)| may_exist(&mut finder, *id)).take(CLAIMABLE_COUNTED_MAX).count() as u64
}

/// An entry that is not in memory counts as there. The attempt that this causes fetches it.
fn may_exist(finder: &mut Finder<'_>, id: EntryId) -> bool {
    !matches!(finder.locate(id), Ok(None))
}

/// The first and the last slot.
type SlotRange = (Slot, Slot);

/// What a machine holds for routers and other shards at one moment. Any of it may have entries that are removed by now.
pub struct Remains {
    /// The outcomes. Their routers usually fetch and acknowledge them within moments.
    pub outcomes: Erase,
    messages: Vec<MessageId>,
}

/// What some blocks hold.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ErasureScan {
    /// The blocks whose deleted entries still have values, for [`Erase::blocks`].
    pub blocks: Vec<(StreamKey, EntryId)>,
    /// The number of dead letters in each block, and behind each value, that has any. They go by their fields, because their groups may be gone.
    pub letters: Vec<(StreamKey, u64)>,
    /// The place to continue from.
    pub next: Option<(StreamKey, EntryId)>,
}

/// FULL-ERROR could refuse an XADD that was acknowledged.
fn is_self_contained(stream: &Stream) -> bool {
    !stream.has_full_error() && stream.groups.values().all(|group| group.dead_letter().is_none())
}

fn roots_of<'a>(streams: impl Iterator<Item = &'a Stream>) -> Roots {
    let mut roots = Roots::default();
    for blocks in streams.map(|stream| &stream.entries.blocks) {
        roots.tails.extend(blocks.tail().map(|tail| tail.block.reference()));
        roots.sections.extend(blocks.summaries().map(|(_, summary)| summary.reference()));
    }
    roots
}

fn has_fresh(stream: &Stream) -> bool {
    stream.entries.blocks.totals().fresh_bytes > 0
}
