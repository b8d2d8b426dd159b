//! Which keys a restore has put back since their database was flushed, so that a merge adds nothing twice.
//!
//! A record outlives its key, because workers empty a queue. It has only hashes, and no name.

use rivermark_commands::codec::{wire_enum, wire_struct};
use rivermark_types::limits::DATABASES;
use rivermark_types::{DatabaseIndex, KeyPosition, Slot, StreamKey, UnixMillis};

use crate::chunk_map::ChunkMap;
use crate::digest::Digest;

/// How many collections one record of a snapshot has.
const PAGE_COLLECTIONS: usize = 1024;
/// Stands for the point of a restore that does not tell the shard its id.
const UNKNOWN_POINT: u64 = 0;

#[derive(Clone, Debug, Default)]
pub(crate) struct MergedCollections {
    /// By the key and the id of the point.
    by_key: ChunkMap<(KeyHash, u64), PutBack>,
    /// When each database was flushed. `None` if that is unknown, or if a follower has written to it since.
    flushed_at: [Option<UnixMillis>; DATABASES as usize],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeyHash {
    database: DatabaseIndex,
    position: KeyPosition,
    /// Keys may share a position.
    name: u32,
}

/// How much of its contents at one point a key has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PutBack {
    Whole,
    /// So many of the saved members, in their order, or of the saved entries.
    Partly {
        members: u64,
    },
}

/// A part of the state, for a snapshot.
pub(crate) enum Page {
    Flush(DatabaseIndex, UnixMillis),
    Collections(Vec<((KeyHash, u64), PutBack)>),
}

wire_struct! { KeyHash { database, position, name } }
wire_enum! {
    PutBack { 0 => Whole, 1 => Partly { members } }
    Page { 0 => Flush(database, at), 1 => Collections(collections) }
}

impl KeyHash {
    pub fn of(key: &StreamKey) -> Self {
        let mut digest = Digest::default();
        digest.update(key.name());
        Self { database: key.database(), position: key.position(), name: digest.value() as u32 }
    }
}

impl MergedCollections {
    pub fn get(&self, key: &StreamKey, point: u64) -> Option<PutBack> {
        self.by_key.get(&(KeyHash::of(key), point)).copied()
    }

    pub fn record(&mut self, key: &StreamKey, point: u64, put_back: PutBack) {
        self.by_key.insert((KeyHash::of(key), point), put_back);
    }

    /// Without a flush, every key may overlap anyway. So a restore into a new cluster records nothing.
    pub fn record_load(&mut self, key: &StreamKey) {
        if self.flushed_at[index(key.database())].is_some() {
            self.record(key, UNKNOWN_POINT, PutBack::Whole);
        }
    }

    /// Whether the key may have had members of this point after it, other than by a merge of that point.
    pub fn may_overlap(&self, key: &StreamKey, point: u64, time: UnixMillis) -> bool {
        let is_flushed = self.flushed_at[index(key.database())].is_some_and(|at| at > time);
        !is_flushed || self.has_other_point(key, point)
    }

    pub fn has_other_point(&self, key: &StreamKey, point: u64) -> bool {
        let hash = KeyHash::of(key);
        let mut records = self.by_key.range_from(&(hash, 0)).take_while(|((own, _), _)| *own == hash);
        records.any(|((_, own), _)| *own != point)
    }

    /// Lets a merge of this point put the key back again. The key may still have members of the point.
    pub fn forget(&mut self, key: &StreamKey, point: u64) {
        if self.by_key.remove(&(KeyHash::of(key), point)).is_some() {
            self.record_load(key);
        }
    }

    /// Follows a flush of the keys from one position up to another, or to the end.
    pub fn flush(
        &mut self,
        database: DatabaseIndex,
        from: KeyPosition,
        below: Option<KeyPosition>,
        now: UnixMillis,
    ) {
        let rank = |position| self.by_key.rank(&(KeyHash { database, position, name: 0 }, 0));
        let last = KeyHash { database, position: KeyPosition::new(u64::MAX), name: u32::MAX };
        let flushed = rank(from)..below.map_or_else(|| self.by_key.count_up_to(&(last, u64::MAX)), rank);
        self.by_key.remove_range(flushed);
        if below.is_none() {
            self.flushed_at[index(database)] = Some(now);
        }
    }

    pub fn forget_flush(&mut self, database: DatabaseIndex) {
        self.flushed_at[index(database)] = None;
    }

    pub fn extract(&mut self, leaves: impl Fn(Slot) -> bool) -> Self {
        Self {
            by_key: self.by_key.extract(|(key, _)| leaves(key.position.slot())),
            flushed_at: self.flushed_at,
        }
    }

    /// A flush counts only if it has reached the keys of both sides. `has_keys` says whether this side has any.
    pub fn merge(&mut self, other: &Self, has_keys: bool) {
        for (key, put_back) in other.by_key.iter() {
            self.by_key.insert(*key, *put_back);
        }
        for (own, added) in self.flushed_at.iter_mut().zip(other.flushed_at) {
            *own = if has_keys { added.min(*own) } else { added };
        }
    }

    pub fn pages(&self) -> impl Iterator<Item = Page> {
        let databases = (0..DATABASES).filter_map(DatabaseIndex::new);
        let flushes =
            databases.filter_map(|database| Some(Page::Flush(database, self.flushed_at[index(database)]?)));
        let length = self.by_key.len();
        let collections = (0..length).step_by(PAGE_COLLECTIONS).map(move |start| {
            Page::Collections(self.by_key.at(start..length.min(start + PAGE_COLLECTIONS)).copied().collect())
        });
        flushes.chain(collections)
    }

    pub fn restore(&mut self, page: Page) {
        match page {
            Page::Flush(database, at) => self.flushed_at[index(database)] = Some(at),
            Page::Collections(collections) => {
                for (key, put_back) in collections {
                    self.by_key.insert(key, put_back);
                }
            }
        }
    }
}

fn index(database: DatabaseIndex) -> usize {
    database.get().into()
}
