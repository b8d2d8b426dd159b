//! The source's keys, classified by whether they are copied, and why not.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::Key;
use crate::progress::counted;
use crate::values::contents::{Kind, QUEUE_KINDS};

#[derive(Clone, Default)]
pub(crate) struct Inventory {
    /// The selected streams.
    pub streams: BTreeSet<Key>,
    /// The selected values, if they are copied.
    pub values: BTreeSet<Key>,
    /// For each other type, the number of keys and an example.
    other_types: BTreeMap<String, (u64, Key)>,
    /// Databases with keys that are not selected.
    pub other_databases: BTreeSet<u32>,
    /// Streams in an RDB file whose TTL has expired.
    pub expired: Vec<Key>,
    /// The selected lists and sorted sets, if they are not copied.
    pub queues: BTreeSet<Key>,
    /// With `--prune`: the lists and sorted sets that no pattern names.
    pub unselected_queues: BTreeSet<Key>,
    /// With `--prune`: whether a pattern selects nothing.
    pub has_idle_pattern: bool,
}

impl Inventory {
    pub fn add_other(&mut self, key: Key, kind: &str) {
        if QUEUE_KINDS.iter().any(|it| it.name() == kind) {
            self.queues.insert(key.clone());
        }
        match self.other_types.get_mut(kind) {
            Some((count, _)) => *count += 1,
            None => drop(self.other_types.insert(kind.to_owned(), (1, key))),
        }
    }

    pub fn left_behind(&self) -> Vec<String> {
        let types = self.other_types.iter().map(|(kind, (count, example))| {
            format!("{} of type {}, such as {example}", counted(*count, "key"), kind.escape_debug())
        });
        let of_values =
            self.other_types.iter().filter(|(kind, _)| Kind::from_name(kind.as_bytes()).is_some());
        let values = Some(of_values.map(|(_, (count, _))| count).sum()).filter(|count| *count > 0);
        let values = values
            .map(|count| format!("that includes {}. To copy values, add --values", counted(count, "value")));
        let databases = self
            .other_databases
            .iter()
            .map(|database| format!("database {database}, which was not selected"));
        let expired = self.expired.first().map(|example| {
            format!(
                "{} whose TTL has expired, such as {example}",
                counted(self.expired.len() as u64, "stream")
            )
        });
        types.chain(values).chain(databases).chain(expired).collect()
    }
}
