//! The queues of the blocked readers of a shard. Each key has one for readers of entries, and one for the
//! readers of each group and for the pops of each type.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_commands::Effect;
use rivermark_types::{DatabaseIndex, EntryId, StreamKey, UnixMillis};

use super::group_queue::{Grant, GroupQueue};
use crate::endpoint::{QueueName, WaitCondition, WaiterId};

/// A key or a group is only here while a reader waits for it or holds a grant.
#[derive(Debug, Default)]
pub(super) struct Queues {
    by_key: BTreeMap<StreamKey, KeyQueues>,
    /// The `recheck_at` of every group queue.
    rechecks: BTreeSet<(UnixMillis, StreamKey, QueueName)>,
}

/// The readers of one key, in order.
#[derive(Debug, Default)]
struct KeyQueues {
    entries: BTreeMap<WaiterId, EntryId>,
    groups: BTreeMap<QueueName, GroupQueue>,
}

impl Queues {
    /// Queues a reader for everything that its condition names.
    pub fn insert(&mut self, id: WaiterId, condition: &WaitCondition) {
        match condition {
            WaitCondition::Entries(streams) => {
                for (key, after) in streams {
                    let queue = &mut self.by_key.entry(key.clone()).or_default().entries;
                    // If a stream is named twice, the lower id counts.
                    let waits_after = queue.entry(id).or_insert(*after);
                    *waits_after = (*waits_after).min(*after);
                }
            }
            WaitCondition::Group(wait) => {
                for key in &wait.keys {
                    self.group_mut(key, &QueueName::Group(wait.group.clone())).insert(id, wait);
                }
            }
            WaitCondition::Pop(wait, since) => {
                for key in &wait.keys {
                    self.group_mut(key, &QueueName::Elements(wait.kind)).insert_pop(id, *since, wait);
                }
            }
        }
    }

    /// Removes a reader from all queues. Its grants remain.
    pub fn remove(&mut self, id: WaiterId, condition: &WaitCondition) {
        match condition {
            WaitCondition::Entries(streams) => {
                for (key, _) in streams {
                    if let Some(queues) = self.by_key.get_mut(key) {
                        queues.entries.remove(&id);
                    }
                    self.remove_if_empty(key);
                }
            }
            WaitCondition::Group(wait) => {
                self.leave(&wait.keys, &QueueName::Group(wait.group.clone()), |queue| {
                    queue.remove(id, wait.claim_min_idle_ms)
                })
            }
            WaitCondition::Pop(wait, since) => {
                self.leave(&wait.keys, &QueueName::Elements(wait.kind), |queue| queue.remove_pop(id, *since))
            }
        }
    }

    /// Reserves entries of a group for a reader.
    pub fn hold(&mut self, id: WaiterId, key: &StreamKey, group: &QueueName, grant: Grant) {
        self.group_mut(key, group).hold(id, grant);
    }

    /// Releases the entries that were reserved for a reader.
    pub fn release(&mut self, id: WaiterId, key: &StreamKey, group: &QueueName) {
        if self.group(key, group).is_some() {
            self.group_mut(key, group).release(id);
        }
        self.remove_if_empty(key);
    }

    /// Whether a reader waits for the key.
    pub fn contains(&self, key: &StreamKey) -> bool {
        self.by_key.contains_key(key)
    }

    pub fn keys(&self) -> impl Iterator<Item = &StreamKey> {
        self.by_key.keys()
    }

    pub fn group(&self, key: &StreamKey, group: &QueueName) -> Option<&GroupQueue> {
        self.by_key.get(key)?.groups.get(group)
    }

    pub fn has_groups(&self, key: &StreamKey) -> bool {
        self.by_key.get(key).is_some_and(|queues| !queues.groups.is_empty())
    }

    /// The queues of the key's groups and pops that have readers.
    pub fn queues_of(&self, key: &StreamKey) -> Vec<QueueName> {
        self.by_key.get(key).map(|queues| queues.groups.keys().cloned().collect()).unwrap_or_default()
    }

    pub fn groups_removed_by(&self, effect: &Effect) -> Vec<(StreamKey, QueueName)> {
        let all_of = |key: &StreamKey| {
            self.queues_of(key)
                .into_iter()
                .filter(is_group)
                .map(|group| (key.clone(), group))
                .collect::<Vec<_>>()
        };
        match effect {
            Effect::GroupRemoved(key, group) => vec![(key.clone(), QueueName::Group(group.clone()))],
            Effect::KeyRemoved(key) => all_of(key),
            Effect::Flushed(database) => self
                .keys()
                .filter(|key| database.is_none_or(|it| key.database() == it))
                .flat_map(all_of)
                .collect(),
            _ => Vec::new(),
        }
    }

    /// The readers that wait for entries of the key after an id for which `is_available` holds.
    pub fn readers_of_entries(
        &self,
        key: &StreamKey,
        is_available: impl Fn(EntryId) -> bool,
    ) -> Vec<WaiterId> {
        let readers = self.by_key.get(key).into_iter().flat_map(|queues| &queues.entries);
        readers.filter(|(_, after)| is_available(**after)).map(|(id, _)| *id).collect()
    }

    /// Schedules the next recheck of a group's queue, at the earliest time that `recheck_at` returns for a waiting CLAIM.
    pub fn schedule(
        &mut self,
        key: &StreamKey,
        group: &QueueName,
        recheck_at: impl Fn(u64) -> Option<UnixMillis>,
    ) {
        let Some(queue) = self.by_key.get_mut(key).and_then(|queues| queues.groups.get_mut(group)) else {
            return;
        };
        let recheck_at = queue.claims().filter_map(recheck_at).min();
        let before = std::mem::replace(&mut queue.recheck_at, recheck_at);
        if before == recheck_at {
            return;
        }
        if let Some(before) = before {
            self.rechecks.remove(&(before, key.clone(), group.clone()));
        }
        if let Some(recheck_at) = recheck_at {
            self.rechecks.insert((recheck_at, key.clone(), group.clone()));
        }
    }

    /// The queues that are due for a recheck at `now`.
    pub fn due(&self, now: UnixMillis) -> Vec<(StreamKey, QueueName)> {
        let due = self.rechecks.iter().take_while(|(at, ..)| *at <= now);
        due.map(|(_, key, group)| (key.clone(), group.clone())).collect()
    }

    pub fn next_recheck(&self) -> Option<UnixMillis> {
        self.rechecks.first().map(|(at, ..)| *at)
    }

    /// The number of keys with readers, and how many of them have readers of a group.
    pub fn count(&self, database: Option<DatabaseIndex>) -> (u64, u64) {
        let of_database = |key: &StreamKey| database.is_none_or(|database| key.database() == database);
        let keys = self.by_key.iter().filter(|(key, _)| of_database(key));
        keys.fold((0, 0), |(all, groups), (_, queues)| {
            (all + 1, groups + u64::from(queues.groups.keys().any(is_group)))
        })
    }

    fn leave(&mut self, keys: &[StreamKey], name: &QueueName, remove: impl Fn(&mut GroupQueue)) {
        for key in keys {
            if self.group(key, name).is_some() {
                remove(self.group_mut(key, name));
            }
            self.remove_if_empty(key);
        }
    }

    fn group_mut(&mut self, key: &StreamKey, group: &QueueName) -> &mut GroupQueue {
        self.by_key.entry(key.clone()).or_default().groups.entry(group.clone()).or_default()
    }

    fn remove_if_empty(&mut self, key: &StreamKey) {
        let Self { by_key, rechecks } = self;
        let Some(of_key) = by_key.get_mut(key) else { return };
        of_key.groups.retain(|group, queue| {
            if let Some(recheck_at) = queue.recheck_at.filter(|_| queue.is_empty()) {
                rechecks.remove(&(recheck_at, key.clone(), group.clone()));
            }
            !queue.is_empty()
        });
        if of_key.groups.is_empty() && of_key.entries.is_empty() {
            by_key.remove(key);
        }
    }
}

fn is_group(name: &QueueName) -> bool {
    matches!(name, QueueName::Group(_))
}
