//! Completes the rows of groups with the dead letters that they have now, which the shards of other streams hold.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use rivermark_inspect::{CountRequest, DeadLetterCount, GroupRow};
use rivermark_types::{ShardId, Slot};
use tokio::time::{Instant, timeout};

use super::ClusterQuery;
use crate::inspect::messages::ShardRequest;

/// After this, a long stream leaves a partial count, from which the next request goes on.
const COUNTING_TIME: Duration = Duration::from_secs(1);
/// A shard that does not respond must not fail a scrape.
const TIMEOUT: Duration = Duration::from_secs(3);
const REQUESTS_AT_ONCE: usize = 256;

/// The dead letters of one row in one stream.
struct Part {
    row: usize,
    request: CountRequest,
    count: Option<DeadLetterCount>,
}

impl ClusterQuery {
    pub async fn count_dead_letters(&self, rows: &mut [GroupRow]) {
        let topology = self.responder.cluster.topology();
        let mut by_shard: BTreeMap<Option<ShardId>, Vec<Part>> = BTreeMap::new();
        for (row, GroupRow { db, stream, group, dead_letters, .. }) in rows.iter_mut().enumerate() {
            let Some(letters) = dead_letters else { continue };
            let origins = std::mem::take(&mut letters.origins);
            letters.stored = Some(DeadLetterCount::default());
            for dead_letter in origins.streams() {
                let parts = by_shard.entry(topology.shard_of(Slot::of(&dead_letter.0))).or_default();
                let (stream, group, origins) = (stream.clone(), group.clone(), origins.clone());
                parts.push(Part {
                    row,
                    request: CountRequest { dead_letter, db: *db, stream, group, origins },
                    count: None,
                });
            }
        }
        let asked = by_shard.iter_mut().filter_map(|(shard, parts)| {
            shard.map(|shard| self.count_in(shard, topology.slot_epoch(shard), parts))
        });
        let _ = timeout(TIMEOUT, join_all(asked.collect::<Vec<_>>())).await;
        for Part { row, count, .. } in by_shard.into_values().flatten() {
            let stored = &mut rows[row].dead_letters.get_or_insert_default().stored;
            *stored = stored.zip(count).map(|(sum, count)| sum.and(count));
        }
    }

    async fn count_in(&self, shard: ShardId, slot_epoch: u64, parts: &mut [Part]) {
        let deadline = Instant::now() + COUNTING_TIME;
        for parts in parts.chunks_mut(REQUESTS_AT_ONCE) {
            loop {
                let topic =
                    ShardRequest::CountDeadLetters(parts.iter().map(|part| part.request.clone()).collect());
                let response = self.ask_shard::<Vec<Option<DeadLetterCount>>>(shard, slot_epoch, topic).await;
                let (Ok(counts), None) = (response.result, response.gap) else { return };
                parts.iter_mut().zip(&counts).for_each(|(part, count)| part.count = *count);
                if !counts.iter().flatten().any(|count| count.is_partial) || Instant::now() >= deadline {
                    break;
                }
            }
        }
    }
}
