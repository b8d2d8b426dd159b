//! Checks the nodes' clocks, and the time that wrong clocks have left in shards.

use rivermark_inspect::status::{ClusterStatus, Finding, Kind, ShardStatus};
use rivermark_output::human;
use rivermark_raft::{CLOCK_DIFFERENCE_MAX_MS, TIME_AHEAD_MAX_MS};
use rivermark_wire::peer::NodeStatus;

pub(super) fn check_clock(status: &ClusterStatus, node: &NodeStatus) -> Option<Finding> {
    if node.clock_ahead_ms.unsigned_abs() <= CLOCK_DIFFERENCE_MAX_MS {
        return None;
    }
    let way = if node.clock_ahead_ms > 0 { "ahead of" } else { "behind" };
    let seconds = node.clock_ahead_ms.unsigned_abs() as f64 / 1000.0;
    let (others, advice) = if status.nodes.iter().filter(|node| node.reachable).count() == 2 {
        ("that of the other node", "either may be wrong: sync both clocks with NTP")
    } else {
        (
            "the majority of nodes",
            "sync the clock with NTP; until then the cluster uses the other nodes' time",
        )
    };
    Some(Finding::new(
        Kind::Clock,
        format!("the clock of node {} is {seconds:.1} s {way} {others}", node.id),
        advice,
    ))
}

pub(super) fn check_shard(shard: &ShardStatus) -> Option<Finding> {
    if shard.time_ahead_ms <= TIME_AHEAD_MAX_MS {
        return None;
    }
    let what = format!(
        "the time of shard {} is {} ahead of its nodes' clocks, so deadlines that clients give as dates pass early",
        shard.id,
        human::duration(shard.time_ahead_ms)
    );
    let advice =
        "if the clocks are behind, correct them. If they are right, run `rivermark cluster reset-time`";
    Some(Finding::new(Kind::TimeAhead, what, advice).of(shard.id))
}
