//! Loads a stream or a value from a backup, piece by piece.

use bytes::Bytes;
use rivermark_types::{EntryId, StreamKey, UnixMillis};

use crate::codec::wire_struct;
use crate::value::ValueType;

/// Adds records to a stream that is being restored, unless the stream has them already. The outcome is the number of
/// records that it then has. It never replaces anything: if the key holds something else, the rejection is `KeyExists`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Load {
    pub key: StreamKey,
    pub counters: StreamCounters,
    /// How many records of the stream come before these. At zero, a missing stream is created.
    pub position: u64,
    /// Whole records as a snapshot has them, each with its length. The stream's own record is not among them.
    pub records: Bytes,
    /// `None` for a stream. A value has no counters, and its members count as entries.
    pub value_type: Option<ValueType>,
    /// Comes with the last records, so that the stream does not expire between two pieces.
    pub deadline: Option<UnixMillis>,
    /// Comes with the last records. A stream that does not end up with these has been changed by a client.
    pub totals: Option<StreamTotals>,
}

/// The counters of a stream, which also cover entries that it no longer has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamCounters {
    pub last_id: EntryId,
    pub max_deleted_id: EntryId,
    pub entries_added: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamTotals {
    pub entries: u64,
    pub groups: u64,
    pub consumers: u64,
    pub pending: u64,
}

wire_struct! {
    Load { key, counters, position, records, value_type: extended, deadline, totals }
    StreamTotals { entries, groups, consumers, pending }
    StreamCounters { last_id, max_deleted_id, entries_added }
}
