//! The register of all clones of a node's machines that outlive a request.
//!
//! A clone *pins* what clients have deleted or overwritten since it was taken: in memory, and as history files. A node that needs this
//! revokes the clone, and its holder goes on from a later one. A clone that pins nothing is never revoked, so a node that stays full can
//! still be copied. The log waits for the two holders that cannot be revoked, see `ReplicaHistory::admit`.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use rivermark_commands::StateMachine;
use rivermark_history::{Pin, ShardHistory};
use rivermark_tasks::drop_in_background;
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_types::ShardId;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::machine_cell::MachineCell;

/// A follower replaces its points sooner than this, and would have to compare all keys after a revocation.
const PINS_DISK_AFTER: Duration = Duration::from_secs(2);
/// An archiver or a follower always has a point. The node measures what clones pin against a time without any, so young points do not count.
const POINT_PINS_MEMORY_AFTER: Duration = Duration::from_secs(5);
/// Less is not worth the work that a revocation costs the holder.
const PINNED_MEMORY_MIN: u64 = 4 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    Snapshot,
    /// Of the replicas' digests.
    Comparison,
    /// Of a snapshot to another node. It has only the history files.
    Transfer,
    Backup,
    Archiver,
    Follower,
    /// Routers say who takes a point only once the cluster has `versions::BACKUPS_FROM_POINTS`.
    ArchiverOrFollower,
}

impl fmt::Display for Holder {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Snapshot => "a snapshot",
            Self::Comparison => "a comparison of replicas",
            Self::Transfer => "the transfer of a replica",
            Self::Backup => "a backup",
            Self::Archiver => "the archiver",
            Self::Follower => "the follower of a standby",
            Self::ArchiverOrFollower => "the archiver or the follower of a standby",
        })
    }
}

/// Why a node revokes a clone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    Memory,
    Disk,
    Erasure,
}

/// Shows what the holder's own clone pins.
pub(crate) struct ClonedMachine {
    pub original: Weak<MachineCell>,
    pub clone: Box<dyn StateMachine>,
}

struct Entry {
    holder: Holder,
    shard: ShardId,
    taken_at: Instant,
    /// `None` unless it can be revoked for memory.
    machine: Option<ClonedMachine>,
    files: Option<(Arc<ShardHistory>, Pin)>,
    revocation: watch::Sender<Option<Need>>,
}

impl Entry {
    fn counts_as_memory(&self) -> bool {
        match self.holder {
            Holder::Snapshot | Holder::Comparison | Holder::Backup => true,
            Holder::Transfer => false,
            Holder::Archiver | Holder::Follower | Holder::ArchiverOrFollower => {
                self.taken_at.elapsed() > POINT_PINS_MEMORY_AFTER
            }
        }
    }

    /// An upper bound.
    fn pinned_memory_bytes(&self) -> u64 {
        let Some(ClonedMachine { original, clone }) = &self.machine else { return 0 };
        let Some(original) = original.upgrade() else { return u64::MAX };
        original.read(|machine| machine.bytes_kept_by(&**clone))
    }

    fn pinned_disk_bytes(&self) -> u64 {
        self.files.as_ref().map_or(0, |(files, pin)| files.retired_bytes_in(&[pin]))
    }

    fn pins(&self, need: Need) -> bool {
        match need {
            Need::Memory => self.counts_as_memory() && self.pinned_memory_bytes() >= PINNED_MEMORY_MIN,
            Need::Disk => self.taken_at.elapsed() > PINS_DISK_AFTER && self.pinned_disk_bytes() > 0,
            Need::Erasure => self.pinned_disk_bytes() > 0,
        }
    }

    fn revoke(&self, need: Need) {
        if self.revocation.borrow().is_none() && !mutants::is_on(Mutant::RevokeNoClone) {
            self.revocation.send_replace(Some(need));
            let Self { shard, holder, .. } = self;
            tracing::info!(target: "rivermark_raft::clones", %shard, ?need, "revoked the clone of {holder}");
        }
    }
}

#[derive(Default)]
struct State {
    entries: BTreeMap<u64, Arc<Entry>>,
    next_id: u64,
    lacks_memory: bool,
}

impl State {
    fn holds_back(&self, shard: ShardId) -> bool {
        let is_awaited = |entry: &Arc<Entry>| matches!(entry.holder, Holder::Snapshot | Holder::Comparison);
        self.entries.values().any(|entry| entry.shard == shard && is_awaited(entry))
    }
}

/// The register of one node.
#[derive(Clone, Default)]
pub struct Clones(Arc<watch::Sender<State>>);

/// Keeps a clone in the register until it is dropped.
pub struct HeldClone {
    clones: Clones,
    id: u64,
    revocation: watch::Receiver<Option<Need>>,
}

impl Clones {
    pub(crate) fn register(
        &self,
        holder: Holder,
        shard: ShardId,
        machine: Option<ClonedMachine>,
        files: Option<(Arc<ShardHistory>, Pin)>,
    ) -> HeldClone {
        let (sender, revocation) = watch::channel(None);
        let entry = Entry { holder, shard, taken_at: Instant::now(), machine, files, revocation: sender };
        let mut id = 0;
        self.0.send_modify(|state| {
            id = state.next_id;
            state.next_id += 1;
            state.entries.insert(id, Arc::new(entry));
        });
        HeldClone { clones: self.clone(), id, revocation }
    }

    /// A copy, because no machine may be read while the register is locked.
    fn entries(&self) -> Vec<Arc<Entry>> {
        self.0.borrow().entries.values().cloned().collect()
    }

    /// Revokes the clones that pin what the node needs.
    pub fn revoke(&self, need: Need) {
        for entry in self.entries() {
            if entry.revocation.borrow().is_none() && entry.pins(need) {
                entry.revoke(need);
            }
        }
    }

    /// Revokes the clones of a shard that may have something in memory which was deleted before this time.
    pub fn revoke_taken_before(&self, shard: ShardId, time: Instant) {
        for entry in self.entries() {
            if entry.shard == shard && entry.taken_at <= time && entry.pinned_memory_bytes() > 0 {
                entry.revoke(Need::Erasure);
            }
        }
    }

    /// Records whether the node can afford what its clones pin in memory, and revokes them if not.
    pub fn set_lacks_memory(&self, lacks_memory: bool) {
        self.0.send_if_modified(|state| {
            std::mem::replace(&mut state.lacks_memory, lacks_memory) != lacks_memory
        });
        if lacks_memory {
            self.revoke(Need::Memory);
        }
    }

    pub fn may_pin_memory(&self) -> bool {
        self.0.borrow().entries.values().any(|entry| entry.counts_as_memory())
    }

    /// The holders of the clones that a lack of memory would revoke.
    pub fn holders_of_memory(&self) -> Vec<Holder> {
        let pinning = self.entries().into_iter().filter(|entry| entry.pins(Need::Memory));
        let mut holders: Vec<Holder> = pinning.map(|entry| entry.holder).collect();
        holders.sort_unstable();
        holders.dedup();
        holders
    }

    /// The size of the history files that only clones need.
    pub fn pinned_disk_bytes(&self) -> u64 {
        disk_bytes_of(&self.entries())
    }

    /// The same for each holder that has kept its clones for more than a moment. Several may pin the same file.
    pub fn pinned_disk_bytes_by_holder(&self) -> BTreeMap<Holder, u64> {
        let mut by_holder: BTreeMap<Holder, Vec<Arc<Entry>>> = BTreeMap::new();
        for entry in self.entries().into_iter().filter(|entry| entry.pins(Need::Disk)) {
            by_holder.entry(entry.holder).or_default().push(entry);
        }
        by_holder.into_iter().map(|(holder, entries)| (holder, disk_bytes_of(&entries))).collect()
    }

    /// Whether a shard must apply nothing, because its snapshot or its comparison would pin more than the node can afford.
    pub(crate) fn must_wait(&self, shard: ShardId) -> bool {
        let state = self.0.borrow();
        state.lacks_memory && state.holds_back(shard)
    }

    /// Returns once [`Self::must_wait`] is false.
    pub(crate) async fn wait_for_memory(&self, shard: ShardId) {
        self.wait_until(|state| !(state.lacks_memory && state.holds_back(shard))).await;
    }

    /// Returns once a shard has neither a snapshot nor a comparison in progress.
    pub(crate) async fn wait_for_release(&self, shard: ShardId) {
        self.wait_until(|state| !state.holds_back(shard)).await;
    }

    async fn wait_until(&self, holds: impl FnMut(&State) -> bool) {
        // This cannot fail, because `self` has the sender.
        let _ = self.0.subscribe().wait_for(holds).await;
    }
}

fn disk_bytes_of(entries: &[Arc<Entry>]) -> u64 {
    let mut by_shard: BTreeMap<ShardId, (&ShardHistory, Vec<&Pin>)> = BTreeMap::new();
    for entry in entries {
        if let Some((files, pin)) = &entry.files {
            by_shard.entry(entry.shard).or_insert_with(|| (files, Vec::new())).1.push(pin);
        }
    }
    by_shard.values().map(|(files, pins)| files.retired_bytes_in(pins)).sum()
}

impl HeldClone {
    pub fn is_revoked(&self) -> bool {
        self.revocation.borrow().is_some()
    }

    /// Resolves when the holder must drop its clone.
    pub async fn revoked(&self) -> Need {
        let mut revocation = self.revocation.clone();
        let need = revocation.wait_for(Option::is_some).await.ok().and_then(|need| *need);
        need.expect("the register keeps the sender until this is dropped")
    }
}

impl Drop for HeldClone {
    fn drop(&mut self) {
        let mut removed = None;
        self.clones.0.send_modify(|state| removed = state.entries.remove(&self.id));
        // What only the clone keeps alive may take long to free.
        if let Some(machine) = removed.and_then(Arc::into_inner).and_then(|entry| entry.machine) {
            drop_in_background(machine.clone);
        }
    }
}
