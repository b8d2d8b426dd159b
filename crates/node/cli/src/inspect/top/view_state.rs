//! The view, sort order, filter and cursor of `top`, and the keys that change them.

use std::cmp::Reverse;
use std::mem::{replace, take};

use anyhow::Context;
use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use rivermark_inspect::queues::QueueRow;
use rivermark_inspect::{Column, ConsumerRow, GroupColumn, StreamColumn, Text};
use rivermark_types::glob::glob_matches;

use super::cluster::NodeRow;
use super::commands::CommandRow;
use super::cursor::{Cursor, Subject};
use crate::inspect::arguments::{TopArguments, View};

/// The name of a column that `top` sorts locally, and its sort key, in descending order.
type Order<Row> = (&'static str, fn(&Row) -> Option<u64>);

pub(super) const COMMAND_ORDERS: &[Order<CommandRow>] = &[
    ("rate", |row| row.calls_per_second.map(|rate| (rate * 1000.0) as u64)),
    ("calls", |row| Some(row.calls)),
    ("failed", |row| Some(row.failed)),
    ("p50", |row| row.p50_us),
    ("p99", |row| row.p99_us),
    ("command", |_| None),
];

pub(super) const NODE_ORDERS: &[Order<NodeRow>] = &[
    ("node", |_| None),
    ("uptime", |row| Some(row.uptime_ms)),
    ("clients", |row| Some(row.clients)),
    ("leads", |row| Some(row.leads.len() as u64)),
];

pub(super) const QUEUE_ORDERS: &[Order<QueueRow>] = &[
    ("length", |row| Some(row.jobs.waiting)),
    ("state", |row| Some(row.backlog_state() as u64)),
    ("wait", |row| row.wait_ms),
    ("in", |row| row.added_per_second.map(|rate| (rate * 1000.0) as u64)),
    ("out", |row| row.removed_per_second.map(|rate| (rate * 1000.0) as u64)),
    ("waiting", |row| Some(row.waiting)),
];

pub(super) const CONSUMER_ORDERS: &[Order<ConsumerRow>] = &[
    ("pending", |row| Some(row.pending)),
    ("last-seen", |row| Some(row.seen_at)),
    ("last-delivery", |row| row.active_at),
];

/// Everything that decides which rows are fetched.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Query {
    pub(super) view: View,
    /// Narrows the view of groups to those of a stream, or to the consumers of a group.
    pub(super) opened: Option<Subject>,
    /// An index into the columns of the view.
    pub(super) column: usize,
    pub(super) reverse: bool,
    pub(super) pattern: Option<Text>,
}

pub(super) struct ViewState {
    pub(super) query: Query,
    pub(super) cursor: Cursor,
    /// The lists that Esc goes back to, the latest last.
    parents: Vec<(Query, Cursor)>,
    /// The filter, while it is being typed.
    typed: Option<String>,
    pub(super) quits: bool,
}

impl ViewState {
    pub(super) fn new(query: Query) -> Self {
        Self { query, cursor: Cursor::default(), parents: Vec::new(), typed: None, quits: false }
    }

    /// `rows` are those on the screen, or `None` while it still shows an earlier query. `page` is how many fit.
    pub(super) fn press(&mut self, key: KeyEvent, rows: Option<&[Subject]>, page: usize) {
        if key.modifiers.contains(KeyModifiers::CONTROL) {
            self.quits = key.code == KeyCode::Char('c');
            return;
        }
        let page = page.max(1).cast_signed();
        let step = match (&self.typed, key.code) {
            (_, KeyCode::Up) | (None, KeyCode::Char('k')) => -1,
            (_, KeyCode::Down) | (None, KeyCode::Char('j')) => 1,
            (_, KeyCode::PageUp) => -page,
            (_, KeyCode::PageDown) => page,
            (_, KeyCode::Home) => isize::MIN,
            (_, KeyCode::End) => isize::MAX,
            (None, KeyCode::Enter) => return self.open(rows.unwrap_or_default()),
            (None, KeyCode::Esc) if self.query.pattern.is_none() => return self.go_back(),
            (_, code) => return self.change_query(code),
        };
        if let Some(rows) = rows {
            self.cursor.move_by(step, rows);
        }
    }

    fn open(&mut self, rows: &[Subject]) {
        let Some(subject @ (Subject::Stream { .. } | Subject::Group { .. })) = rows.get(self.cursor.index)
        else {
            return;
        };
        // The cursor must find this row again, even if it was never moved.
        self.cursor.move_by(0, rows);
        let parent = replace(&mut self.query, Query::new(View::Groups, Some(subject.clone()), None));
        self.parents.push((parent, take(&mut self.cursor)));
    }

    fn go_back(&mut self) {
        if let Some(parent) = self.parents.pop() {
            (self.query, self.cursor) = parent;
        }
    }

    fn change_query(&mut self, key: KeyCode) {
        let before = self.query.clone();
        let query = &mut self.query;
        match (&mut self.typed, key) {
            (_, KeyCode::Esc) => {
                self.typed = None;
                query.pattern = None;
            }
            (Some(_), KeyCode::Enter) => self.typed = None,
            (Some(typed), KeyCode::Backspace) => drop(typed.pop()),
            (Some(typed), KeyCode::Char(character)) => typed.push(character),
            (None, KeyCode::Char('/')) => self.typed = Some(String::new()),
            (None, KeyCode::Char('g')) => self.show(View::Groups),
            (None, KeyCode::Char('s')) => self.show(View::Streams),
            (None, KeyCode::Char('l')) => self.show(View::Queues),
            (None, KeyCode::Char('c')) => self.show(View::Commands),
            (None, KeyCode::Char('n')) => self.show(View::Nodes),
            (None, KeyCode::Char('o')) => query.column = (query.column + 1) % query.columns().len(),
            (None, KeyCode::Char('r')) => query.reverse = !query.reverse,
            (None, KeyCode::Char('q')) => self.quits = true,
            _ => {}
        }
        if let Some(typed) = &self.typed {
            let pattern = if typed.contains('*') { typed.clone() } else { format!("*{typed}*") };
            self.query.pattern = (!typed.is_empty()).then(|| Text::of(pattern));
        }
        if self.query != before {
            self.cursor = Cursor::default();
        }
    }

    /// The lists of all streams and of all groups share their filter.
    fn show(&mut self, view: View) {
        let outermost = self.parents.first().map_or(&self.query, |(query, _)| query);
        let pattern = outermost.pattern.clone().filter(|_| matches!(view, View::Groups | View::Streams));
        *self = Self::new(Query::new(view, None, pattern));
    }

    /// The last two lines of the screen.
    pub(super) fn help(&self) -> [String; 2] {
        let views = "g groups  s streams  l lists  c commands  n nodes";
        if let Some(typed) = &self.typed {
            return [format!("filter: {}_", Text::of(typed)), "Enter keeps it, Esc clears it".to_owned()];
        }
        let Query { view, opened, column, reverse, pattern } = &self.query;
        let enter = match view {
            View::Streams => "  Enter groups",
            View::Groups if !self.query.lists_consumers() => "  Enter consumers",
            _ => "",
        };
        let escape = match (pattern, opened) {
            (Some(_), _) => "  Esc clear filter",
            (None, Some(_)) => "  Esc back",
            (None, None) => "",
        };
        let column = self.query.columns()[*column];
        let reversed = if *reverse { " (reversed)" } else { "" };
        let filter = pattern.as_ref().map(|pattern| format!(": {pattern}")).unwrap_or_default();
        [
            format!("o sort: {column}{reversed}  r reverse  / filter{filter}{escape}"),
            format!("q quit  ↑↓ move{enter}  {views}"),
        ]
    }
}

impl Query {
    pub(super) fn of(arguments: &TopArguments) -> anyhow::Result<Self> {
        let TopArguments { view, sort, selection, .. } = arguments;
        let mut query =
            Self { reverse: selection.reverse, ..Self::new(*view, None, selection.pattern.clone()) };
        if let Some(name) = sort {
            let unknown = || format!("unknown column `{name}`: use {}", query.columns().join(", "));
            query.column = query.position(name).with_context(unknown)?;
        }
        Ok(query)
    }

    fn new(view: View, opened: Option<Subject>, pattern: Option<Text>) -> Self {
        let query = Self { view, opened, column: 0, reverse: false, pattern };
        Self { column: query.position("wait").or(query.position("rate")).unwrap_or(0), ..query }
    }

    pub(super) fn lists_consumers(&self) -> bool {
        matches!(self.opened, Some(Subject::Group { .. }))
    }

    /// Filters and sorts rows. Equal rows keep their order.
    pub(super) fn arrange<Row>(
        &self,
        mut rows: Vec<Row>,
        orders: &[Order<Row>],
        name: fn(&Row) -> &[u8],
        limit: usize,
    ) -> Vec<Row> {
        rows.retain(|row| self.pattern.iter().all(|pattern| glob_matches(&pattern.0, name(row))));
        let (_, sort_key) = orders[self.column];
        rows.sort_by_key(|row| Reverse(sort_key(row)));
        if self.reverse {
            rows.reverse();
        }
        rows.truncate(limit);
        rows
    }

    fn columns(&self) -> Vec<&'static str> {
        match self.view {
            View::Groups if self.lists_consumers() => CONSUMER_ORDERS.iter().map(|(name, _)| *name).collect(),
            View::Groups => GroupColumn::ALL.iter().map(|column| column.name()).collect(),
            View::Streams => StreamColumn::ALL.iter().map(|column| column.name()).collect(),
            View::Queues => QUEUE_ORDERS.iter().map(|(name, _)| *name).collect(),
            View::Commands => COMMAND_ORDERS.iter().map(|(name, _)| *name).collect(),
            View::Nodes => NODE_ORDERS.iter().map(|(name, _)| *name).collect(),
        }
    }

    fn position(&self, column: &str) -> Option<usize> {
        self.columns().iter().position(|name| name.eq_ignore_ascii_case(column))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stream(name: &str) -> Subject {
        Subject::Stream { db: 0, stream: Text::of(name) }
    }

    fn group(name: &str) -> Subject {
        Subject::Group { db: 0, stream: Text::of("s"), group: Text::of(name) }
    }

    /// Presses keys on lists that all have the rows a, b and c.
    fn after(keys: &str) -> ViewState {
        let mut state = ViewState::new(Query::new(View::Groups, None, None));
        for key in keys.chars() {
            let rows = ["a", "b", "c"].map(match state.query.view {
                View::Streams => stream,
                View::Groups if !state.query.lists_consumers() => group,
                _ => |name: &str| Subject::Other(Text::of(name)),
            });
            let code = match key {
                '\n' => KeyCode::Enter,
                '\x08' => KeyCode::Backspace,
                '\x1b' => KeyCode::Esc,
                '↓' => KeyCode::Down,
                '⇟' => KeyCode::PageDown,
                key => KeyCode::Char(key),
            };
            state.press(code.into(), Some(&rows), 2);
        }
        assert!(!state.quits, "{keys:?}");
        state
    }

    #[test]
    fn keys_choose_view_order_and_filter() {
        for (keys, view, help) in [
            ("", View::Groups, "sort: wait  r reverse  / filter"),
            ("os", View::Streams, "sort: rate  r reverse  / filter"),
            ("nooooor", View::Nodes, "sort: uptime (reversed)  r reverse  / filter"),
            ("/sqx\x08\ns", View::Streams, "/ filter: *sq*  Esc clear filter"),
            ("/j*\n", View::Groups, "/ filter: j*  Esc clear filter"),
            ("c/a\n\x1b", View::Commands, "sort: rate  r reverse  / filter"),
            ("\no", View::Groups, "sort: last-seen  r reverse  / filter  Esc back"),
            ("so/a\n\n\x1b", View::Streams, "sort: last-added  r reverse  / filter: *a*  Esc clear filter"),
            ("/a\n\n/b\ns", View::Streams, "/ filter: *a*  Esc clear filter"),
        ] {
            let state = after(keys);
            assert_eq!(state.query.view, view, "{keys:?}");
            assert!(state.help()[0].ends_with(help), "{keys:?}: {:?}", state.help());
        }
    }

    #[test]
    fn enter_opens_the_row_under_the_cursor_and_escape_returns_to_it() {
        for (keys, view, opened, index) in [
            ("s↓\n", View::Groups, Some(stream("b")), 0),
            ("s↓\n⇟\n", View::Groups, Some(group("c")), 0),
            ("s↓\n⇟\n\n\x1b", View::Groups, Some(stream("b")), 2),
            ("s↓\n⇟\n\x1b\x1b", View::Streams, None, 1),
            ("jjjk\n/x\n\x1b", View::Groups, Some(group("b")), 0),
            ("s\ng\x1b", View::Groups, None, 0),
            ("nj\n", View::Nodes, None, 1),
            ("jr", View::Groups, None, 0),
        ] {
            let ViewState { query, cursor, .. } = after(keys);
            assert_eq!((query.view, query.opened, cursor.index), (view, opened, index), "{keys:?}");
        }
    }
}
