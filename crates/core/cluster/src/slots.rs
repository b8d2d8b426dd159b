//! Sets of slots, stored as sorted, disjoint, non-adjacent ranges, so that each set has exactly one representation.

use std::fmt;
use std::sync::Arc;

use rivermark_types::{SLOT_COUNT, ShardId, Slot};

/// All slots from `first` to `last`, inclusive; never empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SlotRange {
    first: Slot,
    last: Slot,
}

impl SlotRange {
    /// Returns `None` if `first` is after `last`.
    pub fn new(first: Slot, last: Slot) -> Option<Self> {
        (first <= last).then_some(Self { first, last })
    }

    /// Creates a range from slot numbers; `None` if one is not a slot or they are in the wrong order.
    pub fn from_numbers(first: u16, last: u16) -> Option<Self> {
        Self::new(Slot::new(first)?, Slot::new(last)?)
    }

    pub fn first(self) -> Slot {
        self.first
    }

    pub fn last(self) -> Slot {
        self.last
    }

    /// Number of slots; at least one.
    pub fn count(self) -> usize {
        usize::from(self.last.get() - self.first.get()) + 1
    }

    pub fn contains(self, slot: Slot) -> bool {
        (self.first..=self.last).contains(&slot)
    }

    /// The slots in ascending order.
    pub fn iter(self) -> impl Iterator<Item = Slot> {
        (self.first.get()..=self.last.get()).filter_map(Slot::new)
    }
}

/// Formats as `5` or `5-10`, like the ranges in CLUSTER NODES.
impl fmt::Display for SlotRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first == self.last {
            write!(f, "{}", self.first.get())
        } else {
            write!(f, "{}-{}", self.first.get(), self.last.get())
        }
    }
}

/// A set of slots. Equal sets have equal ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct SlotRanges(Vec<SlotRange>);

impl SlotRanges {
    /// The ranges: ascending and disjoint, with a gap between neighbours.
    pub fn as_slice(&self) -> &[SlotRange] {
        &self.0
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Number of slots.
    pub fn count(&self) -> usize {
        self.0.iter().map(|range| range.count()).sum()
    }

    pub fn contains(&self, slot: Slot) -> bool {
        let after = self.0.partition_point(|range| range.last < slot);
        self.0.get(after).is_some_and(|range| range.contains(slot))
    }

    /// The slots in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = Slot> + '_ {
        self.0.iter().flat_map(|range| range.iter())
    }

    /// The first and the last slot of each range.
    pub(crate) fn bounds(&self) -> Vec<(Slot, Slot)> {
        self.0.iter().map(|range| (range.first, range.last)).collect()
    }

    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        self.0.iter().chain(&other.0).copied().collect()
    }

    /// The slots that are not in `other`.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        let mut rest = Vec::new();
        for range in &self.0 {
            let mut first = range.first.get();
            let holes = &other.0[other.0.partition_point(|hole| hole.last < range.first)..];
            for hole in holes.iter().take_while(|hole| hole.first <= range.last) {
                let before = hole.first.get().checked_sub(1);
                rest.extend(before.and_then(|last| SlotRange::from_numbers(first, last)));
                first = hole.last.get() + 1;
            }
            rest.extend(SlotRange::from_numbers(first, range.last.get()));
        }
        Self(rest)
    }
}

/// Builds the union of ranges, which may come in any order and may overlap.
impl FromIterator<SlotRange> for SlotRanges {
    fn from_iter<I: IntoIterator<Item = SlotRange>>(ranges: I) -> Self {
        let mut sorted: Vec<SlotRange> = ranges.into_iter().collect();
        sorted.sort_unstable();
        let mut merged: Vec<SlotRange> = Vec::with_capacity(sorted.len());
        for range in sorted {
            match merged.last_mut() {
                Some(last) if last.last.get() + 1 >= range.first.get() => {
                    last.last = last.last.max(range.last)
                }
                _ => merged.push(range),
            }
        }
        Self(merged)
    }
}

impl From<SlotRange> for SlotRanges {
    fn from(range: SlotRange) -> Self {
        Self(vec![range])
    }
}

impl From<Slot> for SlotRanges {
    fn from(slot: Slot) -> Self {
        SlotRange { first: slot, last: slot }.into()
    }
}

/// Formats the ranges separated by spaces.
impl fmt::Display for SlotRanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, range) in self.0.iter().enumerate() {
            let space = if i == 0 { "" } else { " " };
            write!(f, "{space}{range}")?;
        }
        Ok(())
    }
}

/// The owner of every slot, for constant-time lookup. Shared between topologies with the same owners.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SlotOwners(Arc<[ShardId]>);

impl SlotOwners {
    /// Marks slots without an owner. The metadata shard never owns slots, so its id is free for this.
    const UNASSIGNED: ShardId = ShardId::METADATA;

    pub(crate) fn none() -> Self {
        Self(vec![Self::UNASSIGNED; usize::from(SLOT_COUNT)].into())
    }

    pub(crate) fn get(&self, slot: Slot) -> Option<ShardId> {
        Some(self.0[usize::from(slot.get())]).filter(|owner| *owner != Self::UNASSIGNED)
    }

    pub(crate) fn set(&mut self, slots: &SlotRanges, owner: ShardId) {
        let table = Arc::make_mut(&mut self.0);
        for range in slots.as_slice() {
            table[slot_indices(*range)].fill(owner);
        }
    }
}

fn slot_indices(range: SlotRange) -> std::ops::RangeInclusive<usize> {
    usize::from(range.first().get())..=usize::from(range.last().get())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use proptest::prelude::*;
    use rivermark_types::SLOT_COUNT;

    #[test]
    fn ranges_join_when_they_touch() {
        let check = |ranges: &[(u16, u16)], text: &str| {
            let set: SlotRanges =
                ranges.iter().map(|(a, b)| SlotRange::from_numbers(*a, *b).expect("a range")).collect();
            assert_eq!(set.to_string(), text);
        };
        check(&[], "");
        check(&[(5, 5)], "5");
        check(&[(6, 10), (0, 5)], "0-10");
        check(&[(7, 10), (0, 5)], "0-5 7-10");
        check(&[(0, 100), (5, 6), (100, 101)], "0-101");
        assert_eq!(SlotRange::from_numbers(1, 0), None);
        assert_eq!(SlotRange::from_numbers(0, SLOT_COUNT), None);
    }

    proptest! {
        #[test]
        fn a_set_of_ranges_is_a_set_of_slots(
            raw in prop::collection::vec((0u16..64, 0u16..8), 0..12),
            base in 0u16..SLOT_COUNT - 72,
        ) {
            let ranges: Vec<SlotRange> = raw
                .iter()
                .map(|(first, more)| SlotRange::from_numbers(base + first, base + first + more).expect("a range"))
                .collect();
            let model: BTreeSet<Slot> = ranges.iter().flat_map(|range| range.iter()).collect();
            let set: SlotRanges = ranges.into_iter().collect();
            prop_assert_eq!(set.iter().collect::<Vec<_>>(), model.iter().copied().collect::<Vec<_>>());
            prop_assert_eq!(set.count(), model.len());
            let single = model.iter().map(|slot| SlotRange { first: *slot, last: *slot });
            prop_assert_eq!(&SlotRanges::from_iter(single), &set);
            for slot in (base..base + 72).filter_map(Slot::new) {
                prop_assert_eq!(set.contains(slot), model.contains(&slot));
            }
        }
    }
}
