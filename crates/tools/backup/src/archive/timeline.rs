//! The points of an archive in their order, with the files that are missing or damaged, and which point a restore takes.

use rivermark_types::UnixMillis;

use super::format::{BadFile, Defect, Header, Sequence};
use super::index::Index;
use super::losses::{Databases, Loss, flushed_between};
use super::retention::DAY_MS;
use super::store::Store;

/// A point, or why it cannot be read. One entry stands for consecutive points that are missing.
pub(super) type Entry = Result<Header, BadFile>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wanted {
    Latest,
    At(UnixMillis),
    /// Only a flush of one of these databases counts.
    BeforeFlush(Databases),
}

/// The last entries of an archive. It is read backwards, a chain at a time.
pub(super) struct Timeline<'a> {
    store: &'a dyn Store,
    index: &'a Index,
    now: UnixMillis,
    pub entries: Vec<Entry>,
}

impl<'a> Timeline<'a> {
    pub fn new(store: &'a dyn Store, index: &'a Index, now: UnixMillis) -> Self {
        Self { store, index, now, entries: Vec::new() }
    }

    pub fn whole(store: &'a dyn Store, index: &'a Index, now: UnixMillis) -> anyhow::Result<Vec<Entry>> {
        let mut timeline = Self::new(store, index, now);
        while timeline.read_chain(None)? {}
        Ok(timeline.entries)
    }

    /// Reads only as far back as necessary. Returns the index of the entry. For `present`, see [`choose`].
    pub fn find(&mut self, wanted: Wanted, present: &[Loss]) -> anyhow::Result<Option<usize>> {
        let until = if let Wanted::At(time) = wanted { Some(time) } else { None };
        while self.read_chain(until)? {
            if let Some(found) = choose(&self.entries, wanted, present, false) {
                return Ok(Some(found));
            }
        }
        Ok(choose(&self.entries, wanted, present, true))
    }

    /// Puts the previous chain in front, and returns false if there is none. A base that is later than `until` replaces all entries.
    pub fn read_chain(&mut self, until: Option<UnixMillis>) -> anyhow::Result<bool> {
        let promised = self.promised_point();
        let listed =
            self.index.chain_before(self.entries.first().map_or(u32::MAX, |entry| sequence_of(entry).chain));
        let Some(chain) = listed.max(promised.map(|it| it.chain)) else { return Ok(false) };
        let base = self.index.headers(self.store, &[Sequence::base_of(chain)])?;
        if matches!((&base[0], until), (Ok(base), Some(until)) if base.time > until) {
            self.entries = base;
            return Ok(true);
        }
        let files = self.index.files_of(chain).filter(|name| name.part.is_none() && !name.sequence.is_base());
        let deltas = self.index.headers(self.store, &Vec::from_iter(files.map(|name| name.sequence)))?;
        let mut entries = link(base.into_iter().chain(deltas), promised.filter(|it| it.chain == chain));
        entries.append(&mut self.entries);
        self.entries = entries;
        Ok(true)
    }

    /// The point that was stored before the first entry, unless retention may have deleted it. That keeps a chain for a day at least, and
    /// deletes the oldest deltas first.
    fn promised_point(&self) -> Option<Sequence> {
        let base = self.entries.first()?.as_ref().ok()?;
        let previous = base.previous.filter(|it| it.sequence.chain < base.sequence.chain)?.sequence;
        let has_earlier_deltas =
            self.index.points().find(|it| !it.is_base()).is_some_and(|it| it.chain < previous.chain);
        (self.now.since_ms(base.time) < DAY_MS || has_earlier_deltas).then_some(previous)
    }
}

pub(super) fn sequence_of(entry: &Entry) -> Sequence {
    entry.as_ref().map_or_else(|bad| bad.name.sequence, |header| header.sequence)
}

/// Adds entries for the points of one chain that are missing, up to `last`.
pub(super) fn link(read: impl Iterator<Item = Entry>, last: Option<Sequence>) -> Vec<Entry> {
    let missing = |sequence: Sequence| Err(BadFile { name: sequence.file(), defect: Defect::Missing });
    let mut entries: Vec<Entry> = Vec::new();
    for mut entry in read {
        if let Some(expected) = entries.last().map(|it| sequence_of(it).next())
            && expected < sequence_of(&entry)
        {
            entries.push(missing(expected));
        }
        if let (Some(Ok(before)), Ok(header)) = (entries.last(), &entry)
            && !header.follows(before)
        {
            entry = Err(BadFile { name: header.sequence.file(), defect: Defect::Foreign });
        }
        entries.push(entry);
    }
    if let Some(expected) = entries.last().map(|it| sequence_of(it).next())
        && Some(expected) <= last
    {
        entries.push(missing(expected));
    }
    entries
}

/// If a bad entry may be the wanted point, that entry is chosen, so that the restore fails and names it.
///
/// `present` has the losses of the archive's cluster after the last entry, if they are known. `is_whole` says that the archive has no
/// earlier entries.
pub(super) fn choose(entries: &[Entry], wanted: Wanted, present: &[Loss], is_whole: bool) -> Option<usize> {
    match wanted {
        Wanted::Latest => entries.len().checked_sub(1),
        Wanted::At(time) => {
            let found =
                entries.iter().rposition(|entry| entry.as_ref().is_ok_and(|header| header.time <= time))?;
            let is_exact = entries[found].as_ref().is_ok_and(|header| header.time == time);
            let is_next_bad = entries.get(found + 1).is_some_and(Result::is_err);
            Some(if is_next_bad && !is_exact { found + 1 } else { found })
        }
        Wanted::BeforeFlush(databases) => before_flush(entries, databases, present, is_whole),
    }
}

/// A flush reaches the shards one after another, so a point may have a part of it. Consecutive points with losses are therefore one flush.
fn before_flush(entries: &[Entry], databases: Databases, present: &[Loss], is_whole: bool) -> Option<usize> {
    let counts = |flushed: Databases| !flushed.intersection(databases).is_empty();
    let mut is_in_flush =
        entries.last()?.as_ref().is_ok_and(|last| counts(flushed_between(&last.losses, present)));
    for index in (0..entries.len()).rev() {
        let Ok(header) = &entries[index] else { return Some(index) };
        let Some(before) = index.checked_sub(1) else { break };
        let Ok(earlier) = &entries[before] else { return Some(before) };
        match (counts(header.flushed_since(earlier)), header.follows(earlier)) {
            (true, true) => is_in_flush = true,
            (true, false) => return Some(before),
            (false, _) if is_in_flush => return Some(index),
            (false, _) => {}
        }
    }
    (is_in_flush && is_whole).then_some(0)
}

/// What the flush after an entry has emptied, of these databases.
pub(super) fn flushed_after(
    entries: &[Entry],
    index: usize,
    databases: Databases,
    present: &[Loss],
) -> Databases {
    let headers = entries[index..].iter().map_while(|entry| entry.as_ref().ok());
    let losses = Vec::from_iter(headers.map(|header| &header.losses[..]).chain([present]));
    let steps = losses.windows(2).map(|pair| flushed_between(pair[0], pair[1]).intersection(databases));
    steps.take_while(|flushed| !flushed.is_empty()).fold(Databases::default(), Databases::union)
}

/// The points from the base of its chain up to this one.
pub(super) fn chain_up_to(entries: &[Entry], index: usize) -> Result<Vec<&Header>, BadFile> {
    let chain = sequence_of(&entries[index]).chain;
    let first = entries.partition_point(|entry| sequence_of(entry).chain < chain);
    entries[first..=index].iter().map(|entry| entry.as_ref().map_err(|bad| *bad)).collect()
}

/// For each entry, its point if that can be restored.
pub(super) fn restorable(entries: &[Entry]) -> impl Iterator<Item = Option<&Header>> {
    let mut broken = None;
    entries.iter().map(move |entry| {
        if let Err(bad) = entry {
            broken = Some(bad.name.sequence.chain);
        }
        entry.as_ref().ok().filter(|header| Some(header.sequence.chain) != broken)
    })
}
