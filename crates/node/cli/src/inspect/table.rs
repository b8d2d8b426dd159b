//! Formats streams, groups and consumers as tables and as JSON.

use rivermark_inspect::{ConsumerRow, DeadLetterCount, Gap, GroupRow, Listing, StreamRow, Text};
use rivermark_output::human::{bytes, count, duration, rate, utc};
use rivermark_output::printable;
use serde::Serialize;

use crate::table::{Table, or_unknown};

pub(crate) fn streams(listing: &Listing<StreamRow>) -> Table {
    let header = [
        "STREAM",
        "DB",
        "SHARD",
        "ENTRIES",
        "BYTES",
        "ADDED/S",
        "LAST ADDED",
        "GROUPS",
        "WORST BACKLOG",
        "DELAYED",
        "LOST",
    ];
    let cells = |row: &StreamRow| {
        [
            row.stream.to_string(),
            row.db.to_string(),
            row.shard.to_string(),
            count(row.entries),
            bytes(row.bytes),
            or_unknown(row.added_per_second.map(rate)),
            ago(listing.now, row.last_added_at),
            count(row.groups),
            or_unknown(row.worst_group.as_ref().map(|worst| count(worst.backlog))),
            or_unknown(row.delayed.map(count)),
            or_unknown(row.lost.map(count)),
        ]
    };
    Table::new(header, 1, listing.rows.iter().map(cells))
}

pub(crate) fn groups(listing: &Listing<GroupRow>) -> Table {
    let header = [
        "STREAM",
        "GROUP",
        "STATE",
        "UNDELIVERED",
        "PENDING",
        "FAILED",
        "LOST",
        "WAIT",
        "CONSUMERS",
        "DONE IN",
        "DEAD LETTERS",
        "DEAD-LETTERED",
        "DEAD/S",
        "OLDEST DEAD",
    ];
    let has_dead_letters = |row: &GroupRow| {
        row.dead_lettered().max(row.stored_dead_letters().map(|stored| stored.count)) > Some(0)
    };
    let shows_dead_letters = listing.rows.iter().any(has_dead_letters);
    let cells = |row: &GroupRow| {
        let stored = row.stored_dead_letters();
        [
            stream_name(&row.stream, row.db),
            row.group.to_string(),
            if row.is_suspended {
                format!("{} (suspended)", row.state.name())
            } else if row.is_paused {
                format!("{} (paused)", row.state.name())
            } else {
                row.state.name().to_owned()
            },
            count(row.undelivered),
            count(row.pending),
            count(row.failed),
            or_unknown(row.worst_loss().map(count)),
            or_unknown(row.wait_ms.map(duration)),
            format!("{}/{}", row.consumers_alive, row.consumers),
            or_unknown(row.done_in_ms.map(duration)),
            or_unknown(stored.map(DeadLetterCount::show)),
            or_unknown(row.dead_lettered().map(count)),
            or_unknown(row.dead_letters.as_ref().and_then(|letters| letters.per_second).map(rate)),
            ago(listing.now, stored.and_then(|stored| stored.oldest_at)),
        ]
    };
    Table::new(header, 3, listing.rows.iter().map(cells)).without_last(if shows_dead_letters { 0 } else { 4 })
}

/// The name of a stream, with its database unless that is the default.
pub(crate) fn stream_name(stream: &Text, db: u8) -> String {
    if db == 0 { stream.to_string() } else { format!("{stream} (db {db})") }
}

pub(crate) fn consumers(listing: &Listing<GroupRow>) -> Table {
    let cells = |group: &GroupRow, row: &ConsumerRow| {
        [
            group.group.to_string(),
            row.consumer.to_string(),
            count(row.pending),
            ago(listing.now, Some(row.seen_at)),
            ago(listing.now, row.active_at),
        ]
    };
    let rows =
        listing.rows.iter().flat_map(|group| group.consumer_rows.iter().map(move |row| cells(group, row)));
    Table::new(["GROUP", "CONSUMER", "PENDING", "LAST SEEN", "LAST DELIVERY"], 2, rows)
}

/// What to do about each problem of a group.
pub(crate) fn problems(row: &GroupRow) -> Vec<String> {
    let group = format!("group {} of {}", row.group, stream_name(&row.stream, row.db));
    let problems = row.distinct_problems().into_iter().filter(|problem| problem.cause.mismatch().is_none());
    let lines = problems.map(|problem| format!("{group} is {}. {}", problem.state.name(), problem.advice));
    lines
        .chain(row.mismatch.map(|mismatch| format!("{group}: {} {}", mismatch.effect(), mismatch.advice())))
        .collect()
}

pub(crate) fn gap(gap: &Gap) -> String {
    let shard = gap.shard;
    let reason = printable(gap.reason.as_bytes());
    match gap.as_of {
        Some(time) => format!("shard {shard} is shown as of {} UTC: {reason}", utc(time)),
        None => format!("shard {shard} is missing: {reason}"),
    }
}

pub(crate) fn ago(now: u64, time: Option<u64>) -> String {
    or_unknown(time.map(|time| format!("{} ago", duration(now.saturating_sub(time)))))
}

/// One line of JSON. It also escapes the control characters above ASCII's, which JSON allows and terminals obey.
pub(crate) fn json(value: &impl Serialize) -> anyhow::Result<String> {
    let mut line = String::new();
    for character in serde_json::to_string(value)?.chars() {
        if character.is_control() {
            line += &format!("\\u{:04x}", u32::from(character));
        } else {
            line.push(character);
        }
    }
    Ok(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_row_is_one_aligned_line_with_untruncated_numbers() {
        let row = |stream: &str, db, undelivered| GroupRow {
            stream: Text::of(stream),
            group: Text::of("g"),
            db,
            undelivered,
            ..GroupRow::default()
        };
        let rows = vec![row("a\n\x1b[2J", 0, 12_400), row("注文", 3, 0), row("orders:europe:west:17", 0, 0)];
        let lines = groups(&Listing { rows, ..Listing::default() }).within(53);
        let expected = [
            r"STREAM             GROUP  STATE  UNDELIVERED  PENDING",
            r"a\n\x1b[2J         g      ok          12,400        0",
            r"注文 (db 3)        g      ok               0        0",
            r"orders:e…:west:17  g      ok               0        0",
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn json_has_no_control_characters() {
        assert_eq!(json(&Text::of("ä\u{9b}\x7f\x1b")).unwrap(), r#""ä\u009b\u007f\u001b""#);
    }
}
