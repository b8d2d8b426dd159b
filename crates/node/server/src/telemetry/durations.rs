//! A latency histogram for one command. The buckets are accurate to a sixteenth, and recording is cheap enough for
//! every command of every connection.

use std::sync::atomic::{AtomicU64, Ordering};

/// Buckets between two powers of two.
const STEPS: u64 = 16;
const STEPS_BITS: u32 = STEPS.trailing_zeros();
/// Durations above 2^32 microseconds, which is over an hour, count as that long.
const EXPONENT_MAX: u32 = 32;
const BUCKETS: usize = ((EXPONENT_MAX - STEPS_BITS + 1) as usize) * STEPS as usize;

/// Durations in microseconds. Each bucket holds those above the bound of the previous one, up to and including
/// its own bound. Every power of two is a bound.
#[derive(Debug)]
pub struct Durations {
    buckets: Box<[AtomicU64]>,
}

impl Default for Durations {
    fn default() -> Self {
        Self { buckets: (0..BUCKETS).map(|_| AtomicU64::new(0)).collect() }
    }
}

impl Durations {
    /// Records calls with the same duration.
    pub fn record(&self, micros: u64, calls: u64) {
        self.buckets[bucket_of(micros)].fetch_add(calls, Ordering::Relaxed);
    }

    pub fn reset(&self) {
        for bucket in &self.buckets {
            bucket.store(0, Ordering::Relaxed);
        }
    }

    /// The smallest bound, in microseconds, that this percentage of the calls did not exceed. Zero if there were no
    /// calls.
    pub fn percentile(&self, percent: f64) -> u64 {
        let counts: Vec<u64> = self.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed)).collect();
        let all: u64 = counts.iter().sum();
        let wanted = ((percent / 100.0 * all as f64).ceil() as u64).max(1);
        let mut seen = 0;
        for (bucket, count) in counts.iter().enumerate() {
            seen += count;
            if seen >= wanted {
                return bound_of(bucket);
            }
        }
        0
    }

    /// For each power of two of microseconds, beginning with 1, how many calls did not exceed it. The last one
    /// counts all calls.
    pub fn up_to_powers_of_two(&self) -> Vec<(u64, u64)> {
        let mut seen = 0;
        let bounds = self.buckets.iter().enumerate().map(|(index, bucket)| {
            seen += bucket.load(Ordering::Relaxed);
            (bound_of(index), seen)
        });
        bounds.filter(|(bound, _)| bound.is_power_of_two()).collect()
    }
}

fn bucket_of(micros: u64) -> usize {
    // Subtracting one makes a power of two the last value of its bucket instead of the first.
    let value = micros.saturating_sub(1).min((1 << EXPONENT_MAX) - 1);
    if value < STEPS {
        return value as usize;
    }
    let exponent = value.ilog2();
    let step = (value >> (exponent - STEPS_BITS)) - STEPS;
    ((exponent - STEPS_BITS + 1) as usize) * STEPS as usize + step as usize
}

/// The greatest duration in a bucket.
fn bound_of(index: usize) -> u64 {
    let row = index as u64 / STEPS;
    let step = index as u64 % STEPS;
    if row == 0 { step + 1 } else { (STEPS + step + 1) << (row - 1) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_lies_within_its_bucket() {
        let mut last = 0;
        for index in 0..BUCKETS {
            let bound = bound_of(index);
            assert_eq!((bucket_of(last + 1), bucket_of(bound)), (index, index));
            assert!(last == 0 || bound - last <= (last / STEPS).max(1), "{last} to {bound}");
            last = bound;
        }
        assert_eq!(last, 1 << EXPONENT_MAX);
        assert_eq!((bucket_of(0), bucket_of(u64::MAX)), (0, BUCKETS - 1));
    }

    #[test]
    fn percentiles_and_powers_of_two() {
        let durations = Durations::default();
        assert_eq!(durations.percentile(50.0), 0);
        for micros in 1..=100 {
            durations.record(micros, 10);
        }
        assert_eq!(durations.percentile(50.0), 50);
        assert_eq!(durations.percentile(100.0), 100);
        let powers =
            [(1, 10), (2, 20), (4, 40), (8, 80), (16, 160), (32, 320), (64, 640), (128, 1000), (256, 1000)];
        let cumulative = durations.up_to_powers_of_two();
        assert_eq!(
            (&cumulative[..powers.len()], cumulative.last()),
            (&powers[..], Some(&(1 << EXPONENT_MAX, 1000)))
        );
        durations.reset();
        assert!(durations.up_to_powers_of_two().iter().all(|(_, seen)| *seen == 0));
    }
}
