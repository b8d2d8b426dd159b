//! Combines what the nodes report about their replicas into the status of each shard.

use std::collections::BTreeMap;

use rivermark_cluster::{Shard, Topology};
use rivermark_inspect::status::{
    Membership, ReplicaReport, ReplicaStall, ShardMembers, ShardSize, ShardState, ShardStatus,
};
use rivermark_types::{NodeId, ReplicaId};
use rivermark_wire::peer::{self as wire, NodeStatus};

use crate::health::values;

type Responses = BTreeMap<NodeId, Option<NodeStatus>>;
/// The replicas of one shard, by node.
type Reports<'a> = BTreeMap<NodeId, &'a wire::ReplicaStatus>;

pub(super) fn shard_statuses(topology: &Topology, responses: &Responses) -> Vec<ShardStatus> {
    let mut by_shard: BTreeMap<u32, Reports<'_>> = BTreeMap::new();
    for (node, response) in responses {
        for replica in response.iter().flat_map(|response| &response.replicas) {
            by_shard.entry(replica.shard).or_default().insert(*node, replica);
        }
    }
    let of_shard = |shard: &Shard| {
        let reports = by_shard.remove(&shard.id.get()).unwrap_or_default();
        shard_status(shard, ShardState::of(shard, topology), &reports, responses)
    };
    topology.shards().values().map(of_shard).collect()
}

fn shard_status(
    shard: &Shard,
    state: ShardState,
    reports: &Reports<'_>,
    responses: &Responses,
) -> ShardStatus {
    // Not only among the nodes that the topology lists: a replica that is moving away may lead.
    let led = reports
        .iter()
        .filter(|(_, replica)| replica.role == "leader")
        .max_by_key(|(_, replica)| replica.term);
    let leader = led.map(|(_, replica)| *replica);
    let line = |node: NodeId| {
        let has_answered = responses.get(&node).is_some_and(Option::is_some);
        replica_report(node, reports.get(&node).copied(), has_answered, leader)
    };
    let placed = || shard.replicas.iter().filter_map(|node| reports.get(node).copied());
    let members = match leader {
        Some(leader) => members([leader].into_iter()),
        None => members(placed()),
    };
    let nodes =
        members.iter().flat_map(|members| members.voters.union(&members.learners)).copied().map(NodeId::new);
    let reporting = placed().filter(|replica| replica.is_full.is_some());
    let sizes = leader.into_iter().chain(placed()).filter_map(|replica| replica.size);
    let latest = leader.or_else(|| placed().max_by_key(|replica| replica.applied));
    ShardStatus {
        values: latest.map(values::totals).unwrap_or_default(),
        waiting_dead_letters: latest.map(values::waiting_dead_letters).unwrap_or_default(),
        time_ahead_ms: leader.map_or(0, |replica| replica.time_ahead_ms),
        id: shard.id.get(),
        slots: shard.slots.to_string(),
        leader: led.map(|(node, _)| node.get()),
        term: leader.map_or(0, |replica| replica.term),
        replicas: shard.replicas.iter().copied().map(line).collect(),
        is_full: reporting.max_by_key(|replica| replica.applied).is_some_and(wire::ReplicaStatus::is_full),
        outgoing: nodes.filter(|node| !shard.replicas.contains(node)).map(line).collect(),
        size: sizes.max_by_key(|size| size.stored_bytes).map(|size| ShardSize {
            stored_bytes: size.stored_bytes,
            memory_bytes: size.memory_bytes,
            disk_bytes: size.disk_bytes,
            next_snapshot_bytes: size.next_snapshot_bytes,
            log_bytes: size.log_bytes,
        }),
        members,
        state,
        purged_attach: leader.and_then(|leader| purged_attach(leader, reports)).unwrap_or(0),
    }
}

/// The minimum over the leader's voters and learners. `None` unless each of them reports the same committed membership: the
/// responses are not simultaneous, and a member that is left out could be sent an Attach whose image is gone.
fn purged_attach(leader: &wire::ReplicaStatus, reports: &Reports<'_>) -> Option<u64> {
    let wanted = leader.membership.as_ref()?;
    let of_member = |id: &u64| {
        let report = reports.get(&ReplicaId::from(*id).node())?;
        let known = report.membership.as_ref()?;
        let agrees = known.is_committed && known.voters == wanted.voters && known.learners == wanted.learners;
        // The node may have lost its disk, and run the member's successor.
        (agrees && known.replica == *id).then_some(report.purged_attach)
    };
    // `None` is the least.
    wanted.voters.iter().chain(&wanted.learners).map(of_member).min()?
}

/// `None` if none of these replicas knows a membership.
fn members<'a>(replicas: impl Iterator<Item = &'a wire::ReplicaStatus>) -> Option<ShardMembers> {
    let mut all = ShardMembers { is_committed: true, ..ShardMembers::default() };
    for known in replicas.filter_map(|replica| replica.membership.as_ref()) {
        let node = |id: &u64| ReplicaId::from(*id).node().get();
        all.voters.extend(known.voters.iter().map(node));
        all.learners.extend(known.learners.iter().map(node));
        all.is_committed &= known.is_committed;
    }
    (!all.voters.is_empty()).then_some(all)
}

fn replica_report(
    node: NodeId,
    found: Option<&wire::ReplicaStatus>,
    has_answered: bool,
    leader: Option<&wire::ReplicaStatus>,
) -> ReplicaReport {
    let absent = if has_answered { "missing" } else { "unreachable" };
    let follower =
        leader.and_then(|leader| leader.followers.iter().find(|follower| follower.node == node.get()));
    ReplicaReport {
        node: node.get(),
        role: found.map_or(absent, |replica| replica.role.as_str()).to_owned(),
        last_log: found.map(|replica| replica.last_log),
        committed: found.map(|replica| replica.committed),
        applied: found.map(|replica| replica.applied),
        snapshot: found.map(|replica| replica.snapshot),
        log_bytes: found.map(|replica| replica.log_bytes),
        lag: found.zip(leader).map(|(replica, leader)| leader.last_log.saturating_sub(replica.applied)),
        lags: found.is_some_and(|replica| replica.lags),
        missing_bytes: follower.map(|follower| follower.missing_bytes),
        bytes_per_second: None,
        failure: found.map(|replica| replica.failure.clone()).unwrap_or_default(),
        failure_kind: found.map(|replica| replica.failure_kind.clone()).unwrap_or_default(),
        advice: found.map(|replica| replica.advice.clone()).unwrap_or_default(),
        term: found.map(|replica| replica.term),
        matched: follower.map(|follower| follower.matched),
        membership: found.and_then(|replica| replica.membership.as_ref()).map(membership_from_wire),
        stall: (found.and_then(|replica| replica.stall.clone()))
            .map(|wire::ReplicaStall { for_ms, cause, awaited }| ReplicaStall { for_ms, cause, awaited }),
    }
}

fn membership_from_wire(membership: &wire::Membership) -> Membership {
    let name = |id: &u64| ReplicaId::from(*id).to_string();
    Membership {
        replica: name(&membership.replica),
        voters: membership.voters.iter().map(name).collect(),
        learners: membership.learners.iter().map(name).collect(),
        is_committed: membership.is_committed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known(reports: &mut [wire::ReplicaStatus], node: usize) -> &mut wire::Membership {
        reports[node - 1].membership.as_mut().expect("reported")
    }

    #[test]
    fn an_attach_counts_as_purged_only_if_every_member_says_so() {
        type Fault = fn(&mut Vec<wire::ReplicaStatus>);
        let cases: [(&str, Option<u64>, Fault); 8] = [
            ("all have purged it", Some(9), |_| {}),
            ("a voter has not", Some(4), |reports| reports[1].purged_attach = 4),
            ("a learner has not", Some(0), |reports| reports[2].purged_attach = 0),
            ("a member is silent", None, |reports| reports.truncate(2)),
            ("a member has a successor", None, |reports| known(reports, 2).replica = 99),
            ("the membership is not committed", None, |reports| known(reports, 1).is_committed = false),
            ("a follower knows another member", None, |reports| known(reports, 2).learners.push(4)),
            ("an earlier release", None, |reports| reports[1].membership = None),
        ];
        for (case, expected, inject) in cases {
            let report = |replica| {
                let voters = vec![1, 2];
                let learners = vec![3];
                let membership = Some(wire::Membership { replica, voters, learners, is_committed: true });
                wire::ReplicaStatus { membership, purged_attach: 9, ..wire::ReplicaStatus::default() }
            };
            let mut reports = Vec::from([1, 2, 3].map(report));
            inject(&mut reports);
            let by_node = (1..).map(NodeId::new).zip(&reports).collect();
            assert_eq!(purged_attach(&reports[0], &by_node), expected, "{case}");
        }
    }
}
