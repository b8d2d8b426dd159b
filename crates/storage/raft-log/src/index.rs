//! One shard's log in memory: where each entry lies, which leader proposed it, and the recent entries themselves.
//!
//! The index takes twelve bytes per entry plus one run per leader; only the cached tail holds payloads. It
//! runs ahead of the disk, because it changes as soon as an operation is queued. An entry that is not written
//! yet is always in the cached tail. Each cached entry has a ticket, unique within the shard, which
//! distinguishes it from a later entry with the same index.

use std::collections::VecDeque;

use rivermark_types::LogIndex;

use crate::entry::{EncodedPayload, LeaderId, LogId};
use crate::error::Corruption;
use crate::hard_state::{HardState, LogRange};
use crate::record::{FRAME_BYTES, Record};

/// Where an entry's frame lies on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EntryLocation {
    /// Segment id. 32 bits are enough for 256 PiB of log.
    pub(crate) segment: u32,
    pub(crate) offset: u32,
    /// Length of the payload.
    pub(crate) length: u32,
}

impl EntryLocation {
    const UNWRITTEN: Self = Self { segment: u32::MAX, offset: 0, length: 0 };

    /// The offset behind the entry's payload.
    pub(crate) fn end(self) -> u64 {
        u64::from(self.offset) + FRAME_BYTES as u64 + u64::from(self.length)
    }
}

#[derive(Debug)]
pub(crate) enum EntrySource {
    Cached(EncodedPayload),
    OnDisk(EntryLocation),
}

#[derive(Debug)]
struct Cached {
    ticket: u64,
    payload: EncodedPayload,
}

/// Invariants: `places` covers the end of `hard.range`, and all of it once recovery is done; `cached` covers
/// the end of `places`; `leaders` is ordered by index and covers `places`.
#[derive(Debug, Default)]
pub(crate) struct ShardIndex {
    /// Vote, commit hint and range as of the last queued operation.
    pub(crate) hard: HardState,
    /// Set if this shard is out of service.
    pub(crate) corruption: Option<Corruption>,
    /// A committed entry that a leader asked to replace.
    pub(crate) contradicted: Option<LogId>,
    places: VecDeque<EntryLocation>,
    leaders: VecDeque<(u64, LeaderId)>,
    cached: VecDeque<Cached>,
    next_ticket: u64,
}

impl ShardIndex {
    fn range(&self) -> LogRange {
        self.hard.range
    }

    fn next(&self) -> u64 {
        self.range().next.unwrap_or(0)
    }

    fn places_start(&self) -> u64 {
        self.next() - self.places.len() as u64
    }

    fn cached_start(&self) -> u64 {
        self.next() - self.cached.len() as u64
    }

    /// Adds an entry that is not written yet. Returns its ticket.
    pub(crate) fn append(&mut self, id: LogId, payload: EncodedPayload) -> u64 {
        debug_assert!(self.range().accepts(id.index.get()), "entries are consecutive");
        self.push(id, EntryLocation::UNWRITTEN);
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.cached.push_back(Cached { ticket, payload });
        self.check_invariants();
        ticket
    }

    /// These hold once recovery is done. Before that, `places` follows whatever is on the disk.
    fn check_invariants(&self) {
        debug_assert!(self.cached.len() <= self.places.len(), "every cached entry has a place");
        debug_assert_eq!(self.places.len() as u64, self.range().len(), "every live entry has a place");
        debug_assert!(
            self.places.is_empty()
                || self.leaders.front().is_some_and(|(start, _)| *start <= self.places_start()),
            "every entry has a leader"
        );
    }

    /// Adds an entry found on disk.
    pub(crate) fn append_stored(&mut self, id: LogId, place: EntryLocation) {
        debug_assert!(self.cached.is_empty(), "recovery ends before the first append");
        self.push(id, place);
    }

    fn push(&mut self, id: LogId, place: EntryLocation) {
        self.hard.apply(Record::Entry(id));
        self.places.push_back(place);
        if self.leaders.back().is_none_or(|(_, leader)| *leader != id.leader) {
            self.leaders.push_back((id.index.get(), id.leader));
        }
    }

    /// Applies an operation other than an append.
    pub(crate) fn apply(&mut self, record: Record) {
        let places_start = self.places_start();
        let cached_start = self.cached_start();
        self.hard.apply(record);
        match record {
            Record::Forget => *self = Self { next_ticket: self.next_ticket, ..Self::default() },
            Record::Truncate(_) => {
                let next = self.next();
                self.places.truncate(next.saturating_sub(places_start) as usize);
                self.cached.truncate(next.saturating_sub(cached_start) as usize);
                if self.range().is_empty() {
                    self.places.clear();
                    self.cached.clear();
                }
                let end = if self.places.is_empty() { 0 } else { next };
                while self.leaders.pop_back_if(|(start, _)| *start >= end).is_some() {}
            }
            Record::Purge(_) => {
                let first = self.range().first;
                let gone = (first.saturating_sub(places_start) as usize).min(self.places.len());
                self.places.drain(..gone);
                let gone = (first.saturating_sub(cached_start) as usize).min(self.cached.len());
                self.cached.drain(..gone);
                self.drop_leaders_before(first);
            }
            _ => {}
        }
    }

    fn drop_leaders_before(&mut self, first: u64) {
        while self.leaders.get(1).is_some_and(|(start, _)| *start <= first) {
            self.leaders.pop_front();
        }
        if self.places.is_empty() {
            self.leaders.clear();
        }
    }

    /// Completes recovery by dropping the places of purged entries. Returns false if places of live entries are missing.
    pub(crate) fn finish_recovery(&mut self) -> bool {
        let live = self.range().len() as usize;
        if self.places.len() < live {
            return false;
        }
        self.places.drain(..self.places.len() - live);
        self.drop_leaders_before(self.range().first);
        true
    }

    /// Records where an entry was written, unless the entry has been dropped since it was queued.
    pub(crate) fn publish(&mut self, index: LogIndex, ticket: u64, place: EntryLocation) {
        let Some(at) = index.get().checked_sub(self.cached_start()) else { return };
        if self.cached.get(at as usize).is_some_and(|cached| cached.ticket == ticket) {
            let at = index.get() - self.places_start();
            self.places[at as usize] = place;
        }
    }

    /// Drops the oldest cached entry if it has this ticket. The entry must already be written.
    pub(crate) fn evict(&mut self, ticket: u64) {
        if self.cached.front().is_some_and(|cached| cached.ticket == ticket) {
            debug_assert!(
                self.places[self.places.len() - self.cached.len()] != EntryLocation::UNWRITTEN,
                "an entry that is not written yet stays in the cache"
            );
            self.cached.pop_front();
        }
    }

    /// `None` if the log does not hold the entry.
    pub(crate) fn locate(&self, index: LogIndex) -> Option<(LogId, EntrySource)> {
        let index = index.get();
        if index < self.range().first || index >= self.next() {
            return None;
        }
        let id = LogId { leader: self.leader_at(index), index: LogIndex::new(index) };
        let located = match index.checked_sub(self.cached_start()) {
            Some(at) => EntrySource::Cached(self.cached[at as usize].payload.clone()),
            None => EntrySource::OnDisk(self.places[(index - self.places_start()) as usize]),
        };
        Some((id, located))
    }

    fn leader_at(&self, index: u64) -> LeaderId {
        let run = self.leaders.partition_point(|(start, _)| *start <= index);
        self.leaders[run.checked_sub(1).expect("runs cover the log")].1
    }

    /// `None` if the log does not hold the entry.
    pub(crate) fn id_at(&self, index: u64) -> Option<LogId> {
        let held = index >= self.range().first && index < self.next();
        held.then(|| LogId { leader: self.leader_at(index), index: LogIndex::new(index) })
    }

    /// The last entry or, if the log is empty, the last purged one.
    pub(crate) fn last(&self) -> Option<LogId> {
        if self.range().is_empty() { self.range().purged } else { self.id_at(self.next() - 1) }
    }

    /// The last synced entry or, if there is none, the last purged one.
    pub(crate) fn last_durable(&self) -> Option<LogId> {
        let unwritten =
            self.places.iter().rev().take_while(|place| **place == EntryLocation::UNWRITTEN).count();
        let next = self.next() - unwritten as u64;
        next.checked_sub(1).and_then(|last| self.id_at(last)).or(self.range().purged)
    }

    /// Total payload size of the entries from `start` on; `None` if some of them are purged.
    pub(crate) fn bytes_from(&self, start: u64) -> Option<u64> {
        let first = self.range().first;
        if start < first && self.range().purged.is_some() {
            return None;
        }
        let skipped = start.saturating_sub(self.places_start()) as usize;
        let written = self.places.len() - self.cached.len();
        let written = self.places.range(skipped.min(written)..written).map(|place| u64::from(place.length));
        let skipped = start.saturating_sub(self.cached_start()) as usize;
        let cached =
            self.cached.range(skipped.min(self.cached.len())..).map(|entry| entry.payload.len() as u64);
        Some(written.chain(cached).sum())
    }

    /// The last entry of each leader, in log order.
    pub(crate) fn leader_ends(&self) -> impl Iterator<Item = LogId> {
        let starts = self.leaders.iter().skip(1).map(|(start, _)| *start);
        self.leaders
            .iter()
            .zip(starts.chain([self.next()]))
            .map(|((_, leader), end)| LogId { leader: *leader, index: LogIndex::new(end - 1) })
    }

    /// The places of all entries with their indexes. Used by recovery.
    pub(crate) fn places(&self) -> impl Iterator<Item = (u64, EntryLocation)> {
        (self.places_start()..).zip(self.places.iter().copied())
    }
}
