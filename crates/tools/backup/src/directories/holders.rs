//! Decides where each slot is read from, when the replicas have stopped at different steps of migrations.
//!
//! Each migration of a slot has a higher id than the one before, and that id becomes the slot epoch of its new owner. So among
//! the shards and slot images that have a slot, the one with the highest epoch has its latest state.

use std::collections::BTreeSet;

use rivermark_cluster::{Shard, SlotRange, SlotRanges};
use rivermark_types::{SLOT_COUNT, ShardId, Slot};

/// Names the slot image of a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ImageId {
    pub id: u64,
    pub source: ShardId,
}

/// At the same epoch, the shard that has attached an image is later than the image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Holder {
    Image(ImageId),
    Shard(ShardId),
}

impl Holder {
    pub fn shard(self) -> ShardId {
        let (Self::Image(ImageId { source: shard, .. }) | Self::Shard(shard)) = self;
        shard
    }
}

/// The latest holder of each slot, with its epoch.
pub(super) struct Holders(Vec<Option<(u64, Holder)>>);

impl Default for Holders {
    fn default() -> Self {
        Self(vec![None; usize::from(SLOT_COUNT)])
    }
}

impl Holders {
    pub fn add(&mut self, holder: Holder, epoch: u64, slots: &SlotRanges) {
        for slot in slots.iter() {
            let latest = &mut self.0[usize::from(slot.get())];
            *latest = Some((epoch, holder)).max(*latest);
        }
    }

    pub fn of(&self, slot: Slot) -> Option<Holder> {
        self.0[usize::from(slot.get())].map(|(_, holder)| holder)
    }

    /// The holders that have the latest state of any slot.
    pub fn all(&self) -> BTreeSet<Holder> {
        self.0.iter().flatten().map(|(_, holder)| *holder).collect()
    }

    /// Whether a shard of the topology has slots that no later migration has taken from it.
    pub fn need(&self, shard: &Shard) -> bool {
        let epoch = |slot: Slot| self.0[usize::from(slot.get())].map_or(0, |(epoch, _)| epoch);
        shard.slots.iter().any(|slot| epoch(slot) <= shard.slot_epoch)
    }

    /// The slots that nothing has.
    pub fn gaps(&self) -> SlotRanges {
        let missing = (0..SLOT_COUNT).filter(|slot| self.0[usize::from(*slot)].is_none());
        missing.filter_map(|slot| SlotRange::from_numbers(slot, slot)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: Holder = Holder::Shard(ShardId::new(1));
    const TARGET: Holder = Holder::Shard(ShardId::new(2));
    const IMAGE: Holder = Holder::Image(ImageId { id: 7, source: ShardId::new(1) });

    fn from(first: u16) -> SlotRanges {
        SlotRange::from_numbers(first, SLOT_COUNT - 1).into_iter().collect()
    }

    #[test]
    fn the_latest_step_of_a_migration_has_the_slot_in_any_order() {
        let before = (SOURCE, 0);
        let detached = (IMAGE, 7);
        let attached = (TARGET, 7);
        let returned = (SOURCE, 9);
        for (found, expected) in [
            ([before, detached], IMAGE),
            ([detached, attached], TARGET),
            ([before, attached], TARGET),
            ([attached, returned], SOURCE),
            ([detached, returned], SOURCE),
        ] {
            for order in [found, [found[1], found[0]]] {
                let mut holders = Holders::default();
                for (holder, epoch) in order {
                    holders.add(holder, epoch, &from(100));
                }
                assert_eq!(
                    (holders.all(), holders.gaps().to_string()),
                    ([expected].into(), "0-99".into()),
                    "{order:?}"
                );
            }
        }
    }

    #[test]
    fn an_owner_is_needed_until_all_of_its_slots_have_migrated_on() {
        let mut holders = Holders::default();
        holders.add(IMAGE, 7, &from(100));
        for (first, slot_epoch, expected) in
            [(100, 0, false), (99, 0, true), (100, 7, true), (SLOT_COUNT, 0, false)]
        {
            let id = ShardId::new(3);
            let slots = from(first);
            let shard =
                Shard { id, replicas: Vec::new(), slots, is_bootstrapped: true, slot_epoch, founder: None };
            assert_eq!(holders.need(&shard), expected, "{first} {slot_epoch}");
        }
    }
}
