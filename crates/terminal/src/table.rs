//! Turns rows into text. Each row is one line without borders, so that `head` and `grep` work.

use comfy_table::{CellAlignment, Table, presets};
use rivermark_output::printable;
use rivermark_survey::words::{bytes, count, duration, rate, utc};
use rivermark_survey::{Gap, GroupRow, Listing, StreamRow, Text};
use serde::Serialize;

/// One longer name would widen every row. JSON has all names whole.
pub(crate) const NAME_CHARS_MAX: usize = 200;

pub(crate) fn streams(listing: &Listing<StreamRow>, name_chars: usize) -> String {
    let header =
        ["STREAM", "DB", "SHARD", "ENTRIES", "BYTES", "ADDED/S", "LAST ADDED", "GROUPS", "WORST BACKLOG"];
    let cells = |row: &StreamRow| {
        [
            name(&row.stream, name_chars),
            row.db.to_string(),
            row.shard.to_string(),
            count(row.entries),
            bytes(row.bytes),
            or_unknown(row.added_per_second.map(rate)),
            ago(listing.now, row.last_added_at),
            count(row.groups),
            or_unknown(row.worst_group.as_ref().map(|worst| count(worst.backlog))),
        ]
    };
    table(header, 1, listing.rows.iter().map(cells))
}

pub(crate) fn groups(listing: &Listing<GroupRow>, name_chars: usize) -> String {
    let header =
        ["STREAM", "GROUP", "STATE", "UNDELIVERED", "PENDING", "FAILED", "WAIT", "CONSUMERS", "DONE IN"];
    let cells = |row: &GroupRow| {
        let db = if row.db == 0 { String::new() } else { format!(" (db {})", row.db) };
        [
            name(&row.stream, name_chars) + &db,
            name(&row.group, name_chars),
            row.state.name().to_owned(),
            count(row.undelivered),
            count(row.pending),
            count(row.failed),
            or_unknown(row.wait_ms.map(duration)),
            format!("{}/{}", row.consumers_alive, row.consumers),
            or_unknown(row.done_in_ms.map(duration)),
        ]
    };
    table(header, 3, listing.rows.iter().map(cells))
}

/// `None` if the answer lists no consumers.
pub(crate) fn consumers(listing: &Listing<GroupRow>) -> Option<String> {
    let rows = listing.rows.iter().flat_map(|group| {
        group.consumer_rows.iter().map(|row| {
            [
                name(&group.group, NAME_CHARS_MAX),
                name(&row.consumer, NAME_CHARS_MAX),
                count(row.pending),
                ago(listing.now, Some(row.seen_at)),
                ago(listing.now, row.active_at),
            ]
        })
    });
    rows.clone().next()?;
    Some(table(["GROUP", "CONSUMER", "PENDING", "LAST SEEN", "LAST DELIVERY"], 2, rows))
}

/// The first `text_columns` are aligned to the left, and the figures after them to the right.
pub(crate) fn table<const N: usize>(
    header: [&str; N],
    text_columns: usize,
    rows: impl Iterator<Item = [String; N]>,
) -> String {
    let mut table = Table::new();
    table.load_preset(presets::NOTHING).set_header(header).add_rows(rows);
    for (index, column) in table.column_iter_mut().enumerate() {
        column.set_padding((0, 2));
        column.set_cell_alignment(if index < text_columns {
            CellAlignment::Left
        } else {
            CellAlignment::Right
        });
    }
    table.trim_fmt()
}

pub(crate) fn gap(gap: &Gap) -> String {
    let (shard, reason) = (gap.shard, printable(gap.reason.as_bytes()));
    match gap.as_of {
        Some(time) => format!("shard {shard} is shown as of {} UTC: {reason}", utc(time)),
        None => format!("shard {shard} is missing: {reason}"),
    }
}

pub(crate) fn or_unknown(cell: Option<String>) -> String {
    cell.unwrap_or_else(|| "–".to_owned())
}

pub(crate) fn ago(now: u64, time: Option<u64>) -> String {
    or_unknown(time.map(|time| format!("{} ago", duration(now.saturating_sub(time)))))
}

/// Cuts the middle out of a long name, because names often differ only at their ends.
fn name(text: &Text, chars_max: usize) -> String {
    let mut chars: Vec<char> = text.to_string().chars().collect();
    if chars.len() > chars_max {
        chars.splice((chars_max - 1) / 2..chars.len() - chars_max / 2, ['…']);
    }
    chars.into_iter().collect()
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
    fn each_row_is_one_aligned_line_whatever_its_name() {
        let row = |stream: &str, db, undelivered| GroupRow {
            stream: Text::of(stream),
            group: Text::of("g"),
            db,
            undelivered,
            ..GroupRow::default()
        };
        let rows = vec![row("a\n\x1b[2J", 0, 12_400), row("注文", 3, 0), row("orders:eu:17", 0, 0)];
        let text = groups(&Listing { rows, ..Listing::default() }, 10);
        let expected = [
            r"STREAM       GROUP  STATE  UNDELIVERED  PENDING  FAILED  WAIT  CONSUMERS  DONE IN",
            r"a\n\x1b[2J   g      ok          12,400        0       0     –        0/0        –",
            r"注文 (db 3)  g      ok               0        0       0     –        0/0        –",
            r"orde…eu:17   g      ok               0        0       0     –        0/0        –",
        ];
        assert_eq!(text, expected.join("\n"));
    }

    #[test]
    fn json_has_no_control_characters() {
        assert_eq!(json(&Text::of("ä\u{9b}\x7f\x1b")).unwrap(), r#""ä\u009b\u007f\u001b""#);
    }
}
