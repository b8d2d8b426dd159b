//! A machine's disk, and the observed state of the replicas on it.

pub mod availability;
pub mod slow;

use std::collections::{BTreeMap, BTreeSet};

use rivermark_fs::{CrashOptions, SimulatedFileSystem};
use rivermark_raft::{RaftRole, ReplicaStatus};
use rivermark_types::{ReplicaId, ShardId, Term};

/// The default is an empty disk.
#[derive(Default)]
pub struct Disk {
    pub files: SimulatedFileSystem,
    /// The disk's replicas as last seen.
    pub replicas: Vec<ReplicaStatus>,
    /// The replicas that were rolled back behind what they had acknowledged.
    pub rolled_back: BTreeSet<(ShardId, ReplicaId)>,
    /// The last term of each replica that has run on the machine.
    terms: BTreeMap<(ShardId, ReplicaId), Term>,
    /// The replicas of the lost disks that this one has replaced.
    lost: BTreeSet<(ShardId, ReplicaId)>,
}

impl Disk {
    /// Records the running replicas. Returns a description if one of them has lost durable state.
    ///
    /// A replica's term must never decrease, whatever happened to its node. Otherwise the replica could vote twice in
    /// one term (Raft thesis, section 3.4). A rebuilt replica has a new id.
    pub fn observe(&mut self, replicas: Vec<ReplicaStatus>) -> Option<String> {
        self.replicas = replicas;
        // A replica that runs again without its log is nearly always stopped by its peers before it votes, so the clients'
        // history would not show it.
        let mut running = self.replicas.iter().filter(|replica| replica.role != RaftRole::Stopped);
        running.find_map(|&ReplicaStatus { shard, id, term, .. }| {
            if self.lost.contains(&(shard, id)) {
                return Some(format!("replica {id} of shard {shard} is running again after losing its disk"));
            }
            let last = self.terms.insert((shard, id), term).filter(|last| *last > term)?;
            Some(format!("the term of replica {id} of shard {shard} went back from {last} to {term}"))
        })
    }

    /// Revokes the process's access to the disk, and leaves the disk as the next start will find it.
    pub fn crash(&mut self, unsynced: CrashOptions) {
        self.files = self.files.crash(unsynced);
        for replica in &mut self.replicas {
            replica.role = RaftRole::Stopped;
        }
    }

    /// Replaces the disk with an empty one.
    pub fn lose(&mut self) {
        self.files = SimulatedFileSystem::new();
        self.replicas.clear();
        self.lost = self.terms.keys().copied().collect();
    }

    /// Replaces the files with an earlier copy, which rolls these replicas back.
    pub fn restore(&mut self, files: SimulatedFileSystem, rolled_back: BTreeSet<(ShardId, ReplicaId)>) {
        self.files = files;
        self.terms.retain(|replica, _| !rolled_back.contains(replica));
        self.rolled_back.extend(rolled_back);
    }
}
