//! The series of queues that are made of lists and sorted sets. Only a shard's leader reports them.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use rivermark_inspect::queues::{JobKind, QueueRow, QueueState};
use rivermark_stream::Machine;
use rivermark_types::ShardId;

use super::exposition::{Exposition, timestamp};
use super::names::{ShownNames, label};
use super::streams::Rows;
use crate::node::Node;

const PROBLEMS: [QueueState; 2] = [QueueState::Stalled, QueueState::Behind];

/// `rows` has what the streams have left of `metrics-rows-max`.
pub fn add(
    node: &Node,
    led: &BTreeSet<ShardId>,
    shown: &ShownNames<'_>,
    rows: &mut Rows,
    out: &mut Exposition,
) {
    for shard in led.iter().filter(|shard| **shard != ShardId::METADATA) {
        let Some(replica) = node.cluster.raft.replica(*shard) else { continue };
        let (mut queues, _) = node.scanner.queues_of(&replica);
        let lists = replica.with_machine(Machine::list_totals);
        let number = shard.to_string();
        let shard = ("shard", number.as_str());
        out.add("rivermark_list_items", &[shard], lists.items);
        out.add("rivermark_list_items_added_total", &[shard], lists.added);
        out.add("rivermark_list_items_removed_total", &[shard], lists.removed);
        totals(&queues, shard, out);

        queues.retain(|row| shown.has_key(&row.key.0));
        queues.sort_by_key(|row| Reverse((row.backlog_state(), row.length)));
        for row in queues.iter().filter(|row| rows.admit(row.key.0.len(), true)) {
            queue(row, shard, out);
        }
    }
}

fn totals(queues: &[QueueRow], shard: (&'static str, &str), out: &mut Exposition) {
    out.add("rivermark_queues", &[shard], queues.len());
    out.add("rivermark_queued_items", &[shard], queues.iter().map(|row| row.length).sum::<u64>());
    out.add("rivermark_queue_waiters", &[shard], queues.iter().map(|row| row.waiting).sum::<u64>());
    let stalled_at = queues.iter().filter_map(|row| row.stalled_at).min();
    out.add("rivermark_oldest_queue_stall_timestamp_seconds", &[shard], timestamp(stalled_at));
    let served = || queues.iter().filter(|row| row.expects_workers);
    for state in PROBLEMS.into_iter().chain([QueueState::Paused]) {
        let count = served().filter(|row| row.is_in(state)).count();
        out.add("rivermark_queue_states", &[shard, ("state", state.name())], count);
    }
    for kind in JobKind::ALL {
        let jobs: u64 = served().filter_map(|row| row.jobs.of(kind)).sum();
        out.add("rivermark_jobs", &[shard, ("state", kind.name())], jobs);
    }
    let wait_ms = served().filter(|row| row.state != QueueState::Paused).filter_map(|row| row.wait_ms).max();
    out.add("rivermark_longest_job_wait_seconds", &[shard], seconds(wait_ms.unwrap_or(0)));
}

fn queue(row: &QueueRow, shard: (&'static str, &str), out: &mut Exposition) {
    let db = format!("db{}", row.db);
    let key = label(&row.key.0);
    let labels @ [db, key] = [("db", &*db), ("key", &*key)];
    out.add("rivermark_queue_length", &labels, row.length);
    out.add("rivermark_queue_added_per_second", &labels, row.added_per_second.unwrap_or(0.0));
    out.add("rivermark_queue_removed_per_second", &labels, row.removed_per_second.unwrap_or(0.0));
    out.add("rivermark_queue_waiting_clients", &labels, row.waiting);
    out.add("rivermark_queue_stall_timestamp_seconds", &labels, timestamp(row.stalled_at));
    if !row.expects_workers {
        return;
    }
    out.add("rivermark_queue_wait_seconds", &labels, seconds(row.wait_ms.unwrap_or(0)));
    for kind in JobKind::ALL {
        if let Some(jobs) = row.jobs.of(kind) {
            out.add("rivermark_queue_jobs", &[db, key, ("state", kind.name())], jobs);
        }
    }
    // An alert about a shard finds the names of its queues by this.
    for state in PROBLEMS.into_iter().filter(|state| row.is_in(*state)) {
        out.add("rivermark_queue_problem", &[db, key, shard, ("state", state.name())], 1);
    }
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1000.0
}
