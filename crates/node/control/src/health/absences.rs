//! For how long each member has been unreachable. A single status cannot tell.

use std::collections::BTreeMap;

use rivermark_cluster::planner::Absences;
use rivermark_types::NodeId;
use rivermark_wire::peer::NodeStatus;
use tokio::time::Instant;

#[derive(Debug, Default)]
pub(super) struct AbsenceTracker {
    since: BTreeMap<u64, Instant>,
    /// At the last check.
    pub(super) latest: Absences,
}

impl AbsenceTracker {
    /// Takes note of a fresh status, and fills in `unreachable_ms`. A node that some other one is connected to is only slow, or
    /// cut off from this one.
    pub(super) fn update(&mut self, nodes: &mut [NodeStatus], now: Instant) {
        let is_gone = |node: &&NodeStatus| {
            !node.reachable
                && nodes.iter().all(|other| !other.reachable || other.disconnected_from.contains(&node.id))
        };
        self.since = nodes
            .iter()
            .filter(is_gone)
            .map(|node| (node.id, self.since.get(&node.id).copied().unwrap_or(now)))
            .collect();
        self.latest.clear();
        for node in nodes {
            let ms = self.since.get(&node.id).map_or(0, |since| (now - *since).as_millis() as u64);
            node.unreachable_ms = (!node.reachable).then_some(ms);
            self.latest.insert(NodeId::new(node.id), node.unreachable_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::health::checks::tests::status;

    #[test]
    fn a_node_is_away_since_no_other_has_been_connected_to_it() {
        let mut tracker = AbsenceTracker::default();
        let start = Instant::now();
        let away_s = |(at_s, reachable, connected): (u64, bool, usize)| {
            let mut nodes = status().nodes;
            nodes[2].reachable = reachable;
            for node in &mut nodes[connected..2] {
                node.disconnected_from = vec![3];
            }
            tracker.update(&mut nodes, start + Duration::from_secs(at_s));
            nodes[2].unreachable_ms.map(|ms| ms / 1000)
        };
        let checks =
            [(0, false, 0), (5, false, 0), (6, false, 1), (8, false, 0), (9, false, 0), (10, true, 2)];
        assert_eq!(checks.map(away_s), [Some(0), Some(5), Some(0), Some(0), Some(1), None]);
    }
}
