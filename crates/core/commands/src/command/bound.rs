//! Updates of a shard's slots and memory limit. They go through the log, so all replicas refuse the same commands.

use rivermark_types::{Slot, versions};

use crate::codec::wire_enum;
use crate::limit::DatabaseBound;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Bound {
    /// The first and the last slot of each range that the shard owns. Keys of other slots are refused.
    Slots(Vec<(Slot, Slot)>),
    /// While the shard stores more than this, commands that need memory are refused.
    Bytes(Option<u64>),
    /// A replica's host is low on memory: such commands are refused for this many milliseconds. The hold expires,
    /// because that node may die.
    HoldMs(u64),
    /// A hold for a host that is low on disk space. Needs `versions::HISTORY`.
    DiskHoldMs(u64),
    /// While a database stores more than one of these allows, commands that need memory in it are refused.
    Databases(Vec<DatabaseBound>),
}

impl Bound {
    pub(super) fn version(&self) -> u32 {
        if matches!(self, Self::Databases(_)) { versions::LIMITS } else { versions::BOUNDS }
    }
}

wire_enum! {
    Bound { 1 => Slots(ranges), 2 => Bytes(max), 3 => HoldMs(ms), 4 => DiskHoldMs(ms), 5 => Databases(bounds) }
}
