//! Explains why a node that keeps failing leads no shard.

use rivermark_inspect::status::{Finding, Kind};
use rivermark_raft::Hold;
use rivermark_types::NodeId;

/// The hold after a single failure is too short to be worth a hint.
pub(crate) fn passed_over(node: NodeId, Hold { failures, last, remaining }: Hold) -> Option<Finding> {
    let what = format!(
        "node {node} has failed {failures} times in a row, so other nodes lead its shards for another {} s. The last time, {}",
        remaining.as_secs(),
        last.description()
    );
    let advice = "check its machine, its network and its log. It still leads if no other node can";
    (failures > 1).then(|| Finding::new(Kind::PassedOver, what, advice))
}
