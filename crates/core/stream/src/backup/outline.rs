//! A stream's or a value's metadata in a backup, stored apart from its records.

use rivermark_commands::codec::wire_struct;
use rivermark_commands::command::{StreamCounters, StreamTotals};
use rivermark_commands::value::ValueType;
use rivermark_types::UnixMillis;

use crate::keyspace::object::ObjectRef;
use crate::stream::Stream;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outline {
    pub counters: StreamCounters,
    /// `None` for a stream. A value has no counters, and its members count as entries.
    pub value_type: Option<ValueType>,
    pub deadline: Option<UnixMillis>,
    pub totals: StreamTotals,
}

wire_struct! {
    Outline { counters, value_type: extended, deadline, totals }
}

impl Outline {
    pub(crate) fn of(object: ObjectRef<'_>) -> Self {
        let (counters, value_type, totals) = match object {
            ObjectRef::Stream(stream) => (counters(stream), None, totals(stream)),
            ObjectRef::Value(value) => {
                let totals = StreamTotals { entries: value.length() as u64, ..StreamTotals::default() };
                (StreamCounters::default(), Some(value.value_type()), totals)
            }
        };
        Self { counters, value_type, deadline: object.deadline(), totals }
    }
}

pub(crate) fn totals(stream: &Stream) -> StreamTotals {
    StreamTotals {
        entries: stream.length(),
        groups: stream.groups.len() as u64,
        consumers: stream.groups.values().map(|group| group.consumers.len() as u64).sum(),
        pending: stream.groups.values().map(|group| group.pending.len() as u64).sum(),
    }
}

pub(crate) fn counters(stream: &Stream) -> StreamCounters {
    let Stream { last_id, max_deleted_id, entries_added, .. } = *stream;
    StreamCounters { last_id, max_deleted_id, entries_added }
}
