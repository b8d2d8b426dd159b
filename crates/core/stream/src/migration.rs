//! A shard's part in migrations: its slot map, which fences cross-shard work, and the slot image.
//!
//! The source turns the keys that leave into a *slot image*, and keeps it unchanged until the migration has ended. Each replica of
//! the target takes the image from the source's replica on its own node. No message is in transit at that time (`fence.rs`), so the
//! image needs no outbox, inbox or reservation.

pub(crate) mod fence;
pub(crate) mod records;

use std::sync::Arc;

use rivermark_commands::Command;
use rivermark_commands::command::{ClusterInfo, MigrationCommand, Settings, SlotMap};
use rivermark_types::{BlobId, ShardId, Slot, UnixMillis};

use crate::keyspace::Keyspace;
use crate::outbox::held::HeldLetters;

#[derive(Clone, Debug, Default)]
pub(crate) struct MigrationState {
    pub map: Option<Arc<SlotMap>>,
    /// The id of the last migration whose image was attached here.
    pub last_attach: u64,
    /// A shard takes part in one migration at a time, and the map that begins the next one releases this.
    pub image: Option<Arc<DetachedSlots>>,
    /// The image that the host has provided for an Attach. Not part of the replicated state.
    pub offered: Option<Arc<DetachedSlots>>,
    /// The blob id that the last Attach has used up. A host that names a lower one has not seen the attached blobs. Not part of
    /// the replicated state.
    pub attach_blob: BlobId,
}

/// The contents of a [`rivermark_commands::SlotImage`]. Only the places of its blobs change: nothing in it expires.
#[derive(Clone, Debug)]
pub(crate) struct DetachedSlots {
    pub head: ImageHead,
    /// Its version is the source's.
    pub keyspace: Keyspace,
    /// Those of the groups in the image.
    pub letters: HeldLetters,
}

/// The source's shard-wide values when it detached the slots.
#[derive(Clone, Debug)]
pub(crate) struct ImageHead {
    pub id: u64,
    pub slots: Vec<(Slot, Slot)>,
    pub stamp: UnixMillis,
    pub last_blob: u64,
    pub leases_held_until: UnixMillis,
    /// It moves along, because the source may be removed.
    pub move_balance: u64,
    pub settings: Settings,
    pub cluster: ClusterInfo,
}

impl MigrationState {
    pub fn detached_keys(&self) -> Option<&Keyspace> {
        self.image.as_ref().map(|image| &image.keyspace)
    }

    pub fn offered_for(&self, id: u64) -> Option<&DetachedSlots> {
        self.offered.as_deref().filter(|image| image.head.id == id)
    }
}

impl DetachedSlots {
    /// What it takes from the source's memory, and adds to the target's.
    pub fn memory_bytes(&self) -> usize {
        self.keyspace.memory_bytes() + self.letters.memory_bytes()
    }
}

/// The source and the id of an Attach among the commands that a shard with this slot epoch has yet to apply.
pub(crate) fn pending_attach(commands: &[Command], slot_epoch: u64) -> Option<(ShardId, u64)> {
    commands.iter().find_map(|command| {
        let Command::Migration(command) = command else { return None };
        let MigrationCommand::Attach { id, source, .. } = **command else { return None };
        (id > slot_epoch).then_some((source, id))
    })
}
