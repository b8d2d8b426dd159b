//! Takes the replicas from before a recovery out of service. They are rebuilt like damaged ones, so they keep their data until the
//! recovered shard has a leader.

use std::io;
use std::sync::Arc;

use rivermark_cluster::{Recovery, Topology};
use rivermark_raft_log::ShardLog;
use rivermark_store::DropReason;
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_types::{LogIndex, ShardId};

use crate::node::data_directory::DataDirectory;
use crate::node::hosted::HostedReplicas;
use crate::replica::divergence::save_entries;

/// The recovery that has left this node's replica of a shard behind, if one has.
pub(crate) fn fenced_by<'a>(
    topology: &'a Topology,
    directory: &DataDirectory,
    shard: ShardId,
) -> Option<&'a Recovery> {
    let recovery = topology.recovery(shard).filter(|_| !mutants::is_on(Mutant::RecoverWithoutFence))?;
    let vote = directory.log.as_ref()?.shard(shard).vote().ok().flatten();
    // A later term shows a later recovery, which this topology lacks.
    let is_earlier = vote.is_none_or(|vote| vote.leader.term.get() < recovery.term);
    (is_earlier && !topology.admits_replica(shard, directory.replica_id(shard))).then_some(recovery)
}

/// Returns whether a stopped replica has data from before a recovery, and must not start.
pub(crate) fn quarantine_if_fenced(
    topology: &Topology,
    directory: &DataDirectory,
    hosted: &HostedReplicas,
    shard: ShardId,
) -> bool {
    let recovery = fenced_by(topology, directory, shard).filter(|_| directory.holds_data(shard));
    let Some(recovery) = recovery else { return false };
    let node = recovery.survivor.node();
    hosted.quarantine(shard, format!("its shard was recovered from node {node}, and has gone on without it"));
    true
}

/// An empty one is started again with a number that its shard admits.
pub(crate) async fn stop_fenced(topology: &Topology, directory: &DataDirectory, hosted: &HostedReplicas) {
    for shard in topology.recoveries().map(|recovery| recovery.shard) {
        if hosted.get(shard).is_some() && fenced_by(topology, directory, shard).is_some() {
            quarantine_if_fenced(topology, directory, hosted, shard);
            hosted.stop(shard).await;
        }
    }
}

/// Before a replica's data is removed: saves the writes in its log that the cluster has lost in a recovery, if any.
pub(crate) async fn save_lost_writes(topology: &Topology, directory: &DataDirectory, shard: ShardId) {
    let Some(log) = directory.log.as_ref().map(|log| log.shard(shard)) else { return };
    let saving = async {
        let lost = match fenced_by(topology, directory, shard) {
            Some(recovery) => first_lost(recovery, &log)?,
            None if topology.is_shard_forgotten(shard) => {
                log.state()?.first.map(|it| (it.index, DropReason::Lost))
            }
            None => None,
        };
        let Some((first, reason)) = lost else { return Ok(None) };
        let saved = save_entries(log.clone(), Arc::clone(&directory.lineages), first, reason).await?;
        io::Result::Ok(saved.map(|file| (file, reason)))
    };
    match saving.await {
        Ok(None) => {}
        Ok(Some((file, reason))) => tracing::warn!(%shard, file = %file.display(), ?reason,
            "saved the writes that the shard lost in its recovery, for `rivermark lost-writes`"),
        Err(error) => {
            tracing::warn!(%shard, %error, "cannot read the writes that the shard lost in its recovery")
        }
    }
}

fn first_lost(recovery: &Recovery, log: &ShardLog) -> io::Result<Option<(LogIndex, DropReason)>> {
    let state = log.state()?;
    let (term, index) = recovery.last_entry;
    if state.last.is_none_or(|last| (last.leader.term.get(), last.index.get()) <= recovery.last_entry) {
        return Ok(None);
    }
    let has_survivors_log = log.id_at(LogIndex::new(index))?.is_some_and(|id| id.leader.term.get() == term);
    let first = LogIndex::new(if has_survivors_log { index } else { recovery.committed } + 1);
    // A power failure may have lost the record of the commit.
    let is_committed = recovery.entries_lost > 0 || log.committed()?.is_some_and(|id| id.index >= first);
    let reason = if is_committed { DropReason::Lost } else { DropReason::Unconfirmed };
    Ok(state.first.map(|kept| (first.max(kept.index), reason)))
}
