//! The series of lists that serve as queues. Only a shard's leader reports them.

use std::collections::BTreeSet;

use rivermark_inspect::queues::QueueRow;
use rivermark_types::ShardId;
use rivermark_types::glob::glob_matches;

use super::exposition::{Exposition, timestamp};
use super::streams::{Rows, label};
use crate::node::Node;

/// `rows` has what the streams have left of `metrics-rows-max`.
pub fn add(node: &Node, led: &BTreeSet<ShardId>, rows: &mut Rows, out: &mut Exposition) {
    let patterns = &node.config.metrics_streams.0;
    for shard in led.iter().filter(|shard| **shard != ShardId::METADATA) {
        let Some(replica) = node.cluster.raft.replica(*shard) else { continue };
        let (mut queues, totals) = node.scanner.queues_of(&replica);
        let number = shard.to_string();
        let labels = [("shard", number.as_str())];
        out.add("rivermark_list_items", &labels, totals.items);
        out.add("rivermark_list_items_added_total", &labels, totals.added);
        out.add("rivermark_list_items_removed_total", &labels, totals.removed);
        out.add("rivermark_queues", &labels, queues.len());
        out.add("rivermark_queued_items", &labels, queues.iter().map(|row| row.length).sum::<u64>());
        out.add("rivermark_queue_waiters", &labels, queues.iter().map(|row| row.waiting).sum::<u64>());
        let stalled_at = queues.iter().filter_map(|row| row.stalled_at).min();
        out.add("rivermark_oldest_queue_stall_timestamp_seconds", &labels, timestamp(stalled_at));

        queues.retain(|row| patterns.iter().any(|pattern| glob_matches(pattern.as_bytes(), &row.key.0)));
        queues.sort_by_key(|row| std::cmp::Reverse(row.length));
        for row in queues.iter().filter(|row| rows.admit(row.key.0.len(), true)) {
            queue(row, out);
        }
    }
}

fn queue(row: &QueueRow, out: &mut Exposition) {
    let db = format!("db{}", row.db);
    let key = label(&row.key.0);
    let labels = [("db", &*db), ("key", &*key)];
    out.add("rivermark_queue_length", &labels, row.length);
    out.add("rivermark_queue_added_per_second", &labels, row.added_per_second.unwrap_or(0.0));
    out.add("rivermark_queue_removed_per_second", &labels, row.removed_per_second.unwrap_or(0.0));
    out.add("rivermark_queue_waiting_clients", &labels, row.waiting);
    out.add("rivermark_queue_stall_timestamp_seconds", &labels, timestamp(row.stalled_at));
}
