//! Read-only views of the lists that may be queues.

use std::collections::BTreeSet;

use rivermark_commands::outcome::KeyType;
use rivermark_commands::value::ValueType;
use rivermark_types::{StreamKey, UnixMillis};

use crate::keyspace::list_flows::{FOLLOWED_LISTS_MAX, ListFlow};
use crate::machine::Machine;

pub struct ListView {
    pub key: StreamKey,
    /// 0 if the key does not exist.
    pub length: u64,
    pub flow: Option<ListFlow>,
}

/// Of all lists of a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListTotals {
    pub items: u64,
    /// Since this replica was loaded.
    pub added: u64,
    pub removed: u64,
    /// Whether there are more long lists than [`Machine::list_views`] returns.
    pub has_more: bool,
}

impl Machine {
    /// The lists from which clients pop, the longest ones, and `others` if this shard owns them. The cost does not depend on the
    /// number of keys.
    pub fn list_views<'a>(
        &'a self,
        others: impl Iterator<Item = &'a StreamKey>,
        now: UnixMillis,
    ) -> Vec<ListView> {
        let flows = &self.keyspace.list_flows.by_key;
        let longest = self.keyspace.values().long_lists().take(FOLLOWED_LISTS_MAX);
        let keys: BTreeSet<&StreamKey> =
            flows.iter().map(|(key, _)| key).chain(longest).chain(others).collect();
        let view = |key: &StreamKey| {
            let length = match self.key_view(key, now) {
                Some(view) if view.key_type() == KeyType::Value(ValueType::List) => view.length(),
                Some(_) => return None,
                None => 0,
            };
            Some(ListView { key: key.clone(), length, flow: flows.get(key).copied() })
        };
        keys.into_iter().filter(|key| self.bounds.own([*key].into_iter())).filter_map(view).collect()
    }

    pub fn list_totals(&self) -> ListTotals {
        let values = self.keyspace.values();
        ListTotals {
            items: values.list_items() as u64,
            added: self.keyspace.list_flows.added,
            removed: self.keyspace.list_flows.removed,
            has_more: values.long_lists().len() > FOLLOWED_LISTS_MAX,
        }
    }
}
