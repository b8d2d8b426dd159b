//! Sends the messages in the logs of the shards that this node leads: those of each shard in order, one chunk at a time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rivermark_raft::Replica;
use rivermark_raft::mutants::{self, Mutant};
use rivermark_shards::messages::Chunk;
use rivermark_types::ShardId;
use rivermark_wire::peer::PubSubRequest;

use super::local::{publication, wire_position};
use super::node::NodePart;

const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Never returns.
pub(super) async fn send_all(node: &NodePart) {
    let raft = &node.local.cluster.raft;
    let mut leaders = raft.leaders();
    let mut busy = BTreeSet::new();
    let mut senders = FuturesUnordered::new();
    loop {
        for replica in raft.replicas() {
            if !busy.contains(&replica.shard()) && node.logged.has_chunk(&replica) {
                busy.insert(replica.shard());
                senders.push(send(node, replica));
            }
        }
        tokio::select! {
            biased;
            Some(shard) = senders.next() => {
                busy.remove(&shard);
            }
            () = node.logged.filled.notified() => {}
            Ok(()) = leaders.changed() => node.logged.retain(|shard| raft.replica(shard).is_some()),
        }
    }
}

/// Returns when there is nothing to send, or this node no longer leads. A chunk is repeated until a majority of the nodes responds.
async fn send(node: &NodePart, replica: Arc<Replica>) -> ShardId {
    let shard = replica.shard();
    let mut is_retry = false;
    while let Some(chunk) = node.logged.next_chunk(&replica) {
        let Ok(response) = node.broadcast(request_for(shard, &chunk)).await else {
            is_retry = true;
            tokio::time::sleep(RETRY_PAUSE).await;
            continue;
        };
        // Nodes do not count the receivers of a message that they have had before.
        let receivers = if std::mem::take(&mut is_retry) || chunk.repeated_from.is_some() {
            chunk.messages.iter().map(|message| node.local.count_subscribers(message)).collect()
        } else {
            response.receivers
        };
        node.logged.complete(shard, &chunk, &receivers);
    }
    shard
}

fn request_for(shard: ShardId, chunk: &Chunk) -> PubSubRequest {
    let mut messages = Vec::from_iter(chunk.messages.iter().cloned().map(publication));
    if mutants::is_on(Mutant::ReverseLoggedMessages) {
        messages.reverse();
    }
    PubSubRequest {
        messages,
        position: Some(wire_position(shard, chunk.position)),
        repeated_from: chunk.repeated_from,
        ..PubSubRequest::default()
    }
}
