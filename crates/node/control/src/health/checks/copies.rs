//! Checks that every shard has its number of replicas, and says what becomes of those on a node that is down.

use rivermark_cluster::planner::are_too_many_away;
use rivermark_inspect::status::{
    ClusterStatus, Finding, Kind, Message, Name, ReplicaReport, ShardState, ShardStatus,
};
use rivermark_output::human;
use rivermark_raft::RefusedSnapshot;
use rivermark_types::ShardId;
use rivermark_wire::peer::NodeStatus;

/// More replicas than this are a choice. Fewer are a risk.
const RECOMMENDED: u32 = 3;

/// For a cluster that has grown beyond the number of replicas with which it began.
pub fn hint(nodes: &[NodeStatus], replication: u32) -> Option<Finding> {
    let possible =
        (nodes.iter().filter(|node| !node.is_draining && !node.is_dead).count() as u32).min(RECOMMENDED);
    let what = match replication {
        1 => "each shard has only 1 replica, so the loss of any disk loses data",
        _ => "each shard has only 2 replicas, so the loss of any node stops shards",
    };
    let advice =
        format!("there are nodes for {possible}: run `rivermark cluster set-replication {possible}`");
    (1..possible).contains(&replication).then(|| Finding::new(Kind::FewReplicas, what, advice))
}

/// A recovery leaves a shard on the nodes that responded.
pub(super) fn check_shard(status: &ClusterStatus, shard: &ShardStatus) -> Option<Finding> {
    let count = shard.replicas.len();
    let wanted = status.replication as usize;
    let is_raised = status.goal.as_ref().is_some_and(|goal| goal.replication.is_some());
    let what = format!("shard {} has only {count} of {wanted} replicas", shard.id);
    let advice = "it gets the others once enough nodes respond and have room: start or add nodes";
    (count < wanted && !is_raised).then(|| Finding::new(Kind::ReplicasMissing, what, advice).of(shard.id))
}

pub fn unverified(shard: ShardId, reason: &str) -> Finding {
    let what =
        format!("shard {shard} keeps a replica that it was to delete, because the others are not verified: ");
    // The reason may be damaged history.
    let what = Message::from(what).and(Message::naming(Name::AnyKey, reason));
    let advice = "keep all its nodes running, so that they can repair each other. If entries stay damaged, copy the data directories, \
                  and remove the entries with XDELDAMAGED";
    Finding::new(Kind::ReplicasUnverified, what, advice).of(shard.get())
}

pub fn no_room_for_snapshot(shard: ShardId, refused: RefusedSnapshot) -> Finding {
    let what = format!(
        "the replica of shard {shard} cannot catch up, because its disk has no room for the leader's snapshot of {}",
        human::bytes(refused.bytes)
    );
    let advice = format!(
        "enlarge the disk by at least {} MiB, or delete keys",
        refused.missing_bytes.div_ceil(1 << 20)
    );
    Finding::new(Kind::SnapshotTooLarge, what, advice).of(shard.get())
}

fn intact_replicas(shard: &ShardStatus) -> usize {
    let is_intact = |replica: &&ReplicaReport| replica.last_log > Some(0) && replica.role != "learner";
    shard.replicas.iter().chain(&shard.outgoing).filter(is_intact).count()
}

/// A retired shard has no streams, but backups and migrations wait for it until it is removed, and that needs its leader.
pub(super) fn check_retired(shard: &ShardStatus) -> Option<Finding> {
    let id = shard.id;
    let is_down = shard.leader.is_none() && intact_replicas(shard) <= shard.replicas.len() / 2;
    let advice = format!(
        "backups and resharding wait for it. Start its nodes or, if they are lost for good, run `rivermark cluster recover {id}`"
    );
    (shard.state == ShardState::Retired && is_down).then(|| {
        Finding::new(Kind::RetiredShardDown, format!("retired shard {id} has no leader"), advice).of(id)
    })
}

pub(super) fn no_leader(shard: &ShardStatus) -> Finding {
    let id = shard.id;
    let replicas = &shard.replicas;
    let intact = intact_replicas(shard);
    let mut advice =
        "it cannot serve reads or writes until a majority of its replicas is available".to_owned();
    if (1..=replicas.len() / 2).contains(&intact) {
        advice += &format!(
            ". If the others are lost for good, `rivermark cluster recover {id}` revives it from what is left"
        );
    } else if intact == 0 {
        advice += ". If all are lost for good, save the other shards with `rivermark backup --partial`";
    }
    Finding::new(Kind::NoLeader, format!("shard {id} has no leader"), advice)
}

pub(super) fn unreachable(status: &ClusterStatus, node: &NodeStatus) -> Finding {
    let id = node.id;
    let holds = |shard: &ShardStatus, id: u64| {
        shard.replicas.iter().chain(&shard.outgoing).any(|replica| replica.node == id)
    };
    let has_spare = |shard: &ShardStatus| {
        status.nodes.iter().any(|it| it.reachable && !it.is_draining && !holds(shard, it.id))
    };
    let held: Vec<&ShardStatus> = status.shards.iter().filter(|shard| holds(shard, id)).collect();
    let away = status.nodes.iter().filter(|it| !it.reachable && !it.is_dead && !it.is_draining).count();
    let reachable = status.nodes.iter().filter(|it| it.reachable).count();
    let removal = format!("If it is gone for good, run `rivermark cluster remove-node {id}`");
    let outlook = match status.rebuild_after_seconds {
        _ if status.shards.iter().any(|shard| shard.id == 0 && shard.leader.is_none()) => {
            "Its replicas cannot move until shard 0 has a leader".to_owned()
        }
        _ if held.iter().any(|shard| shard.leader.is_none()) => {
            "A shard that has no leader may need its data".to_owned()
        }
        _ if !held.iter().all(|shard| has_spare(shard)) => {
            "If it is gone for good, add a node: no other one can take its replicas".to_owned()
        }
        _ if held.is_empty() => format!("It holds no replicas. {removal}"),
        _ if node.is_dead => format!("Its replicas are to be rebuilt on other nodes. {removal}"),
        None => removal,
        Some(_) if are_too_many_away(away, reachable) => {
            format!("No replicas are rebuilt while so many nodes are unreachable. {removal}")
        }
        Some(seconds) => {
            format!(
                "After {}, its replicas are rebuilt on other nodes",
                human::exact_duration(seconds * 1000)
            )
        }
    };
    let advice = format!("start it, or check its network. {outlook}");
    Finding::new(Kind::NodeUnreachable, format!("node {id} is unreachable"), advice).on(id)
}
