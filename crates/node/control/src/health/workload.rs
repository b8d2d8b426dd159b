//! What clients do, as far as it matters for resharding: which slots they write to, and whether they rely on two slots sharing a
//! shard. Each node and router sees only its own clients, so the reports of all are combined.
//!
//! The reports contain names of keys. They travel only over the RPC port, and are never part of the status, which needs no login.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use rivermark_cluster::Topology;
use rivermark_raft::AdminClient;
use rivermark_types::Slot;
use rivermark_wire::peer::peer_client::PeerClient;
use rivermark_wire::peer::{NodeStatus, ShardLoad, StatusRequest, Workload};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A command that worked only because the slots of its keys shared a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColocatedKeys {
    /// The node or router of the client.
    pub node: u64,
    pub age_ms: u64,
    /// Escaped for a terminal.
    pub names: [String; 2],
}

/// Asks every node for the latest such command of the last day. Also returns the nodes that did not respond.
pub async fn find_colocation(admin: &AdminClient, topology: &Topology) -> (Option<ColocatedKeys>, Vec<u64>) {
    let ask = |node| async move {
        let request = StatusRequest { wants_workloads: true, ..StatusRequest::default() };
        let mut client = PeerClient::new(admin.channel(node)?);
        let status =
            tokio::time::timeout(RESPONSE_TIMEOUT, client.status(request)).await.ok()?.ok()?.into_inner();
        // A node of 0.7.0 does not tell a login its workload.
        Some(status).filter(|status| status.workload.is_some())
    };
    let responses = join_all(topology.nodes().keys().copied().map(ask)).await;
    let silent = topology.nodes().keys().zip(&responses).filter(|(_, response)| response.is_none());
    (latest_colocation(&workloads(responses.iter().flatten())), silent.map(|(node, _)| node.get()).collect())
}

/// One for each node and router, although every node passes on that of a router.
pub(super) fn workloads<'a>(responses: impl Iterator<Item = &'a NodeStatus>) -> Vec<&'a Workload> {
    let mut of_nodes = Vec::new();
    let mut of_routers = BTreeMap::new();
    for response in responses {
        of_nodes.extend(&response.workload);
        of_routers.extend(response.router_workloads.iter().map(|workload| (workload.node, workload)));
    }
    of_nodes.into_iter().chain(of_routers.into_values()).collect()
}

fn latest_colocation(workloads: &[&Workload]) -> Option<ColocatedKeys> {
    let reported = workloads.iter().filter_map(|of| Some((of.node, of.colocation.as_ref()?)));
    let (node, latest) = reported.min_by_key(|(_, colocation)| colocation.age_ms)?;
    let names = [&latest.one, &latest.other].map(|name| rivermark_output::printable(name));
    Some(ColocatedKeys { node: latest.node.unwrap_or(node), age_ms: latest.age_ms, names })
}

/// A shard applies its writes and runs its scripts one after the other. One that runs scripts also waits for each commit, and so is
/// never busy all the time.
pub(super) fn is_saturated(busy: Duration, elapsed: Duration) -> bool {
    elapsed >= Duration::from_secs(1) && busy >= elapsed * 7 / 10
}

/// Reduces the writes that were counted during `elapsed` to a rate and the busiest slot for each shard.
pub(super) fn shard_loads(
    writes: &[(Slot, u64)],
    elapsed: Duration,
    shard_of: impl Fn(Slot) -> Option<u32>,
) -> Vec<ShardLoad> {
    let mut by_shard: BTreeMap<u32, (u64, (u64, Slot))> = BTreeMap::new();
    for &(slot, count) in writes {
        let Some(shard) = shard_of(slot) else { continue };
        let (total, busiest) = by_shard.entry(shard).or_insert((0, (0, slot)));
        *total += count;
        *busiest = (*busiest).max((count, slot));
    }
    let rate = |count: u64| (u128::from(count) * 1000).checked_div(elapsed.as_millis()).unwrap_or(0) as u64;
    let load = |(shard, (total, (count, slot))): (u32, (u64, (u64, Slot)))| ShardLoad {
        shard,
        writes_per_second: rate(total),
        busiest_slot: slot.get().into(),
        busiest_slot_writes_per_second: rate(count),
    };
    by_shard.into_iter().map(load).collect()
}

#[cfg(test)]
mod tests {
    use rivermark_wire::peer::Colocation;

    use super::*;

    #[test]
    fn a_shard_reports_its_rate_and_its_busiest_slot() {
        let writes =
            [(1, 20), (2, 60), (3, 40), (100, 8)].map(|(slot, n)| (Slot::new(slot).expect("valid"), n));
        let loads =
            shard_loads(&writes, Duration::from_secs(4), |slot| Some(1 + u32::from(slot.get() / 100)));
        let rows = loads
            .iter()
            .map(|of| (of.shard, of.writes_per_second, of.busiest_slot, of.busiest_slot_writes_per_second));
        assert_eq!(rows.collect::<Vec<_>>(), [(1, 30, 2, 15), (2, 2, 100, 2)]);
    }

    #[test]
    fn a_router_counts_once_and_the_latest_colocation_wins() {
        let workload = |node, age_ms: Option<u64>| Workload {
            node,
            colocation: age_ms.map(|age_ms| Colocation {
                age_ms,
                one: "a\n".into(),
                other: "b".into(),
                node: None,
            }),
            ..Workload::default()
        };
        let responses = [(1, Some(900)), (2, None)].map(|(node, age_ms)| NodeStatus {
            workload: Some(workload(node, age_ms)),
            router_workloads: vec![workload(100, Some(5))],
            ..NodeStatus::default()
        });
        let all = workloads(responses.iter());
        assert_eq!(all.iter().map(|of| of.node).collect::<Vec<_>>(), [1, 2, 100]);
        let names = ["a\\n".to_owned(), "b".to_owned()];
        assert_eq!(latest_colocation(&all), Some(ColocatedKeys { node: 100, age_ms: 5, names }));
        assert_eq!(latest_colocation(&all[1..2]), None);
    }
}
