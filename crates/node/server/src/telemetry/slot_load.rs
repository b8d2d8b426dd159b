//! Counts the writes that this node routes to each slot, so that `doctor` can find a hot one.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use rivermark_types::{SLOT_COUNT, Slot};

const SLOTS: usize = SLOT_COUNT as usize;

pub struct SlotLoad(Box<[AtomicU32; SLOTS]>);

impl Default for SlotLoad {
    fn default() -> Self {
        Self(Box::new([const { AtomicU32::new(0) }; SLOTS]))
    }
}

impl SlotLoad {
    #[inline]
    pub fn count(&self, slot: Slot) {
        // The remainder changes nothing, and is cheaper than a bounds check.
        self.0[usize::from(slot.get()) % SLOTS].fetch_add(1, Relaxed);
    }

    /// Returns the slots with writes since the last call, and their counts.
    pub fn take(&self) -> Vec<(Slot, u64)> {
        let slots = (0..SLOT_COUNT).filter_map(Slot::new).zip(self.0.iter());
        let written = slots.filter(|(_, count)| count.load(Relaxed) > 0);
        written.map(|(slot, count)| (slot, count.swap(0, Relaxed).into())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_write_is_taken_once() {
        let load = SlotLoad::default();
        let [first, last] = [0, SLOT_COUNT - 1].map(|number| Slot::new(number).expect("a slot"));
        for slot in [last, first, last] {
            load.count(slot);
        }
        assert_eq!(load.take(), [(first, 1), (last, 2)]);
        assert_eq!(load.take(), []);
    }
}
