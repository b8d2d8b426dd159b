//! Checks one replica for failures and lag.

use rivermark_inspect::status::{Finding, HISTORY_DAMAGED, Kind, ReplicaReport};
use rivermark_output::human;

use crate::health::LAG_READY_MAX;

pub(super) fn check(shard: u32, replica: &ReplicaReport) -> Option<Finding> {
    let place = format!("shard {shard} on node {}", replica.node);
    if !replica.failure.is_empty() && replica.failure_kind != HISTORY_DAMAGED {
        // Earlier releases send no advice.
        let advice = if replica.advice.is_empty() { "check that node's log" } else { &replica.advice };
        return Some(Finding::new(Kind::ReplicaFailing, format!("{place}: {}", replica.failure), advice));
    }
    let left = || describe_lag(replica);
    match replica.role.as_str() {
        "stopped" | "missing" => {
            let what = format!("{place} is {}", replica.role);
            Some(Finding::new(Kind::ReplicaMissing, what, "check that node's log"))
        }
        "learner" => {
            let what = format!("{place} is still a learner, {}", left());
            Some(Finding::new(Kind::ReplicaFilling, what, "it becomes a voter once it has caught up"))
        }
        // Without a leader, no replica counts as behind.
        _ if replica.lag.is_some_and(|lag| replica.lags || lag > LAG_READY_MAX) => {
            let advice = "its disk or network is too slow, or it has just started";
            Some(Finding::new(Kind::ReplicaBehind, format!("{place} is behind, {}", left()), advice))
        }
        _ => None,
    }
}

/// How far a replica is behind, and how long it will take to catch up.
fn describe_lag(replica: &ReplicaReport) -> String {
    let entries = format!("{} log entries remaining", replica.lag.unwrap_or_default());
    let Some(bytes) = replica.missing_bytes.filter(|bytes| *bytes > 0) else { return entries };
    let entries = format!("{entries}, {}", human::bytes(bytes));
    match replica.bytes_per_second {
        None => entries,
        Some(0) => format!("{entries}, and it is not catching up"),
        Some(speed) => format!("{entries}: {} s at {}/s", bytes.div_ceil(speed), human::bytes(speed)),
    }
}
