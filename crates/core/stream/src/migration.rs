//! A shard's part in migrations: its slot map, which fences cross-shard work, and the slot image.
//!
//! The source turns the keys that leave into a *slot image*, and keeps it unchanged until the migration has ended. Each replica of
//! the target takes the image from the source's replica on its own node. No message is in transit at that time (`fence.rs`), so the
//! image needs no outbox, inbox or reservation.

pub(crate) mod records;

use std::sync::Arc;

use rivermark_commands::command::{
    ClusterInfo, Fence, MigrationCommand, QueueCommand, Route, Settings, SlotMap,
};
use rivermark_commands::{Command, Rejection};
use rivermark_types::{BlobId, ShardId, Slot, UnixMillis};

use crate::bounds::Bounds;
use crate::keyspace::Keyspace;
use crate::outbox::CrossShardState;
use crate::outbox::held::HeldDeadLetters;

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
    /// This keyspace's version is the source's.
    pub keyspace: Keyspace,
    /// The held dead letters of the groups in the image.
    pub letters: HeldDeadLetters,
    /// The last TIME that a script has got at the source. It is 0 before [`rivermark_types::versions::MIGRATED_SCRIPT_TIME`].
    pub script_time_us: u64,
}

/// The source's shard-wide values when it detached the slots.
#[derive(Clone, Debug)]
pub(crate) struct ImageHead {
    pub id: u64,
    pub slots: Vec<(Slot, Slot)>,
    pub stamp: UnixMillis,
    pub last_blob: u64,
    pub leases_held_until: UnixMillis,
    /// The balance moves along, because the source may be removed.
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

/// Refuses commands that were planned for other slots, and new cross-shard work with a shard whose slots are about to change.
///
/// Work that has begun is never refused. A migration waits until it has [drained](MigrationState::is_drained).
impl MigrationState {
    pub fn is_fenced(&self) -> bool {
        self.map.as_ref().is_some_and(|map| map.is_fenced(map.shard))
    }

    #[inline]
    pub fn refusal(&self, bounds: &Bounds, route: &Route, command: &Command) -> Option<Rejection> {
        let fence = command.fence();
        if route.slot_epoch != bounds.slot_epoch
            && fence != Fence::Exempt
            && !is_own_suspension(bounds, command)
        {
            return Some(Rejection::Resharded);
        }
        let Fence::CrossShard(receivers) = fence else { return None };
        let may_receive = |to: ShardId| match &self.map {
            Some(map) => is_open(map, to) && map.slot_epoch(to) == route.receiver_epoch(to),
            None => route.receiver_epoch(to) == 0,
        };
        (self.is_fenced() || !receivers.into_iter().all(may_receive)).then_some(Rejection::Fenced)
    }

    /// See [`rivermark_commands::Query::Drained`].
    pub fn is_drained(&self, epoch: u64, bounds: &Bounds, state: &CrossShardState, now: UnixMillis) -> bool {
        let Some(map) = self.map.as_ref().filter(|map| map.epoch >= epoch) else { return false };
        let CrossShardState { outbox, inbox, reservations, leases, held, staged, .. } = state;
        if bounds.is_retired() && (outbox.oldest(1).next().is_some() || !held.is_empty()) {
            return false;
        }
        if self.is_fenced() {
            return outbox.oldest(1).next().is_none()
                && inbox.queued().next().is_none()
                && inbox.arriving.is_empty()
                && staged.is_none()
                && reservations.iter().next().is_none()
                && !leases.is_any_in_force(now);
        }
        // The sender has forgotten a queued message. The next owner of its slots could overtake it.
        outbox.oldest(1).all(|(id, _)| !map.is_fenced(id.shard_pair.to))
            && inbox.queued().all(|(id, _)| !map.is_fenced(id.shard_pair.from))
    }
}

impl DetachedSlots {
    /// What it takes from the source's memory, and adds to the target's.
    pub fn counted_bytes(&self, version: u32) -> usize {
        self.keyspace.counted_bytes(version) + self.letters.memory_bytes()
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

/// A shard that was removed has no slot epoch in the map, like one whose slots have never changed.
fn is_open(map: &SlotMap, shard: ShardId) -> bool {
    !map.is_fenced(shard) && map.owners.iter().any(|(_, owner)| *owner == shard)
}

/// A leader suspends its own streams, without a route.
fn is_own_suspension(bounds: &Bounds, command: &Command) -> bool {
    matches!(command, Command::Queue(queue) if matches!(**queue, QueueCommand::Suspend { .. } | QueueCommand::SetDamaged { .. }))
        && bounds.own(command.keys())
}
