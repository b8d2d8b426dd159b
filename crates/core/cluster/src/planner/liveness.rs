//! Decides which members count as dead, so that their replicas are rebuilt on others.

use std::collections::BTreeMap;

use rivermark_types::NodeId;

use crate::goal::Step;
use crate::topology::Topology;

/// For each member that was polled, for how long no node has reached it; `None` if it responds.
pub type Absences = BTreeMap<NodeId, Option<u64>>;

/// Whether so many nodes are unreachable that the network or a zone has probably failed. They would all return, and copying their
/// data meanwhile would only fill and slow the others. Nodes that are known to be dead do not count.
pub fn are_too_many_away(away: usize, reachable: usize) -> bool {
    away > 1 && 3 * away >= away + reachable
}

pub fn review_members(topology: &Topology, absences: &Absences) -> Vec<Step> {
    let is_reachable = |node: &NodeId| absences.get(node) == Some(&None);
    let mut steps: Vec<Step> =
        topology.dead.iter().copied().filter(is_reachable).map(Step::MarkAlive).collect();
    let Some(delay_ms) = topology.rebuild_after_ms() else { return steps };
    let undecided = || topology.nodes().keys().filter(|node| !topology.dead.contains(node));
    // A drained node may be stopped for as long as its operator likes.
    let matters = |node: &&NodeId| {
        topology.active_nodes().any(|it| it == **node) || topology.shards_on(**node).next().is_some()
    };
    let away: Vec<(NodeId, u64)> = undecided()
        .filter_map(|node| Some((node, (*absences.get(node)?)?)))
        .filter(|(node, _)| matters(node))
        .map(|(node, ms)| (*node, ms))
        .collect();
    if !are_too_many_away(away.len(), topology.nodes().keys().filter(|node| is_reachable(node)).count()) {
        steps
            .extend(away.into_iter().filter(|(_, ms)| *ms >= delay_ms).map(|(node, _)| Step::MarkDead(node)));
    }
    steps
}
