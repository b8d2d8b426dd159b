//! Slices: the remainder of a long command, of which a shard executes a bounded amount at a time.

use rivermark_types::limits::READ_BYTES_MAX;
use rivermark_types::{DatabaseIndex, EntryId, KeyPosition, UnixMillis};

use super::entries::XTrim;
use super::groups::ConsumerRef;
use super::reading::XReadGroup;
use crate::codec::{wire_enum, wire_struct};

/// The last slice has an outcome like that of the command. Every other one has [`crate::Outcome::Unfinished`], which
/// contains the next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Slice {
    /// XGROUP DELCONSUMER.
    DeleteConsumer(ConsumerRef),
    /// XTRIM with DELREF or ACKED, which has processed the entries below `from`. Only logs from before `versions::ACCOUNTS` have it.
    Trim { trim: XTrim, from: EntryId },
    /// The rest of a [partial trim](crate::outcome::PartialTrim), which has processed the entries below `from`. Those after `last` were
    /// added meanwhile, so it neither counts nor removes them.
    BoundedTrim { trim: XTrim, from: EntryId, last: EntryId },
    /// FLUSHDB, which has processed the keys before `from`.
    Flush { database: DatabaseIndex, from: KeyPosition },
    /// XREADGROUP, with its remaining budget.
    Read { read: XReadGroup, progress: ReadProgress },
}

/// The progress of a sliced XREADGROUP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadProgress {
    /// The index of the first stream that is not done.
    pub stream: u32,
    /// How many entries were read from that stream.
    pub taken: u64,
    /// The remainder of [`READ_BYTES_MAX`].
    pub kept_bytes: u64,
    /// The timestamp of the first slice. Entries delivered since then are not claimed, or the read would claim its own.
    pub began: Option<UnixMillis>,
}

impl ReadProgress {
    pub const START: Self = Self { stream: 0, taken: 0, kept_bytes: READ_BYTES_MAX as u64, began: None };
}

wire_enum! {
    Slice {
        1 => DeleteConsumer(target),
        2 => Trim { trim, from },
        3 => Flush { database, from },
        4 => Read { read, progress },
        5 => BoundedTrim { trim, from, last },
    }
}

wire_struct! {
    ReadProgress { stream, taken, kept_bytes, began }
}
