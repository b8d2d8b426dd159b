//! Checks for progress. One rule covers all causes: a replica that has work and applies none is a finding.

use rivermark_inspect::status::{Finding, Kind, ReplicaReport, ShardStatus};
use rivermark_wire::peer::NodeStatus;

const CHECK_DISK: &str = "check that node's disk and its log";

pub(super) fn check_disk(node: &NodeStatus) -> Option<Finding> {
    let what = format!("the disk of node {} hangs: {} does not return", node.id, node.disk_stall.as_ref()?);
    let advice = "check the disk, or replace it; until then, leadership moves to other nodes where possible";
    Some(Finding::new(Kind::DiskStalled, what, advice))
}

/// The finding is about the node that is the cause, which for a leader without a quorum is a follower.
pub(super) fn check_replica(shard: &ShardStatus, replica: &ReplicaReport) -> Option<Finding> {
    let id = shard.id;
    let node = replica.node;
    let stall = replica.stall.as_ref()?;
    let detail = format!("has applied nothing for {} s: {}", stall.for_ms / 1000, stall.cause);
    if shard.leader == Some(node) {
        let what = format!("shard {id} takes no writes, because its leader, node {node}, {detail}");
        let advice = "check that node's disk, its network and its log. No other replica can take over, so check those too";
        return Some(Finding::new(Kind::ShardStalled, what, advice).on(stall.awaited.unwrap_or(node)));
    }
    // A leader that has lost its quorum or was replaced is covered by other findings.
    let what = stall.awaited.is_none().then(|| format!("shard {id} on node {node} {detail}"))?;
    let advice = format!("{CHECK_DISK}. The replica does not lead until it has recovered");
    Some(Finding::new(Kind::ReplicaStalled, what, advice).on(node))
}

#[cfg(test)]
mod tests {
    use crate::health::checks::check_health;
    use crate::health::checks::tests::status;
    use rivermark_inspect::status::Health;
    use rivermark_inspect::status::ReplicaStall;

    #[test]
    fn a_stall_is_reported_on_the_node_that_causes_it() {
        for (node, awaited, health, expected) in [
            (1, None, Health::Down, ("shard-stalled", 1)),
            (1, Some(3), Health::Down, ("shard-stalled", 3)),
            (2, None, Health::Degraded, ("replica-stalled", 2)),
        ] {
            let mut status = status();
            let replica = &mut status.shards[0].replicas[node - 1];
            replica.stall = Some(ReplicaStall { for_ms: 7_300, cause: "why".to_owned(), awaited });
            replica.lags = node != 1;
            let (actual, findings) = check_health(&status);
            let [finding] = &findings[..] else { panic!("{findings:?}") };
            assert_eq!((actual, &*finding.kind, finding.node), (health, expected.0, Some(expected.1)));
            assert!(finding.what.ends_with("has applied nothing for 7 s: why") && finding.shard == Some(1));
        }
    }
}
