//! The probe for load balancers and orchestrators: whether this node is of use to clients.
//!
//! Readiness asks for every shard, so one shard without a majority would take all nodes out of a balancer. Here a node must first
//! have caught up, which makes rolling restarts safe. From then on, only its own state counts.
//!
//! A node that is isolated also closes its client connections. Balancers and Sentinel clients choose a node only when they connect.
//! A router keeps them, because its clients may know no other address, and may not reconnect.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rivermark_cluster::{Shard, Topology};
use rivermark_config::{Config, Role};
use rivermark_inspect::status::active_shards;
use rivermark_raft::ReplicaError;
use rivermark_router::Observation;
use rivermark_server::clients::Clients;
use rivermark_server::cluster::handle::ClusterHandle;
use rivermark_server::process::shutdown_signals::ShutdownSignals;
use tokio::time::Instant;

use crate::health::readiness::{not_started_reason, replica_not_ready_reason, stall_reason};

const LOG_TARGET: &str = "rivermark_server::health::serving";
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a node may be isolated.
const ISOLATED_MAX: Duration = Duration::from_secs(10);
/// A node that has run for this long is connected to the peers that are up.
const PEERS_KNOWN_AFTER: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub struct Serving(Mutex<Latch>);

#[derive(Debug, Default)]
struct Latch {
    is_set: bool,
    isolated_since: Option<Instant>,
    closed_at: Option<Instant>,
}

/// Why the node is isolated, if it is. Dead nodes alone do not make it so, as long as the shards work without them.
fn isolation(topology: &Topology, observation: &Observation) -> Option<String> {
    let members = topology.nodes().len();
    let reached = topology.nodes().keys().filter(|node| observation.is_reachable(**node)).count();
    let mut working = 0;
    let mut own = 0;
    let mut own_working = 0;
    for shard in topology.slot_owners() {
        let works = observation.has_quorum(shard);
        let is_own = shard.replicas.contains(&observation.local);
        working += usize::from(works);
        own += usize::from(is_own);
        own_working += usize::from(works && is_own);
    }
    let is_of_use = reached * 2 >= members
        || working * 2 >= topology.slot_owners().count()
        || (own > 0 && own_working == own);
    (!is_of_use).then(|| format!("this node reaches only {reached} of {members} nodes"))
}

impl Latch {
    /// `not_caught_up` is asked only while the node does not serve.
    fn update(
        &mut self,
        now: Instant,
        isolation: Option<String>,
        not_caught_up: impl FnOnce() -> Option<String>,
    ) -> Option<String> {
        self.isolated_since = isolation.as_ref().map(|_| self.isolated_since.unwrap_or(now));
        let reason = match self.isolated_since {
            Some(since) if !self.is_set || now - since >= ISOLATED_MAX => isolation,
            _ if self.is_set => None,
            _ => not_caught_up(),
        };
        self.is_set = reason.is_none();
        reason
    }

    /// Again and again, because a client may have come back before its balancer has noticed.
    fn should_close_clients(&mut self, now: Instant) -> bool {
        let is_due = self
            .isolated_since
            .is_some_and(|since| now - since.max(self.closed_at.unwrap_or(since)) >= ISOLATED_MAX);
        self.closed_at = is_due.then_some(now).or(self.closed_at);
        is_due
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
        let isolation = isolation(&cluster.topology(), &cluster.observation());
        let reason = self.0.lock().update(Instant::now(), isolation, || {
            not_started_reason(config, lifetime, cluster)
                .or_else(|| replicas_not_ready_reason(lifetime, cluster))
        });
        stall_reason(cluster).or(reason)
    }
}

/// Leaves out shards without a majority, which may never have one again, and replicas that move here, on which no shard relies yet.
fn replicas_not_ready_reason(lifetime: &ShutdownSignals, cluster: &ClusterHandle) -> Option<String> {
    let topology = cluster.topology();
    let observation = cluster.observation();
    let replicas = cluster.raft.statuses();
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
    clients: Arc<Clients>,
    cluster: Arc<ClusterHandle>,
    lifetime: Arc<ShutdownSignals>,
) {
    let mut ticks = cluster.raft.ticks(CHECK_INTERVAL);
    while lifetime.stopping.run_until_cancelled(ticks.tick()).await.is_some() {
        let reason = serving.check(&config, &lifetime, &cluster);
        if config.role == Role::Replica
            && serving.0.lock().should_close_clients(Instant::now())
            && clients.count() > 0
        {
            tracing::warn!(target: LOG_TARGET, reason, "closing all client connections, so that the clients turn to other nodes");
            for client in &clients.all() {
                if client.is_blocked() { client.kill() } else { client.retire() }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_serves_from_when_it_has_caught_up_until_it_is_isolated_for_long() {
        let mut latch = Latch::default();
        let start = Instant::now();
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
            let reason =
                latch.update(start + Duration::from_secs(at_s), (reached < 3).then(String::new), || {
                    (!has_caught_up).then(String::new)
                });
            assert_eq!(reason.is_none(), serves, "at {at_s} s");
            assert_eq!(latch.should_close_clients(start + Duration::from_secs(at_s)), at_s == 70);
        }
    }
}
