//! Which slots the images of a live backup have. Between two steps of a migration, some slots are in no shard's keyspace, and
//! the topology names their new owner only afterwards.

use rivermark_cluster::{Shard, SlotRange, SlotRanges, Topology};
use rivermark_stream::Machine;
use rivermark_types::{SLOT_COUNT, ShardId, Slot, UnixMillis};
use rivermark_wire::backup as wire;

/// For every slot, the one shard whose image has it.
pub(crate) struct Coverage(pub Vec<ShardId>);

impl Coverage {
    /// `None` if a slot is in no image or in several, or if a migration that is later than `topology` has changed an image. That
    /// one may involve a shard that was not captured.
    pub fn of<'a>(
        topology: &Topology,
        images: impl Iterator<Item = (ShardId, &'a wire::Image)>,
    ) -> Option<Self> {
        let mut owners = vec![None; usize::from(SLOT_COUNT)];
        for (shard, image) in images {
            let slots = match image.slot_epoch {
                0 => topology.shard(shard)?.slots.clone(),
                later if later > topology.epoch() => return None,
                _ => image.slots.iter().map(range_from_wire).collect::<Option<SlotRanges>>()?,
            };
            if slots.iter().any(|slot| owners[usize::from(slot.get())].replace(shard).is_some()) {
                return None;
            }
        }
        owners.into_iter().collect::<Option<_>>().map(Self)
    }

    #[cfg(test)]
    pub fn shard_of(&self, slot: Slot) -> ShardId {
        self.0[usize::from(slot.get())]
    }

    /// Gives a held dead letter its receiver. Other parts have one.
    pub fn address(&self, part: wire::TransactionPart) -> wire::TransactionPart {
        match part.slot.and_then(|slot| self.0.get(slot as usize)) {
            Some(owner) => wire::TransactionPart { to_shard: owner.get(), slot: None, ..part },
            None => part,
        }
    }
}

/// A shard that is still forming has nothing, and may have no leader. A retired one may still have dead letters to send.
pub(crate) fn shards_to_capture(topology: &Topology) -> impl Iterator<Item = &Shard> {
    topology.stream_shards().filter(|shard| !shard.is_unused() || topology.migration_of(shard.id).is_some())
}

pub(crate) fn describe(machine: &Machine, moment: UnixMillis) -> wire::Image {
    let to_wire =
        |(first, last): &(Slot, Slot)| wire::SlotRange { first: first.get().into(), last: last.get().into() };
    wire::Image {
        moment_ms: moment.get(),
        move_balance: machine.move_balance(),
        bytes: machine.memory_bytes() as u64,
        slot_epoch: machine.slot_epoch(),
        has_values: machine.has_values(),
        slots: machine.bounds().slots.iter().map(to_wire).collect(),
        is_committed_point: false,
    }
}

fn range_from_wire(range: &wire::SlotRange) -> Option<SlotRange> {
    SlotRange::from_numbers(range.first.try_into().ok()?, range.last.try_into().ok()?)
}
