//! Checks that every shard with three or more replicas could elect a leader and commit if any one node died now.
//!
//! An election is decided by the membership in each survivor's own log, not by the topology or by the leader's view. So the
//! checks use what each replica says about itself.

use std::collections::BTreeSet;

use rivermark_inspect::status::{ClusterStatus, Finding, Kind, Membership, ReplicaReport, ShardStatus};
use rivermark_wire::peer::NodeStatus;

/// A shard with fewer replicas needs all of them anyway.
const REPLICAS_MIN: usize = 3;

/// For a shard that has a leader, and whose replicas have no other findings.
pub(super) fn check_shard(shard: &ShardStatus) -> Option<Finding> {
    let id = shard.id;
    // A replica that has not answered has a finding of its own.
    let is_reported = |replica: &ReplicaReport| replica.membership.is_some();
    if shard.replicas.len() < REPLICAS_MIN || !shard.replicas.iter().all(is_reported) {
        return None;
    }
    if !is_membership_settled(shard) {
        let what = format!("shard {id} has a membership change in progress");
        let advice =
            "this takes only a moment if its nodes are reachable; do not stop another node until then";
        return Some(Finding::new(Kind::MembershipChanging, what, advice));
    }
    let follows = |replica: &ReplicaReport| {
        replica.role == "follower"
            && replica.term == Some(shard.term)
            && replica.matched.is_some_and(|matched| matched > 0)
    };
    let node =
        shard.replicas.iter().find(|replica| Some(replica.node) != shard.leader && !follows(replica))?.node;
    let what = format!("shard {id} on node {node} is not following the shard's leader");
    let advice = "this is normal for a moment after an election or a restart; otherwise check that node's log and network";
    Some(Finding::new(Kind::ReplicaNotFollowing, what, advice).on(node))
}

/// Whether every replica knows a committed membership whose voters are exactly the replicas that run on the shard's nodes.
/// True if some replica does not report its membership.
pub fn is_membership_settled(shard: &ShardStatus) -> bool {
    let reported: Option<Vec<&Membership>> =
        shard.replicas.iter().map(|replica| replica.membership.as_ref()).collect();
    let reported = reported.unwrap_or_default();
    let running: BTreeSet<String> = reported.iter().map(|known| known.replica.clone()).collect();
    reported.iter().all(|known| known.is_committed && known.voters == running && known.learners.is_empty())
}

/// Two followers that cannot reach each other work as long as their leader lives, and cannot elect the next one.
pub(super) fn check_links(status: &ClusterStatus) -> Vec<Finding> {
    let share_a_shard = |one: u64, other: u64| {
        let holds = |shard: &ShardStatus, node| shard.replicas.iter().any(|replica| replica.node == node);
        let mut redundant = status.shards.iter().filter(|shard| shard.replicas.len() >= REPLICAS_MIN);
        redundant.any(|shard| holds(shard, one) && holds(shard, other))
    };
    let check_node = |node: &NodeStatus| {
        let id = node.id;
        let is_cut_off = |other: &&NodeStatus| {
            other.reachable && node.disconnected_from.contains(&other.id) && share_a_shard(id, other.id)
        };
        let other = status.nodes.iter().find(is_cut_off)?.id;
        let what = format!("node {id} is not connected to node {other}");
        let advice =
            "this is normal for a moment after a restart; otherwise check the network between the two";
        Some(Finding::new(Kind::Disconnected, what, advice).on(id))
    };
    status.nodes.iter().filter_map(check_node).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::checks::check_health;

    fn ids(text: &str) -> BTreeSet<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    /// Node 3 has lost its disk, and its new replica `3'` has become a voter.
    fn settled() -> ClusterStatus {
        let mut status = crate::health::checks::tests::status();
        for (line, replica) in status.shards[0].replicas.iter_mut().zip(["1", "2", "3'"]) {
            let replica = replica.to_owned();
            let voters = ids("1 2 3'");
            let learners = ids("");
            line.membership = Some(Membership { replica, voters, learners, is_committed: true });
            line.term = Some(1);
            line.matched = (line.role == "follower").then_some(9);
        }
        status
    }

    fn line(status: &mut ClusterStatus, node: usize) -> &mut ReplicaReport {
        &mut status.shards[0].replicas[node - 1]
    }

    fn known(status: &mut ClusterStatus, node: usize) -> &mut Membership {
        line(status, node).membership.as_mut().expect("reported")
    }

    #[test]
    fn a_cluster_is_healthy_only_if_any_one_node_may_die() {
        type Fault = fn(&mut ClusterStatus);
        let cases: [(&str, &str, Fault); 13] = [
            ("settled", "", |_| {}),
            ("a joint membership", "membership-changing", |s| known(s, 1).voters = ids("1 2 3 3'")),
            ("a follower counts on the lost replica", "membership-changing", |s| {
                known(s, 2).voters = ids("1 2 3")
            }),
            ("the change is not committed", "membership-changing", |s| known(s, 3).is_committed = false),
            ("a voter is about to be replaced", "membership-changing", |s| known(s, 1).learners = ids("2'")),
            ("the topology is stale", "membership-changing", |s| {
                for node in 1..=3 {
                    known(s, node).voters = ids("1 2 3' 4");
                }
            }),
            ("a candidate", "replica-not-following", |s| line(s, 2).role = "candidate".to_owned()),
            ("the leader is deposed", "replica-not-following", |s| line(s, 2).term = Some(2)),
            ("the leader has not reached it", "replica-not-following", |s| line(s, 3).matched = Some(0)),
            ("followers are cut off", "disconnected", |s| s.nodes[1].disconnected_from = vec![3]),
            ("a node is down", "node-unreachable", |s| {
                (s.nodes[1].disconnected_from, s.nodes[2].reachable) = (vec![3], false);
            }),
            ("two replicas", "", |s| {
                s.shards[0].replicas.pop();
                s.nodes[0].disconnected_from = vec![2];
            }),
            ("an earlier release", "", |s| (line(s, 2).membership, line(s, 2).term) = (None, None)),
        ];
        for (case, expected, inject) in cases {
            let mut status = settled();
            inject(&mut status);
            let kinds: Vec<String> =
                check_health(&status).1.into_iter().map(|finding| finding.kind).collect();
            assert_eq!(kinds.join(" "), expected, "{case}");
        }
    }
}
