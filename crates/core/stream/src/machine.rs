//! The machine of a shard: batches go in, outcomes and effects come out. Start here.
//!
//! [`Machine::try_apply`] is the only way to change the machine, and its result depends on nothing but the
//! machine and the batch. So all replicas that have applied the same batches hold the same state
//! ([`Machine::digest`] compares them). The outcome of a command that is refused is a
//! [`rivermark_commands::Rejection`], replicated like any other. The only error is a cold blob that the host cannot get.
//!
//! Time is the batch's stamp, and only a reset sets it back. Keys whose deadline the stamp has reached are removed before the batch's
//! first command. If they are many, some are left to later batches, or to the first command that names them. So no command
//! sees an expired key. Queries run between batches and treat such keys as missing. The alarms of
//! policies are handled around the commands, within a budget as well (`commands/queue/alarms.rs`).
//!
//! The machine does not know which node leads, which readers are waiting or which client sent a command. Effects name
//! the changes after which the host may check blocked readers with [`Machine::readiness`].

mod confinement;
pub(crate) mod decoded;
mod erasure;
pub(crate) mod readiness;
mod reading;
mod reply_size;
mod slicing;
mod slots;

use std::ops::Range;
use std::sync::Arc;

use rivermark_commands::batch::{Batch, Part, PartOutcome};
use rivermark_commands::command::{ClusterInfo, MessageId, MoveWatermarks, Settings};
use rivermark_commands::outcome::Outcome;
use rivermark_commands::{
    BlobResult, Blobs, CachedOnly, Command, Effect, MissingBlob, Needs, Rejection, Tally,
};
use rivermark_types::limits::{
    ALARM_STEPS_PER_BATCH, EXPIRED_PER_BATCH, LIGHT_STEPS_MAX, SECTION_BLOCKS_MAX,
};
use rivermark_types::{BlobId, BlobRef, SessionId, ShardId, Stamp, StreamKey, UnixMillis, versions};

use self::decoded::DecodedBatch;
pub use self::erasure::{ErasureScan, Remains};
use crate::alarms::Alarm;
use crate::bounds::Bounds;
use crate::commands::queue::alarms;
use crate::commands::xtrim::TrimBudget;
use crate::commands::{self, Change};
use crate::cost;
use crate::effect::Effects;
use crate::keyspace::Keyspace;
use crate::migration::{MigrationState, pending_attach};
use crate::needs;
use crate::outbox::CrossShardState;
use crate::outbox::outgoing::OutboxMessage;
use crate::outbox::sharing::Sharing;
use crate::queues::QueueState;
use crate::session::{Admission, Sessions};
use crate::stream::blob::{BlobContext, Position};
use crate::version::Version;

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
    /// The id that was issued last.
    pub(crate) last_blob: BlobId,
    /// The same on all replicas. Only tests lower it.
    pub(crate) section_blocks_max: usize,
    /// Shared by the clones in which an id stands for the same blob. Without history, that is not true of all machines.
    pub(crate) numbering: Arc<()>,
    /// Set if a batch was abandoned halfway. Nothing may be read from the machine then.
    pub(crate) torn_by: Option<MissingBlob>,
    pub(crate) torn_at: Position,
}

/// What became of a batch that was to be applied only if it is light.
pub(crate) enum LightAttempt {
    /// With the number of steps that it took.
    Applied(Applied, u64),
    Needs(Vec<BlobRef>),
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
            last_blob: BlobId::default(),
            section_blocks_max: SECTION_BLOCKS_MAX,
            numbering: Arc::default(),
            torn_by: None,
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
        let decoding = cost::of_bytes(batch.parts.iter().map(|part| part.commands.len()).sum());
        let Some(left) = LIGHT_STEPS_MAX.checked_sub(decoding) else {
            return Ok(LightAttempt::Heavy);
        };
        let (decoded, cached) = (DecodedBatch::new(batch), CachedOnly(blobs));
        if let Some((source, id)) = self.missing_for(decoded.with_migration()) {
            return Ok(LightAttempt::NeedsImage(source, id));
        }
        // Detach and Attach would renumber every block.
        if decoded.has_migration && !self.version.has_history() {
            return Ok(LightAttempt::Heavy);
        }
        let (commands, view) = (&decoded.commands, self.view(self.stamp_of(&decoded), &cached));
        let expired = self.keyspace.deadlines().take_while(|(deadline, _)| *deadline <= view.now);
        let due = self.queues.due(&self.keyspace, view.now);
        let of_alarms = due.iter().map(|due| cost::of_alarms(&view, due, commands));
        let expiring = expired.take(self.expired_max(commands)).map(|_| 1);
        let mut steps = expiring.chain(of_alarms).chain(cost::of_each(&view, commands, commands::steps));
        let Some(left) = steps.try_fold(left, u64::checked_sub) else { return Ok(LightAttempt::Heavy) };
        drop(steps);
        Ok(match needs::of_batch(&view, commands, due.as_ref()) {
            Needs::Blobs(missing) if missing.is_empty() => {
                LightAttempt::Applied(self.apply_decoded(&decoded, blobs)?, LIGHT_STEPS_MAX - left)
            }
            Needs::Blobs(missing) => LightAttempt::Needs(missing),
            Needs::Unknown => LightAttempt::Heavy,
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
        let DecodedBatch { batch, commands, .. } = decoded;
        let (stamp, expired_max) = (self.stamp_of(decoded), self.expired_max(commands));
        self.cross_shard.advance_time(std::mem::replace(&mut self.last_stamp, stamp), stamp);
        self.sessions.forget_idle(stamp);
        self.keyspace.discarded.clear();
        self.queues.begin_batch(stamp);
        let (due, budget) =
            (self.queues.due(&self.keyspace, stamp), ALARM_STEPS_PER_BATCH + commands.len() as u64);
        let ((parts, ended_at), effects, tally) = self.change(stamp, blobs, |change, sessions| {
            for _ in 0..expired_max {
                let Some(key) = change.keyspace.first_expired(stamp).cloned() else { break };
                change.expire(&key);
            }
            due.iter().try_for_each(|due| alarms::before_commands(change, due, budget))?;
            let (mut outcomes, mut first) = (Vec::with_capacity(batch.parts.len()), 0);
            for part in &batch.parts {
                let own = first..first + part.count as usize;
                first = own.end;
                outcomes.push(apply_part(change, sessions, part, decoded, own)?);
                change.forgotten.drain(..).for_each(|(session, below)| sessions.forget_below(session, below));
                if std::mem::take(&mut change.forgets_sessions) {
                    *sessions = Sessions::default();
                }
            }
            due.iter().try_for_each(|due| alarms::after_commands(change, due, budget))?;
            change.effects.queues_changed(change.keyspace.take_changed_queues());
            Ok((outcomes, change.stamp))
        })?;
        if ended_at < stamp {
            self.last_stamp = ended_at;
            self.sessions.reset_time(ended_at);
        }
        let effects = effects.finish(|key| self.keyspace.get(key).is_some());
        Ok(Applied { parts, effects, tally })
    }

    /// Lets `act` apply commands. Also returns their effects and their tally.
    pub(crate) fn change<T>(
        &mut self,
        stamp: UnixMillis,
        blobs: &dyn Blobs,
        act: impl FnOnce(&mut Change<'_>, &mut Sessions) -> BlobResult<T>,
    ) -> BlobResult<(T, Effects, Tally)> {
        self.torn_by.map_or(Ok(()), Err)?;
        let had_history = self.version.has_history();
        let context = &BlobContext {
            blobs,
            last_id: self.last_blob.into(),
            section_blocks_max: self.section_blocks_max,
            zeroes_deleted: (self.version.0 >= versions::ACCOUNTS).into(),
            failed_at: Position::default().into(),
        };
        let (mut all_effects, mut all_tally) = (Effects::default(), Tally::default());
        let (effects, tally) = (&mut all_effects, &mut all_tally);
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
                forgotten: Vec::new(),
                forgets_sessions: false,
            },
            &mut self.sessions,
        );
        (self.last_blob, self.torn_by) = (context.last_id.get(), result.as_ref().err().copied());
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

    /// When the next key expires or the next alarm is due. Once the clock has passed this, the leader proposes a batch, without
    /// commands if need be.
    pub fn next_deadline(&self) -> Option<UnixMillis> {
        match (self.keyspace.next_deadline(), self.queues.next_alarm(&self.keyspace)) {
            (Some(expiry), Some(alarm)) => Some(expiry.min(alarm)),
            (expiry, alarm) => expiry.or(alarm),
        }
    }

    pub fn cluster_info(&self) -> &ClusterInfo {
        &self.queues.cluster
    }

    /// The streams whose policies have been suspended since a time or earlier, the longest first.
    pub fn suspended_since(&self, latest: UnixMillis) -> impl Iterator<Item = &StreamKey> {
        self.keyspace.alarms().due(Alarm::Suspension, latest)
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
}

fn apply_part(
    change: &mut Change<'_>,
    sessions: &mut Sessions,
    part: &Part,
    decoded: &DecodedBatch<'_>,
    own: Range<usize>,
) -> BlobResult<PartOutcome> {
    let (stamp, has_router) = (change.stamp, part.session != SessionId::NONE);
    let mut apply = |index: usize| {
        let command = &decoded.commands[index];
        change.trim_budget.applies = has_router
            && matches!(command, Command::XAdd(_) | Command::XTrim(_))
            && change.version.0 >= versions::ACCOUNTS;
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
