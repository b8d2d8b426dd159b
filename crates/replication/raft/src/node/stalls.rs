//! The part of the API of [`RaftNode`] that tells whether its disk and its shards make progress.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rivermark_fs::DiskMonitor;
use rivermark_raft_log::RaftLog;
use rivermark_types::ShardId;

use crate::node::RaftNode;
use crate::node::leadership::stall_monitor::describe_operation;
use crate::replica::status::stall::STALL_REPORTED_AFTER;

impl RaftNode {
    pub fn disk_monitor(&self) -> &Arc<DiskMonitor> {
        &self.directory.disk
    }

    /// A router has no log.
    pub fn log(&self) -> Option<&RaftLog> {
        self.directory.log.as_ref()
    }

    /// Describes the operation that this node's disk has not completed for seconds, if there is one.
    pub fn disk_stall(&self) -> Option<String> {
        let hangs = self.directory.info.borrow().stalls.disk.current >= STALL_REPORTED_AFTER;
        self.directory.disk.oldest().filter(|_| hangs).as_ref().map(describe_operation)
    }

    /// The shards whose leaders, on any node, have had work and have applied none for seconds.
    pub fn stalled_shards(&self) -> Vec<ShardId> {
        let mut nodes = self.view.peers.stalls();
        nodes.insert(self.node_id(), self.directory.info.borrow().stalls.clone());
        let replicas = nodes.iter().flat_map(|(node, of)| of.shards.iter().map(|stall| (*node, stall)));
        let stalled = replicas.filter(|(node, (shard, stall))| {
            stall.current >= STALL_REPORTED_AFTER && self.leader_of(**shard) == Some(*node)
        });
        stalled.map(|(_, (shard, _))| *shard).collect()
    }

    /// For how much of the time since its start this node has kept any of its replicas from making progress.
    pub fn stalled_for(&self) -> Duration {
        Duration::from_millis(self.stalled_ms.load(Ordering::Relaxed))
    }
}
