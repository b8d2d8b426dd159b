//! Refuses to leave a shard to a wrong clock. An only replica follows its own, and expiry and retention then delete the last copy.

use std::collections::BTreeSet;
use std::time::SystemTime;

use anyhow::bail;
use futures_util::future::join_all;
use rivermark_cluster::Topology;
use rivermark_output::human;
use rivermark_raft::{AdminClient, CLOCK_DIFFERENCE_MAX_MS};
use rivermark_types::NodeId;

/// The clock of an operator's machine may be less exact than those of the nodes.
const OPERATOR_DIFFERENCE_MAX_MS: u64 = 60_000;

/// Describes what is wrong with a node's clock, if anything is and the node responds.
pub(super) async fn check(operator: &AdminClient, node: NodeId) -> Option<String> {
    let (time, ahead_of_nodes) = operator.read_clock(node).await?;
    let own_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64;
    describe(node, ahead_of_nodes, time.get().cast_signed().saturating_sub(own_ms))
}

/// # Errors
/// A shard could be left to a wrong clock.
pub(super) async fn check_replication(
    operator: &AdminClient,
    topology: &Topology,
    replication: u32,
) -> anyhow::Result<()> {
    if replication as usize >= topology.replication() {
        return Ok(());
    }
    let holders: BTreeSet<NodeId> =
        topology.stream_shards().flat_map(|shard| &shard.replicas).copied().collect();
    let checked =
        join_all(holders.iter().map(async |node| Some((*node, check(operator, *node).await?)))).await;
    let (wrong, faults): (BTreeSet<_>, Vec<_>) = checked.into_iter().flatten().unzip();
    if topology.may_follow_clocks_of(&wrong, replication) { refuse(&faults.join("; ")) } else { Ok(()) }
}

/// # Errors
/// Always.
pub(super) fn refuse(fault: &str) -> anyhow::Result<()> {
    bail!(
        "nothing was changed: {fault}. A shard would take its time from that clock, so keys would expire and retention would delete \
         entries at the wrong time. Correct the clock, or add --accept-wrong-clock if it is right"
    )
}

fn describe(node: NodeId, ahead_of_nodes: i64, ahead_of_operator: i64) -> Option<String> {
    let (ahead_ms, others) = if ahead_of_nodes.unsigned_abs() > CLOCK_DIFFERENCE_MAX_MS {
        (ahead_of_nodes, "those of the other nodes, as it last knew them")
    } else if ahead_of_operator.unsigned_abs() > OPERATOR_DIFFERENCE_MAX_MS {
        (ahead_of_operator, "that of this machine")
    } else {
        return None;
    };
    let way = if ahead_ms > 0 { "ahead of" } else { "behind" };
    Some(format!("the clock of node {node} is {} {way} {others}", human::duration(ahead_ms.unsigned_abs())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_is_wrong_by_the_other_nodes_or_by_a_minute_from_the_operators() {
        for (of_nodes, of_operator, expected) in [
            (1000, -60_000, None),
            (5000, 0, Some("is 5 s ahead of those of the other nodes, as it last knew them")),
            (0, -61_000, Some("is 61 s behind that of this machine")),
        ] {
            let expected = expected.map(|text| format!("the clock of node 2 {text}"));
            assert_eq!(describe(NodeId::new(2), of_nodes, of_operator), expected);
        }
    }
}
