//! Read-only views of the keys that may be queues. No cost here depends on the number of keys.

use std::collections::BTreeMap;

use rivermark_commands::outcome::KeyType;
use rivermark_commands::value::ValueType;
use rivermark_types::{StreamKey, UnixMillis};

use super::libraries::Declaration;
use crate::keyspace::flows::{FOLLOWED_KEYS_MAX, Flow};
use crate::machine::Machine;

/// A list or a sorted set.
#[derive(Clone)]
pub struct FollowedKey {
    pub key: StreamKey,
    pub kind: ValueType,
    /// 0 if the key does not exist.
    pub length: u64,
    pub has_deadline: bool,
    pub flow: Option<Flow>,
}

/// Of all lists of a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListTotals {
    pub items: u64,
    /// Since this replica was loaded.
    pub added: u64,
    pub removed: u64,
    /// Whether there are more long lists than [`Machine::followed_keys`] returns.
    pub has_more: bool,
}

impl Machine {
    /// The keys from which clients pop, the longest lists, and `others`, as far as this shard owns them. In key order.
    pub fn followed_keys<'a>(
        &'a self,
        others: impl Iterator<Item = (&'a StreamKey, ValueType)>,
        now: UnixMillis,
    ) -> Vec<FollowedKey> {
        let longest = self.keyspace.values().long_lists().take(FOLLOWED_KEYS_MAX);
        let unfollowed =
            others.chain(longest.map(|key| (key, ValueType::List))).map(|(key, kind)| (key, (kind, None)));
        let flows = self.keyspace.flows.by_key.iter().map(|(key, flow)| (key, (flow.kind, Some(*flow))));
        let keys: BTreeMap<_, _> = unfollowed.chain(flows).collect();
        keys.into_iter().filter_map(|(key, (kind, flow))| self.with_flow(key, kind, flow, now)).collect()
    }

    /// `None` if the key has another type or belongs to another shard.
    pub fn followed_key(&self, key: &StreamKey, kind: ValueType, now: UnixMillis) -> Option<FollowedKey> {
        self.with_flow(key, kind, self.keyspace.flows.by_key.get(key).copied(), now)
    }

    fn with_flow(
        &self,
        key: &StreamKey,
        kind: ValueType,
        flow: Option<Flow>,
        now: UnixMillis,
    ) -> Option<FollowedKey> {
        if !self.owns(key) {
            return None;
        }
        let view = self.key_view(key, now);
        if view.is_some_and(|view| view.key_type() != KeyType::Value(kind)) {
            return None;
        }
        Some(FollowedKey {
            key: key.clone(),
            kind,
            length: view.map_or(0, |view| view.length()),
            has_deadline: view.is_some_and(|view| view.deadline().is_some()),
            flow,
        })
    }

    /// The keys whose names and types suggest this kind of declaration.
    pub fn declaring_keys(&self, declaration: Declaration) -> impl Iterator<Item = (StreamKey, ValueType)> {
        self.keyspace.values().declaring(declaration)
    }

    /// A standby has no workers.
    pub fn is_on_standby(&self) -> bool {
        self.queues.holds_point
    }

    pub fn list_totals(&self) -> ListTotals {
        let values = self.keyspace.values();
        ListTotals {
            items: values.list_items() as u64,
            added: self.keyspace.flows.added_to_lists,
            removed: self.keyspace.flows.removed_from_lists,
            has_more: values.long_lists().len() > FOLLOWED_KEYS_MAX,
        }
    }
}
