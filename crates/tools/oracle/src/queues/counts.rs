//! How much there was to check: queues in which nothing failed say little about retries.

use std::collections::BTreeSet;
use std::fmt;

use serde::Serialize;

use super::queue::{Queue, Request};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct QueueCounts {
    pub calls: u64,
    /// Calls of unknown outcome.
    pub unknown: u64,
    pub deliveries: u64,
    pub redeliveries: u64,
    pub delayed: u64,
    pub dead_lettered: u64,
    pub redriven: u64,
    /// Entries that were removed before a group had finished them.
    pub lost: u64,
}

impl QueueCounts {
    pub fn of(queues: &[Queue]) -> Self {
        let mut counts = Self::default();
        let mut delivered = BTreeSet::new();
        for queue in queues {
            for call in &queue.calls {
                counts.calls += 1;
                counts.unknown += u64::from(call.reply.is_none());
                match call.request {
                    Request::Add { due_ms: Some(_), .. } => counts.delayed += 1,
                    Request::Redrive { .. } => counts.redriven += call.affected().0,
                    Request::Take { .. } => {
                        counts.deliveries += call.assigned().count() as u64;
                        delivered.extend(call.assigned().map(|id| (&queue.key, &call.group, id)));
                    }
                    _ => {}
                }
            }
            for group in queue.last.iter().flat_map(|last| last.groups.values()) {
                counts.dead_lettered += group.dead_lettered;
                counts.lost += group.lost + group.missed;
            }
        }
        Self { redeliveries: counts.deliveries - delivered.len() as u64, ..counts }
    }
}

impl fmt::Display for QueueCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { calls, unknown, deliveries, redeliveries, delayed, dead_lettered, redriven, lost } = self;
        write!(
            f,
            "{calls} calls on queues, {unknown} unknown: {deliveries} deliveries, {redeliveries} repeated, {delayed} delayed, \
             {dead_lettered} given up, {redriven} redriven, {lost} removed unfinished"
        )
    }
}
