//! The machine of a shard: batches go in, outcomes and effects come out. Start here.
//!
//! [`Machine::try_apply`] is the only way to change the machine, and its result depends on nothing but the
//! machine and the batch. So all replicas that have applied the same batches hold the same state
//! ([`Machine::digest`] compares them). The outcome of a command that is refused is a
//! [`rivermark_commands::Rejection`], replicated like any other. The only error is a cold blob that the host cannot get.
//!
//! Time is the batch's stamp and never goes back. Keys whose deadline the stamp has reached are removed before the batch's
//! first command. If they are many, some are left to later batches, or to the first command that names them. So no command
//! sees an expired key. Queries run between batches and treat such keys as missing.
//!
//! The machine does not know which node leads, which readers are waiting or which client sent a command. Effects name
//! the changes after which the host may check blocked readers with [`Machine::readiness`].

use std::sync::Arc;

use rivermark_commands::batch::{Batch, Part, PartOutcome};
use rivermark_commands::command::{MemoryCheck, MessageId, MoveWatermarks, Settings};
use rivermark_commands::outcome::Outcome;
use rivermark_commands::query::Query;
use rivermark_commands::{
    BlobResult, Blobs, CachedOnly, Command, Effect, MissingBlob, NoBlobs, Rejection, Tally,
};
use rivermark_types::limits::{EXPIRED_PER_BATCH, LIGHT_STEPS_MAX, SECTION_BLOCKS_MAX};
use rivermark_types::{BlobId, BlobRef, SessionId, StreamKey, UnixMillis, versions};

use crate::bounds::Bounds;
use crate::commands::{self, Change};
use crate::cost;
use crate::effect::Effects;
use crate::keyspace::Keyspace;
use crate::needs::{self, Needs};
use crate::outbox::CrossShardState;
use crate::outbox::outgoing::OutboxMessage;
use crate::queries::{self, QuerySource, View};
use crate::session::{Admission, Sessions};
use crate::stream::blob::BlobContext;
use crate::version::Version;

/// The state of one shard. A clone shares the streams until either side changes them.
#[derive(Clone, Debug)]
pub struct Machine {
    pub(crate) keyspace: Keyspace,
    pub(crate) sessions: Sessions,
    pub(crate) cross_shard: CrossShardState,
    pub(crate) bounds: Bounds,
    pub(crate) version: Version,
    pub(crate) settings: Settings,
    pub(crate) last_stamp: UnixMillis,
    /// The id that was issued last.
    pub(crate) last_blob: BlobId,
    /// The same on all replicas. Only tests lower it.
    pub(crate) section_blocks_max: usize,
    /// Shared by the clones in which an id stands for the same blob. Without history, that is not true of all machines.
    pub(crate) numbering: Arc<()>,
    /// Set if a batch was abandoned halfway. Nothing may be read from the machine then.
    pub(crate) torn_by: Option<MissingBlob>,
}

/// What became of a batch that was to be applied only if it is light.
pub(crate) enum LightAttempt {
    /// With the number of steps that it took.
    Applied(Applied, u64),
    Needs(Vec<BlobRef>),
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
            bounds: Bounds::default(),
            version: Version::default(),
            settings,
            last_stamp: UnixMillis::default(),
            last_blob: BlobId::default(),
            section_blocks_max: SECTION_BLOCKS_MAX,
            numbering: Arc::default(),
            torn_by: None,
        }
    }

    /// Removes expired keys, forgets idle sessions, then applies the parts in order.
    ///
    /// # Errors
    /// A blob is missing. The batch may be applied in part, and the machine must be dropped.
    ///
    /// # Panics
    /// If a part cannot be decoded. The leader proposes only parts that [`Part::check`] accepts, and the
    /// log's checksums keep them intact; a replica that cannot follow must stop rather than diverge.
    pub fn try_apply(&mut self, batch: &Batch, blobs: &dyn Blobs) -> BlobResult<Applied> {
        self.apply_decoded(batch, &decode(batch), blobs)
    }

    /// Like [`Self::try_apply`], but does nothing if the batch would take more than [`LIGHT_STEPS_MAX`] steps, or may need
    /// blobs that are not in memory.
    pub(crate) fn attempt(&mut self, batch: &Batch, blobs: &dyn Blobs) -> BlobResult<LightAttempt> {
        let Some(left) = LIGHT_STEPS_MAX.checked_sub(cost::of_decoding(batch)) else {
            return Ok(LightAttempt::Heavy);
        };
        let cached = CachedOnly(blobs);
        let (commands, view) = (decode(batch), self.view(batch.stamp, &cached));
        let expired = self.keyspace.deadlines().take_while(|(deadline, _)| *deadline <= view.now);
        let mut steps =
            expired.take(self.expired_max(&commands)).map(|_| 1).chain(cost::of_each(&view, &commands));
        let Some(left) = steps.try_fold(left, u64::checked_sub) else { return Ok(LightAttempt::Heavy) };
        drop(steps);
        Ok(match needs::of_batch(&view, &commands) {
            Needs::Blobs(missing) if missing.is_empty() => {
                LightAttempt::Applied(self.apply_decoded(batch, &commands, blobs)?, LIGHT_STEPS_MAX - left)
            }
            Needs::Blobs(missing) => LightAttempt::Needs(missing),
            Needs::Unknown => LightAttempt::Heavy,
        })
    }

    /// Whether a command by itself would take more than [`LIGHT_STEPS_MAX`] steps.
    pub fn is_heavy(&self, command: &Command) -> bool {
        cost::of_command(&self.view(self.last_stamp, &NoBlobs), command) > LIGHT_STEPS_MAX
    }

    /// The first release removes all expired keys at once, and replicas must agree.
    fn expired_max(&self, commands: &[Command]) -> usize {
        if self.version() >= versions::BOUNDS { EXPIRED_PER_BATCH + commands.len() } else { usize::MAX }
    }

    fn apply_decoded(
        &mut self,
        batch: &Batch,
        mut commands: &[Command],
        blobs: &dyn Blobs,
    ) -> BlobResult<Applied> {
        let (stamp, expired_max) = (batch.stamp.max(self.last_stamp), self.expired_max(commands));
        self.cross_shard.advance_time(std::mem::replace(&mut self.last_stamp, stamp), stamp);
        self.sessions.forget_idle(stamp);
        self.keyspace.discarded.clear();
        let (parts, effects, tally) = self.change(stamp, blobs, |change, sessions| {
            for _ in 0..expired_max {
                let Some(key) = change.keyspace.first_expired(stamp).cloned() else { break };
                change.expire(&key);
            }
            let mut outcomes = Vec::with_capacity(batch.parts.len());
            for part in &batch.parts {
                let own = commands.split_off(..part.count as usize).expect("each part was decoded");
                outcomes.push(apply_part(change, sessions, part, own)?);
            }
            Ok(outcomes)
        })?;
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
        };
        let (mut all_effects, mut all_tally) = (Effects::default(), Tally::default());
        let (effects, tally) = (&mut all_effects, &mut all_tally);
        let Self { keyspace, sessions, cross_shard, bounds, version, settings, .. } = self;
        let result = act(
            &mut Change { keyspace, cross_shard, bounds, version, settings, effects, tally, context, stamp },
            sessions,
        );
        (self.last_blob, self.torn_by) = (context.last_id.get(), result.as_ref().err().copied());
        if self.version.has_history() != had_history {
            self.numbering = Arc::default();
        }
        Ok((result?, all_effects, all_tally))
    }

    /// About how many bytes it takes to answer a query: those of the outcome, or those that must be searched for it.
    pub fn estimate_bytes(&self, now: UnixMillis, query: &Query, blobs: &dyn Blobs) -> usize {
        cost::of_query(&self.view(now, &CachedOnly(blobs)), query)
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
        if let Query::Admission { memory: MemoryCheck::Enforce, .. } = query
            && let Some(shortage) = self.bounds.shortage(self.memory_bytes() as u64, now.max(self.last_stamp))
        {
            return Ok(Outcome::Rejected(shortage));
        }
        match self.cross_shard.reservations.blocking_query(query) {
            Some(message_id) => Ok(Outcome::Rejected(Rejection::Reserved(message_id))),
            None => queries::answer(&self.view(now, blobs), query),
        }
    }

    /// A clone that gives the same answer to a query. If the query reads entries, it has only their streams.
    pub fn clone_for(&self, query: &Query) -> Self {
        use Query::{Dump, XInfoStream, XInfoStreamFull, XRange, XRangeByScore, XRead};
        match query {
            XRange(_) | XRangeByScore(_) | XRead(_) | XInfoStream(_) | XInfoStreamFull(_) | Dump(_) => {
                self.excerpt(query.keys())
            }
            _ => self.clone(),
        }
    }

    /// A clone for reading, with only these keys. Its cost does not depend on how many others there are.
    pub fn excerpt<'a>(&self, keys: impl Iterator<Item = &'a StreamKey>) -> Self {
        let mut keyspace = Keyspace::default();
        for (key, stream) in keys.filter_map(|key| Some((key, self.keyspace.get(key)?))) {
            keyspace.restore(key.clone(), stream.clone());
        }
        let reservations = self.cross_shard.reservations.clone();
        Self {
            keyspace,
            sessions: Sessions::default(),
            cross_shard: CrossShardState { reservations, ..CrossShardState::default() },
            bounds: self.bounds.clone(),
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

    /// The greatest stamp applied.
    pub fn last_stamp(&self) -> UnixMillis {
        self.last_stamp
    }

    /// When the next key expires. Once the clock has passed this, the leader proposes a batch, empty if need
    /// be, so that readers waiting for the key are woken.
    pub fn next_deadline(&self) -> Option<UnixMillis> {
        self.keyspace.next_deadline()
    }

    /// The oldest unacknowledged outbox messages, at most `count` for each receiver.
    pub fn pending_messages(&self, count: usize) -> Vec<(MessageId, OutboxMessage)> {
        self.cross_shard.outbox.oldest(count).map(|(id, message)| (id, message.clone())).collect()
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

    /// The size of user data: keys, entries, groups, pending entries and idempotent ids, and data in transit between
    /// shards. It is the same on all replicas.
    pub fn memory_bytes(&self) -> usize {
        self.keyspace.memory_bytes().saturating_add(self.cross_shard.memory_bytes())
    }

    pub fn bounds(&self) -> &Bounds {
        &self.bounds
    }

    pub(crate) fn view<'a>(&'a self, now: UnixMillis, blobs: &'a dyn Blobs) -> View<'a> {
        View {
            keyspace: &self.keyspace,
            cross_shard: &self.cross_shard,
            settings: &self.settings,
            blobs,
            now: now.max(self.last_stamp),
            source: QuerySource::Client,
        }
    }
}

/// The commands of all parts.
fn decode(batch: &Batch) -> Vec<Command> {
    // Every command takes at least one byte, so a wrong count cannot reserve more items than the part has bytes.
    let count = batch.parts.iter().map(|part| part.commands.len().min(part.count as usize)).sum();
    let mut commands = Vec::with_capacity(count);
    for command in batch.parts.iter().flat_map(Part::iter) {
        commands.push(command.expect("the leader checked the part before proposing it"));
    }
    commands
}

fn apply_part(
    change: &mut Change<'_>,
    sessions: &mut Sessions,
    part: &Part,
    commands: &[Command],
) -> BlobResult<PartOutcome> {
    let stamp = change.stamp;
    let mut apply = |command| match change.refusal(command) {
        Some(rejection) => Ok(Outcome::Rejected(rejection)),
        None => commands::apply(change, command),
    };
    if part.session == SessionId::NONE {
        return commands.iter().map(apply).collect::<BlobResult<_>>().map(PartOutcome::Applied);
    }
    Ok(match sessions.admit(part, stamp) {
        Admission::Gap { expected } => PartOutcome::Gap { expected },
        Admission::Unknown => PartOutcome::SessionUnknown,
        Admission::Take { remembered: mut outcomes, session } => {
            let fresh = &commands[outcomes.len()..];
            outcomes.reserve_exact(fresh.len());
            let mut is_suspended = session.is_suspended();
            for command in fresh {
                let outcome =
                    if is_suspended { Outcome::Rejected(Rejection::Skipped) } else { apply(command)? };
                is_suspended = outcome.is_deferred();
                session.remember(outcome.clone());
                outcomes.push(outcome);
            }
            PartOutcome::Applied(outcomes)
        }
    })
}
