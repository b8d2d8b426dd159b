//! A stream's metadata in a backup, stored apart from its records.

use rivermark_commands::codec::wire_struct;
use rivermark_commands::command::{StreamCounters, StreamTotals};
use rivermark_types::UnixMillis;

use crate::stream::Stream;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outline {
    pub counters: StreamCounters,
    pub deadline: Option<UnixMillis>,
    pub totals: StreamTotals,
}

wire_struct! {
    Outline { counters, deadline, totals }
}

impl Outline {
    pub(super) fn of(stream: &Stream) -> Self {
        Self { counters: counters(stream), deadline: stream.deadline, totals: totals(stream) }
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
