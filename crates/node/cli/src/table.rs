//! The tables that subcommands print. Each row is one line without borders, so that `head` and `grep` work.
//!
//! On a terminal, a table fits the width. Anywhere else it is complete.

use std::borrow::Cow;
use std::fmt;
use std::io::{IsTerminal, stdout};

use clap::ValueEnum;
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

const GAP: &str = "  ";
/// On a narrow screen, columns are dropped before names get shorter than this.
const NAME_WIDTH_MIN: usize = 15;
/// In a complete table, a longer name shifts the rest of its own row instead of widening every row.
const PADDED_WIDTH_MAX: usize = 200;

/// How a report is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ReportFormat {
    /// Human-readable.
    Table,
    /// Machine-readable.
    Json,
}

pub struct Table {
    header: Vec<&'static str>,
    /// These first columns are left-aligned and may be shortened. The numbers after them are right-aligned.
    text_columns: usize,
    rows: Vec<Vec<String>>,
}

impl Table {
    pub fn new<const N: usize>(
        header: [&'static str; N],
        text_columns: usize,
        rows: impl Iterator<Item = [String; N]>,
    ) -> Self {
        Self { header: header.into(), text_columns, rows: rows.map(Vec::from).collect() }
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub fn without_last(mut self, columns: usize) -> Self {
        self.header.truncate(self.header.len() - columns);
        self
    }

    /// Puts a column of numbers before the others, so that a narrow screen has it.
    pub fn with_first(mut self, title: &str) -> Self {
        if let Some(column) = self
            .header
            .iter()
            .position(|it| it.eq_ignore_ascii_case(title))
            .filter(|it| *it > self.text_columns)
        {
            self.header[self.text_columns..=column].rotate_right(1);
            for row in &mut self.rows {
                row[self.text_columns..=column].rotate_right(1);
            }
        }
        self
    }

    pub fn without_empty_columns(mut self) -> Self {
        for column in (0..self.header.len()).rev() {
            if self.rows.iter().all(|row| row[column].is_empty()) {
                self.header.remove(column);
                for row in &mut self.rows {
                    row.remove(column);
                }
                self.text_columns -= usize::from(column < self.text_columns);
            }
        }
        self
    }

    /// The text to print on stdout. If a terminal is too narrow for some columns, a last line names them.
    pub fn for_stdout(&self) -> String {
        let size = stdout().is_terminal().then(crossterm::terminal::size);
        let Some(Ok((width @ 1.., _))) = size else { return self.to_string() };
        let widths = self.widths_within(width.into());
        let mut lines = self.lines(&widths, shortened);
        if widths.len() < self.header.len() {
            lines.push(format!("(not shown at this width: {})", self.header[widths.len()..].join(", ")));
        }
        lines.join("\n")
    }

    /// The header and the rows for a screen of this width.
    pub fn within(&self, width: usize) -> Vec<String> {
        self.lines(&self.widths_within(width), shortened)
    }

    /// Shortens names and drops whole columns, because a truncated number reads as a smaller one.
    fn widths_within(&self, width: usize) -> Vec<usize> {
        let full = self.full_widths();
        let widths = |columns: usize, name_width: usize| {
            let limit = move |column| if column < self.text_columns { name_width } else { usize::MAX };
            let full = full.iter().take(columns).enumerate();
            full.map(move |(column, full)| limit(column).min(*full).max(self.header[column].len()))
        };
        let fits = |columns: usize, name_width| {
            widths(columns, name_width).sum::<usize>() + GAP.len() * (columns - 1) <= width
        };
        let columns = (1..=full.len()).rfind(|columns| fits(*columns, NAME_WIDTH_MIN)).unwrap_or(1);
        let name_width = (1..=width).rfind(|name_width| fits(columns, *name_width)).unwrap_or(1);
        widths(columns, name_width).collect()
    }

    fn full_widths(&self) -> Vec<usize> {
        let widest = |(column, title): (usize, &&str)| {
            self.rows.iter().map(|row| row[column].width()).fold(title.len(), usize::max)
        };
        self.header.iter().enumerate().map(widest).collect()
    }

    fn lines(&self, widths: &[usize], fit: fn(&str, usize) -> Cow<'_, str>) -> Vec<String> {
        let line = |cells: &mut dyn Iterator<Item = &str>| {
            let padded = cells.zip(widths).enumerate().map(|(column, (cell, width))| {
                let cell = fit(cell, *width);
                let padding = " ".repeat(width.saturating_sub(cell.width()));
                if column < self.text_columns { format!("{cell}{padding}") } else { padding + &cell }
            });
            padded.collect::<Vec<_>>().join(GAP).trim_end().to_owned()
        };
        let mut lines = vec![line(&mut self.header.iter().copied())];
        lines.extend(self.rows.iter().map(|row| line(&mut row.iter().map(String::as_str))));
        lines
    }
}

/// The complete table, whatever its width.
impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let widths: Vec<usize> =
            self.full_widths().iter().map(|width| PADDED_WIDTH_MAX.min(*width)).collect();
        f.write_str(&self.lines(&widths, |cell, _| cell.into()).join("\n"))
    }
}

pub fn or_unknown(cell: Option<String>) -> String {
    cell.unwrap_or_else(|| "–".to_owned())
}

/// Cuts the middle out of a long name, because names often differ only at their ends.
fn shortened(name: &str, width: usize) -> Cow<'_, str> {
    if name.width() <= width {
        return name.into();
    }
    let head = &name[..bytes_within(name.chars(), width.saturating_sub(1) / 2)];
    let tail = bytes_within(name.chars().rev(), width.saturating_sub(1 + head.width()));
    format!("{head}…{}", &name[name.len() - tail..]).into()
}

/// The length in bytes of as many characters as fit into a width.
fn bytes_within(characters: impl Iterator<Item = char>, width: usize) -> usize {
    let mut used = 0;
    let mut bytes = 0;
    // Combining characters count too, because some of them widen the character before them.
    for character in characters {
        used += character.width().unwrap_or(1).max(1);
        if used > width {
            break;
        }
        bytes += character.len_utf8();
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(names: &[&str]) -> Table {
        let rows = names.iter().map(|name| [*name, "", "12,400", "7"].map(str::to_owned));
        Table::new(["NAME", "TLS", "COUNT", "LAST"], 2, rows).without_empty_columns()
    }

    #[test]
    fn names_are_shortened_before_columns_are_dropped() {
        let table = table(&["orders:europe:west:17", "a"]);
        for (width, row) in [
            (80, "orders:europe:west:17  12,400     7"),
            (34, "orders:eu…pe:west:17  12,400     7"),
            (29, "orders:…west:17  12,400     7"),
            (28, "orders:eu…pe:west:17  12,400"),
            (9, "orde…t:17"),
        ] {
            assert_eq!(table.within(width)[1], row, "{width}");
        }
    }

    #[test]
    fn no_line_is_wider_than_the_screen() {
        let table = table(&[&"注文".repeat(40), &"❤\u{fe0f}".repeat(40), &"x".repeat(300), ""]);
        for width in "NAME".len()..=120 {
            let lines = table.within(width);
            assert!(lines.iter().all(|line| line.width() <= width), "{width}: {lines:#?}");
        }
    }

    #[test]
    fn a_complete_table_has_whole_names_and_limits_its_padding() {
        let long = "x".repeat(1000);
        let text = table(&[&long, "a"]).to_string();
        let rows: Vec<&str> = text.lines().skip(1).collect();
        assert_eq!(rows, [format!("{long}  12,400     7"), format!("{:200}  12,400     7", "a")]);
    }
}
