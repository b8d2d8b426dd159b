//! Restores data directories from a copy, in cases where the cluster can detect it.
//!
//! Reachable nodes keep ack watermarks for this node. They learn them from a leader, which samples them once a second
//! and reports them once a second. So no other fault is injected between the copy and its restore, and the copy is
//! restored only if the other nodes' watermarks are ahead of it.

use std::collections::BTreeSet;
use std::time::Duration;

use rivermark_fs::SimulatedFileSystem;
use rivermark_raft::ReplicaStatus;
use rivermark_types::{ReplicaId, ShardId};

use crate::cluster::Machine;

/// The time from a copy to its restore.
const RESTORE_DELAY: Duration = Duration::from_secs(5);
/// After this time, all nodes have received and saved each other's watermarks.
const WATERMARK_DELAY: Duration = Duration::from_millis(3_500);
/// One of the other nodes may be partitioned for this long before the restore.
const PARTITION_TIME: Duration = Duration::from_millis(400);

/// A copy of a machine's disk.
pub struct DiskCopy {
    /// The machine's index.
    pub machine: usize,
    made_at: Duration,
    pub disk: SimulatedFileSystem,
    /// A machine that misses the writes right before the restore.
    pub behind: Option<usize>,
    /// The replicas in the copy.
    copied: Vec<ReplicaStatus>,
    /// The same replicas a while later. All other nodes have watermarks for this state when the copy is restored.
    watermarked: Vec<ReplicaStatus>,
}

impl DiskCopy {
    /// Copies the disk of a running machine.
    pub fn make(index: usize, machine: &Machine, now: Duration) -> Self {
        let (disk, copied) = (machine.files().copy(), machine.replicas());
        Self { machine: index, made_at: now, disk, behind: None, watermarked: copied.clone(), copied }
    }

    /// When the copy is due to be restored.
    pub fn restore_at(&self) -> Duration {
        self.made_at + RESTORE_DELAY
    }

    /// From this time on, one of the other nodes may be partitioned, since it has a watermark for this machine.
    pub fn watermarks_saved_at(&self) -> Duration {
        self.restore_at() - PARTITION_TIME
    }

    /// Must be called repeatedly while the copy is kept.
    pub fn observe(&mut self, machine: &Machine, now: Duration) {
        if now + WATERMARK_DELAY <= self.made_at + RESTORE_DELAY {
            self.watermarked = machine.replicas();
        }
    }

    /// The replicas that would be rolled back if the copy were restored now; `None` if no node could detect that.
    pub fn rolled_back_replicas(&self, now: &[ReplicaStatus]) -> Option<BTreeSet<(ShardId, ReplicaId)>> {
        let position = |of: &ReplicaStatus| (of.term, of.last_log);
        let mut rolled_back = BTreeSet::new();
        for replica in now {
            let same = |other: &&ReplicaStatus| (other.shard, other.id) == (replica.shard, replica.id);
            let (copied, watermarked) = (self.copied.iter().find(same)?, self.watermarked.iter().find(same)?);
            if position(replica) == position(copied) {
                continue;
            }
            if watermarked.term != replica.term || position(watermarked) <= position(copied) {
                return None;
            }
            rolled_back.insert((replica.shard, replica.id));
        }
        (self.copied.len() == now.len()).then_some(rolled_back)
    }
}
