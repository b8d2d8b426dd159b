//! The view, sort order and filter of `top`, and the keys that change them.

use std::cmp::Reverse;

use anyhow::Context;
use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use rivermark_inspect::{Column, GroupColumn, StreamColumn, Text};
use rivermark_types::glob::glob_matches;

use super::cluster::NodeRow;
use super::commands::CommandRow;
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

pub(super) struct ViewState {
    pub(super) view: View,
    /// An index into the columns of the view.
    pub(super) column: usize,
    pub(super) reverse: bool,
    pub(super) pattern: Option<Text>,
    /// The filter, while it is being typed.
    typed: Option<String>,
    pub(super) quits: bool,
}

impl ViewState {
    pub(super) fn of(arguments: &TopArguments) -> anyhow::Result<Self> {
        let TopArguments { view, sort, selection, .. } = arguments;
        let mut choice = Self { reverse: selection.reverse, ..Self::new(*view, selection.pattern.clone()) };
        if let Some(name) = sort {
            let unknown = || format!("unknown column `{name}`: use {}", columns(*view).join(", "));
            choice.column = position(*view, name).with_context(unknown)?;
        }
        Ok(choice)
    }

    fn new(view: View, pattern: Option<Text>) -> Self {
        let column = position(view, "wait").or(position(view, "rate")).unwrap_or(0);
        Self { view, column, reverse: false, pattern, typed: None, quits: false }
    }

    pub(super) fn press(&mut self, key: KeyEvent) {
        if key.modifiers.contains(KeyModifiers::CONTROL) {
            self.quits = key.code == KeyCode::Char('c');
            return;
        }
        match (&mut self.typed, key.code) {
            (_, KeyCode::Esc) => (self.typed, self.pattern) = (None, None),
            (Some(_), KeyCode::Enter) => self.typed = None,
            (Some(typed), KeyCode::Backspace) => drop(typed.pop()),
            (Some(typed), KeyCode::Char(character)) => typed.push(character),
            (None, KeyCode::Char('/')) => self.typed = Some(String::new()),
            (None, KeyCode::Char('g')) => *self = Self::new(View::Groups, self.pattern.take()),
            (None, KeyCode::Char('s')) => *self = Self::new(View::Streams, self.pattern.take()),
            (None, KeyCode::Char('c')) => *self = Self::new(View::Commands, None),
            (None, KeyCode::Char('n')) => *self = Self::new(View::Nodes, None),
            (None, KeyCode::Char('o')) => self.column = (self.column + 1) % columns(self.view).len(),
            (None, KeyCode::Char('r')) => self.reverse = !self.reverse,
            (None, KeyCode::Char('q')) => self.quits = true,
            _ => {}
        }
        if let Some(typed) = &self.typed {
            let pattern = if typed.contains('*') { typed.clone() } else { format!("*{typed}*") };
            self.pattern = (!typed.is_empty()).then(|| Text::of(pattern));
        }
    }

    /// The last line of the screen.
    pub(super) fn help(&self) -> String {
        if let Some(typed) = &self.typed {
            return format!("filter: {}_   Enter keeps it, Esc clears it", Text::of(typed));
        }
        let (column, reversed) =
            (columns(self.view)[self.column], if self.reverse { " (reversed)" } else { "" });
        let filter = self.pattern.as_ref().map(|pattern| format!(": {pattern}")).unwrap_or_default();
        format!(
            "q quit  g groups  s streams  c commands  n nodes  o sort: {column}{reversed}  / filter{filter}"
        )
    }

    /// Filters and sorts rows. Equal rows keep their order.
    pub(super) fn arrange<Row>(
        &self,
        mut rows: Vec<Row>,
        orders: &[Order<Row>],
        name: fn(&Row) -> &str,
        limit: usize,
    ) -> Vec<Row> {
        rows.retain(|row| self.pattern.iter().all(|pattern| glob_matches(&pattern.0, name(row).as_bytes())));
        let (_, sort_key) = orders[self.column];
        rows.sort_by_key(|row| Reverse(sort_key(row)));
        if self.reverse {
            rows.reverse();
        }
        rows.truncate(limit);
        rows
    }
}

fn columns(view: View) -> Vec<&'static str> {
    match view {
        View::Groups => GroupColumn::ALL.iter().map(|column| column.name()).collect(),
        View::Streams => StreamColumn::ALL.iter().map(|column| column.name()).collect(),
        View::Commands => COMMAND_ORDERS.iter().map(|(name, _)| *name).collect(),
        View::Nodes => NODE_ORDERS.iter().map(|(name, _)| *name).collect(),
    }
}

fn position(view: View, column: &str) -> Option<usize> {
    columns(view).iter().position(|name| name.eq_ignore_ascii_case(column))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_choose_view_order_and_filter() {
        for (keys, view, help) in [
            ("", View::Groups, "sort: wait  / filter"),
            ("os", View::Streams, "sort: rate  / filter"),
            ("nooooor", View::Nodes, "sort: uptime (reversed)  / filter"),
            ("/sqx\x08\ns", View::Streams, "/ filter: *sq*"),
            ("/a*\n", View::Groups, "/ filter: a*"),
            ("c/a\n\x1b", View::Commands, "sort: rate  / filter"),
        ] {
            let mut choice = ViewState::new(View::Groups, None);
            for key in keys.chars() {
                choice.press(KeyEvent::from(match key {
                    '\n' => KeyCode::Enter,
                    '\x08' => KeyCode::Backspace,
                    '\x1b' => KeyCode::Esc,
                    key => KeyCode::Char(key),
                }));
            }
            assert_eq!((choice.view, choice.quits), (view, false), "{keys:?}");
            assert!(choice.help().ends_with(help), "{keys:?}: {}", choice.help());
        }
    }
}
