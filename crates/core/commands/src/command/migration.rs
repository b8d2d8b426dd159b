//! The commands that move slots between shards, and the route that ties a command to the slots that its router assumed. All
//! need `versions::RESHARDING`.
//!
//! A shard's *slot epoch* is the id of the last migration that changed its slots, or 0.

use rivermark_types::{ShardId, Slot};

use super::Command;
use crate::codec::{wire_enum, wire_struct};

/// What a command was planned for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// The slot epoch of the shard that applies the command.
    pub slot_epoch: u64,
    /// The slot epochs of the shards to which the command posts messages. One that is absent counts as 0.
    pub receivers: Vec<(ShardId, u64)>,
}

impl Route {
    pub fn receiver_epoch(&self, receiver: ShardId) -> u64 {
        epoch_of(&self.receivers, receiver)
    }
}

/// What a shard must know of the cluster's slots to send messages to other shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotMap {
    /// The shard that gets this map.
    pub shard: ShardId,
    /// The epoch of the topology. A shard ignores an earlier one than it has.
    pub epoch: u64,
    /// The first slot of each range with its shard, in order.
    pub owners: Vec<(Slot, ShardId)>,
    /// The slot epochs above 0, in shard order.
    pub slot_epochs: Vec<(ShardId, u64)>,
    /// The shards whose slots are about to change. No new message may go to them or come from them.
    pub fenced: Vec<ShardId>,
    /// The ids of the migrations that have not ended.
    pub migrations: Vec<u64>,
}

impl SlotMap {
    pub fn slot_epoch(&self, shard: ShardId) -> u64 {
        epoch_of(&self.slot_epochs, shard)
    }

    pub fn is_fenced(&self, shard: ShardId) -> bool {
        self.fenced.contains(&shard)
    }
}

/// A step of a migration. Each is idempotent, and none is refused for lack of memory or disk space.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MigrationCommand {
    /// Replaces the shard's map, and releases the slot image of a migration that has ended.
    SetMap(SlotMap),
    /// For the source: the keys outside the `kept` ranges become the slot image.
    Detach { id: u64, kept: Vec<(Slot, Slot)> },
    /// For the target: adds the keys of the source's slot image. `owned` are all its slots afterwards.
    Attach { id: u64, source: ShardId, owned: Vec<(Slot, Slot)> },
}

impl From<MigrationCommand> for Command {
    fn from(command: MigrationCommand) -> Self {
        Self::Migration(Box::new(command))
    }
}

wire_struct! {
    Route { slot_epoch, receivers }
    SlotMap { shard, epoch, owners, slot_epochs, fenced, migrations }
}

wire_enum! {
    MigrationCommand {
        1 => SetMap(map),
        2 => Detach { id, kept },
        3 => Attach { id, source, owned },
    }
}

fn epoch_of(epochs: &[(ShardId, u64)], shard: ShardId) -> u64 {
    epochs.iter().find(|(listed, _)| *listed == shard).map_or(0, |(_, epoch)| *epoch)
}
