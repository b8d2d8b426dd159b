//! The rules for identity and addresses, as pure functions of probe results. Decision 0026 gives the reasons.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use rivermark_cluster::{Node, Topology, is_fork};
use rivermark_types::NodeId;

/// This process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LocalIdentity {
    pub(crate) node: NodeId,
    pub(crate) process: u64,
    /// The RPC address that it advertises.
    pub(crate) address: String,
}

/// The identity that a process reports. Earlier releases send only `cluster` and `members`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PeerIdentity {
    pub(crate) node: Option<NodeId>,
    pub(crate) process: u64,
    /// The RPC address that it advertises.
    pub(crate) address: Option<String>,
    /// `None` while its data directory belongs to no cluster.
    pub(crate) cluster: Option<u128>,
    /// The RPC addresses in its topology. Empty if it has none.
    pub(crate) members: BTreeMap<NodeId, String>,
}

impl PeerIdentity {
    /// Whether it is a process with this node id that belongs to this cluster, or is free to join it.
    pub(crate) fn answers_for(&self, node: NodeId, cluster: Option<u128>) -> bool {
        let is_foreign = self.cluster.zip(cluster).is_some_and(|(other, own)| other != own);
        self.node.is_none_or(|own| own == node) && !is_foreign
    }

    /// Whether its cluster has it at another address than it advertises. Either it has moved, and a quorum is about to record
    /// that, or it was started with a directory that belongs elsewhere. Until that is decided, it is no evidence of a cluster.
    pub(crate) fn is_displaced(&self) -> bool {
        let recorded = self.node.and_then(|node| self.members.get(&node));
        recorded.is_some_and(|recorded| Some(recorded) != self.address.as_ref())
    }
}

/// Returns the addresses at which each node may be, most trusted first: the topology's, the one that the node advertised
/// when it called, and the one in `initial-nodes`.
///
/// A member talks only to members. Any other node also talks to its initial nodes, which may know more than it does, and
/// one without a topology to the members that call it.
pub(crate) fn candidates(
    own: &LocalIdentity,
    topology: &Topology,
    initial: &[Node],
    callers: &[CallerInfo],
) -> BTreeMap<NodeId, Vec<String>> {
    let is_member = topology.node(own.node).is_some();
    let recorded = topology.nodes().values().map(|node| (node.id, &node.rpc_address, true));
    let configured = initial.iter().map(|node| (node.id, &node.rpc_address, !is_member));
    let called = callers.iter().filter_map(|caller| {
        Some((caller.node, caller.address.as_ref()?, caller.is_member && topology.cluster_id().is_none()))
    });
    let sources: Vec<_> = match topology.cluster_id() {
        Some(_) => recorded.chain(called).chain(configured).collect(),
        None => configured.chain(called).collect(),
    };
    let wanted: BTreeSet<NodeId> =
        sources.iter().filter(|(.., adds)| *adds).map(|(node, ..)| *node).collect();
    let mut candidates: BTreeMap<NodeId, Vec<String>> = BTreeMap::new();
    for (node, address, _) in sources.into_iter().filter(|(node, ..)| wanted.contains(node)) {
        let known = candidates.entry(node).or_default();
        if !known.contains(address) {
            known.push(address.clone());
        }
    }
    candidates.entry(own.node).and_modify(|known| *known = vec![own.address.clone()]);
    candidates
}

/// A process that watches this one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CallerInfo {
    pub(crate) node: NodeId,
    pub(crate) process: u64,
    /// The RPC address that it advertises. Earlier releases do not send it.
    pub(crate) address: Option<String>,
    /// Whether it is a member of a cluster that has this node as a member too.
    pub(crate) is_member: bool,
}

impl CallerInfo {
    /// Returns why this node must not bootstrap a cluster, if the call shows that one exists.
    pub(crate) fn bootstrap_obstacle(&self, initial: &BTreeSet<NodeId>) -> Option<String> {
        let node = self.node;
        match &self.address {
            Some(address) if self.is_member => Some(format!(
                "node {node} at {address} has this node as a member of an existing cluster. To bootstrap a new one \
                 instead, stop that cluster's nodes and restart this node"
            )),
            // An earlier release does not say whether it is a member. An initial node is asked directly.
            None if !initial.contains(&node) => Some(format!(
                "node {node} contacted this node and runs an earlier release: upgrade it, or add it to initial-nodes"
            )),
            _ => None,
        }
    }
}

/// Returns why this node must not bootstrap a cluster, given what the addresses of `discovery-name` have answered. A silent one may
/// be a member that is still starting.
pub(crate) fn discovery_obstacle(
    name: &str,
    answers: BTreeMap<SocketAddr, Option<PeerIdentity>>,
) -> Option<String> {
    let member = answers.iter().find_map(|(address, answer)| Some((address, answer.as_ref()?.cluster?)));
    let silent = answers.iter().find(|(_, answer)| answer.is_none());
    match (member, silent) {
        (Some((address, cluster)), _) => Some(format!(
            "the node at {address}, an address of {name}, belongs to cluster {cluster:032x}. To bootstrap a new one instead, stop \
             that cluster's nodes, or correct discovery-name"
        )),
        (None, Some((address, _))) => Some(format!(
            "{address}, an address of {name}, has not answered yet, and may be a member of an existing cluster"
        )),
        (None, None) => None,
    }
}

/// A cluster that a node with an empty directory could join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Offer {
    pub(crate) cluster: u128,
    /// Whether the cluster has the node as a member.
    pub(crate) has_member: bool,
    /// Whether the offer comes from an address in `initial-nodes`.
    pub(crate) is_configured: bool,
}

/// Decides whether a node with an empty directory takes an offer. `all` are the offers of all peers. `has_listened` says that
/// the node has been reachable for so long that the members of its cluster would have called it.
///
/// # Errors
/// The reason why the node keeps waiting.
pub(crate) fn check_offer(offer: Offer, all: &[Offer], has_listened: bool) -> Result<(), String> {
    if offer.has_member && offer.is_configured {
        return Ok(());
    }
    if !has_listened {
        return Err("waiting in case other clusters contact this node".to_owned());
    }
    // A fork calls the original's nodes at the addresses that it has inherited, for as long as it has not replaced them.
    let is_credible = |offer: &Offer| offer.is_configured || !is_fork(offer.cluster);
    if !is_credible(&offer) {
        return Err("it is a fork, which may have inherited this address. To join it, name that node in initial-nodes".to_owned());
    }
    match all.iter().find(|other| other.has_member && other.cluster != offer.cluster && is_credible(other)) {
        None => Ok(()),
        Some(other) => Err(format!(
            "it belongs to cluster {:032x}, but cluster {:032x} has this node as a member: name a node of the right \
             cluster in initial-nodes",
            offer.cluster, other.cluster
        )),
    }
}

/// Another cluster that has this node's id as a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterConflict {
    pub cluster: u128,
    /// The nodes of that cluster that answer, with their addresses.
    pub nodes: BTreeMap<NodeId, String>,
    /// Whether they are a majority of its members.
    pub(crate) is_majority: bool,
}

/// The response to a probe.
pub(crate) struct ProbeResult<'a> {
    /// The node that was expected at the address.
    pub(crate) expected: NodeId,
    pub(crate) address: &'a str,
    /// Whether the address is in `initial-nodes`.
    pub(crate) is_configured: bool,
    pub(crate) identity: &'a PeerIdentity,
}

/// Returns the other clusters that count this node as a member. A cluster that merely has a node with the same id elsewhere
/// does not, unless `initial-nodes` points to it.
pub(crate) fn conflicts(
    own: &LocalIdentity,
    cluster: u128,
    probe_results: &[ProbeResult<'_>],
) -> Vec<ClusterConflict> {
    let mut found: BTreeMap<u128, ClusterConflict> = BTreeMap::new();
    for ProbeResult { expected, address, is_configured, identity } in probe_results {
        let Some(other) = identity.cluster.filter(|other| *other != cluster) else { continue };
        let claims = identity.members.get(&own.node).is_some_and(|at| *is_configured || *at == own.address);
        if !claims || identity.is_displaced() {
            continue;
        }
        let empty = || ClusterConflict { cluster: other, nodes: BTreeMap::new(), is_majority: false };
        let conflict = found.entry(other).or_insert_with(empty);
        conflict.nodes.insert(identity.node.unwrap_or(*expected), (*address).to_owned());
        conflict.is_majority |= conflict.nodes.len() * 2 > identity.members.len();
    }
    found.into_values().collect()
}

/// Whether this node and its reachable peers are a majority of its topology.
pub(crate) fn has_majority(own: NodeId, topology: &Topology, up: &BTreeSet<NodeId>) -> bool {
    let present = topology.nodes().keys().filter(|node| **node == own || up.contains(node));
    present.count() * 2 > topology.nodes().len()
}

/// The error of a node that stops because of a conflict. It cannot know which cluster has the data that the operator wants, so
/// it advises removing neither.
pub(crate) fn wrong_cluster(directory: &str, own: u128, conflict: &ClusterConflict) -> String {
    let nodes: Vec<String> = conflict.nodes.keys().map(NodeId::to_string).collect();
    format!(
        "{directory} belongs to cluster {own:032x}, but nodes {} belong to cluster {:032x}. Keep this directory: it may hold \
         the only copy of its cluster's data, which `rivermark backup --folder` can save. To join those nodes, start this \
         node with its directory of their cluster, or with a new, empty data-dir",
        nodes.join(", "),
        conflict.cluster
    )
}

/// The error of a process that stops because another one runs with its node id.
pub(crate) fn duplicate_node(node: NodeId, address: &str) -> String {
    format!(
        "node {node} is already running at {address}, and two processes must not share a node id. To move the node, stop that \
         process first. To add a node, give it a new node-id and an empty data-dir. To run a copy of the cluster's \
         directories as a separate cluster, run `rivermark fork` on each copy first"
    )
}

/// The error of a member that no peer contacts and that does not respond to its own probe.
pub(crate) fn wrong_address(own: &LocalIdentity) -> String {
    format!(
        "node {} does not answer at {}, the RPC address that it advertises. If it has moved, correct its own entry in \
         initial-nodes, or advertise-rpc-address",
        own.node, own.address
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::tests::{node, topology};

    fn local(id: u64) -> LocalIdentity {
        LocalIdentity { node: NodeId::new(id), process: 1, address: format!("host:{id}") }
    }

    /// Node `id` of a cluster whose `size` members are at `host:1`, `host:2` and so on.
    fn member(id: u64, cluster: u128, size: u64) -> PeerIdentity {
        let members = (1..=size).map(|id| (NodeId::new(id), format!("host:{id}"))).collect();
        let node = Some(NodeId::new(id));
        let address = Some(format!("host:{id}"));
        PeerIdentity { node, process: 2, address, cluster: Some(cluster), members }
    }

    fn caller(id: u64, address: Option<&str>, is_member: bool) -> CallerInfo {
        CallerInfo { node: NodeId::new(id), process: 2, address: address.map(str::to_owned), is_member }
    }

    #[test]
    fn a_process_answers_for_its_own_id_in_its_own_cluster() {
        let earlier_release = |cluster| PeerIdentity { cluster: Some(cluster), ..PeerIdentity::default() };
        for (case, peer, expected) in [
            ("the node", member(2, 7, 3), true),
            ("another node has taken the address", member(3, 7, 3), false),
            ("a fork, or another cluster", member(2, 8, 3), false),
            ("the node after a lost disk", PeerIdentity { cluster: None, ..member(2, 7, 0) }, true),
            ("an earlier release", earlier_release(7), true),
            ("an earlier release of another cluster", earlier_release(8), false),
        ] {
            assert_eq!(peer.answers_for(NodeId::new(2), Some(7)), expected, "{case}");
        }
    }

    #[test]
    fn addresses_come_from_the_topology_then_callers_then_initial_nodes() {
        let cluster = topology(7, &[node(1, "recorded:1"), node(2, "recorded:2")], 0);
        let initial = [node(2, "configured:2"), node(3, "configured:3")];
        let callers = [
            caller(2, Some("called:2"), false),
            caller(4, Some("called:4"), true),
            caller(5, Some("router"), false),
        ];
        for (case, own, topology, expected) in [
            ("a member", 1, &*cluster, "host:1 | recorded:2 called:2 configured:2"),
            (
                "about to be added",
                6,
                &*cluster,
                "recorded:1 | recorded:2 called:2 configured:2 | configured:3",
            ),
            ("an empty directory", 3, &Topology::default(), "configured:2 called:2 | host:3 | called:4"),
        ] {
            let found = candidates(&local(own), topology, &initial, &callers);
            let found: Vec<String> = found.values().map(|addresses| addresses.join(" ")).collect();
            assert_eq!(found.join(" | "), expected, "{case}");
        }
    }

    #[test]
    fn a_call_from_a_member_prevents_the_bootstrap() {
        let initial = [1, 2].map(NodeId::new).into();
        for (case, caller, prevents) in [
            ("a member", caller(4, Some("host:4"), true), true),
            ("a router, or a node that waits to be added", caller(4, Some("host:4"), false), false),
            ("an earlier release", caller(4, None, false), true),
            ("an initial node of an earlier release", caller(2, None, false), false),
        ] {
            assert_eq!(caller.bootstrap_obstacle(&initial).is_some(), prevents, "{case}");
        }
    }

    #[test]
    fn an_empty_node_prefers_the_cluster_that_has_it_as_a_member() {
        let offer = |cluster, has_member, is_configured| Offer { cluster, has_member, is_configured };
        let listed = offer(7, true, true);
        let called = offer(8, true, false);
        let unlisted = offer(9, false, true);
        let fork = offer(rivermark_cluster::fork_id(7, "staging"), true, false);
        for (case, offer, other, has_listened, joins) in [
            ("an initial node lists it", listed, Some(called), false, true),
            ("a caller, too early", called, None, false, false),
            ("a caller", called, None, true, true),
            ("a caller, although the initial nodes have a new cluster", called, Some(unlisted), true, true),
            ("not that new cluster", unlisted, Some(called), true, false),
            ("a node that is about to be added", unlisted, None, true, true),
            ("a fork that calls", fork, None, true, false),
            ("a caller, although a fork calls too", called, Some(fork), true, true),
            ("callers of two clusters", called, Some(offer(6, true, false)), true, false),
        ] {
            let all: Vec<Offer> = other.into_iter().chain([offer]).collect();
            assert_eq!(check_offer(offer, &all, has_listened).is_ok(), joins, "{case}");
        }
    }

    #[test]
    fn only_a_cluster_that_lists_this_node_is_a_conflict() {
        let displaced = |id| PeerIdentity { address: Some("elsewhere".to_owned()), ..member(id, 8, 3) };
        let found = |own: &LocalIdentity, is_configured, peers: &[PeerIdentity]| {
            let probe_result =
                |identity| ProbeResult { expected: NodeId::new(9), address: "a", is_configured, identity };
            let found = conflicts(own, 7, &peers.iter().map(probe_result).collect::<Vec<_>>());
            found.iter().map(|conflict| conflict.is_majority).collect::<Vec<_>>()
        };
        for (case, peers, expected) in [
            ("its own cluster", [member(1, 7, 3), member(2, 7, 3)], &[][..]),
            ("a majority of another one", [member(1, 8, 3), member(2, 8, 3)], &[true]),
            ("one node at two addresses", [member(1, 8, 3), member(1, 8, 3)], &[false]),
            ("two other clusters", [member(1, 8, 3), member(2, 9, 3)], &[false, false]),
            ("the initial nodes have bootstrapped again without it", [member(1, 8, 2), member(2, 8, 2)], &[]),
            ("a fork that has not recorded its addresses yet", [displaced(1), displaced(2)], &[]),
        ] {
            assert_eq!(found(&local(3), true, &peers), expected, "{case}");
        }
        let elsewhere = LocalIdentity { address: "elsewhere".to_owned(), ..local(3) };
        let others = [member(1, 8, 3), member(2, 8, 3)];
        assert_eq!(
            (found(&elsewhere, false, &others), found(&elsewhere, true, &others)),
            (vec![], vec![true])
        );
    }
}
