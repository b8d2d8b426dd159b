//! What a node reports to the others about each of its replicas.

use rivermark_commands::Tiered;
use rivermark_raft::{Replica, ReplicaError, ReplicaStatus};
use rivermark_server::cluster::handle::position;
use rivermark_stream::Machine;
use rivermark_types::{NodeId, StreamKey};
use rivermark_wire::peer as wire;

use crate::health::status::role_name;

/// The limit is replicated, so followers know this too, even if the leader runs a release that does not report it.
fn is_full(machine: &Machine) -> bool {
    machine.bounds().bytes_max.is_some_and(|max| machine.memory_bytes() as u64 > max)
}

fn size_of(replica: &Replica, log_bytes: u64) -> wire::ReplicaSize {
    let of = replica.with_machine(Machine::footprint);
    let in_history = if of.has_history { of.cold + of.fresh } else { 0 };
    wire::ReplicaSize {
        stored_bytes: of.stored,
        memory_bytes: of.stored.saturating_sub(in_history),
        disk_bytes: replica.disk_bytes(),
        next_snapshot_bytes: replica.next_snapshot_bytes(),
        log_bytes,
    }
}

fn value_totals(machine: &Machine) -> Vec<wire::ValueTotals> {
    let present = machine.value_totals().filter(|(_, totals)| totals.keys > 0);
    present
        .map(|(kind, it)| wire::ValueTotals {
            type_name: kind.name().to_owned(),
            keys: it.keys,
            bytes: it.bytes,
        })
        .collect()
}

fn key_to_wire(key: &StreamKey) -> wire::Key {
    wire::Key { database: key.database().get().into(), name: key.name().clone() }
}

fn waiting_dead_letters(machine: &Machine) -> Vec<wire::WaitingDeadLetters> {
    /// The others are reported once these are dealt with.
    const KEYS_MAX: usize = 8;
    let report = |(key, count)| wire::WaitingDeadLetters { key: Some(key_to_wire(key)), count };
    machine.waiting_dead_letters().take(KEYS_MAX).map(report).collect()
}

/// `running` is `None` for the metadata shard.
pub(super) fn replica_to_wire(status: &ReplicaStatus, running: Option<&Replica>) -> wire::ReplicaStatus {
    wire::ReplicaStatus {
        shard: status.shard.get(),
        role: role_name(status.role).to_owned(),
        term: status.term.get(),
        leader: status.leader.map_or(0, NodeId::get),
        last_log: position(status.last_log),
        committed: position(status.committed),
        applied: position(status.applied),
        snapshot: position(status.snapshot),
        log_bytes: status.log_bytes,
        followers: status
            .followers
            .iter()
            .map(|follower| wire::FollowerStatus {
                node: follower.node.get(),
                matched: position(follower.matched),
                missing_bytes: follower.missing_bytes,
            })
            .collect(),
        failure: status.failure.as_ref().map(ToString::to_string).unwrap_or_default(),
        failure_kind: status.failure.as_ref().map(ReplicaError::name).unwrap_or_default().to_owned(),
        advice: status.failure.as_ref().map(ReplicaError::advice).unwrap_or_default().to_owned(),
        lags: status.lags,
        stall: status.stall.as_ref().map(|stall| wire::ReplicaStall {
            for_ms: stall.duration.as_millis() as u64,
            cause: stall.cause.clone(),
            awaited: stall.awaited.map(NodeId::get),
        }),
        is_full: running.map(|replica| replica.with_machine(is_full)),
        version: running.map(|replica| replica.with_machine(Machine::version)),
        purged_attach: status.purged_attach,
        time_ahead_ms: running.map_or(0, Replica::time_ahead_ms),
        size: running.map(|replica| size_of(replica, status.log_bytes)),
        values: running.map(|replica| replica.with_machine(value_totals)).unwrap_or_default(),
        waiting_dead_letters: running
            .map(|replica| replica.with_machine(waiting_dead_letters))
            .unwrap_or_default(),
        importing_streams: running
            .map_or(0, |replica| replica.with_machine(|it: &Machine| it.importing().len() as u64)),
        importing_example: running
            .and_then(|replica| replica.with_machine(|it: &Machine| it.importing().next().map(key_to_wire))),
        copy_progress: None,
        archive: None,
        usage: None,
        membership: Some(wire::Membership {
            replica: status.id.get(),
            voters: status.voters.iter().map(|id| id.get()).collect(),
            learners: status.learners.iter().map(|id| id.get()).collect(),
            is_committed: status.is_membership_committed,
        }),
    }
}
