//! Measures the memory that the clones of snapshots, backups and points keep alive, and decides when that is too much.
//!
//! Only the process as a whole shows it, because a clone shares most of its memory with the machine. It is how far the process has
//! grown beyond its data since clones were taken.

use std::time::Duration;

use tokio::time::Instant;

/// The buffers of a snapshot or a backup take less.
const NOTICEABLE_BYTES: u64 = 8 << 20;
/// Freed memory takes a second to become available.
const RELEASED_WITHIN: Duration = Duration::from_millis(1500);

#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub at: Instant,
    pub has_clones: bool,
    /// The memory of the process, less that of its data and its cache.
    pub overhead: i64,
}

#[derive(Debug, Default)]
pub(super) struct RetainedMemory {
    /// The least overhead since the present clones began, or the last one if there are none.
    baseline: Option<i64>,
    last_clone_at: Option<Instant>,
    retained: u64,
    /// The least and the greatest overhead of the times with clones.
    span: Option<(i64, i64)>,
    reusable: u64,
}

impl RetainedMemory {
    pub(super) fn note(&mut self, Sample { at, has_clones, overhead }: Sample) {
        if has_clones {
            self.last_clone_at = Some(at);
        }
        let is_active = self.last_clone_at.is_some_and(|last| at - last < RELEASED_WITHIN);
        let baseline = self.baseline.filter(|_| is_active).map_or(overhead, |least| least.min(overhead));
        self.baseline = Some(baseline);
        self.retained = if has_clones { overhead.abs_diff(baseline) } else { 0 };
        let (least, greatest) = self.span.unwrap_or((baseline, baseline));
        // What the process gains at other times is in use.
        let greatest = if is_active { greatest.max(overhead) } else { greatest };
        self.span = (is_active || overhead > least).then_some((least.min(baseline), greatest));
        self.reusable = u64::try_from(overhead.min(greatest) - least).unwrap_or(0);
    }

    pub(super) fn is_measured(&self) -> bool {
        self.baseline.is_some()
    }

    /// What the present clones keep alive.
    pub(super) fn bytes(&self) -> u64 {
        self.retained
    }

    /// How much of the process counts as available. Clones are about to free it, or have left it in the allocator, scattered
    /// between live values, where later writes use it first.
    pub(super) fn reusable(&self, reserve: u64) -> u64 {
        self.reusable.min(reserve / 2)
    }

    /// Whether clones must stop growing. The limit is above the reserve, so that no write is refused for them.
    pub(super) fn is_over_limit(&self, available: u64, reserve: u64) -> bool {
        let has_grown = self.retained >= NOTICEABLE_BYTES;
        // Each clone may leave a little more in the allocator than the one before it, which must end somewhere.
        let has_used_up_reserve =
            available < reserve / 4 * 3 && available + self.reusable(reserve) >= reserve;
        (has_grown && available < reserve / 4 * 5) || has_used_up_reserve
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn growth_counts_only_beside_a_clone_and_stays_reusable_after_it() {
        let mut memory = RetainedMemory::default();
        let start = Instant::now();
        // The reserve is 200 MiB.
        for (second, has_clones, overhead, available, expected) in [
            (0, false, 50, 400, (0, 0, false)),
            (1, false, 60, 390, (0, 0, false)),
            (2, true, 100, 350, (40, 40, false)),
            (3, true, 201, 249, (141, 100, true)),
            (4, false, 130, 320, (0, 70, false)),
            (9, false, 110, 230, (0, 50, false)),
            (10, true, 117, 223, (7, 57, false)),
            (11, true, 118, 222, (8, 58, true)),
            (20, false, 170, 149, (0, 100, true)),
            (21, false, 55, 149, (0, 0, false)),
            (22, false, 300, 149, (0, 0, false)),
        ] {
            let at = start + Duration::from_secs(second);
            memory.note(Sample { at, has_clones, overhead: overhead * MIB as i64 });
            let is_over_limit = memory.is_over_limit(available * MIB, 200 * MIB);
            assert_eq!(
                (memory.bytes() / MIB, memory.reusable(200 * MIB) / MIB, is_over_limit),
                expected,
                "{second}"
            );
        }
    }
}
