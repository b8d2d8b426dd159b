//! Data folders that are put back from a copy, where the cluster can notice it.
//!
//! Nodes that answer remember how far this node had got. They learn that from a leader, which looks once a
//! second and reports it once a second. So nothing else goes wrong between the copy and its return, and the
//! copy returns only if the other nodes know of more than it holds.

use std::collections::BTreeSet;
use std::time::Duration;

use rivermark_fs::SimulatedFileSystem;
use rivermark_raft::ReplicaStatus;
use rivermark_types::{ReplicaId, ShardId};

use crate::cluster::Machine;

/// The time from a copy to its return.
const KEPT_FOR: Duration = Duration::from_secs(5);
/// After this time, all nodes know how far each of them had got, and have saved that.
const HEARD_AFTER: Duration = Duration::from_millis(3_500);
/// One of the other nodes may be cut off for this long before the return.
const BEHIND_FOR: Duration = Duration::from_millis(400);

/// A copy of a machine's disk.
pub struct Copy {
    /// The machine's index.
    pub machine: usize,
    made: Duration,
    pub disk: SimulatedFileSystem,
    /// A machine that misses what happens right before the return.
    pub behind: Option<usize>,
    /// The replicas in the copy.
    held: Vec<ReplicaStatus>,
    /// The same replicas a while later. All other nodes know about this state when the copy returns.
    heard: Vec<ReplicaStatus>,
}

impl Copy {
    /// Copies the disk of a running machine.
    pub fn make(index: usize, machine: &Machine, now: Duration) -> Self {
        let (disk, held) = (machine.files().copy(), machine.replicas());
        Self { machine: index, made: now, disk, behind: None, heard: held.clone(), held }
    }

    /// When the copy is to be put back.
    pub fn returns_at(&self) -> Duration {
        self.made + KEPT_FOR
    }

    /// From this time on, one of the other nodes may miss what happens, since it knows how far this machine
    /// had got.
    pub fn others_have_heard_at(&self) -> Duration {
        self.returns_at() - BEHIND_FOR
    }

    /// Must be called again and again while the copy is kept.
    pub fn look_at(&mut self, machine: &Machine, now: Duration) {
        if now + HEARD_AFTER <= self.made + KEPT_FOR {
            self.heard = machine.replicas();
        }
    }

    /// The replicas that would have forgotten something if the copy returned now; `None` if no node could
    /// tell.
    pub fn would_forget(&self, now: &[ReplicaStatus]) -> Option<BTreeSet<(ShardId, ReplicaId)>> {
        let place = |of: &ReplicaStatus| (of.term, of.last_log);
        let mut forgetful = BTreeSet::new();
        for replica in now {
            let same = |other: &&ReplicaStatus| (other.shard, other.id) == (replica.shard, replica.id);
            let (held, heard) = (self.held.iter().find(same)?, self.heard.iter().find(same)?);
            if place(replica) == place(held) {
                continue;
            }
            if heard.term != replica.term || place(heard) <= place(held) {
                return None;
            }
            forgetful.insert((replica.shard, replica.id));
        }
        (self.held.len() == now.len()).then_some(forgetful)
    }
}
