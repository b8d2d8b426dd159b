//! The part of a replica's API that is about the entries in its history files.

use rivermark_commands::{Blobs, StateMachine};
use rivermark_types::ShardId;

use crate::replica::history::LostEntries;
use crate::replica::history::reading::PinnedBlobs;
use crate::replica::{Replica, downcast};

impl Replica {
    /// The machine's cold blobs. Under its lock, only those that are cached may be used.
    pub fn blobs(&self) -> &dyn Blobs {
        &*self.history
    }

    pub fn lost_entries(&self) -> LostEntries {
        match self.history.lost_entries() {
            // An earlier leader may have named the entries to a client already.
            LostEntries::None if self.history.files.is_suspect() => LostEntries::Unlocated,
            known => known,
        }
    }

    /// Like [`Self::with_machine`], for a caller that keeps a clone of the machine or of a stream.
    ///
    /// # Panics
    /// Panics unless the shard's machine is of this type.
    pub fn with_pinned<M: StateMachine, T>(&self, read: impl FnOnce(&M) -> T) -> (T, PinnedBlobs) {
        self.history.pinned(|machine| read(downcast(machine)))
    }

    /// Takes over the files of a staged stream from the sender's replica on this node. Returns true once a restart would find
    /// them, and false if that cannot be done. It may wait indefinitely for either replica.
    pub async fn link_staged(&self, sender: ShardId, attempt: u64) -> bool {
        self.history.link_staged(sender, attempt).await
    }
}
