//! The number of subscribers in the whole cluster, for PUBLISH in a script, which cannot wait for other nodes.
//!
//! Each node or router with subscribers sends its counts from `announce.rs`.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use parking_lot::RwLock;
use rivermark_protocol::commands::parsed::{Publish, Topic};
use rivermark_wire::peer::{SubscriberCounts, TopicCount};
use tonic::Status;

use super::subscribers::receivers_in;

/// How much a node keeps of the names of one other node or router: about 300,000 short ones.
const TABLE_BYTES_MAX: usize = 32 << 20;
/// What a name counts besides its text.
const OVERHEAD_BYTES: usize = 80;

/// The counts of the other nodes and routers, by a number for each call.
#[derive(Debug, Default)]
pub(super) struct RemoteCounts(RwLock<BTreeMap<u64, Table>>);

#[derive(Debug, Default)]
struct Table {
    by_topic: [BTreeMap<Bytes, u64>; Topic::ALL.len()],
    bytes: usize,
    /// Set once a name has not fitted. Every message then counts a receiver, because scripts stop publishing at 0.
    is_incomplete: bool,
}

impl RemoteCounts {
    pub fn receivers(&self, message: &Publish) -> u64 {
        let of_table = |table: &Table| {
            receivers_in(&table.by_topic, message, |count| *count).max(table.is_incomplete.into())
        };
        self.0.read().values().map(of_table).sum()
    }

    /// Keeps the counts of a call until it ends.
    pub async fn serve(&self, mut messages: impl Stream<Item = Result<SubscriberCounts, Status>> + Unpin) {
        let number = {
            let mut tables = self.0.write();
            let number = tables.last_key_value().map_or(0, |(last, _)| last + 1);
            tables.insert(number, Table::default());
            number
        };
        while let Some(Ok(SubscriberCounts { changed, .. })) = messages.next().await {
            let mut tables = self.0.write();
            let table = tables.entry(number).or_default();
            for count in &changed {
                table.set(count);
            }
        }
        self.0.write().remove(&number);
    }
}

impl Table {
    fn set(&mut self, TopicCount { topic, name, subscribers }: &TopicCount) {
        let Some(by_name) = self.by_topic.get_mut(*topic as usize) else { return };
        let bytes = OVERHEAD_BYTES + name.len();
        if by_name.remove(name).is_some() {
            self.bytes -= bytes;
        }
        if *subscribers == 0 {
            return;
        }
        if self.bytes + bytes > TABLE_BYTES_MAX {
            self.is_incomplete = true;
            return;
        }
        self.bytes += bytes;
        by_name.insert(Bytes::copy_from_slice(name), *subscribers);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_counts_channels_and_patterns_and_never_none_once_it_has_dropped_a_name() {
        let counts = RemoteCounts::default();
        let set = |topic: Topic, name: &[u8], subscribers| {
            let count = TopicCount { topic: topic as u32, name: name.to_vec().into(), subscribers };
            counts.0.write().entry(0).or_default().set(&count);
        };
        let receivers = |channel: &'static str| {
            counts.receivers(&Publish { is_for_shard: false, channel: channel.into(), payload: Bytes::new() })
        };
        set(Topic::Channel, b"news", 2);
        set(Topic::Pattern, b"n*", 1);
        set(Topic::ShardChannel, b"news", 9);
        assert_eq!(["news", "n", "other"].map(receivers), [3, 1, 0]);
        set(Topic::Channel, b"news", 0);
        assert_eq!(["news", "other"].map(receivers), [1, 0]);
        set(Topic::Channel, &vec![b'x'; TABLE_BYTES_MAX], 1);
        assert_eq!(receivers("other"), 1);
    }
}
