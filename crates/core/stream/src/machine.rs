//! The machine of a shard: batches go in, outcomes and effects come out. Start here.
//!
//! Every batch goes through `apply_decoded`: on a replica from `replicated.rs`, in tools and tests from [`Machine::try_apply`].
//! The result depends on nothing but the machine and the batch. So all replicas that have applied the same batches hold the same state
//! ([`Machine::digest`] compares them). The outcome of a command that is refused is a
//! [`rivermark_commands::Rejection`], replicated like any other. The only error is a cold blob that the host cannot get.
//!
//! Time is the batch's stamp, and only a reset sets it back. Keys whose deadline the stamp has reached are removed before the batch's
//! first command. If they are many, some are left to later batches, or to the first command that names them. So no command
//! sees an expired key. Queries run between batches and treat such keys as missing. The timers of
//! policies are handled around the commands, within a budget as well (`commands/queue/timers.rs`).
//!
//! The machine does not know which node leads, which readers are waiting or which client sent a command. Effects name
//! the changes after which the host may check blocked readers with [`crate::readiness`].

pub(crate) mod decoded;
mod position;
pub mod scripts;
mod tiered;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::batch::PartOutcome;
use rivermark_commands::command::{
    AssignedRole, ClusterInfo, Fence, MessageId, MoveWatermarks, Settings, SlotMap, Transaction,
};
use rivermark_commands::value::ValueType;
use rivermark_commands::{
    Batch, BlobResult, Blobs, CachedOnly, Command, Effect, MissingBlob, NoBlobs, Outcome, Part, Query,
    Rejection, Tally,
};
use rivermark_types::limits::{
    EXPIRED_PER_BATCH, LIGHT_STEPS_MAX, SECTION_BLOCKS_MAX, SMALL_ANSWER_BYTES_MAX, TIMER_STEPS_PER_BATCH,
};
use rivermark_types::{
    BlobId, KeyPosition, SessionId, ShardId, Slot, Stamp, StreamKey, UnixMillis, versions,
};

use self::decoded::DecodedBatch;
use crate::bounds::Bounds;
use crate::commands::queue::timers;
use crate::commands::transaction::{admission, evaluated};
use crate::commands::xtrim::TrimBudget;
use crate::commands::{self, Change};
use crate::effect::Effects;
use crate::inspect::StreamView;
use crate::inspect::keys::KeyView;
use crate::keyspace::{Keyspace, ValueTotals};
use crate::migration::{MigrationState, pending_attach};
use crate::outbox::CrossShardState;
use crate::outbox::outgoing::OutboxMessage;
use crate::outbox::sharing::Sharing;
use crate::queries;
use crate::queues::QueueState;
use crate::session::{Admission, Sessions};
use crate::stream::Stream;
use crate::stream::blob::{BlobContext, Position};
use crate::timers::Timer;
use crate::version::Version;
use crate::view::{QuerySource, View};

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
    /// Stands for the batches and terms since the shard's first script, and is 0 before that. See [`crate::scripts`].
    pub(crate) position: u64,
    /// The fingerprint of the batch that led to this position. It is a hint for the leader, and not replicated state.
    pub(crate) last_batch: u64,
    /// The last TIME that a script has got.
    pub(crate) script_time_us: u64,
    /// How many messages scripts and transactions have published.
    pub(crate) published: u64,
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
            last_batch: 0,
            script_time_us: 0,
            published: 0,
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

    /// The first release removes all expired keys at once, and replicas must agree.
    pub(crate) fn expired_max(&self, commands: &[Command]) -> usize {
        if self.queues.keeps_expired_keys(self.version.0) {
            return 0;
        }
        if self.version() >= versions::BOUNDS { EXPIRED_PER_BATCH + commands.len() } else { usize::MAX }
    }

    /// Time goes back neither for the shard nor for the keys that it attaches.
    pub(crate) fn stamp_of(&self, decoded: &DecodedBatch<'_>) -> UnixMillis {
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
        self.advance_position(Some(decoded.batch));
        self.apply_with(decoded, blobs, &mut |_, _| unreachable!("a batch with a script is misplaced"))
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
            if expired_max > 0 {
                crate::commands::expire::fields::remove_some(change, commands.len());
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
                script_time_us: &mut self.script_time_us,
                published: &mut self.published,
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
        let expiry =
            self.keyspace.next_deadline().filter(|_| !self.queues.keeps_expired_keys(self.version.0));
        match (expiry, self.queues.next_timer(&self.keyspace)) {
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
        self.keyspace.counted_bytes(self.version.0).saturating_add(self.cross_shard.memory_bytes())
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
        self.keyspace
            .streams()
            .range_from(from)
            .map(move |(key, stream)| StreamView::of(key, stream, self.queues.holds_point, blobs))
    }

    pub fn has_values(&self) -> bool {
        self.keyspace.has_values()
    }

    pub fn value_totals(&self) -> impl Iterator<Item = (ValueType, ValueTotals)> {
        self.keyspace.values().totals(self.version.0)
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
            .map(|stream| StreamView::of(key, stream, self.queues.holds_point, blobs))
            .filter(|view| view.exists_at(now))
    }

    pub fn key_view<'a>(&'a self, key: &'a StreamKey, now: UnixMillis) -> Option<KeyView<'a>> {
        Some(KeyView { key, object: self.keyspace.object(key)?, version: self.version.0 })
            .filter(|view| view.exists_at(now))
    }

    pub(crate) fn own_and_detached(&self) -> impl Iterator<Item = (&StreamKey, &Stream)> {
        self.keyspace.iter().chain(self.migration.detached_keys().into_iter().flat_map(Keyspace::iter))
    }

    pub(crate) fn streams_with_history(&self) -> impl Iterator<Item = (&StreamKey, &Stream)> {
        // A leaving stream returns to its old key if it cannot be read.
        let leaving =
            self.cross_shard.outbox.streams().filter_map(|it| Some((&it.moved.from, it.object.stream()?)));
        let arriving = self.cross_shard.inbox.streams().chain(self.cross_shard.staged_streams());
        let streams = self.own_and_detached().chain(leaving).chain(arriving);
        streams.take_while(|_| self.version.has_history())
    }

    /// Visits the keys from a position on until `visit` returns false, including expired ones that have not been removed yet.
    pub fn visit_keys(&self, from: KeyPosition, mut visit: impl FnMut(KeyView<'_>) -> bool) {
        self.keyspace.visit_from(from, |key, object| visit(KeyView { key, object, version: self.version.0 }));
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

    /// Whether a command by itself would take more than [`LIGHT_STEPS_MAX`] steps, and may be sliced. FULL-ERROR must see an XADD
    /// together with its trim.
    pub fn is_heavy(&self, command: &Command) -> bool {
        commands::steps(&self.view(self.last_stamp, &NoBlobs), command) > LIGHT_STEPS_MAX
            && !command.keys().any(|key| self.keyspace.get(key).is_some_and(|stream| stream.has_full_error()))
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
            version: self.version(),
        }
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
        Some((image.head.id, &image.head.slots, image.counted_bytes(self.version.0) as u64))
    }

    /// The source and the id of a slot image that must be offered before the batch is applied.
    pub fn missing_image(&self, batch: &Batch) -> Option<(ShardId, u64)> {
        self.missing_for(&batch.parts.iter().flat_map(Part::iter).flatten().collect::<Vec<_>>())
    }

    pub(crate) fn missing_for(&self, commands: &[Command]) -> Option<(ShardId, u64)> {
        pending_attach(commands, self.slot_epoch())
            .filter(|(_, id)| self.migration.offered_for(*id).is_none())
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

/// The first and the last slot.
type SlotRange = (Slot, Slot);
