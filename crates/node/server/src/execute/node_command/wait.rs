//! WAIT and WAITAOF. A follower confirms only what is on its disk, so the two count the same.

use std::time::Duration;

use futures_util::future::join_all;
use rivermark_cluster::Shard;
use rivermark_commands::{Outcome, Query};
use rivermark_protocol::commands::parsed::{Block, WaitReplicas};
use tokio::time::timeout;

use crate::clients::Client;
use crate::cluster::shards::Shards;

/// Every acknowledged write is safe already, so a program must not hang for want of one more replica.
const WAIT_MS_MAX: u64 = 1000;

/// How many replicas besides the leader have all of the client's writes, in the shard where they are fewest.
pub(super) async fn followers(shards: &Shards, client: &Client, wait: WaitReplicas) -> i64 {
    let topology = shards.topology();
    let mut written: Vec<_> =
        topology.slot_owners().filter(|shard| client.written.may_have(shard.id)).collect();
    if written.is_empty() {
        written.extend(topology.slot_owners());
    }
    let counts = join_all(written.into_iter().map(|shard| followers_of(shards, shard, &wait))).await;
    counts.into_iter().min().unwrap_or(0)
}

async fn followers_of(shards: &Shards, shard: &Shard, wait: &WaitReplicas) -> i64 {
    let in_quorum = (shard.replicas.len() / 2) as i64;
    let limit_ms = match wait.block {
        Block::Ms(ms) => ms.min(WAIT_MS_MAX),
        Block::Forever => WAIT_MS_MAX,
    };
    if wait.replicas <= in_quorum.unsigned_abs() || limit_ms == 0 {
        return in_quorum;
    }
    // The rest of the time is for the way to the leader and back.
    let query = Query::Followers { wanted: wait.replicas, timeout_ms: limit_ms * 9 / 10 };
    match timeout(Duration::from_millis(limit_ms), shards.clients.query(shard.id, [query])).await {
        Ok(Ok(outcomes)) if let [Outcome::Integer(count)] = outcomes[..] => count.max(in_quorum),
        _ => in_quorum,
    }
}
