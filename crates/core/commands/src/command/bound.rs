//! What nodes tell a shard about its bounds. It goes through the log, so all replicas refuse the same commands.

use rivermark_types::Slot;

use crate::codec::wire_enum;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Bound {
    /// The first and the last slot of each range that the shard owns. Keys of other slots are refused.
    Slots(Vec<(Slot, Slot)>),
    /// While the shard stores more than this, commands that need memory are refused.
    Bytes(Option<u64>),
    /// The machine of a replica is short of memory: such commands are refused for this many milliseconds. It ends by itself,
    /// because that node may die.
    HoldMs(u64),
}

wire_enum! {
    Bound { 1 => Slots(ranges), 2 => Bytes(max), 3 => HoldMs(ms) }
}
