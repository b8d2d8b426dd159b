//! Chooses random members by their positions. SPOP is replayed from the log, so a seed must keep its meaning.

use std::collections::BTreeMap;

use rivermark_types::Random;

pub(super) fn with_repeats(length: usize, count: u64, seed: u64) -> Vec<usize> {
    if length == 0 {
        return Vec::new();
    }
    let mut random = Random::new(seed);
    (0..count).map(|_| random.below(length)).collect()
}

/// The start of a Fisher-Yates shuffle, which remembers only the positions that it has swapped.
pub(super) fn distinct(length: usize, count: u64, seed: u64) -> Vec<usize> {
    if count >= length as u64 {
        return (0..length).collect();
    }
    let mut random = Random::new(seed);
    let mut swapped = BTreeMap::new();
    let mut chosen = Vec::new();
    for next in 0..count as usize {
        let other = next + random.below(length - next);
        let at_next = swapped.get(&next).copied().unwrap_or(next);
        chosen.push(swapped.insert(other, at_next).unwrap_or(other));
    }
    chosen
}
