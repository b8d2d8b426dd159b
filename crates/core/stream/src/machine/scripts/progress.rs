//! Measures how far a script has worked through the data that existed before it, which tells a backlog from an endless loop.
//!
//! Each key counts with the extremes of its size, so repeating a read, or adding and removing in turn, is no progress. All sizes are
//! those that count towards `maxmemory`.

use std::collections::BTreeMap;

/// A script may store this many times the existing data that it has read or removed, and that still counts as work on it.
const COPIES_MAX: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Progress {
    /// By a hash of the key.
    keys: BTreeMap<u64, Extremes>,
    /// The existing data that was read, and again if it was removed.
    existing_bytes: usize,
    added_bytes: usize,
}

#[derive(Clone, Copy, Debug)]
struct Extremes {
    before_script: usize,
    smallest: usize,
    largest: usize,
    largest_read: usize,
}

impl Progress {
    pub fn note_write(&mut self, key: u64, size_before: usize, size_after: usize) {
        if size_before == size_after {
            return;
        }
        let known = self.keys.entry(key).or_insert(Extremes::new(size_before));
        self.existing_bytes += known.smallest.saturating_sub(size_after);
        self.added_bytes += size_after.saturating_sub(known.largest);
        known.smallest = known.smallest.min(size_after);
        known.largest = known.largest.max(size_after);
    }

    pub fn note_read(&mut self, key: u64, size: usize, read_bytes: usize) {
        if size == 0 {
            return;
        }
        let known = self.keys.entry(key).or_insert(Extremes::new(size));
        let existing = read_bytes.min(known.before_script);
        self.existing_bytes += existing.saturating_sub(known.largest_read);
        known.largest_read = known.largest_read.max(existing);
    }

    /// Never decreases, and is bounded by a multiple of what the shard stored before the script.
    pub fn work_bytes(&self) -> usize {
        self.existing_bytes + self.added_bytes.min(self.memory_bytes())
    }

    /// How much memory the work so far justifies.
    pub fn memory_bytes(&self) -> usize {
        COPIES_MAX * self.existing_bytes
    }
}

impl Extremes {
    fn new(size: usize) -> Self {
        Self { before_script: size, smallest: size, largest: size, largest_read: 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The work after the first round of a loop, and after many.
    fn work_of(mut round: impl FnMut(&mut Progress, usize)) -> [usize; 2] {
        let mut progress = Progress::default();
        let mut work = (0..100).map(|number| {
            round(&mut progress, number);
            progress.work_bytes()
        });
        [work.next(), work.last()].map(|work| work.expect("there are rounds"))
    }

    #[test]
    fn a_loop_makes_progress_only_while_it_meets_existing_data() {
        let pop = |it: &mut Progress, round| it.note_write(1, 1000 - 10 * round, 990 - 10 * round);
        assert_eq!(work_of(pop), [10, 1000]);
        let push = |it: &mut Progress, round| it.note_write(2, 10 * round, 10 * round + 10);
        assert_eq!(work_of(push), [0, 0]);
        let pop_and_push_back = |it: &mut Progress, _| {
            it.note_write(1, 1000, 990);
            it.note_write(1, 990, 1000);
        };
        assert_eq!(work_of(pop_and_push_back), [10, 10]);
        assert_eq!(work_of(|it, _| it.note_read(1, 1000, 500)), [500, 500]);
        let read_own_writes = |it: &mut Progress, round| {
            push(it, round);
            it.note_read(2, 10 * round + 10, 10 * round + 10);
        };
        assert_eq!(work_of(read_own_writes), [0, 0]);
    }

    #[test]
    fn copies_of_what_was_read_are_progress_up_to_a_multiple() {
        let copy = |it: &mut Progress, round| {
            it.note_read(1, 100, 100);
            it.note_write(2, 10 * round, 10 * round + 10);
        };
        assert_eq!(work_of(copy), [110, 100 + COPIES_MAX * 100]);
    }
}
