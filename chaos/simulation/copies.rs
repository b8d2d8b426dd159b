//! Restores data directories from a copy, in cases where the cluster can detect it.
//!
//! Reachable nodes keep ack watermarks for this node. They learn them from a leader, which samples them once a second
//! and reports them once a second. So no other fault is injected between the copy and its restore, and the copy is
//! restored only if the other nodes' watermarks are ahead of it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rivermark_cluster::Topology;
use rivermark_fs::{SimulatedFileSystem, Unsynced};
use rivermark_raft::ReplicaStatus;
use rivermark_types::{ReplicaId, ShardId};

use crate::cluster::{Machine, can_lose_disk, latest_topology};
use crate::world::World;

/// The time from a copy to its restore.
const RESTORE_DELAY: Duration = Duration::from_secs(5);
/// After this time, all nodes have received and saved each other's watermarks.
pub const WATERMARK_DELAY: Duration = Duration::from_millis(3_500);
/// One of the other nodes may be partitioned for this long before the restore.
const PARTITION_TIME: Duration = Duration::from_millis(400);

/// A copy of a machine's disk.
pub struct DiskCopy {
    /// The machine's index.
    pub machine: usize,
    made_at: Duration,
    disk: SimulatedFileSystem,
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
        let disk = machine.files().copy();
        let copied = machine.replicas();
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
            self.note_watermarks(machine);
        }
    }

    /// The copy must not be restored before [`WATERMARK_DELAY`] has passed from now.
    pub fn note_watermarks(&mut self, machine: &Machine) {
        self.watermarked = machine.replicas();
    }

    /// Stops the machine and gives it the copy, unless no node could detect that or a shard would lose its majority. Returns
    /// whether it did. The caller starts the machine again.
    pub fn restore(self, world: &mut World) -> bool {
        let index = self.machine;
        let machine = Arc::clone(&world.machines[self.machine]);
        let Some(rolled_back) = self.rolled_back_replicas(&machine, &latest_topology(&world.machines)) else {
            return false;
        };
        if world.is_down(index) || !can_lose_disk(&world.machines, index) {
            return false;
        }
        world.go_down(index, Unsynced::Lost);
        let count = rolled_back.len();
        machine.disk.lock().restore(self.disk, rolled_back);
        world.log(&format!("{} is restored from its copy; replicas rolled back: {count}", world.name(index)));
        true
    }

    /// The replicas that would be rolled back if the copy were restored now; `None` if no node could detect that.
    fn rolled_back_replicas(
        &self,
        machine: &Machine,
        topology: &Topology,
    ) -> Option<BTreeSet<(ShardId, ReplicaId)>> {
        let position = |of: &ReplicaStatus| (of.term, of.last_log);
        let name = |of: &ReplicaStatus| (of.shard, of.id);
        // The copy brings back the replicas of shards that were removed since.
        let (kept, revived): (Vec<_>, Vec<_>) =
            self.copied.iter().partition(|of| topology.shard(of.shard).is_some());
        let mut rolled_back: BTreeSet<_> = revived.into_iter().map(name).collect();
        let mut matched = 0;
        for replica in machine.replicas().iter().filter(|of| topology.shard(of.shard).is_some()) {
            let same = |other: &&ReplicaStatus| name(other) == name(replica);
            let is_lost =
                machine.spec.is_added(replica.shard) && kept.iter().all(|of| of.shard != replica.shard);
            if is_lost {
                rolled_back.insert(name(replica));
                continue;
            }
            let copied = self.copied.iter().find(same)?;
            let watermarked = self.watermarked.iter().find(same)?;
            matched += 1;
            if position(replica) == position(copied) {
                continue;
            }
            if watermarked.term != replica.term || position(watermarked) <= position(copied) {
                return None;
            }
            rolled_back.insert(name(replica));
        }
        (matched == kept.len()).then_some(rolled_back)
    }
}
