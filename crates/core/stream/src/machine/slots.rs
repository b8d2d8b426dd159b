//! What the host may ask about the shard's slots and migrations.

use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::command::SlotMap;
use rivermark_commands::{Batch, Command, ImageLookup, Part, SlotImage};
use rivermark_types::{ShardId, Slot, StreamKey};

use super::Machine;
use crate::migration::pending_attach;

/// The first and the last slot.
type SlotRange = (Slot, Slot);

impl Machine {
    /// The id of the last migration that changed the shard's slots, or 0.
    pub fn slot_epoch(&self) -> u64 {
        self.bounds.slot_epoch
    }

    pub fn slot_map(&self) -> Option<&SlotMap> {
        self.migration.map.as_deref()
    }

    /// Whether the key's slot is the shard's. Until its slots are set, any is.
    pub fn owns(&self, key: &StreamKey) -> bool {
        self.bounds.own(std::iter::once(key))
    }

    /// The dead letters that wait for a slot map, oldest first: the slot of each one's stream, and its outbox message. Those in
    /// the slot image are not included.
    pub fn held_letters(&self) -> Vec<(Slot, Bytes)> {
        self.cross_shard.held.iter().map(|letter| (letter.to.slot(), letter.part.clone())).collect()
    }

    /// The slot image: its migration's id, its slots, and its size, which [`Self::memory_bytes`] does not include.
    pub fn detached(&self) -> Option<(u64, &[SlotRange], u64)> {
        let image = self.migration.image.as_ref()?;
        Some((image.head.id, &image.head.slots, image.memory_bytes() as u64))
    }

    /// The source and the id of a slot image that must be offered before the batch is applied.
    pub fn missing_image(&self, batch: &Batch) -> Option<(ShardId, u64)> {
        self.missing_for(&batch.parts.iter().flat_map(Part::iter).flatten().collect::<Vec<_>>())
    }

    pub(crate) fn missing_for(&self, commands: &[Command]) -> Option<(ShardId, u64)> {
        pending_attach(commands, self.slot_epoch())
            .filter(|(_, id)| self.migration.offered_for(*id).is_none())
    }

    pub(crate) fn look_up_image(&self, id: u64) -> ImageLookup {
        match &self.migration.image {
            Some(image) if image.head.id == id => ImageLookup::Found(SlotImage(Arc::clone(image) as _)),
            _ if self.slot_epoch() >= id => ImageLookup::Released,
            _ => ImageLookup::NotYet,
        }
    }
}
