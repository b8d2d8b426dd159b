//! The consumers that a connection has read for. If its client closes it, their leases may end early (CLOSEWAIT).

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use rivermark_commands::command::ConsumerRef;
use rivermark_types::limits::CONNECTION_CONSUMERS_MAX;
use rivermark_types::{ConnectionId, ConsumerName, GroupName, StreamKey};

#[derive(Debug)]
pub struct Consumers {
    /// Identifies the connection in the whole cluster, also after restarts.
    pub number: u64,
    /// Nested, so that a lookup needs no copy of the names.
    streams: BTreeMap<GroupName, BTreeMap<ConsumerName, BTreeSet<StreamKey>>>,
    count: usize,
}

impl Consumers {
    /// `seed` differs between all starts of all nodes.
    pub fn new(seed: u64, connection: ConnectionId) -> Self {
        let mut hasher = DefaultHasher::new();
        (seed, connection).hash(&mut hasher);
        Self { number: hasher.finish(), streams: BTreeMap::new(), count: 0 }
    }

    /// Beyond the limit, nothing is recorded, and those leases run to their end.
    pub fn record(&mut self, key: &StreamKey, group: &GroupName, consumer: &ConsumerName) {
        let known = self.streams.get(group).and_then(|consumers| consumers.get(consumer));
        if !known.is_some_and(|keys| keys.contains(key)) && self.count < CONNECTION_CONSUMERS_MAX {
            self.streams
                .entry(group.detached())
                .or_default()
                .entry(consumer.detached())
                .or_default()
                .insert(key.detached());
            self.count += 1;
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = ConsumerRef> {
        self.streams.iter().flat_map(|(group, consumers)| {
            consumers.iter().flat_map(move |(consumer, keys)| {
                keys.iter().map(move |key| ConsumerRef {
                    key: key.clone(),
                    group: group.clone(),
                    consumer: consumer.clone(),
                })
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use rivermark_types::DatabaseIndex;

    use super::*;

    #[test]
    fn consumers_are_recorded_once_and_up_to_the_limit() {
        let mut consumers = Consumers::new(1 << 40, ConnectionId::new(1));
        let key = StreamKey::new(DatabaseIndex::default(), "s".into());
        let group = GroupName::new("g".into());
        for number in 0..=CONNECTION_CONSUMERS_MAX {
            let consumer = ConsumerName::new(number.to_string().into());
            for _ in 0..2 {
                consumers.record(&key, &group, &consumer);
            }
        }
        assert_eq!(consumers.iter().count(), CONNECTION_CONSUMERS_MAX);
        assert_ne!(consumers.number, Consumers::new(2 << 40, ConnectionId::new(1)).number);
    }
}
