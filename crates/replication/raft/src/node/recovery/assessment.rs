//! Decides whether a shard may be recovered, from which replica, and what that may lose.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_cluster::command::Recover;
use rivermark_cluster::{Recovery, Topology};
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_types::{NodeId, ReplicaId, ShardId, UnixMillis};
use rivermark_wire::raft::{InspectReplicaResponse, InspectedLog};

use crate::replica::membership::members::is_majority;

/// More elections than old voters hold while they are cut off. Routers prefer the leader with the greatest term.
const TERMS_SKIPPED: u64 = 1 << 20;

/// What each member has of the shard; `None` if it does not respond.
pub(crate) type Inspections = BTreeMap<NodeId, Option<InspectReplicaResponse>>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryPlan {
    pub recover: Recover,
    /// The survivor's present id.
    pub(crate) inspected: ReplicaId,
    /// The shard's nodes that do not respond. They may still have their data.
    pub silent: BTreeSet<NodeId>,
    /// How many more log entries than the survivor any replica was known to have. Not all were necessarily acknowledged to clients.
    pub entries_behind: u64,
}

/// Why a shard is not recovered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryRefusal {
    #[error("shard {0} does not exist in this cluster")]
    ShardUnknown(ShardId),
    #[error("shard {0} needs no recovery: node {1} leads it")]
    HasLeader(ShardId, NodeId),
    #[error(
        "shard {0} needs no recovery: a majority of its replicas runs. If they elect no leader, check the network between them"
    )]
    HasMajority(ShardId),
    #[error(
        "no node that responds has an intact replica of shard {0}. Start one that has, or save the other shards with \
         `rivermark backup --partial`, restore that into a new cluster, and add the rest from an earlier backup"
    )]
    NoSurvivor(ShardId),
}

/// `draw` returns random replica numbers.
pub(crate) fn assess(
    topology: &Topology,
    shard: ShardId,
    inspections: &Inspections,
    mut draw: impl FnMut() -> u64,
) -> Result<RecoveryPlan, RecoveryRefusal> {
    let placed = &topology.shard(shard).ok_or(RecoveryRefusal::ShardUnknown(shard))?.replicas;
    let responses = || inspections.values().flatten();
    let logs: Vec<&InspectedLog> = responses().filter_map(|response| response.log.as_ref()).collect();
    let best = choose(topology, shard, &logs)?;
    let inspected = ReplicaId::from(best.replica);
    let last = best.last.unwrap_or_default();
    let acknowledged = highest_watermarks(responses());
    let earlier = topology.recovery(shard);
    let known =
        || logs.iter().map(|log| log.replica).chain(acknowledged.keys().copied()).map(ReplicaId::from);
    let taken = || known().chain(earlier.map(|it| it.survivor)).chain([ReplicaId::default()]);
    let mut drawn = std::iter::repeat_with(|| ReplicaId::new(inspected.node(), draw()));
    let survivor =
        drawn.find(|id| !taken().any(|other| Recovery::share_tag(*id, other))).expect("it never ends");
    let term = logs.iter().map(|log| log.term).chain(earlier.map(|it| it.term)).max().unwrap_or(0);
    let mut indexes: Vec<u64> = acknowledged.values().copied().collect();
    indexes.sort_unstable_by(|one, other| other.cmp(one));
    let beyond_survivor = |rank: usize| indexes.get(rank).map_or(0, |index| index.saturating_sub(last.index));
    let now_ms = responses().map(|response| response.now_ms).max().unwrap_or(0);
    // Two recoveries may know nothing of each other. The clock lets the later one prevail.
    let first_term = (term + TERMS_SKIPPED).max(now_ms);
    let recovery = Recovery {
        shard,
        number: topology.next_recovery_number(),
        survivor,
        term: if mutants::is_on(Mutant::RecoverWithoutFence) { term + 1 } else { first_term },
        last_entry: (last.term, last.index),
        committed: best.committed,
        at: UnixMillis::new(now_ms),
        last_write_at: best.last_write_ms.map(UnixMillis::new),
        entries_lost: beyond_survivor(indexes.len().max(placed.len()) / 2),
        last_shard: 0,
    };
    let responds = |node: &NodeId| inspections.get(node).is_some_and(Option::is_some);
    // A voter whose replica is moving away is no longer placed, but its return would restore the majority just as well.
    let voters = best.voters.iter().flat_map(|set| &set.replicas).map(|id| ReplicaId::from(*id).node());
    let silent: BTreeSet<NodeId> =
        placed.iter().copied().chain(voters).filter(|node| !responds(node)).collect();
    let others = placed.iter().copied().filter(|node| responds(node) && *node != inspected.node());
    let replicas = [inspected.node()].into_iter().chain(others).take(topology.replication()).collect();
    let latest = (shard == ShardId::METADATA).then(|| topology.clone());
    Ok(RecoveryPlan {
        recover: Recover { recovery, replicas, latest },
        inspected,
        silent,
        entries_behind: beyond_survivor(0),
    })
}

/// The log that would win an election.
fn choose<'a>(
    topology: &Topology,
    shard: ShardId,
    logs: &[&'a InspectedLog],
) -> Result<&'a InspectedLog, RecoveryRefusal> {
    let id = |log: &InspectedLog| ReplicaId::from(log.replica);
    let running =
        || logs.iter().filter(|log| !log.voters.is_empty() && topology.admits_replica(shard, id(log)));
    if let Some(leader) = running().find(|log| log.leads) {
        return Err(RecoveryRefusal::HasLeader(shard, id(leader).node()));
    }
    let best = logs
        .iter()
        .max_by_key(|log| (log.last.map(|last| (last.term, last.node, last.index)), log.committed));
    let best = *best.ok_or(RecoveryRefusal::NoSurvivor(shard))?;
    let voters: Vec<BTreeSet<ReplicaId>> = best
        .voters
        .iter()
        .map(|voters| voters.replicas.iter().copied().map(ReplicaId::from).collect())
        .collect();
    if !voters.is_empty() && is_majority(&voters, &running().map(|log| id(log)).collect()) {
        return Err(RecoveryRefusal::HasMajority(shard));
    }
    Ok(best)
}

fn highest_watermarks<'a>(responses: impl Iterator<Item = &'a InspectReplicaResponse>) -> BTreeMap<u64, u64> {
    let mut highest = BTreeMap::<u64, u64>::new();
    for (replica, index) in responses.flat_map(|response| &response.acknowledged) {
        highest.entry(*replica).and_modify(|known| *known = (*known).max(*index)).or_insert(*index);
    }
    highest
}

#[cfg(test)]
mod tests {
    use rivermark_wire::raft::LogId;
    use rivermark_wire::raft::inspected_log::Voters;

    use super::*;
    use crate::node::tests::{node, topology};

    const SHARD: ShardId = ShardId::new(1);

    /// Each node's last term and index, if it responds; a term of 0 is an empty disk.
    fn assess_logs(
        logs: [Option<(u64, u64)>; 3],
        acknowledged: [u64; 3],
    ) -> Result<RecoveryPlan, RecoveryRefusal> {
        let inspect = |(replica, log): (u64, Option<(u64, u64)>)| {
            let response = log.map(|(term, index)| InspectReplicaResponse {
                log: (term > 0).then(|| InspectedLog {
                    replica,
                    last: Some(LogId { term, node: 1, index }),
                    term,
                    voters: vec![Voters { replicas: vec![1, 2, 3, 4, 5] }],
                    ..InspectedLog::default()
                }),
                acknowledged: (1..).zip(acknowledged).collect(),
                now_ms: 1,
                ..InspectReplicaResponse::default()
            });
            (NodeId::new(replica), response)
        };
        let mut numbers = [0x1_0000, 0x1_0007].into_iter();
        let topology = topology(7, &[node(1, "a:1"), node(2, "b:1"), node(3, "c:1")], 0);
        assess(&topology, SHARD, &(1..).zip(logs).map(inspect).collect(), || {
            numbers.next().expect("a number")
        })
    }

    #[test]
    fn the_latest_term_beats_a_longer_log_and_the_tag_is_none_of_an_old_replica() {
        let plan = assess_logs([Some((3, 90)), Some((4, 80)), None], [0; 3]).expect("possible");
        assert_eq!(plan.recover.recovery.survivor, ReplicaId::new(NodeId::new(2), 0x1_0007));
        assert!(plan.recover.recovery.term > 1000);
        assert_eq!(
            plan.silent,
            [3, 4, 5].map(NodeId::new).into(),
            "voters count although they are not placed"
        );
    }

    #[test]
    fn only_what_a_quorum_had_is_certainly_lost() {
        let plan = assess_logs([Some((3, 80)), Some((0, 0)), None], [75, 95, 90]).expect("possible");
        assert_eq!((plan.recover.recovery.entries_lost, plan.entries_behind), (10, 15));
    }

    #[test]
    fn a_shard_with_a_majority_or_without_a_log_is_refused() {
        assert_eq!(assess_logs([Some((3, 9)); 3], [0; 3]), Err(RecoveryRefusal::HasMajority(SHARD)));
        assert_eq!(assess_logs([Some((0, 0)), None, None], [0; 3]), Err(RecoveryRefusal::NoSurvivor(SHARD)));
    }
}
