//! The series of streams and groups, from the latest statistics scan. Only a shard's leader reports them, so sums over
//! nodes count everything once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rivermark_cluster::users::DEFAULT_USER;
use rivermark_inspect::{BacklogState, DeadLetterCount, GroupRow, Mismatch, StreamRow, Table, Text, Totals};
use rivermark_types::ShardId;

use super::exposition::{Exposition, timestamp};
use super::names::{ShownNames, label};
use crate::inspect::ClusterQuery;
use crate::node::Node;

/// Every sample repeats its names, so the number of rows alone would not bound a scrape.
const NAME_BYTES_MAX: usize = 1024;
/// Bounds the work of a scrape.
const COUNTED_GROUPS_MAX: usize = 10_000;

/// By database, stream and group.
type DeadLetterCounts = BTreeMap<(u8, Text, Text), DeadLetterCount>;

fn has_dead_letter_stream(row: &GroupRow) -> bool {
    row.dead_letters.as_ref().is_some_and(|letters| !letters.origins.is_empty())
}

/// The counts that are complete.
pub async fn dead_letters(
    node: &Node,
    tables: &BTreeMap<ShardId, Arc<Table>>,
    led: &BTreeSet<ShardId>,
) -> DeadLetterCounts {
    let mut rows: Vec<GroupRow> = led
        .iter()
        .filter_map(|shard| tables.get(shard))
        .flat_map(|table| table.groups())
        .filter(|row| has_dead_letter_stream(row))
        .take(COUNTED_GROUPS_MAX)
        .cloned()
        .collect();
    // Every request between nodes names a user, although this one needs no permission.
    let account = node.access.accounts().get(DEFAULT_USER).cloned();
    if let Some(account) = account {
        ClusterQuery { responder: Arc::clone(&node.responder), account }.count_dead_letters(&mut rows).await;
    }
    let complete = |row: GroupRow| {
        let count = row.stored_dead_letters().filter(|count| !count.is_partial)?;
        Some(((row.db, row.stream, row.group), count))
    };
    rows.into_iter().filter_map(complete).collect()
}

/// Returns what is left of `metrics-rows-max`.
pub fn add(
    tables: &BTreeMap<ShardId, Arc<Table>>,
    led: &BTreeSet<ShardId>,
    letters: &DeadLetterCounts,
    shown: &ShownNames<'_>,
    rows_max: usize,
    out: &mut Exposition,
) -> Rows {
    let mut rows = Rows { remaining: rows_max, left_out: 0 };
    let stored = |row: &GroupRow| letters.get(&(row.db, row.stream.clone(), row.group.clone())).copied();
    for (shard, table) in tables {
        let is_led = led.contains(shard);
        if is_led {
            let mut queues = table.groups().filter(|row| has_dead_letter_stream(row));
            let sum = queues.try_fold(DeadLetterCount::default(), |sum, row| Some(sum.and(stored(row)?)));
            totals(*shard, table.totals(), sum, out);
        }
        if !shown.has_any_key() {
            continue;
        }
        for stats in table.streams() {
            let name = stats.key().name();
            if !shown.has_key(name) {
                continue;
            }
            if rows.admit(name.len(), is_led) {
                stream(&stats.row(), out);
            }
            let admitted = stats.groups().filter(|row| rows.admit(name.len().max(row.group.0.len()), is_led));
            for row in admitted {
                group(row, stored(row), out);
            }
        }
    }
    rows
}

pub struct Rows {
    remaining: usize,
    pub left_out: usize,
}

impl Rows {
    /// Rows of shards that this node follows count against the limit too. Otherwise the selection would change with
    /// every election.
    pub fn admit(&mut self, name_bytes: usize, is_led: bool) -> bool {
        let fits = self.remaining > 0 && name_bytes <= NAME_BYTES_MAX;
        self.remaining -= usize::from(fits);
        self.left_out += usize::from(is_led && !fits);
        is_led && fits
    }
}

fn totals(shard: ShardId, totals: &Totals, letters: Option<DeadLetterCount>, out: &mut Exposition) {
    let number = shard.to_string();
    let shard = ("shard", number.as_str());
    out.add("rivermark_undelivered_entries", &[shard], totals.undelivered);
    out.add("rivermark_pending_entries", &[shard], totals.pending);
    out.add("rivermark_failed_entries", &[shard], totals.failed);
    if let Some(lost) = totals.lost.or(totals.groups.is_empty().then_some(0)) {
        out.add("rivermark_lost_entries", &[shard], lost);
    }
    out.add("rivermark_retention_lost_entries", &[shard], totals.streams_lost);
    out.add("rivermark_delayed_entries", &[shard], totals.delayed);
    out.add("rivermark_dead_lettering_groups", &[shard], totals.groups_dead_lettering);
    out.add("rivermark_groups_at_maxqueued", &[shard], totals.groups_at_maxqueued);
    if let Some(letters) = letters {
        out.add("rivermark_stored_dead_letters", &[shard], letters.count);
        out.add("rivermark_oldest_dead_letter_timestamp_seconds", &[shard], timestamp(letters.oldest_at));
    }
    out.add("rivermark_invalid_time_entries", &[shard], totals.invalid_times);
    out.add(
        "rivermark_oldest_undelivered_timestamp_seconds",
        &[shard],
        timestamp(totals.oldest_undelivered_at),
    );
    out.add("rivermark_oldest_pending_timestamp_seconds", &[shard], timestamp(totals.oldest_pending_at));
    for cause in Mismatch::ALL {
        out.add(
            "rivermark_policy_mismatches",
            &[shard, ("cause", cause.name())],
            totals.mismatches.get(&cause).copied().unwrap_or(0),
        );
    }
    for state in BacklogState::ALL {
        out.add("rivermark_groups", &[shard, ("state", state.name())], totals.groups_in(state));
    }
}

fn stream(row: &StreamRow, out: &mut Exposition) {
    let db = format!("db{}", row.db);
    let stream = label(&row.stream.0);
    let labels = [("db", &*db), ("stream", &*stream)];
    out.add("redis_stream_length", &labels, row.entries);
    out.add("redis_stream_groups", &labels, row.groups);
    out.add("redis_stream_entries_added_total", &labels, row.added);
    out.add("redis_stream_last_generated_id", &labels, row.last_id.0.ms);
    out.add("rivermark_stream_bytes", &labels, row.bytes);
    out.add("rivermark_stream_delayed_entries", &labels, row.delayed.unwrap_or(0));
    out.add("rivermark_stream_lost_entries_total", &labels, row.lost.unwrap_or(0));
    out.add("rivermark_stream_invalid_time_entries", &labels, row.invalid_times.unwrap_or(0));
}

fn group(row: &GroupRow, letters: Option<DeadLetterCount>, out: &mut Exposition) {
    let db = format!("db{}", row.db);
    let stream = label(&row.stream.0);
    let group = label(&row.group.0);
    let labels = [("db", &*db), ("stream", &*stream), ("group", &*group)];
    out.add("redis_stream_group_lag", &labels, row.undelivered);
    out.add("redis_stream_group_messages_pending", &labels, row.pending);
    out.add("redis_stream_group_consumers", &labels, row.consumers);
    out.add("redis_stream_group_last_delivered_id", &labels, row.last_delivered_id.0.ms);
    out.add("rivermark_group_failed_entries", &labels, row.failed);
    out.add("rivermark_group_trimmed_pending_entries", &labels, row.trimmed_pending);
    out.add("rivermark_group_queued_entries", &labels, row.queued);
    for (name, total) in [
        ("rivermark_group_lost_entries_total", row.lost_for_good()),
        ("rivermark_group_delivered_entries_total", row.delivered),
        ("rivermark_group_acked_entries_total", row.acked),
        ("rivermark_group_offered_entries_total", row.account.map(|account| account.offered)),
        ("rivermark_group_finished_entries_total", row.account.map(|account| account.acknowledged)),
        ("rivermark_group_discarded_entries_total", row.account.map(|account| account.discarded)),
        ("rivermark_group_filtered_entries_total", row.account.map(|account| account.filtered)),
        ("rivermark_group_dead_letters_total", row.dead_lettered()),
    ] {
        if let Some(total) = total {
            out.add(name, &labels, total);
        }
    }
    out.add(
        "rivermark_group_oldest_undelivered_timestamp_seconds",
        &labels,
        timestamp(row.oldest_undelivered_at),
    );
    out.add("rivermark_group_oldest_pending_timestamp_seconds", &labels, timestamp(row.oldest_pending_at));
    if let Some(letters) = letters {
        out.add("rivermark_group_stored_dead_letters", &labels, letters.count);
        out.add(
            "rivermark_group_oldest_dead_letter_timestamp_seconds",
            &labels,
            timestamp(letters.oldest_at),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_choice_of_rows_does_not_depend_on_who_leads() {
        for leads_first in [false, true] {
            let mut rows = Rows { remaining: 2, left_out: 0 };
            assert_eq!(rows.admit(1, leads_first), leads_first);
            let admitted = [NAME_BYTES_MAX + 1, NAME_BYTES_MAX, 1].map(|bytes| rows.admit(bytes, true));
            assert_eq!((admitted, rows.left_out), ([false, true, false], 2));
        }
    }
}
