//! Refuses commands that were planned for other slots, and new cross-shard work with a shard whose slots are about to change.
//!
//! Work that has begun is never refused. A migration waits until it has [drained](MigrationState::is_drained).

use rivermark_commands::command::{Fence, QueueCommand, Route, SlotMap};
use rivermark_commands::{Command, Rejection};
use rivermark_types::{ShardId, UnixMillis};

use super::MigrationState;
use crate::bounds::Bounds;
use crate::outbox::CrossShardState;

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
        let CrossShardState { outbox, inbox, reservations, leases, held, .. } = state;
        if bounds.is_retired() && (outbox.oldest(1).next().is_some() || !held.is_empty()) {
            return false;
        }
        if self.is_fenced() {
            return outbox.oldest(1).next().is_none()
                && inbox.queued().next().is_none()
                && inbox.arriving.is_empty()
                && reservations.iter().next().is_none()
                && !leases.is_any_in_force(now);
        }
        // The sender has forgotten a queued message. The next owner of its slots could overtake it.
        outbox.oldest(1).all(|(id, _)| !map.is_fenced(id.shard_pair.to))
            && inbox.queued().all(|(id, _)| !map.is_fenced(id.shard_pair.from))
    }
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
