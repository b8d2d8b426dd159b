//! Queries that return entries: XRANGE, XREVRANGE, XRANGEBYSCORE, XREAD.

use bytes::Bytes;
use rivermark_types::{EntryId, GroupName, Score, StreamKey};

use crate::codec::{DecodeError, EXTENDED, Reader, WireValue as Wire, take_mark, wire_enum, wire_struct};
use crate::command::ReadBudget;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// XRANGE: oldest first.
    Forward,
    /// XREVRANGE: newest first.
    Backward,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XRange {
    pub key: StreamKey,
    /// Inclusive.
    pub start: EntryId,
    /// Inclusive. If it is below `start`, the range is empty.
    pub end: EntryId,
    /// COUNT. Zero or less is parsed as `Some(0)`; the reply is then the null array if the stream exists.
    pub count: Option<u64>,
    pub direction: Direction,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XRangeByScore {
    pub key: StreamKey,
    /// BY: the field whose value, read as a [`Score`], selects and orders entries.
    pub field: Bytes,
    /// Inclusive.
    pub start: Score,
    /// Inclusive. If it is below `start`, the range is empty.
    pub end: Score,
    /// COUNT, as in [`XRange`].
    pub count: Option<u64>,
}

/// Where XREAD starts in one stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadFrom {
    /// At the first entry with a greater id.
    After(EntryId),
    /// `$`: returns nothing now, and resolves to the stream's last id.
    Last,
    /// `+`: the last live entry.
    LastEntry,
}

/// Arguments of XREAD, for the streams of one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XRead {
    /// COUNT, which applies to each stream; `None` means no limit.
    pub count: Option<u64>,
    pub budget: ReadBudget,
    /// In the order given.
    pub streams: Vec<(StreamKey, ReadFrom)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupsExist {
    pub group: GroupName,
    pub keys: Vec<StreamKey>,
}

wire_enum! {
    Direction { 0 => Forward, 1 => Backward }
    ReadFrom { 0 => After(id), 1 => Last, 2 => LastEntry }
}

wire_struct! {
    XRange { key, start, end, count, direction }
    XRangeByScore { key, field, start, end, count }
    GroupsExist { group, keys }
}

/// Written as in the first release if there is no budget. Otherwise a mark, which is not a tag of an optional
/// count, and the budget come first.
impl Wire for XRead {
    fn encode(&self, out: &mut Vec<u8>) {
        if self.budget != ReadBudget::UNLIMITED {
            out.push(EXTENDED);
            self.budget.encode(out);
        }
        self.count.encode(out);
        self.streams.encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let budget = if take_mark(reader)? { Wire::decode(reader)? } else { ReadBudget::UNLIMITED };
        Ok(Self { count: Wire::decode(reader)?, budget, streams: Wire::decode(reader)? })
    }
}
