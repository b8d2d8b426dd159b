//! The readers of one group that are blocked on one stream, and the order in which they wake. The blocked pops of a list or
//! a sorted set have such a queue too.
//!
//! The entries that a reader can take depend on its options. All readers can take new entries. A reader with CLAIM also
//! takes pending entries that have been idle for its minimum time, and takes those first. So readers with the same
//! CLAIM form a line, and the lines share the new entries. Among the readers that can get an entry, those that arrived
//! first wake first.
//!
//! Woken readers run their commands concurrently, in any order. So a reader that could take entries reserved for an
//! earlier reader must not wake until that one is served.
//!
//! The oldest pops wake together, one for each element. `local_waiters.rs` orders those of one node.

use std::collections::{BTreeMap, BTreeSet, btree_map};

use rivermark_commands::command::Acknowledgement;
use rivermark_types::UnixMillis;
use rivermark_types::limits::POPS_WOKEN_MAX;
use tokio::time::Instant;

use crate::endpoint::{GroupWait, PopWait, WaiterId};

/// CLAIM in milliseconds. `None` for a reader that takes only new entries.
pub(super) type Claim = Option<u64>;

/// How many entries the group's policy lets a reader take. One that may take none keeps its position, and delays nobody.
pub(super) type Quota<'a> = &'a dyn Fn(WaiterId) -> u64;

/// The readers of one group on one stream.
#[derive(Debug, Default)]
pub(super) struct GroupQueue {
    /// The readers by CLAIM, and how many entries each may take. Without a bound that is `u64::MAX`.
    waiting: BTreeMap<Claim, BTreeMap<WaiterId, u64>>,
    /// The waiters that leave no trace of what they take: readers with NOACK, and pops that are no moves.
    consuming: BTreeSet<WaiterId>,
    /// Those that hold a grant instead. One that was woken early could take their committed entry, and leave them one that is not.
    consuming_granted: BTreeSet<WaiterId>,
    /// The pops, each with the instant at which it began to wait. A queue has either these or readers.
    pops: BTreeSet<(Instant, WaiterId)>,
    granted: BTreeMap<WaiterId, Grant>,
    /// When the passing of time may let one of the readers claim an entry.
    pub recheck_at: Option<UnixMillis>,
}

/// Entries that are reserved for a woken reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Grant {
    claim: Claim,
    count: u64,
}

/// The readers to wake.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum WakeSet {
    /// All readers, with nothing reserved, because the group was deleted.
    Everyone(Vec<WaiterId>),
    /// These readers, in this order.
    Granted(Vec<(WaiterId, Grant)>),
}

impl WakeSet {
    pub fn is_empty(&self) -> bool {
        match self {
            Self::Everyone(readers) => readers.is_empty(),
            Self::Granted(readers) => readers.is_empty(),
        }
    }
}

/// How many entries are reserved for other readers.
#[derive(Clone, Copy, Debug, Default)]
struct ReservedCounts {
    /// Reserved for readers that take only new entries.
    new: u64,
    /// Reserved for readers with CLAIM, which may take new and pending entries.
    any: u64,
}

/// The readers of one line that have not been considered yet.
struct Line<'a> {
    claim: Claim,
    /// How many entries these readers could take, including those reserved for others.
    available: u64,
    next: Option<(WaiterId, u64)>,
    rest: btree_map::Iter<'a, WaiterId, u64>,
    quota: Quota<'a>,
}

impl GroupQueue {
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.pops.is_empty() && self.granted.is_empty()
    }

    pub fn has_consuming_waiter(&self) -> bool {
        !self.consuming.is_empty() || !self.consuming_granted.is_empty()
    }

    /// The readers that have not been woken.
    pub fn readers(&self) -> Vec<WaiterId> {
        self.waiting.values().flat_map(BTreeMap::keys).copied().collect()
    }

    pub fn insert(&mut self, id: WaiterId, wait: &GroupWait) {
        self.waiting.entry(wait.claim_min_idle_ms).or_default().insert(id, wait.count.unwrap_or(u64::MAX));
        if wait.acknowledgement == Acknowledgement::Implicit {
            self.consuming.insert(id);
        }
    }

    pub fn insert_pop(&mut self, id: WaiterId, since: Instant, wait: &PopWait) {
        self.pops.insert((since, id));
        if !wait.is_move {
            self.consuming.insert(id);
        }
    }

    pub fn remove_pop(&mut self, id: WaiterId, since: Instant) {
        self.pops.remove(&(since, id));
        self.consuming.remove(&id);
    }

    /// `available` is `None` if the key has moved to another shard.
    pub fn choose_pop(&self, available: Option<u64>) -> WakeSet {
        let oldest_first = self.pops.iter().map(|(_, id)| *id);
        let Some(available) = available else { return WakeSet::Everyone(oldest_first.collect()) };
        let free = (available.min(POPS_WOKEN_MAX) as usize).saturating_sub(self.granted.len());
        WakeSet::Granted(oldest_first.take(free).map(|id| (id, Grant { claim: None, count: 1 })).collect())
    }

    pub fn remove(&mut self, id: WaiterId, claim: Claim) {
        self.consuming.remove(&id);
        let Some(line) = self.waiting.get_mut(&claim) else { return };
        line.remove(&id);
        if line.is_empty() {
            self.waiting.remove(&claim);
        }
    }

    pub fn hold(&mut self, id: WaiterId, grant: Grant) {
        self.granted.insert(id, grant);
        if self.consuming.remove(&id) {
            self.consuming_granted.insert(id);
        }
    }

    /// How many readers wait or hold a grant.
    pub fn len(&self) -> u64 {
        let readers: usize = self.waiting.values().map(BTreeMap::len).sum();
        (readers + self.granted.len()) as u64
    }

    pub fn release(&mut self, id: WaiterId) {
        self.granted.remove(&id);
        self.consuming_granted.remove(&id);
    }

    /// The CLAIMs of the waiting readers.
    pub fn claims(&self) -> impl Iterator<Item = u64> + '_ {
        self.waiting.keys().copied().flatten()
    }

    /// Chooses the readers to wake. `available` returns the number of available entries for a CLAIM, or `None` if the group
    /// was deleted.
    pub fn choose(&self, available: impl Fn(Claim) -> Option<u64>, quota: Quota<'_>) -> WakeSet {
        if self.waiting.is_empty() {
            return WakeSet::Granted(Vec::new());
        }
        let Some(new) = available(None) else {
            return WakeSet::Everyone(self.readers());
        };
        let mut lines: Vec<Line<'_>> = self
            .waiting
            .iter()
            .map(|(claim, readers)| {
                let available = if claim.is_some() { available(*claim).unwrap_or(new) } else { new };
                Line::new(*claim, available, readers, quota)
            })
            .collect();
        let mut held = self.held();
        let mut chosen = Vec::new();
        loop {
            // The number of reserved entries only grows, so a line whose first reader must wait is done.
            lines.retain(|line| line.may_wake(held.from(line.claim, new)));
            let Some(line) = lines.iter_mut().min_by_key(|line| line.next) else { break };
            if let Some((id, count)) = line.take() {
                let grant = Grant { claim: line.claim, count };
                held.add(grant);
                chosen.push((id, grant));
            }
        }
        WakeSet::Granted(chosen)
    }

    fn held(&self) -> ReservedCounts {
        let mut held = ReservedCounts::default();
        for grant in self.granted.values() {
            held.add(*grant);
        }
        held
    }
}

impl<'a> Line<'a> {
    fn new(claim: Claim, available: u64, readers: &'a BTreeMap<WaiterId, u64>, quota: Quota<'a>) -> Self {
        let mut line = Self { claim, available, next: None, rest: readers.iter(), quota };
        if available > 0 {
            line.take();
        }
        line
    }

    /// Whether an entry is available for the next reader, and it cannot take entries reserved for others even if it is
    /// faster.
    fn may_wake(&self, held: u64) -> bool {
        let free = self.available.saturating_sub(held);
        self.next.is_some_and(|(_, count)| free > 0 && (held == 0 || count <= free))
    }

    fn take(&mut self) -> Option<(WaiterId, u64)> {
        let limited = |(id, count): (&WaiterId, &u64)| {
            Some((self.quota)(*id)).filter(|quota| *quota > 0).map(|quota| (*id, quota.min(*count)))
        };
        std::mem::replace(&mut self.next, self.rest.find_map(limited))
    }
}

impl ReservedCounts {
    fn add(&mut self, grant: Grant) {
        let held = if grant.claim.is_some() { &mut self.any } else { &mut self.new };
        *held = held.saturating_add(grant.count);
    }

    /// How many of the entries that such a reader sees are reserved for others. Readers without CLAIM cannot take more
    /// than the new ones.
    fn from(self, claim: Claim, new: u64) -> u64 {
        let of_new = if claim.is_some() { self.new.min(new) } else { self.new };
        of_new.saturating_add(self.any)
    }
}
