//! Recent rates of commands and bytes per second.

use std::collections::VecDeque;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How many samples a rate covers, as in Redis.
const SAMPLES: usize = 16;

/// Monotonic counters at one instant.
#[derive(Clone, Copy, Debug)]
pub struct Totals {
    pub at: Instant,
    pub commands: u64,
    pub input_bytes: u64,
    pub output_bytes: u64,
}

#[derive(Debug, Default)]
pub struct Rates {
    samples: Mutex<VecDeque<Totals>>,
}

/// The rates over about the last one and a half seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct PerSecond {
    pub commands: f64,
    pub input_bytes: f64,
    pub output_bytes: f64,
}

impl Rates {
    pub fn record(&self, totals: Totals) {
        let mut samples = self.samples.lock();
        if samples.len() == SAMPLES {
            samples.pop_front();
        }
        samples.push_back(totals);
    }

    pub fn per_second(&self) -> PerSecond {
        let samples = self.samples.lock();
        let (Some(first), Some(last)) = (samples.front(), samples.back()) else {
            return PerSecond::default();
        };
        let seconds = last.at.duration_since(first.at).as_secs_f64();
        if seconds <= 0.0 {
            return PerSecond::default();
        }
        // CONFIG RESETSTAT resets the totals.
        let rate = |first: u64, last: u64| last.saturating_sub(first) as f64 / seconds;
        PerSecond {
            commands: rate(first.commands, last.commands),
            input_bytes: rate(first.input_bytes, last.input_bytes),
            output_bytes: rate(first.output_bytes, last.output_bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn rates_cover_only_the_latest_samples() {
        let rates = Rates::default();
        let start = Instant::now();
        let record = |number: u64, commands: u64| {
            let at = start + Duration::from_millis(100) * u32::try_from(number).expect("small");
            rates.record(Totals { at, commands, input_bytes: 10 * commands, output_bytes: 0 });
        };
        record(0, 0);
        assert_eq!(rates.per_second(), PerSecond::default());
        for number in 1..100 {
            record(number, 1000);
        }
        for number in 100..=115 {
            record(number, 1000 + (number - 100) * 5);
        }
        let now = rates.per_second();
        assert!((now.commands - 50.0).abs() < 0.01 && (now.input_bytes - 500.0).abs() < 0.1, "{now:?}");
        record(116, 0);
        assert!(rates.per_second().commands.abs() < 0.01, "counters were set back");
    }
}
