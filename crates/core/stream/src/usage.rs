//! How much streams store, and where.

use std::ops::{AddAssign, SubAssign};

use rivermark_types::StreamKey;

use crate::sizes;
use crate::stream::Stream;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    /// The accounted size, which is the same on all replicas.
    pub bytes: usize,
    /// The part of that which is entries.
    pub entry_bytes: u64,
    pub fresh_bytes: u64,
    pub cold_bytes: u64,
}

impl Usage {
    pub fn of(stream: &Stream) -> Self {
        let totals = stream.entries.blocks.totals();
        Self {
            bytes: stream.memory_bytes(),
            entry_bytes: totals.bytes,
            fresh_bytes: totals.fresh_bytes,
            cold_bytes: totals.cold_bytes,
        }
    }

    pub fn with_key(key: &StreamKey, stream: &Stream) -> Self {
        let usage = Self::of(stream);
        Self { bytes: usage.bytes + sizes::KEY + key.name().len(), ..usage }
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Self) {
        self.bytes += other.bytes;
        self.entry_bytes += other.entry_bytes;
        self.fresh_bytes += other.fresh_bytes;
        self.cold_bytes += other.cold_bytes;
    }
}

impl SubAssign for Usage {
    fn sub_assign(&mut self, other: Self) {
        self.bytes -= other.bytes;
        self.entry_bytes -= other.entry_bytes;
        self.fresh_bytes -= other.fresh_bytes;
        self.cold_bytes -= other.cold_bytes;
    }
}

impl std::iter::Sum for Usage {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |mut sum, one| {
            sum += one;
            sum
        })
    }
}
