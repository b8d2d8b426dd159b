//! The machine of a shard: batches go in, outcomes and effects come out. Start here.
//!
//! [`Machine::apply`] is the only way to change the machine, and its result depends on nothing but the
//! machine and the batch. So all replicas that have applied the same batches hold the same state
//! ([`Machine::digest`] compares them). It returns no errors: the outcome of a command that is refused is a
//! [`rivermark_commands::Rejection`], replicated like any other.
//!
//! Time is the batch's stamp and never goes back. Keys whose deadline the stamp has reached are removed before the batch's
//! first command. If they are many, some are left to later batches, or to the first command that names them. So no command
//! sees an expired key. Queries run between batches and treat such keys as missing.
//!
//! The machine does not know which node leads, which readers are waiting or which client sent a command. Effects name
//! the changes after which the host may check blocked readers with [`Machine::readiness`].

use rivermark_commands::batch::{Batch, Part, PartOutcome};
use rivermark_commands::command::{MemoryCheck, MessageId, MoveWatermarks, Settings};
use rivermark_commands::outcome::Outcome;
use rivermark_commands::query::Query;
use rivermark_commands::{Command, Effect, Rejection, Tally};
use rivermark_types::limits::{CLAIM_RECHECK_MS_MIN, EXPIRED_PER_BATCH, LIGHT_STEPS_MAX};
use rivermark_types::{EntryId, GroupName, SessionId, StreamKey, UnixMillis, versions};

use crate::bounds::Bounds;
use crate::commands::{self, Change};
use crate::cost;
use crate::effect::Effects;
use crate::keyspace::Keyspace;
use crate::outbox::CrossShardState;
use crate::outbox::outgoing::OutboxMessage;
use crate::queries::{self, QuerySource, View};
use crate::session::{Admission, Sessions};
use crate::stream::Stream;
use crate::stream::group::Group;
use crate::version::Version;

/// The most available entries that are counted for a blocked read. The host never tries more waiting readers
/// than this in one round.
const AVAILABLE_COUNTED_MAX: u64 = 65_536;

/// The most claimable entries that are counted. Each one takes a lookup in the stream.
const CLAIMABLE_COUNTED_MAX: usize = 1024;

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
    /// It would be served, or refused because the group is missing. If it would be refused, nothing is
    /// available.
    Ready {
        /// The number of entries it could read, counted only up to a limit.
        available: u64,
    },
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
        }
    }

    /// Removes expired keys, forgets idle sessions, then applies the parts in order.
    ///
    /// # Panics
    /// If a part cannot be decoded. The leader proposes only parts that [`Part::check`] accepts, and the
    /// log's checksums keep them intact; a replica that cannot follow must stop rather than diverge.
    pub fn apply(&mut self, batch: &Batch) -> Applied {
        self.apply_decoded(batch, &decode(batch))
    }

    /// Like [`Self::apply`], but does nothing if the batch would take more than [`LIGHT_STEPS_MAX`] steps. Also returns
    /// how many it took.
    pub(crate) fn apply_if_light(&mut self, batch: &Batch) -> Option<(Applied, u64)> {
        let left = LIGHT_STEPS_MAX.checked_sub(cost::of_decoding(batch))?;
        let (commands, view) = (decode(batch), self.view(batch.stamp));
        let expired = self.keyspace.deadlines().take_while(|(deadline, _)| *deadline <= view.now);
        let left = expired.take(self.expired_max(&commands)).try_fold(left, |left, _| left.checked_sub(1))?;
        let left = cost::of_each(&view, &commands).try_fold(left, u64::checked_sub)?;
        Some((self.apply_decoded(batch, &commands), LIGHT_STEPS_MAX - left))
    }

    /// Whether a command by itself would take more than [`LIGHT_STEPS_MAX`] steps.
    pub fn is_heavy(&self, command: &Command) -> bool {
        cost::of_command(&self.view(self.last_stamp), command) > LIGHT_STEPS_MAX
    }

    /// The first release removes all expired keys at once, and replicas must agree.
    fn expired_max(&self, commands: &[Command]) -> usize {
        if self.version() >= versions::BOUNDS { EXPIRED_PER_BATCH + commands.len() } else { usize::MAX }
    }

    fn apply_decoded(&mut self, batch: &Batch, mut commands: &[Command]) -> Applied {
        let (stamp, expired_max) = (batch.stamp.max(self.last_stamp), self.expired_max(commands));
        let Self { keyspace, sessions, cross_shard, bounds, version, settings, last_stamp } = self;
        cross_shard.advance_time(std::mem::replace(last_stamp, stamp), stamp);
        sessions.forget_idle(stamp);
        keyspace.discarded.clear();
        let (mut effects, mut tally) = (Effects::default(), Tally::default());
        let mut change = Change {
            keyspace,
            cross_shard,
            bounds,
            version,
            settings,
            effects: &mut effects,
            tally: &mut tally,
            stamp,
        };
        for _ in 0..expired_max {
            let Some(key) = change.keyspace.first_expired(stamp).cloned() else { break };
            change.expire(&key);
        }
        let apply = |part: &Part| {
            let own = commands.split_off(..part.count as usize).expect("each part was decoded");
            apply_part(&mut change, sessions, part, own)
        };
        let parts = batch.parts.iter().map(apply).collect();
        let effects = effects.finish(|key| self.keyspace.get(key).is_some());
        Applied { parts, effects, tally }
    }

    /// About how many bytes it takes to answer a query: those of the outcome, or those that must be searched for it.
    pub fn estimate_bytes(&self, now: UnixMillis, query: &Query) -> usize {
        cost::of_query(&self.view(now), query)
    }

    /// Answers a query. Keys that have expired by `now`, or by the last stamp if that is later, count as
    /// missing.
    pub fn query(&self, now: UnixMillis, query: &Query) -> Outcome {
        if !self.bounds.own(query.keys()) {
            return Outcome::Rejected(Rejection::ForeignSlot);
        }
        if let Query::Admission { memory: MemoryCheck::Enforce, .. } = query
            && let Some(shortage) = self.bounds.shortage(self.memory_bytes() as u64, now.max(self.last_stamp))
        {
            return Outcome::Rejected(shortage);
        }
        match self.cross_shard.reservations.blocking_query(query) {
            Some(message_id) => Outcome::Rejected(Rejection::Reserved(message_id)),
            None => queries::answer(&self.view(now), query),
        }
    }

    /// Keeps the index that an earlier clone has built to answer a query, so that the next such query is light.
    pub fn adopt_index(&self, clone: &Self, query: &Query) {
        if let Query::XRangeByScore(range) = query
            && let Some((own, theirs)) = self.keyspace.get(&range.key).zip(clone.keyspace.get(&range.key))
        {
            own.entries.adopt_index(&theirs.entries, &range.field);
        }
    }

    /// Counts the keys that a query reads. The numbers are right for the state that answered the query.
    pub fn lookups(&self, now: UnixMillis, query: &Query) -> Tally {
        let mut tally = Tally::default();
        self.view(now).count_lookups(query, &mut tally);
        tally
    }

    pub fn readiness(&self, now: UnixMillis, condition: &WaitCondition) -> Readiness {
        let view = self.view(now);
        let available = |key: &StreamKey, after: EntryId| {
            view.get(key).map_or(0, |stream| stream.entries.count_after(after, AVAILABLE_COUNTED_MAX))
        };
        let (available, refused) = match condition {
            WaitCondition::Entries { key, after } => (available(key, *after), false),
            WaitCondition::Group { key, group } => {
                match view.get(key).and_then(|stream| stream.group(group)) {
                    Some(group) => (available(key, group.last_id), false),
                    None => (0, true),
                }
            }
            WaitCondition::Claim { key, group, min_idle_ms } => {
                match view.get(key).and_then(|stream| Some((stream, stream.group(group)?))) {
                    Some((stream, group)) => {
                        let claimable = claimable(stream, group, *min_idle_ms, view.now);
                        (available(key, group.last_id) + claimable, false)
                    }
                    None => (0, true),
                }
            }
        };
        if available > 0 || refused { Readiness::Ready { available } } else { Readiness::Wait }
    }

    /// When to call [`Self::readiness`] again even though no effect asks for it: time alone can make pending
    /// entries claimable. `None` if time changes nothing. Until that instant, a later batch can end the wait
    /// only with an effect. If nothing is ready then, call this again.
    pub fn recheck_at(&self, now: UnixMillis, condition: &WaitCondition) -> Option<UnixMillis> {
        let WaitCondition::Claim { key, group, min_idle_ms } = condition else { return None };
        let view = self.view(now);
        let stream = view.get(key)?;
        let group = stream.group(group)?;
        let oldest = group.pending.by_claim_order().find(|(id, _)| stream.entries.contains(*id));
        let from = oldest.map_or(view.now, |(_, record)| record.delivery_time.min(view.now));
        let soonest = view.now.get().saturating_add(CLAIM_RECHECK_MS_MIN);
        Some(UnixMillis::new(from.get().saturating_add(*min_idle_ms).max(soonest)))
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

    fn view(&self, now: UnixMillis) -> View<'_> {
        View {
            keyspace: &self.keyspace,
            cross_shard: &self.cross_shard,
            settings: &self.settings,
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
) -> PartOutcome {
    let stamp = change.stamp;
    let mut apply = |command| match change.refusal(command) {
        Some(rejection) => Outcome::Rejected(rejection),
        None => commands::apply(change, command),
    };
    if part.session == SessionId::NONE {
        return PartOutcome::Applied(commands.iter().map(apply).collect());
    }
    match sessions.admit(part, stamp) {
        Admission::Gap { expected } => PartOutcome::Gap { expected },
        Admission::Unknown => PartOutcome::SessionUnknown,
        Admission::Take { remembered: mut outcomes, session } => {
            let fresh = &commands[outcomes.len()..];
            outcomes.reserve_exact(fresh.len());
            let mut is_suspended = session.is_suspended();
            for command in fresh {
                let outcome =
                    if is_suspended { Outcome::Rejected(Rejection::Skipped) } else { apply(command) };
                is_suspended = outcome.is_deferred();
                session.remember(outcome.clone());
                outcomes.push(outcome);
            }
            PartOutcome::Applied(outcomes)
        }
    }
}

/// The number of entries that could be claimed, counted only up to a limit.
fn claimable(stream: &Stream, group: &Group, min_idle_ms: u64, now: UnixMillis) -> u64 {
    let idle = group.pending.by_claim_order().take_while(|(_, record)| record.is_idle_for(min_idle_ms, now));
    let existing = idle.filter(|(id, _)| stream.entries.contains(*id));
    existing.take(CLAIMABLE_COUNTED_MAX).count() as u64
}
