//! A machine's disk, and what has been seen of the replicas on it.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_fs::{CrashOptions, SimulatedFileSystem};
use rivermark_raft::{RaftRole, ReplicaStatus};
use rivermark_types::{ReplicaId, ShardId, Term};

/// The default is an empty disk.
#[derive(Default)]
pub struct Disk {
    pub files: SimulatedFileSystem,
    /// Its replicas as last seen.
    pub replicas: Vec<ReplicaStatus>,
    /// Those replicas that have forgotten what they promised.
    pub forgetful: BTreeSet<(ShardId, ReplicaId)>,
    /// The last term of each replica that has run on the machine.
    terms: BTreeMap<(ShardId, ReplicaId), Term>,
    /// The replicas of the lost disks that this one has replaced.
    lost: BTreeSet<(ShardId, ReplicaId)>,
}

impl Disk {
    /// Takes note of the replicas that run. Returns what one of them has forgotten, although none may.
    ///
    /// A replica's term must never go back, whatever happened to its node. Otherwise the replica could vote twice in one
    /// term (Raft thesis, section 3.4). A replica that begins anew has another id.
    pub fn see(&mut self, replicas: Vec<ReplicaStatus>) -> Option<String> {
        self.replicas = replicas;
        // A replica that runs again without its log is nearly always stopped by its peers before it votes, so the clients'
        // history would not show it.
        let mut running = self.replicas.iter().filter(|replica| replica.role != RaftRole::Stopped);
        running.find_map(|&ReplicaStatus { shard, id, term, .. }| {
            if self.lost.contains(&(shard, id)) {
                return Some(format!("replica {id} of shard {shard} runs again without its disk"));
            }
            let last = self.terms.insert((shard, id), term).filter(|last| *last > term)?;
            Some(format!("replica {id} has been in term {last} of shard {shard} and is in {term}"))
        })
    }

    /// Ends everything that the process could still do to the disk, and leaves the disk as the next start will find it.
    pub fn cut_off(&mut self, unsynced: CrashOptions) {
        self.files = self.files.crash(unsynced);
        self.replicas.iter_mut().for_each(|replica| replica.role = RaftRole::Stopped);
    }

    /// Replaces the disk with an empty one.
    pub fn lose(&mut self) {
        self.files = SimulatedFileSystem::new();
        self.replicas.clear();
        self.lost = self.terms.keys().copied().collect();
    }

    /// Replaces the files with an earlier copy, on which these replicas have forgotten something.
    pub fn put_back(&mut self, files: SimulatedFileSystem, forgetful: BTreeSet<(ShardId, ReplicaId)>) {
        self.files = files;
        self.terms.retain(|replica, _| !forgetful.contains(replica));
        self.forgetful.extend(forgetful);
    }
}
