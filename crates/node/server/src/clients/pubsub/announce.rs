//! Keeps a call open to every node while this process has subscribers. On it go their counts by name, and then each change.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, stream};
use rivermark_mux::Method;
use rivermark_types::NodeId;
use rivermark_wire::peer::SubscriberCounts;
use tokio::time::sleep;

use super::local::Local;

/// The least time between two messages with changes, so that many subscriptions share a message.
const SEND_INTERVAL: Duration = Duration::from_millis(10);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Tells all nodes about the subscribers of this process. Never returns.
pub(super) async fn announce(local: &Local) {
    let mut peers_up = local.cluster.raft.peers_up();
    let mut called = BTreeSet::new();
    let mut calls = FuturesUnordered::new();
    local.subscribers.any().await;
    loop {
        let up = peers_up.borrow_and_update().clone();
        for node in up.into_iter().filter(|node| *node != local.cluster.id()) {
            if called.insert(node) {
                calls.push(async move {
                    announce_to(local, node).await;
                    sleep(RETRY_PAUSE).await;
                    node
                });
            }
        }
        tokio::select! {
            biased;
            Some(node) = calls.next() => {
                called.remove(&node);
            }
            Ok(()) = peers_up.changed() => {}
            else => return,
        }
    }
}

/// Sends the counts and their changes to one node, until the call ends.
async fn announce_to(local: &Local, node: NodeId) -> Option<()> {
    let calls = local.connect(node).await?;
    let hello = SubscriberCounts { hello: local.hello(node), changed: Vec::new() };
    let state = (Arc::clone(&local.subscribers), local.subscribers.watch_names());
    let changes = stream::unfold(state, async |(subscribers, names)| {
        sleep(SEND_INTERVAL).await;
        let changed = subscribers.counts_of(names.take().await?);
        Some((SubscriberCounts { hello: None, changed }, (subscribers, names)))
    });
    let mut responses =
        calls.call::<_, ()>(Method::CountSubscribers, stream::iter([hello]).chain(changes)).await.ok()?;
    responses.next().await.map(drop)
}
