//! Combines the responses of the nodes into the status of the cluster, before any check has run on it.

use std::collections::BTreeMap;

use rivermark_cluster::{Node, NodeState, Topology};
use rivermark_inspect::status::{ClusterStatus, Finding, Health, RouterStatus, ShardStatus};
use rivermark_types::{NodeId, UnixMillis};
use rivermark_wire::peer::ReplicaStatus;
use rivermark_wire::peer::{NodeStatus, Router};

use crate::health::checks::{copies, unfinished_upgrade, zones};
use crate::health::shard_status::shard_statuses;
use crate::health::standby::suspension_hint;
use crate::health::{archive, standby};

pub(super) fn assemble(
    topology: &Topology,
    responses: &BTreeMap<NodeId, Option<NodeStatus>>,
) -> ClusterStatus {
    let shards = shard_statuses(topology, responses);
    let answer = |node: &Node| responses.get(&node.id).and_then(Option::as_ref);
    let nodes: Vec<NodeStatus> =
        topology.nodes().values().map(|node| node_status(topology, node, answer(node), &shards)).collect();
    let replication = topology.replication() as u32;
    let latest = latest_replicas(responses);
    let standby = standby::status(topology, &latest);
    let suspension = standby.as_ref().map(standby::hint).or_else(|| suspension_hint(&latest));
    ClusterStatus {
        cluster_id: topology.cluster_id().map_or_else(String::new, |id| format!("{id:032x}")),
        epoch: topology.epoch(),
        cluster_version: topology.cluster_id().map(|_| topology.version()),
        healthy: false,
        health: Health::Down,
        for_ms: 0,
        findings: Vec::new(),
        hints: [
            suspension,
            unfinished_upgrade(topology),
            zones::hint(&nodes),
            copies::hint(&nodes, replication),
            archive::hint(topology, &latest),
        ]
        .into_iter()
        .flatten()
        .collect(),
        nodes,
        shards,
        routers: Vec::new(),
        last_backup_ms: topology.last_backup().map(UnixMillis::get),
        has_unfinished_restore: topology.has_unfinished_restore(),
        goal: None,
        migrations: topology.migrations().iter().map(Into::into).collect(),
        replication,
        rebuild_after_seconds: topology.rebuild_after_ms().map(|ms| ms / 1000),
        recoveries: topology.recoveries().map(Into::into).collect(),
        standby,
        archive: archive::status(&latest),
        hides_names: false,
    }
}

/// For each shard, the replica that has applied the most.
fn latest_replicas(responses: &BTreeMap<NodeId, Option<NodeStatus>>) -> Vec<&ReplicaStatus> {
    let mut replicas: Vec<_> = responses.values().flatten().flat_map(|node| &node.replicas).collect();
    replicas.sort_by_key(|replica| (replica.shard, std::cmp::Reverse(replica.applied)));
    replicas.dedup_by_key(|replica| replica.shard);
    replicas
}

fn node_status(
    topology: &Topology,
    node: &Node,
    answer: Option<&NodeStatus>,
    shards: &[ShardStatus],
) -> NodeStatus {
    let led = shards.iter().filter(|shard| shard.leader == Some(node.id.get()));
    NodeStatus {
        id: node.id.get(),
        resp_address: node.resp_address.clone(),
        resp_tls_address: node.resp_tls_address.clone(),
        rpc_address: node.rpc_address.clone(),
        http_address: node.http_address.clone(),
        reachable: answer.is_some(),
        unreachable_ms: None,
        is_dead: topology.is_dead(node.id),
        leads: led.map(|shard| shard.id).collect(),
        is_draining: node.state == NodeState::Draining,
        zone: topology.zone(node.id).to_owned(),
        // The shards have them.
        replicas: Vec::new(),
        ..answer.cloned().unwrap_or_default()
    }
}

/// The routers known to any node.
pub(super) fn all_routers(
    this: Option<Router>,
    responses: &BTreeMap<NodeId, Option<NodeStatus>>,
) -> Vec<RouterStatus> {
    let reported = responses.values().flatten().flat_map(|answer| answer.routers.iter().cloned());
    let mut statuses = BTreeMap::new();
    // Each node has heard from the router at another moment, so the first report counts.
    for router in this.into_iter().chain(reported) {
        let identity =
            (router.node, router.resp_address.clone(), router.http_address.clone(), router.version.clone());
        statuses.entry(identity).or_insert_with(|| RouterStatus {
            id: router.node,
            resp_address: router.resp_address,
            http_address: router.http_address,
            version: router.version,
            protocol_version: router.protocol_version,
            refusals: router.refusals,
            findings: router.findings.into_iter().map(|it| Finding::from(it).on(router.node)).collect(),
        });
    }
    statuses.into_values().collect()
}
