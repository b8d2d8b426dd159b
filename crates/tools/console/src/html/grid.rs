//! Tables. On a narrow screen each row becomes a card.

use askama::Template;
use askama::filters::HtmlSafe;

use super::span::Line;

#[derive(Default, Template)]
#[template(path = "grid.html", whitespace = "suppress")]
pub struct Grid {
    pub headings: Vec<Heading>,
    pub rows: Vec<Row>,
    pub feed: Option<Feed>,
}

impl HtmlSafe for Grid {}

#[derive(Default)]
pub struct Heading {
    pub(super) label: String,
    class: &'static str,
    /// The link that sorts by this column.
    pub href: Option<String>,
    /// `ascending` or `descending`, if the rows are sorted by it.
    pub order: Option<&'static str>,
}

pub struct Row {
    /// Lets the script follow a row that moves.
    pub key: String,
    pub cells: Vec<Line>,
}

/// A table to which the script adds new rows at the top.
pub struct Feed {
    /// The script requests the entries after this id.
    pub newest: String,
    /// The number of new entries, if the rows contain only new ones.
    pub added: Option<u64>,
}

impl Grid {
    pub fn new(headings: impl IntoIterator<Item = Heading>, rows: impl IntoIterator<Item = Row>) -> Self {
        Self { headings: headings.into_iter().collect(), rows: rows.into_iter().collect(), feed: None }
    }
}

impl Heading {
    pub fn text(label: &str) -> Self {
        Self { label: label.to_owned(), ..Self::default() }
    }

    pub fn numeric(label: &str) -> Self {
        Self { class: "num", ..Self::text(label) }
    }

    /// A column that takes the remaining width, and wraps.
    pub fn wide(label: &str) -> Self {
        Self { class: "wide", ..Self::text(label) }
    }
}

impl Row {
    pub fn new(key: impl ToString, cells: impl Into<Vec<Line>>) -> Self {
        Self { key: key.to_string(), cells: cells.into() }
    }
}
