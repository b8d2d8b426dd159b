//! The trends of a shard's groups in a form that outlives the process, so that a restart changes no group's state.

use std::collections::BTreeMap;

use bytes::Bytes;
use rivermark_commands::codec::{Reader, WireValue, wire_struct};
use rivermark_types::limits::CACHE_VALUE_BYTES_MAX;

use crate::growth::Growth;
use crate::series::Subject;

/// What scans have observed of a group, and the machine cannot tell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Trend {
    pub lost: u64,
    pub last_lost_at: Option<u64>,
    pub growth: Option<Growth>,
    /// Since when there have been entries that a policy would deliver again.
    pub ready_at: Option<u64>,
    /// Since when the oldest undelivered entry has waited, if its id does not tell.
    pub waiting_at: Option<u64>,
}

wire_struct! { Trend { lost, last_lost_at, growth, ready_at, waiting_at } }

#[derive(Clone, Debug, Default)]
pub struct Checkpoint(BTreeMap<Subject, Trend>);

impl Checkpoint {
    /// Leaves out the trends that do not fit into one value of the cache.
    pub(crate) fn encode(trends: impl Iterator<Item = (Subject, Trend)>) -> Bytes {
        let mut out = Vec::new();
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
        let mut reader = Reader::new(bytes);
        let next = || {
            let (subject, trend) = (Subject::decode(&mut reader).ok()?, Trend::decode(&mut reader).ok()?);
            Some((subject, Trend { growth: trend.growth.map(|growth| growth.resumed(now)), ..trend }))
        };
        Self(std::iter::from_fn(next).collect())
    }

    pub(crate) fn get(&self, subject: &Subject) -> Option<Trend> {
        self.0.get(subject).copied()
    }
}
