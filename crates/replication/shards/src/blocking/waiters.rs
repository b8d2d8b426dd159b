//! The blocked readers of one shard, in arrival order. This code is pure: `LeaderWaiters` supplies the time and the
//! machine, and wakes the readers.
//!
//! - Readers of entries (XREAD) wake whenever one of their streams has an entry after their id. All of them wake together.
//! - Readers of a group (XREADGROUP) wake first come, first served, and only as many as there are entries for.
//!   A reader that wakes holds a *grant* of as many entries as it may take, until it was served
//!   ([`Waiters::cancel`]), found nothing ([`Waiters::rearm`]), or took too long ([`Waiters::expire`]). Other
//!   readers do not wake for granted entries.
//! - They may wake as soon as an XADD is submitted (`view.rs`, [`Waiters::offer`]), because their reads will follow it in the log. But if the
//!   quorum is lost, such a read has an unknown outcome. So a group waits for the commit while one of its readers has NOACK.
//! - Readers with CLAIM also wake when pending entries have been idle for long enough
//!   ([`Waiters::recheck`]). Only the clock can tell.
//! - Blocked pops wake like the readers of a group. Moves wake as soon as a push is submitted, unless a plain pop waits for the same key.
//! - When a group is deleted, all its readers wake.
//!
//! Invariant after each call: if the condition of a waiting reader holds and the grants leave something for it,
//! then it or a reader before it could take what is granted to another.
//!
//! A wakeup guarantees nothing. The reader runs its command again, and comes back if another one was faster. It keeps
//! its position, because that is determined by the [`WaiterId`], which only increases.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_commands::Effect;
use rivermark_commands::value::ValueType;
use rivermark_types::{DatabaseIndex, EntryId, GroupName, StreamKey, UnixMillis};
use tokio::time::Instant;

use super::group_queue::{GroupQueue, WakeSet};
use super::wait_queues::Queues;
pub use crate::endpoint::WaiterId;
use crate::endpoint::{GroupWait, QueueName, WaitCondition};

/// The view of a shard's machine that waiters need.
pub trait MachineView {
    /// Whether the stream has a live entry with a greater id.
    fn has_entries_after(&self, key: &StreamKey, after: EntryId) -> bool;

    /// How many live entries were never delivered to the group, optionally with those that submitted XADDs may add. With
    /// `claim_min_idle_ms`, pending entries that have been idle for that long count too. `None` if the key or the group is missing.
    /// Counting may stop at a bound.
    fn deliverable(
        &self,
        key: &StreamKey,
        group: &GroupName,
        claim_min_idle_ms: Option<u64>,
        counts_submitted: bool,
    ) -> Option<u64>;

    /// How many elements a pop of this type would find, optionally with those of submitted pushes. `None` if the key has moved to
    /// another shard.
    fn poppable(&self, key: &StreamKey, kind: ValueType, counts_submitted: bool) -> Option<u64>;

    /// How many of the deliverable entries the group's policy lets this reader take.
    fn quota(&self, key: &StreamKey, reader: &GroupWait) -> u64;

    /// When [`Self::deliverable`] may rise for this CLAIM just because time passes. Later than the present.
    fn recheck_at(&self, key: &StreamKey, group: &GroupName, claim_min_idle_ms: u64) -> Option<UnixMillis>;
}

#[derive(Debug, Default)]
pub struct Waiters {
    last_id: u64,
    waiters: BTreeMap<WaiterId, Waiter>,
    queues: Queues,
    /// The keys with effects since the last [`Self::evaluate`].
    dirty: BTreeSet<StreamKey>,
    /// When the grants expire.
    overdue: BTreeSet<(Instant, WaiterId)>,
    pops_held_until: Option<Instant>,
}

#[derive(Debug)]
struct Waiter {
    condition: WaitCondition,
    state: State,
    /// Whether nothing was committed for the reader when it arrived.
    had_to_wait: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum State {
    Waiting,
    /// The reader was woken and holds no grant.
    Woken,
    /// The reader was woken, and entries of this stream are reserved for it until this instant.
    Granted {
        key: StreamKey,
        until: Instant,
    },
}

impl Waiters {
    /// Queues a reader behind all others. Returns its id and the readers to wake, which may include the new one.
    pub fn register(
        &mut self,
        condition: WaitCondition,
        machine: &impl MachineView,
        grant_until: Instant,
    ) -> (WaiterId, Vec<WaiterId>) {
        self.last_id += 1;
        let id = WaiterId(self.last_id);
        let had_to_wait = self.must_wait(&condition, machine);
        self.waiters.insert(id, Waiter { condition, state: State::Waiting, had_to_wait });
        self.enqueue(id);
        (id, self.check(id, machine, grant_until))
    }

    /// Whether the readers that are here already will take all that is committed for a new reader of a group.
    fn must_wait(&self, condition: &WaitCondition, machine: &impl MachineView) -> bool {
        let WaitCondition::Group(wait) = condition else { return false };
        let name = QueueName::Group(wait.group.clone());
        wait.keys.iter().all(|key| {
            let available = machine.deliverable(key, &wait.group, wait.claim_min_idle_ms, false);
            available.is_some_and(|count| count <= self.queues.group(key, &name).map_or(0, GroupQueue::len))
        })
    }

    pub fn had_to_wait(&self, id: WaiterId) -> bool {
        self.waiters.get(&id).is_some_and(|waiter| waiter.had_to_wait)
    }

    /// For a woken pop: the index in its wait of the key that has an element for it.
    pub fn granted_key(&self, id: WaiterId) -> Option<u32> {
        let Waiter { condition: WaitCondition::Pop(wait, _), state: State::Granted { key, .. }, .. } =
            self.waiters.get(&id)?
        else {
            return None;
        };
        Some(wait.keys.iter().position(|own| own == key)? as u32)
    }

    /// How many readers wait to pop from each key, and the type that they expect.
    pub fn of_pops(&self) -> BTreeMap<StreamKey, (ValueType, u64)> {
        let mut counts = BTreeMap::new();
        for waiter in self.waiters.values() {
            if let WaitCondition::Pop(wait, ..) = &waiter.condition {
                for key in BTreeSet::from_iter(&wait.keys) {
                    counts.entry(key.detached()).or_insert((wait.kind, 0)).1 += 1;
                }
            }
        }
        counts
    }

    /// A woken reader found nothing. It resumes waiting at its old position, and its grant is released. Returns the
    /// readers to wake.
    pub fn rearm(&mut self, id: WaiterId, machine: &impl MachineView, grant_until: Instant) -> Vec<WaiterId> {
        match self.waiters.get(&id) {
            None => return Vec::new(),
            Some(waiter) if waiter.state == State::Waiting => return Vec::new(),
            Some(_) => {}
        }
        self.release(id);
        self.waiters.get_mut(&id).expect("looked up above").state = State::Waiting;
        self.enqueue(id);
        self.check(id, machine, grant_until)
    }

    /// The reader was served, or is gone. Returns the readers to wake, because its grant becomes free.
    pub fn cancel(
        &mut self,
        id: WaiterId,
        machine: &impl MachineView,
        grant_until: Instant,
    ) -> Vec<WaiterId> {
        self.release(id);
        self.dequeue(id);
        let Some(waiter) = self.waiters.remove(&id) else { return Vec::new() };
        self.check_queues(&waiter.condition, machine, grant_until)
    }

    /// Returns the readers whose group is removed by an effect, each with the index of the stream in its wait. The machine would not
    /// show that if the group has been created again.
    pub fn wake_readers_of_removed(&mut self, effect: &Effect) -> Vec<(WaiterId, u32)> {
        let mut woken = Vec::new();
        for (key, group) in self.queues.groups_removed_by(effect) {
            for id in self.queues.group(&key, &group).map(GroupQueue::readers).unwrap_or_default() {
                if let WaitCondition::Group(wait) = &self.waiters[&id].condition {
                    woken
                        .extend(wait.keys.iter().position(|own| *own == key).map(|index| (id, index as u32)));
                }
                self.wake(id, State::Woken);
            }
        }
        woken
    }

    /// Records an effect of a command. Cheap for keys without readers.
    pub fn affected_by(&mut self, effect: &Effect) {
        match effect {
            Effect::EntriesAdded(key)
            | Effect::QueueChanged(key)
            | Effect::KeyRemoved(key)
            | Effect::GroupRemoved(key, _)
            | Effect::GroupMoved(key, _) => {
                if self.queues.contains(key) {
                    self.dirty.insert(key.clone());
                }
            }
            Effect::StreamPosted | Effect::PartsOverdue | Effect::Published(..) => {}
            Effect::SlotsChanged => self.dirty.extend(self.queues.keys().cloned()),
            Effect::Flushed(database) | Effect::PartlyFlushed(database) => {
                let flushed = |key: &&StreamKey| database.is_none_or(|database| key.database() == database);
                self.dirty.extend(self.queues.keys().filter(flushed).cloned());
            }
        }
    }

    /// Whether there are effects for [`Self::evaluate`].
    pub fn is_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Returns the readers to wake after the recorded effects.
    pub fn evaluate(&mut self, machine: &impl MachineView, grant_until: Instant) -> Vec<WaiterId> {
        let mut woken = Vec::new();
        for key in std::mem::take(&mut self.dirty) {
            let ready = self.queues.readers_of_entries(&key, |after| machine.has_entries_after(&key, after));
            for id in ready {
                self.wake(id, State::Woken);
                woken.push(id);
            }
            woken.extend(self.offer(&key, machine, grant_until));
        }
        woken
    }

    pub fn condition(&self, id: WaiterId) -> Option<&WaitCondition> {
        self.waiters.get(&id).map(|waiter| &waiter.condition)
    }

    pub fn has_competing_readers(&self, key: &StreamKey) -> bool {
        self.queues.has_groups(key)
    }

    /// The groups of a stream may have more to deliver, or a list or sorted set more to pop. Returns the readers to wake.
    pub fn offer(
        &mut self,
        key: &StreamKey,
        machine: &impl MachineView,
        grant_until: Instant,
    ) -> Vec<WaiterId> {
        let mut woken = Vec::new();
        for queue in self.queues.queues_of(key) {
            self.grant(key, &queue, machine, grant_until, &mut woken);
        }
        woken
    }

    /// Wakes no pop before an instant, unless pops are held already.
    pub fn hold_pops(&mut self, until: Instant) {
        self.pops_held_until.get_or_insert(until);
    }

    /// Ends the hold of pops, and the grants of readers that took too long. Returns the readers to wake.
    pub fn expire(
        &mut self,
        now: Instant,
        machine: &impl MachineView,
        grant_until: Instant,
    ) -> Vec<WaiterId> {
        let mut woken = Vec::new();
        if self.pops_held_until.is_some_and(|until| until <= now) {
            self.pops_held_until = None;
            self.dirty.extend(self.queues.keys().cloned());
            woken = self.evaluate(machine, grant_until);
        }
        while let Some((until, id)) = self.overdue.first().copied().filter(|(until, _)| *until <= now) {
            self.overdue.remove(&(until, id));
            let Some(condition) = self.condition(id).cloned() else { continue };
            self.release(id);
            woken.extend(self.check_queues(&condition, machine, grant_until));
        }
        woken
    }

    /// When to call [`Self::expire`].
    pub fn next_overdue(&self) -> Option<Instant> {
        self.overdue.first().map(|(until, _)| *until).into_iter().chain(self.pops_held_until).min()
    }

    /// Returns the readers to wake because time has passed.
    pub fn recheck(
        &mut self,
        now: UnixMillis,
        machine: &impl MachineView,
        grant_until: Instant,
    ) -> Vec<WaiterId> {
        let mut woken = Vec::new();
        for (key, group) in self.queues.due(now) {
            self.grant(&key, &group, machine, grant_until, &mut woken);
        }
        woken
    }

    /// When to call [`Self::recheck`].
    pub fn next_recheck(&self) -> Option<UnixMillis> {
        self.queues.next_recheck()
    }

    /// Removes and returns all readers. Their ids are not used again.
    pub fn clear(&mut self) -> Vec<WaiterId> {
        let all = self.waiters.keys().copied().collect();
        *self = Self { last_id: self.last_id, ..Self::default() };
        all
    }

    /// The number of readers, including those that were woken.
    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.waiters.len()
    }

    pub fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    /// The number of keys with readers, and how many of them have readers of a group (INFO clients).
    pub fn blocking_keys(&self, database: Option<DatabaseIndex>) -> (u64, u64) {
        self.queues.count(database)
    }

    /// Returns the readers to wake after something about the waiting reader `id` has changed.
    fn check(&mut self, id: WaiterId, machine: &impl MachineView, grant_until: Instant) -> Vec<WaiterId> {
        match &self.waiters[&id].condition {
            WaitCondition::Entries(streams) => {
                if streams.iter().any(|(key, after)| machine.has_entries_after(key, *after)) {
                    self.wake(id, State::Woken);
                    return vec![id];
                }
                Vec::new()
            }
            queued => self.check_queues(&queued.clone(), machine, grant_until),
        }
    }

    fn check_queues(
        &mut self,
        condition: &WaitCondition,
        machine: &impl MachineView,
        grant_until: Instant,
    ) -> Vec<WaiterId> {
        let Some((name, keys)) = condition.queues() else { return Vec::new() };
        let mut woken = Vec::new();
        for key in keys {
            self.grant(key, &name, machine, grant_until, &mut woken);
        }
        woken
    }

    /// Wakes the readers of one queue in order while ungranted entries remain, and schedules a recheck for the others.
    fn grant(
        &mut self,
        key: &StreamKey,
        name: &QueueName,
        machine: &impl MachineView,
        until: Instant,
        woken: &mut Vec<WaiterId>,
    ) {
        match self.choose(key, name, machine) {
            None => return,
            Some(WakeSet::Everyone(ids)) => {
                for id in ids {
                    self.wake(id, State::Woken);
                    woken.push(id);
                }
            }
            Some(WakeSet::Granted(chosen)) => {
                for (id, grant) in chosen {
                    debug_assert_eq!(
                        self.waiters[&id].state,
                        State::Waiting,
                        "a reader holds one grant at most"
                    );
                    self.queues.hold(id, key, name, grant);
                    self.overdue.insert((until, id));
                    self.wake(id, State::Granted { key: key.clone(), until });
                    woken.push(id);
                }
            }
        }
        debug_assert!(
            self.choose(key, name, machine).is_none_or(|left| left.is_empty()),
            "no reader waits although the grants leave something for it"
        );
        if let QueueName::Group(group) = name {
            self.queues.schedule(key, name, |claim| machine.recheck_at(key, group, claim));
        }
    }

    /// The readers of one queue that may wake now. `None` if there is no such queue, or if it is held.
    fn choose(&self, key: &StreamKey, name: &QueueName, machine: &impl MachineView) -> Option<WakeSet> {
        let queue = self.queues.group(key, name)?;
        let quota = |id| match self.waiters.get(&id) {
            Some(Waiter { condition: WaitCondition::Group(reader), .. }) => machine.quota(key, reader),
            Some(_) | None => 0,
        };
        let counts_submitted = !queue.has_consuming_waiter();
        Some(match name {
            QueueName::Group(group) => {
                queue.choose(|claim| machine.deliverable(key, group, claim, counts_submitted), &quota)
            }
            QueueName::Elements(_) if self.pops_held_until.is_some() => return None,
            QueueName::Elements(kind) => queue.choose_pop(machine.poppable(key, *kind, counts_submitted)),
        })
    }

    /// Removes a reader from all queues.
    fn wake(&mut self, id: WaiterId, state: State) {
        self.dequeue(id);
        if let Some(waiter) = self.waiters.get_mut(&id) {
            waiter.state = state;
        }
    }

    fn enqueue(&mut self, id: WaiterId) {
        self.queues.insert(id, &self.waiters[&id].condition);
    }

    fn dequeue(&mut self, id: WaiterId) {
        if let Some(waiter) = self.waiters.get(&id) {
            self.queues.remove(id, &waiter.condition);
        }
    }

    /// Ends the grant of a reader, if it holds one.
    fn release(&mut self, id: WaiterId) {
        let Some(waiter) = self.waiters.get_mut(&id) else { return };
        let State::Granted { key, until, .. } = &waiter.state else { return };
        let Some((name, _)) = waiter.condition.queues() else { return };
        self.overdue.remove(&(*until, id));
        self.queues.release(id, key, &name);
        waiter.state = State::Woken;
    }
}
