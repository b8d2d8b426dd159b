//! The trends of a shard's groups in a form that outlives the process, so that a restart changes no group's state.

use std::collections::BTreeMap;

use bytes::Bytes;
use rivermark_commands::codec::{Reader, WireValue, wire_struct};
use rivermark_types::StreamKey;
use rivermark_types::limits::CACHE_VALUE_BYTES_MAX;

use crate::backlog::growth::Growth;
use crate::series::Subject;

/// The first byte of a checkpoint. Those of earlier releases have fewer counters, and begin with the number of a database.
const FORMAT: u8 = 0xff;

/// A total of the machine, and when a scan last saw it grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counter {
    pub total: u64,
    pub grew_at: Option<u64>,
}

impl Counter {
    pub fn next(self, total: u64, now: u64) -> Self {
        Self {
            total,
            grew_at: if total > self.total { Some(now) } else { self.grew_at.filter(|_| total > 0) },
        }
    }
}

/// What scans have observed of a group, and the machine cannot tell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Trend {
    pub lost: Counter,
    pub dead_lettered: Counter,
    pub stream_lost: Counter,
    pub growth: Option<Growth>,
    /// Since when there have been entries that a policy would deliver again.
    pub ready_at: Option<u64>,
    /// Since when the oldest undelivered entry has waited, if its id does not tell.
    pub waiting_at: Option<u64>,
}

wire_struct! {
    Counter { total, grew_at }
    Trend { lost, growth, ready_at, waiting_at, dead_lettered, stream_lost }
}

#[derive(Clone, Debug, Default)]
pub struct Checkpoint(BTreeMap<Subject, Trend>);

impl Checkpoint {
    /// Leaves out the trends that do not fit into one value of the cache.
    pub(crate) fn encode(trends: impl Iterator<Item = (Subject, Trend)>) -> Bytes {
        let mut out = vec![FORMAT];
        for (subject, trend) in trends {
            let length = out.len();
            subject.encode(&mut out);
            trend.encode(&mut out);
            if out.len() > CACHE_VALUE_BYTES_MAX {
                out.truncate(length);
            }
        }
        out.into()
    }

    /// Stops at anything that it cannot read.
    pub fn decode(bytes: &Bytes, now: u64) -> Self {
        let is_current = bytes.first() == Some(&FORMAT);
        let bytes = bytes.slice(usize::from(is_current)..);
        let mut reader = Reader::new(&bytes);
        let next = || {
            let subject = Subject::decode(&mut reader).ok()?;
            let trend = if is_current {
                Trend::decode(&mut reader).ok()?
            } else {
                let ((lost, growth), (ready_at, waiting_at)) = WireValue::decode(&mut reader).ok()?;
                Trend { lost, growth, ready_at, waiting_at, ..Trend::default() }
            };
            Some((subject, Trend { growth: trend.growth.map(|growth| growth.resumed(now)), ..trend }))
        };
        Self(std::iter::from_fn(next).collect())
    }

    pub fn extend(&mut self, newer: Self) {
        self.0.extend(newer.0);
    }
}

/// What a scan knows of groups besides the previous table.
#[derive(Clone, Copy, Debug, Default)]
pub struct Checkpoints<'a> {
    /// Replaces the table after a start, until the replica has caught up: the changes that it replays are not new.
    pub saved: Option<&'a Checkpoint>,
    /// The checkpoints of the node's other shards, so that an old loss does not seem new when its slot migrates.
    pub inherited: Option<&'a Checkpoint>,
}

impl Checkpoints<'_> {
    pub(crate) fn get(self, key: &StreamKey, group: &Bytes) -> Option<Trend> {
        let subject = Subject::group(key.database().get(), key.name(), group);
        self.saved.into_iter().chain(self.inherited).find_map(|all| all.0.get(&subject).copied())
    }
}
