//! Tells the progress towards a goal from a fault. A shard keeps all its voters while a replica moves, so the cluster stays healthy.

use rivermark_inspect::status::{ClusterStatus, Finding, Kind};
use rivermark_output::human;

/// A goal without any progress for this long needs an operator.
const STALLED_MS_MAX: u64 = 10 * 60_000;
/// The failure of a replica that is not a member of its shard yet.
const NOT_JOINED: &str = "outside";

pub(super) fn check(status: &ClusterStatus) -> Option<Finding> {
    let goal = status.goal.as_ref().filter(|goal| goal.stalled_ms >= STALLED_MS_MAX)?;
    let what = format!(
        "the goal ({}) has made no progress for {}",
        goal.description,
        human::duration(goal.stalled_ms)
    );
    let migration = status.migrations.first();
    let cause = goal.blockers.first().cloned().or_else(|| migration.map(ToString::to_string));
    let cause =
        cause.as_deref().unwrap_or("see the other findings, and the logs of the nodes that receive replicas");
    let limit = if migration.is_some() { ", but not the migrations in flight" } else { "" };
    let way_out = if goal.is_repair {
        String::new()
    } else {
        format!(". `rivermark cluster cancel` drops the goal{limit}")
    };
    Some(Finding::new(Kind::GoalBlocked, what, format!("{cause}{way_out}")))
}

/// Whether a finding only describes a step towards the goal.
pub(super) fn explains(status: &ClusterStatus, finding: &Finding) -> bool {
    let Some(goal) = &status.goal else { return false };
    let shard = status.shards.iter().find(|shard| Some(shard.id) == finding.shard);
    let replica =
        shard.and_then(|shard| shard.replicas.iter().find(|replica| Some(replica.node) == finding.node));
    let members = shard.and_then(|shard| shard.members.as_ref());
    let is_moving = shard.is_some_and(|shard| !shard.outgoing.is_empty() || goal.replication.is_some());
    let (votes, learns) = members.zip(finding.node).map_or((false, false), |(members, node)| {
        (members.voters.contains(&node), members.learners.contains(&node))
    });
    let is_arriving = is_moving && !votes;
    match &*finding.kind {
        "drained" => finding.node.is_some_and(|node| goal.leaving.contains(&node)),
        "zone-has-majority" => goal.rebalance,
        "membership-changing" => true,
        "replica-not-following" => is_moving,
        "replica-missing" | "replica-behind" => is_arriving,
        // A replica hears of its promotion a moment after its leader.
        "replica-filling" => is_arriving || (votes && !learns),
        "replica-failing" => is_arriving && replica.is_some_and(|replica| replica.failure_kind == NOT_JOINED),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::checks::check_health;
    use rivermark_inspect::status::MigrationStatus;
    use rivermark_inspect::status::{GoalStatus, ShardMembers};

    /// Node 3 is being drained, and node 4 receives its replica.
    fn moving() -> ClusterStatus {
        let mut status = crate::health::checks::tests::status();
        status.nodes[2].is_draining = true;
        status.goal = Some(GoalStatus { leaving: vec![3], ..GoalStatus::default() });
        let shard = &mut status.shards[0];
        shard.outgoing = vec![shard.replicas[2].clone()];
        (shard.replicas[2].node, shard.replicas[2].role) = (4, "learner".to_owned());
        shard.members =
            Some(ShardMembers { voters: [1, 2, 3].into(), learners: [4].into(), is_committed: true });
        status
    }

    #[test]
    fn a_stuck_migration_is_named_as_the_cause() {
        let mut status = crate::health::checks::tests::status();
        let slots = "0-9".to_owned();
        let phase = "switched".to_owned();
        status.migrations = vec![MigrationStatus { id: 7, source: 1, target: 4, slots, phase }];
        status.goal = Some(GoalStatus { stalled_ms: STALLED_MS_MAX - 1, ..GoalStatus::default() });
        assert_eq!(check(&status), None);
        status.goal = Some(GoalStatus { stalled_ms: STALLED_MS_MAX, ..GoalStatus::default() });
        let advice = check(&status).expect("blocked").advice;
        assert!(advice.contains("slots 0-9 from shard 1 to shard 4 waits for a snapshot"), "{advice}");
    }

    #[test]
    fn progress_is_healthy_and_hides_no_fault() {
        type Fault = fn(&mut ClusterStatus);
        let cases: [(&str, Fault); 7] = [
            ("", |_| {}),
            ("drained replica-filling", |status| status.goal = None),
            ("replica-missing", |status| status.shards[0].replicas[1].role = "stopped".to_owned()),
            ("replica-failing", |status| {
                status.shards[0].replicas[2].failure = "the disk is full".to_owned()
            }),
            ("replica-failing", |status| status.shards[0].outgoing[0].failure = "corrupt".to_owned()),
            // Node 2 has lost its disk.
            ("replica-filling", |status| {
                status.shards[0].replicas[1].role = "learner".to_owned();
                status.shards[0].members.as_mut().expect("known").learners.insert(2);
            }),
            ("goal-blocked", |status| status.goal.as_mut().expect("set").stalled_ms = STALLED_MS_MAX),
        ];
        for (expected, inject) in cases {
            let mut status = moving();
            inject(&mut status);
            let kinds: Vec<String> =
                check_health(&status).1.into_iter().map(|finding| finding.kind).collect();
            assert_eq!(kinds.join(" "), expected);
        }
    }
}
