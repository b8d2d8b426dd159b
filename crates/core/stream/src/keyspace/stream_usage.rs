//! How much the streams of a keyspace store, in all and in each database.

use rivermark_types::limits::DATABASES;
use rivermark_types::{DatabaseIndex, StreamKey};

use crate::stream::Stream;
use crate::usage::Usage;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StreamUsage {
    all: Usage,
    by_database: [Accounted; DATABASES as usize],
}

/// The part of a [`Usage`] that is the same on all replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Accounted {
    pub bytes: u64,
    pub entry_bytes: u64,
}

impl StreamUsage {
    pub fn count<'a>(streams: impl Iterator<Item = (&'a StreamKey, &'a Stream)>) -> Self {
        let mut usage = Self::default();
        for (key, stream) in streams {
            usage.add(key, Usage::with_key(key, stream));
        }
        usage
    }

    pub fn all(&self) -> Usage {
        self.all
    }

    pub fn of(&self, database: DatabaseIndex) -> Accounted {
        self.by_database[usize::from(database.get())]
    }

    #[inline]
    pub fn add(&mut self, key: &StreamKey, usage: Usage) {
        self.all += usage;
        let own = &mut self.by_database[usize::from(key.database().get())];
        own.bytes += usage.bytes as u64;
        own.entry_bytes += usage.entry_bytes;
    }

    #[inline]
    pub fn subtract(&mut self, key: &StreamKey, usage: Usage) {
        self.all -= usage;
        let own = &mut self.by_database[usize::from(key.database().get())];
        own.bytes -= usage.bytes as u64;
        own.entry_bytes -= usage.entry_bytes;
    }

    pub fn merge(&mut self, other: &Self) {
        self.all += other.all;
        for (own, more) in self.by_database.iter_mut().zip(other.by_database) {
            own.bytes += more.bytes;
            own.entry_bytes += more.entry_bytes;
        }
    }

    pub fn remove(&mut self, part: &Self) {
        self.all -= part.all;
        for (own, less) in self.by_database.iter_mut().zip(part.by_database) {
            own.bytes -= less.bytes;
            own.entry_bytes -= less.entry_bytes;
        }
    }
}
