//! Enforces `maxmemory-clients` and `maxdisk-clients`.

use std::sync::Arc;
use std::time::Duration;

use super::Node;
use crate::telemetry::refusals::{Cause, Refusal};

const ENFORCE_INTERVAL: Duration = Duration::from_millis(100);

/// Disconnects clients as the two limits require, until the node stops.
pub(super) async fn enforce(node: Arc<Node>) {
    let Node { config, clients, spools, telemetry, .. } = &*node;
    let mut rounds = node.cluster.raft.ticks(ENFORCE_INTERVAL);
    while node.lifetime.stopping.run_until_cancelled(rounds.tick()).await.is_some() {
        for client in clients.enforce_reply_budget(config.maxmemory_clients.get(), spools) {
            telemetry.refusals.record(&Refusal::new(Cause::OutputLimit, client.account().name()), "");
        }
        for client in clients.enforce_spool_max(spools) {
            telemetry.refusals.record(&Refusal::new(Cause::SpoolLimit, client.account().name()), "");
        }
    }
}
