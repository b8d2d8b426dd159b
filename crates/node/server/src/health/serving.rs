//! The probe for load balancers and orchestrators: whether this node is of use to clients.
//!
//! Readiness asks for every shard, so one shard without a majority would take all nodes out of a balancer. Here a node must first
//! have caught up, which makes rolling restarts safe. From then on, only its own state counts.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rivermark_cluster::Shard;
use rivermark_config::Config;
use rivermark_raft::ReplicaError;
use tokio::time::Instant;

use crate::cluster::handle::ClusterHandle;
use crate::health::readiness::{not_started_reason, replica_not_ready_reason, stall_reason};
use crate::health::resharding::active_shards;
use crate::process::shutdown_signals::ShutdownSignals;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a node may reach fewer than half the nodes.
const ISOLATED_MAX: Duration = Duration::from_secs(10);
/// A node that has run for this long is connected to the peers that are up.
const PEERS_KNOWN_AFTER: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub struct Serving(Mutex<Latch>);

#[derive(Debug, Default)]
struct Latch {
    is_set: bool,
    isolated_since: Option<Instant>,
}

impl Latch {
    /// `reached` of the `members` respond. `not_caught_up` is asked only while the node does not serve.
    fn update(
        &mut self,
        now: Instant,
        (reached, members): (usize, usize),
        not_caught_up: impl FnOnce() -> Option<String>,
    ) -> Option<String> {
        self.isolated_since = (reached * 2 < members).then(|| self.isolated_since.unwrap_or(now));
        let reason = match self.isolated_since {
            Some(since) if !self.is_set || now - since >= ISOLATED_MAX => {
                Some(format!("this node reaches only {reached} of {members} nodes"))
            }
            _ if self.is_set => None,
            _ => not_caught_up(),
        };
        self.is_set = reason.is_none();
        reason
    }
}

impl Serving {
    /// Why the node does not serve; `None` if it does.
    pub fn check(
        &self,
        config: &Config,
        lifetime: &ShutdownSignals,
        cluster: &ClusterHandle,
    ) -> Option<String> {
        if lifetime.closing.is_cancelled() {
            return not_started_reason(config, lifetime, cluster);
        }
        let (topology, up) = (cluster.topology(), cluster.raft.peers_up());
        let reached = topology
            .nodes()
            .keys()
            .filter(|node| **node == cluster.id() || up.borrow().contains(node))
            .count();
        let reason = self.0.lock().update(Instant::now(), (reached, topology.nodes().len()), || {
            not_started_reason(config, lifetime, cluster)
                .or_else(|| replicas_not_ready_reason(lifetime, cluster))
        });
        stall_reason(cluster).or(reason)
    }
}

/// Leaves out shards without a majority, which may never have one again, and replicas that move here, on which no shard relies yet.
fn replicas_not_ready_reason(lifetime: &ShutdownSignals, cluster: &ClusterHandle) -> Option<String> {
    let (topology, observation, replicas) =
        (cluster.topology(), cluster.observation(), cluster.raft.statuses());
    let knows_peers = lifetime.started.elapsed() >= PEERS_KNOWN_AFTER;
    let reason = |shard: &Shard| {
        let replica = replicas.iter().find(|replica| replica.shard == shard.id);
        let is_lost =
            replica.is_some_and(|replica| matches!(replica.failure, Some(ReplicaError::MajorityLost(_))));
        if is_lost || (knows_peers && !observation.has_quorum(shard)) || cluster.raft.is_moving_here(shard.id)
        {
            return None;
        }
        // A follower knows what is committed only once it has heard from a leader.
        let is_led =
            replica.is_some_and(|replica| replica.leader.is_some()) && observation.leader_of(shard).is_some();
        replica_not_ready_reason(shard.id, replica)
            .or_else(|| (!is_led).then(|| format!("shard {} has no leader yet", shard.id)))
    };
    active_shards(&topology).filter(|shard| shard.replicas.contains(&cluster.id())).find_map(reason)
}

/// Checks periodically until the node stops, so that the answer does not depend on how often it is asked for.
pub async fn follow(
    serving: Arc<Serving>,
    config: Arc<Config>,
    cluster: Arc<ClusterHandle>,
    lifetime: Arc<ShutdownSignals>,
) {
    let mut ticks = cluster.raft.ticks(CHECK_INTERVAL);
    while lifetime.stopping.run_until_cancelled(ticks.tick()).await.is_some() {
        serving.check(&config, &lifetime, &cluster);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_serves_from_when_it_has_caught_up_until_it_is_isolated_for_long() {
        let (mut latch, start) = (Latch::default(), Instant::now());
        for (at_s, reached, has_caught_up, serves) in [
            (0, 2, true, false),
            (1, 6, false, false),
            (2, 6, true, true),
            (3, 3, false, true),
            (60, 2, false, true),
            (69, 2, false, true),
            (70, 2, true, false),
            (71, 6, false, false),
            (72, 6, true, true),
        ] {
            let reason = latch.update(start + Duration::from_secs(at_s), (reached, 6), || {
                (!has_caught_up).then(String::new)
            });
            assert_eq!(reason.is_none(), serves, "at {at_s} s");
        }
    }
}
