//! Formats rows as text. Each row is one line without borders, so that `head` and `grep` work.

use std::fmt;

use comfy_table::{CellAlignment, presets};
use rivermark_inspect::{Gap, GroupRow, Listing, StreamRow};
use rivermark_output::human::{bytes, count, duration, rate, utc};
use rivermark_output::printable;
use serde::Serialize;

/// A single longer name would widen every row. JSON has the full names.
const NAME_CHARS_MAX: usize = 200;
/// On a narrow screen, columns are dropped before names get shorter than this.
const NAME_CHARS_MIN: usize = 15;

pub(crate) struct Table {
    header: Vec<&'static str>,
    /// These first columns are left-aligned, and the numbers after them right-aligned.
    text_columns: usize,
    rows: Vec<Vec<String>>,
}

impl Table {
    pub(crate) fn new<const N: usize>(
        header: [&'static str; N],
        text_columns: usize,
        rows: impl Iterator<Item = [String; N]>,
    ) -> Self {
        Self { header: header.into(), text_columns, rows: rows.map(Vec::from).collect() }
    }

    /// Shortens names and drops whole columns to fit a screen, because a truncated number reads as a smaller one.
    pub(crate) fn within(mut self, width: usize, height: usize) -> String {
        self.rows.truncate(height);
        let fits = |columns, name_chars| {
            self.render(columns, name_chars).lines().take(1).all(|header| header.len() <= width)
        };
        let columns = (1..=self.header.len()).rfind(|columns| fits(*columns, NAME_CHARS_MIN)).unwrap_or(1);
        let longer: Vec<usize> = (NAME_CHARS_MIN + 1..width).collect();
        self.render(columns, NAME_CHARS_MIN + longer.partition_point(|name_chars| fits(columns, *name_chars)))
    }

    fn render(&self, columns: usize, name_chars: usize) -> String {
        let mut table = comfy_table::Table::new();
        table.load_preset(presets::NOTHING).set_header(&self.header[..columns]);
        for row in &self.rows {
            let (names, numbers) = row.split_at(self.text_columns);
            let names = names.iter().map(|name| shortened(name, name_chars));
            table.add_row(names.chain(numbers.iter().cloned()).take(columns));
        }
        for (index, column) in table.column_iter_mut().enumerate() {
            let is_text = index < self.text_columns;
            column.set_padding((0, 2));
            column.set_cell_alignment(if is_text { CellAlignment::Left } else { CellAlignment::Right });
        }
        table.trim_fmt()
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.render(self.header.len(), NAME_CHARS_MAX))
    }
}

pub(crate) fn streams(listing: &Listing<StreamRow>) -> Table {
    let header =
        ["STREAM", "DB", "SHARD", "ENTRIES", "BYTES", "ADDED/S", "LAST ADDED", "GROUPS", "WORST BACKLOG"];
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
        ]
    };
    Table::new(header, 1, listing.rows.iter().map(cells))
}

pub(crate) fn groups(listing: &Listing<GroupRow>) -> Table {
    let header =
        ["STREAM", "GROUP", "STATE", "UNDELIVERED", "PENDING", "FAILED", "WAIT", "CONSUMERS", "DONE IN"];
    let cells = |row: &GroupRow| {
        let db = if row.db == 0 { String::new() } else { format!(" (db {})", row.db) };
        [
            row.stream.to_string() + &db,
            row.group.to_string(),
            row.state.name().to_owned(),
            count(row.undelivered),
            count(row.pending),
            count(row.failed),
            or_unknown(row.wait_ms.map(duration)),
            format!("{}/{}", row.consumers_alive, row.consumers),
            or_unknown(row.done_in_ms.map(duration)),
        ]
    };
    Table::new(header, 3, listing.rows.iter().map(cells))
}

/// `None` if the response lists no consumers.
pub(crate) fn consumers(listing: &Listing<GroupRow>) -> Option<Table> {
    let rows = listing.rows.iter().flat_map(|group| {
        group.consumer_rows.iter().map(|row| {
            [
                group.group.to_string(),
                row.consumer.to_string(),
                count(row.pending),
                ago(listing.now, Some(row.seen_at)),
                ago(listing.now, row.active_at),
            ]
        })
    });
    rows.clone().next()?;
    Some(Table::new(["GROUP", "CONSUMER", "PENDING", "LAST SEEN", "LAST DELIVERY"], 2, rows))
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
fn shortened(name: &str, chars_max: usize) -> String {
    let mut chars: Vec<char> = name.chars().collect();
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
    use rivermark_inspect::Text;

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
        let text = groups(&Listing { rows, ..Listing::default() }).within(53, 24);
        let expected = [
            r"STREAM             GROUP  STATE  UNDELIVERED  PENDING",
            r"a\n\x1b[2J         g      ok          12,400        0",
            r"注文 (db 3)        g      ok               0        0",
            r"orders:e…:west:17  g      ok               0        0",
        ];
        assert_eq!(text, expected.join("\n"));
    }

    #[test]
    fn json_has_no_control_characters() {
        assert_eq!(json(&Text::of("ä\u{9b}\x7f\x1b")).unwrap(), r#""ä\u009b\u007f\u001b""#);
    }
}
