//! What `restore --merge --join` must know about a live list: at which end its workers are, and which items it has.

use std::collections::HashMap;

use rivermark_commands::Query;
use rivermark_commands::value::End;
use rivermark_types::StreamKey;

use crate::remote::RemoteCluster;

/// The workers of Celery, Sidekiq and BullMQ take jobs there.
const USUAL_END: End = End::Back;

/// Returns for each list the end at which old jobs are taken first.
pub(super) async fn worker_ends(
    remote: &RemoteCluster,
    lists: impl Iterator<Item = &StreamKey>,
) -> anyhow::Result<Vec<End>> {
    let queries: Vec<Query> = lists.cloned().map(Query::ListEnd).collect();
    if queries.is_empty() {
        return Ok(Vec::new());
    }
    let ends: Vec<Option<End>> = remote.inspect_lists(&queries).await?;
    Ok(ends.into_iter().map(|end| end.unwrap_or(USUAL_END)).collect())
}

/// How often a list has each item, by its hash.
#[derive(Default)]
pub(super) struct LiveItems(HashMap<u64, u32>);

impl LiveItems {
    /// A pop at the end where reading begins moves items into the part that has been read. So the list is read from both ends.
    pub async fn read(remote: &RemoteCluster, key: &StreamKey) -> anyhow::Result<Self> {
        let mut items = Self::read_from(remote, key, End::Front).await?;
        for (hash, count) in Self::read_from(remote, key, End::Back).await?.0 {
            let known = items.0.entry(hash).or_default();
            *known = count.max(*known);
        }
        Ok(items)
    }

    async fn read_from(remote: &RemoteCluster, key: &StreamKey, from: End) -> anyhow::Result<Self> {
        let mut items = Self::default();
        let mut skipped = 0;
        loop {
            let query = Query::ListHashes { key: key.clone(), from, skipped };
            let hashes = remote.inspect_lists::<Vec<u64>>(&[query]).await?.concat();
            if hashes.is_empty() {
                return Ok(items);
            }
            skipped += hashes.len() as u64;
            for hash in hashes {
                *items.0.entry(hash).or_default() += 1;
            }
        }
    }

    /// Whether the list has the item. Each live item stands for only one saved item.
    pub fn take(&mut self, hash: u64) -> bool {
        let Some(count) = self.0.get_mut(&hash).filter(|count| **count > 0) else { return false };
        *count -= 1;
        true
    }
}
