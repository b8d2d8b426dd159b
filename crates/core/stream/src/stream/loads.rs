//! The loads that a stream remembers. A *load* is all runs of `rivermark add` with one `--idempotent-id`.
//!
//! The stream forgets the idempotent ids of a load after IDMP-DURATION, but not the load. From then on, an entry that it does not
//! recognise may be a duplicate, unless the run has already sent all entries that the load has added.

use rivermark_commands::codec::wire_struct;
use rivermark_commands::command::LoadBatch;
use rivermark_types::EntryId;
use rivermark_types::limits::LOADS_MAX;

use crate::sizes;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Loads {
    /// The one that has added an entry last comes last.
    all: Vec<Load>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Load {
    id: u64,
    /// How many entries its runs have added.
    entries: u64,
    /// The last batch, if its run had sent all earlier entries, and the stream has forgotten none of its pairs.
    current: Option<CurrentBatch>,
    /// The lowest id under which one of its pairs is kept. `None` once the stream has forgotten that pair.
    oldest: Option<EntryId>,
}

/// A run repeats a batch whose reply was lost, perhaps after its pairs have expired. So the run alone does not make an entry new.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CurrentBatch {
    batch: LoadBatch,
    /// The lowest id under which one of its pairs is kept.
    oldest: EntryId,
}

wire_struct! {
    Loads { all }
    Load { id, entries, current, oldest }
    CurrentBatch { batch, oldest }
}

impl Load {
    fn is_sent_by(&self, batch: LoadBatch) -> bool {
        self.entries <= batch.accepted || self.current.is_some_and(|current| current.batch == batch)
    }
}

impl Loads {
    /// Whether an entry that the stream does not recognise is certainly new.
    pub fn admits(&self, batch: LoadBatch) -> bool {
        let load = self.all.iter().rfind(|load| load.id == batch.load);
        load.is_none_or(|load| load.oldest.is_some() || load.is_sent_by(batch))
    }

    /// Counts an added entry, whose pair is kept under this id.
    pub fn count(&mut self, batch: LoadBatch, kept_under: EntryId) {
        let new = Load { id: batch.load, entries: 0, current: None, oldest: Some(kept_under) };
        let position = self.all.iter().rposition(|load| load.id == batch.load);
        let load = position.map_or(new, |position| self.all.remove(position));
        let earlier = load.current.filter(|current| current.batch == batch);
        let oldest = earlier.map_or(kept_under, |earlier| earlier.oldest.min(kept_under));
        self.all.push(Load {
            entries: load.entries.saturating_add(1),
            current: load.is_sent_by(batch).then_some(CurrentBatch { batch, oldest }),
            oldest: load.oldest.map(|oldest| oldest.min(kept_under)),
            ..load
        });
        self.keep_latest();
    }

    /// Follows the removal of the pairs up to an id.
    pub fn expire(&mut self, up_to: EntryId) {
        for load in &mut self.all {
            load.oldest.take_if(|oldest| *oldest <= up_to);
            load.current.take_if(|current| current.oldest <= up_to);
        }
    }

    pub fn set_back(&mut self, back_ms: u64) {
        for load in &mut self.all {
            let of_batch = load.current.as_mut().map(|current| &mut current.oldest);
            for oldest in load.oldest.iter_mut().chain(of_batch) {
                oldest.ms = oldest.ms.saturating_sub(back_ms);
            }
        }
    }

    /// Adds the loads of a saved stream whose entries a merge has put back. A merge restores no pairs, so those loads have expired.
    pub fn merge(&mut self, saved: &Self) {
        let mut earlier = Vec::new();
        for saved in &saved.all {
            let expired = Load { current: None, oldest: None, ..*saved };
            match self.all.iter_mut().find(|own| own.id == saved.id) {
                Some(own) => *own = Load { entries: own.entries.max(saved.entries), ..expired },
                None => earlier.push(expired),
            }
        }
        self.all.splice(..0, earlier);
        self.keep_latest();
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn memory_bytes(&self) -> usize {
        self.all.len() * sizes::LOAD
    }

    fn keep_latest(&mut self) {
        self.all.drain(..self.all.len().saturating_sub(LOADS_MAX));
    }
}
