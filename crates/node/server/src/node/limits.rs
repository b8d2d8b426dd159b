//! The loop for the limits of databases and users. Connections enforce those of users, so here they are only measured.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rivermark_commands::limit::{Limit, Owner};
use tokio::time::Instant;

use super::Node;
use super::database_limits::Shards;
use crate::clients::access::Reading;
use crate::telemetry::limit_uses::LimitUse;

const ENFORCE_INTERVAL: Duration = Duration::from_millis(100);
/// Rates are averages over this time.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// Runs until the node stops.
pub(super) async fn run(node: Arc<Node>) {
    let mut rounds = node.cluster.raft.ticks(ENFORCE_INTERVAL);
    let mut sampled_at = Instant::now();
    let mut readings = BTreeMap::new();
    while node.lifetime.stopping.run_until_cancelled(rounds.tick()).await.is_some() {
        // This gives the meters their new limits even if all connections of the node are waiting.
        node.access.accounts();
        node.database_limits.enforce(&node, Shards::Led).await;
        let elapsed = sampled_at.elapsed();
        if elapsed >= SAMPLE_INTERVAL {
            sampled_at += elapsed;
            readings = sample_users(&node, &readings, elapsed);
        }
    }
}

/// Returns the readings of the users that have limits.
fn sample_users(
    node: &Node,
    earlier: &BTreeMap<Bytes, Reading>,
    elapsed: Duration,
) -> BTreeMap<Bytes, Reading> {
    let topology = node.cluster.topology();
    let accounts = node.access.accounts_of(&topology);
    let mut readings = BTreeMap::new();
    let mut uses = Vec::new();
    for limits in topology.limits() {
        let Owner::User(name) = &limits.owner else { continue };
        let Some(meter) = accounts.get(name).map(|account| account.meter()) else { continue };
        let now = meter.read();
        let before = earlier.get(name).unwrap_or(&now);
        let per_second =
            |now: u64, before: u64| (now.saturating_sub(before) as f64 / elapsed.as_secs_f64()) as u64;
        for &(limit, max) in &limits.values {
            let used = match limit {
                Limit::Connections => now.connections,
                Limit::Subscriptions => now.subscriptions,
                Limit::WriteRate | Limit::ScriptShare if meter.is_slowing(limit) => max,
                Limit::WriteRate => per_second(now.written_bytes, before.written_bytes),
                Limit::ScriptShare => per_second(now.script_micros, before.script_micros) / 10_000,
                Limit::Memory | Limit::Disk => continue,
            };
            uses.push(LimitUse { owner: limits.owner.clone(), limit, used, max });
        }
        readings.insert(name.clone(), now);
    }
    node.telemetry.limit_uses.set_users(uses);
    readings
}
