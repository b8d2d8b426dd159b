//! The idempotent ids that a stream remembers for its producers.
//!
//! A producer's id stands for an entry until the entry is too old (the time in its id is compared with the
//! stamp), until the producer has too many newer ones, or until XCFGSET changes a limit. An id that is too
//! old counts as forgotten at once, and is removed by the next command that looks.
//!
//! The id of a delayed entry is in the future, and would outlive or displace the others. So its pair is kept under an id
//! from the time at which it was added. The same goes for ids that a reset of the shard's time has left in the future.
//!
//! Invariant: `oldest` holds each producer with the lowest entry id of its pairs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::command::{IdempotentId, LoadBatch, Settings};
use rivermark_commands::outcome::IdempotenceInfo;
use rivermark_types::{EntryId, UnixMillis};

use crate::chunk_map::side_by_side;
use crate::sizes;
use crate::stream::loads::Loads;

/// A stream's pairs (an idempotent id and its entry), and the limits that apply to them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Idempotence {
    /// Set by XCFGSET; `None` means that the shard's setting applies.
    pub duration_s: Option<u32>,
    /// Set by XCFGSET; `None` means that the shard's setting applies.
    pub pairs_max: Option<u32>,
    /// How many entries were ever added with an idempotent id.
    pub added: u64,
    /// How many entries were not added because they already had been.
    pub duplicates: u64,
    pub loads: Loads,
    producers: BTreeMap<Bytes, Arc<Producer>>,
    oldest: BTreeSet<(EntryId, Bytes)>,
    /// The size of all producers and their pairs.
    bytes: usize,
}

/// The id under which a pair is kept, and the real id of its entry if that is delayed.
pub(crate) type PairEntry = (EntryId, Option<EntryId>);

/// The pairs of one producer, indexed both ways.
#[derive(Clone, Debug, Default)]
struct Producer {
    entries: BTreeMap<Bytes, EntryId>,
    ids: BTreeSet<(EntryId, Bytes)>,
    /// The real ids of delayed entries.
    delayed: BTreeMap<Bytes, EntryId>,
}

impl Idempotence {
    /// Drops the pairs that are too old.
    pub fn forget_old(&mut self, now: UnixMillis, settings: &Settings) {
        let duration_ms = self.duration_ms(settings);
        let mut forgotten = None;
        while let Some((id, producer)) = self.oldest.first().cloned() {
            if !is_old(id, duration_ms, now) {
                break;
            }
            self.forget_first(&producer);
            forgotten = Some(id);
        }
        if let Some(id) = forgotten {
            self.loads.expire(id);
        }
    }

    /// Counts the entry of a pair that a load has just added. Each such pair has a producer of its own, so only its age removes it.
    pub fn count_loaded(&mut self, pair: &IdempotentId, batch: LoadBatch) {
        let kept_under = self.producers.get(&pair.producer).and_then(|pairs| pairs.entries.get(&pair.id));
        self.loads.count(batch, kept_under.copied().unwrap_or_default());
    }

    /// The entry that a pair stands for. The caller must drop old pairs first.
    pub fn find(&self, pair: &IdempotentId) -> Option<EntryId> {
        let pairs = self.producers.get(&pair.producer)?;
        pairs.entries.get(&pair.id).map(|entry| *pairs.delayed.get(&pair.id).unwrap_or(entry))
    }

    /// Remembers a new pair. If the producer then has too many, the pairs with the lowest entry ids are
    /// forgotten.
    pub fn insert(&mut self, pair: &IdempotentId, entry: EntryId, settings: &Settings) {
        let pairs_max = self.pairs_max(settings) as usize;
        self.restore(Bytes::copy_from_slice(&pair.producer), Bytes::copy_from_slice(&pair.id), entry);
        while self.producers.get(&pair.producer).is_some_and(|one| one.ids.len() > pairs_max) {
            self.forget_first(&pair.producer);
        }
    }

    /// Like [`Self::insert`], for an entry that is delayed.
    pub fn insert_delayed(
        &mut self,
        pair: &IdempotentId,
        entry: EntryId,
        now: UnixMillis,
        settings: &Settings,
    ) {
        let newest = self.producers.get(&pair.producer).and_then(|pairs| pairs.ids.last()?.0.successor());
        self.insert(pair, EntryId::new(now.get(), 0).max(newest.unwrap_or(EntryId::MIN)), settings);
        self.mark_delayed(&pair.producer, &pair.id, entry);
    }

    /// Makes a known pair stand for a delayed entry.
    pub fn mark_delayed(&mut self, producer: &Bytes, id: &Bytes, entry: EntryId) {
        if let Some(Producer { entries, delayed, .. }) = self.producers.get_mut(producer).map(Arc::make_mut) {
            delayed.extend(entries.get_key_value(id).map(|(id, _)| (id.clone(), entry)));
        }
    }

    /// The delayed entry that a pair stands for.
    pub fn delayed_entry(&self, producer: &Bytes, id: &Bytes) -> Option<EntryId> {
        self.producers.get(producer)?.delayed.get(id).copied()
    }

    /// Adds a pair without checking limits; false if the producer already has this id.
    pub fn restore(&mut self, producer: Bytes, id: Bytes, entry: EntryId) -> bool {
        let pairs = Arc::make_mut(self.producers.entry(producer.clone()).or_default());
        if pairs.entries.contains_key(&id) {
            return false;
        }
        let oldest = pairs.ids.first().map(|(entry, _)| *entry);
        self.bytes +=
            sizes::IDEMPOTENT_ID + id.len() + oldest.map_or(sizes::PRODUCER + producer.len(), |_| 0);
        pairs.ids.insert((entry, id.clone()));
        pairs.entries.insert(id, entry);
        if oldest.is_none_or(|oldest| entry < oldest) {
            if let Some(oldest) = oldest {
                self.oldest.remove(&(oldest, producer.clone()));
            }
            self.oldest.insert((entry, producer));
        }
        true
    }

    /// Sets the limits. If one changes, all pairs are dropped.
    pub fn configure(&mut self, duration_s: Option<u32>, pairs_max: Option<u32>, settings: &Settings) {
        let before = (self.duration_ms(settings), self.pairs_max(settings));
        self.duration_s = duration_s.or(self.duration_s);
        self.pairs_max = pairs_max.or(self.pairs_max);
        if before != (self.duration_ms(settings), self.pairs_max(settings)) {
            self.producers.clear();
            self.oldest.clear();
            self.bytes = 0;
            self.loads.expire(EntryId::MAX);
        }
    }

    /// Makes every pair as much older as the shard's time goes back.
    pub fn set_back(&mut self, back_ms: u64) {
        let mut moved = Self { added: self.added, duplicates: self.duplicates, ..self.bounds() };
        for (producer, id, at) in self.pairs() {
            moved.restore(producer.clone(), id.clone(), EntryId::new(at.ms.saturating_sub(back_ms), at.seq));
            moved.mark_delayed(producer, id, self.delayed_entry(producer, id).unwrap_or(at));
        }
        moved.loads = std::mem::take(&mut self.loads);
        moved.loads.set_back(back_ms);
        *self = moved;
    }

    /// The limits with only these pairs.
    pub fn excerpt<'a>(&self, wanted: impl Iterator<Item = &'a IdempotentId>) -> Self {
        let mut excerpt = Self { loads: self.loads.clone(), ..self.bounds() };
        for IdempotentId { producer, id } in wanted {
            if let Some(entry) = self.producers.get(producer).and_then(|pairs| pairs.entries.get(id)) {
                excerpt.restore(producer.clone(), id.clone(), *entry);
            }
        }
        excerpt
    }

    /// The limits without any pairs.
    pub fn bounds(&self) -> Self {
        Self { duration_s: self.duration_s, pairs_max: self.pairs_max, ..Self::default() }
    }

    /// The values that XINFO STREAM reports.
    pub fn info(&self, now: UnixMillis, settings: &Settings) -> IdempotenceInfo {
        let duration_ms = self.duration_ms(settings);
        let live = |producer: &Producer| {
            producer.ids.iter().rev().take_while(|(id, _)| !is_old(*id, duration_ms, now)).count() as u64
        };
        let counts = self.producers.values().map(|producer| live(producer)).filter(|count| *count > 0);
        let (producers, pairs) =
            counts.fold((0, 0), |(producers, pairs), count| (producers + 1, pairs + count));
        IdempotenceInfo {
            duration_s: duration_ms / 1000,
            pairs_max: self.pairs_max(settings).into(),
            producers,
            pairs,
            added: self.added,
            duplicates: self.duplicates,
        }
    }

    /// Each pair as producer, id and entry.
    pub fn pairs(&self) -> impl Iterator<Item = (&Bytes, &Bytes, EntryId)> {
        self.producers
            .iter()
            .flat_map(|(producer, pairs)| pairs.entries.iter().map(move |(id, entry)| (producer, id, *entry)))
    }

    /// The pairs that differ, as producer and id, each with its entry and the real id of that if it is delayed.
    pub fn changes_since<'a>(
        &'a self,
        old: &'a Self,
    ) -> impl Iterator<Item = (&'a Bytes, &'a Bytes, Option<PairEntry>)> {
        let pairs = |producer: Option<&'a Arc<Producer>>| {
            producer.into_iter().flat_map(|it| {
                it.entries.iter().map(|(id, entry)| (id, (*entry, it.delayed.get(id).copied())))
            })
        };
        let producers = side_by_side(old.producers.iter(), self.producers.iter());
        let changed = producers.filter(|(_, old, new)| old.map(Arc::as_ptr) != new.map(Arc::as_ptr));
        changed.flat_map(move |(producer, old, new)| {
            let changed = side_by_side(pairs(old), pairs(new)).filter(|(_, old, new)| old != new);
            changed.map(move |(id, _, entry)| (producer, id, entry))
        })
    }

    /// Sets or removes a pair without checking limits.
    pub fn set_pair(&mut self, producer: &Bytes, id: &Bytes, entry: Option<PairEntry>) {
        self.forget(producer, id);
        if let Some((entry, delayed)) = entry {
            self.restore(Bytes::copy_from_slice(producer), Bytes::copy_from_slice(id), entry);
            if let Some(delayed) = delayed {
                self.mark_delayed(producer, id, delayed);
            }
        }
    }

    pub fn memory_bytes(&self) -> usize {
        sizes::IDEMPOTENCE + self.bytes + self.loads.memory_bytes()
    }

    pub fn is_valid(&self) -> bool {
        let both_ways = |pairs: &Producer| {
            pairs.ids.len() == pairs.entries.len()
                && pairs.ids.iter().all(|(entry, id)| pairs.entries.get(id) == Some(entry))
        };
        let is_indexed = |(name, pairs): (&Bytes, &Arc<Producer>)| {
            pairs.ids.first().is_some_and(|(entry, _)| self.oldest.contains(&(*entry, name.clone())))
        };
        let ids = self.pairs().map(|(_, id, _)| sizes::IDEMPOTENT_ID + id.len());
        let bytes: usize = self.producers.keys().map(|name| sizes::PRODUCER + name.len()).chain(ids).sum();
        bytes == self.bytes
            && self.oldest.len() == self.producers.len()
            && self.producers.iter().all(is_indexed)
            && self.producers.values().all(|pairs| both_ways(pairs))
    }

    fn forget_first(&mut self, name: &Bytes) {
        if let Some((_, id)) = self.producers.get(name).and_then(|pairs| pairs.ids.first().cloned()) {
            self.forget(name, &id);
        }
    }

    fn forget(&mut self, name: &Bytes, id: &Bytes) {
        let Some(pairs) = self.producers.get_mut(name).map(Arc::make_mut) else { return };
        let Some((oldest, entry)) = pairs.ids.first().map(|(it, _)| *it).zip(pairs.entries.remove(id)) else {
            return;
        };
        pairs.ids.remove(&(entry, id.clone()));
        pairs.delayed.remove(id);
        self.bytes -= sizes::IDEMPOTENT_ID + id.len();
        // The caller's name may keep a whole log entry in memory.
        let Some((_, own_name)) = self.oldest.take(&(oldest, name.clone())) else { return };
        match pairs.ids.first() {
            Some((next, _)) => {
                self.oldest.insert((*next, own_name));
            }
            None => {
                self.producers.remove(name);
                self.bytes -= sizes::PRODUCER + name.len();
            }
        }
    }

    fn duration_ms(&self, settings: &Settings) -> u64 {
        u64::from(self.duration_s.unwrap_or(settings.idempotent_s)) * 1000
    }

    fn pairs_max(&self, settings: &Settings) -> u32 {
        self.pairs_max.unwrap_or(settings.idempotent_pairs_max)
    }
}

fn is_old(entry: EntryId, duration_ms: u64, now: UnixMillis) -> bool {
    entry.ms.saturating_add(duration_ms) <= now.get()
}
