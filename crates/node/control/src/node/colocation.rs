//! Records in the topology that this node's clients rely on slots sharing a shard, so that no restart forgets it.

use std::sync::Arc;
use std::time::Duration;

use rivermark_cluster::{Colocation, Command};
use rivermark_types::UnixMillis;
use tokio::time::sleep;

use crate::node::Node;

/// Clients may send such commands all the time.
const CHECK_PAUSE: Duration = Duration::from_secs(1);

/// Runs until the node stops.
pub async fn record(node: Arc<Node>) {
    let seen = &node.telemetry.colocation;
    let rounds = async {
        loop {
            seen.noticed.notified().await;
            while !try_recording(&node).await {
                sleep(CHECK_PAUSE).await;
            }
            sleep(CHECK_PAUSE).await;
        }
    };
    node.lifetime.stopping.run_until_cancelled(rounds).await;
}

/// Returns false if it must be tried again.
async fn try_recording(Node { cluster, telemetry, .. }: &Node) -> bool {
    let Some((age, names)) = telemetry.colocation.latest() else { return true };
    let topology = cluster.topology();
    let now = cluster.raft.now();
    let at = UnixMillis::new(now.get().saturating_sub(age.as_millis() as u64));
    let is_recent =
        |known: &Colocation| Duration::from_millis(at.since_ms(known.at)) < Colocation::RECORDED_EVERY;
    if topology.colocation(now).is_some_and(is_recent) {
        return true;
    }
    let command =
        Command::RecordColocation(Colocation { node: cluster.id(), at, names: names.map(Into::into) });
    cluster.change(command).await.is_ok()
}
