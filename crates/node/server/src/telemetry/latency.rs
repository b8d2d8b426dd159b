//! The latency monitor: the latest events of each kind that took longer than `latency-monitor-threshold`.
//!
//! As in Redis there is at most one sample per second, which is the longest event of that second.
//! `rivermark_control` collects the events of the log and of replication, so that they cost nothing when they
//! happen.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use rivermark_types::limits::LATENCY_SAMPLES_MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LatencyEvent {
    /// A command that is not flagged `fast`, from submission to answer.
    Command,
    /// A command flagged `fast`, from submission to answer.
    FastCommand,
    /// An fdatasync of the log.
    LogSync,
    /// A batch, from its proposal until its leader has applied it.
    RaftCommit,
}

impl LatencyEvent {
    pub const ALL: [Self; 4] = [Self::Command, Self::FastCommand, Self::LogSync, Self::RaftCommit];

    /// The name in LATENCY.
    pub fn name(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::FastCommand => "fast-command",
            Self::LogSync => "log-sync",
            Self::RaftCommit => "raft-commit",
        }
    }

    pub fn from_name(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|event| event.name().as_bytes().eq_ignore_ascii_case(name))
    }
}

/// The longest event of one second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    pub unix_s: u64,
    pub ms: u64,
}

/// The samples of one event, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Series {
    /// At most [`LATENCY_SAMPLES_MAX`].
    pub samples: VecDeque<Sample>,
    /// The longest event since LATENCY RESET.
    pub max_ms: u64,
}

#[derive(Debug, Default)]
pub struct LatencyMonitor {
    events: [Mutex<Series>; LatencyEvent::ALL.len()],
}

impl LatencyMonitor {
    /// Adds an event. The caller has compared it with the threshold.
    pub fn record(&self, event: LatencyEvent, unix_s: u64, took: Duration) {
        let ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        let mut series = self.series(event).lock();
        series.max_ms = series.max_ms.max(ms);
        match series.samples.back_mut() {
            Some(last) if last.unix_s == unix_s => last.ms = last.ms.max(ms),
            _ => {
                if series.samples.len() == LATENCY_SAMPLES_MAX {
                    series.samples.pop_front();
                }
                series.samples.push_back(Sample { unix_s, ms });
            }
        }
    }

    pub fn of(&self, event: LatencyEvent) -> Series {
        self.series(event).lock().clone()
    }

    /// Deletes the samples of an event. Returns whether there were any.
    pub fn reset(&self, event: LatencyEvent) -> bool {
        let removed = std::mem::take(&mut *self.series(event).lock());
        !removed.samples.is_empty()
    }

    fn series(&self, event: LatencyEvent) -> &Mutex<Series> {
        &self.events[event as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_the_maximum_per_second_and_drops_the_oldest_sample() {
        let monitor = LatencyMonitor::default();
        for (unix_s, ms) in [(10, 5), (10, 7), (10, 6), (11, 1)] {
            monitor.record(LatencyEvent::LogSync, unix_s, Duration::from_millis(ms));
        }
        let series = monitor.of(LatencyEvent::LogSync);
        assert_eq!(series.samples, [Sample { unix_s: 10, ms: 7 }, Sample { unix_s: 11, ms: 1 }]);
        assert_eq!(series.max_ms, 7);
        for unix_s in 12..=12 + LATENCY_SAMPLES_MAX as u64 {
            monitor.record(LatencyEvent::LogSync, unix_s, Duration::from_millis(2));
        }
        let series = monitor.of(LatencyEvent::LogSync);
        assert_eq!((series.samples.len(), series.samples[0].unix_s), (LATENCY_SAMPLES_MAX, 13));
        assert_eq!(series.max_ms, 7);
        assert!(monitor.reset(LatencyEvent::LogSync) && !monitor.reset(LatencyEvent::LogSync));
        assert_eq!(monitor.of(LatencyEvent::LogSync), Series::default());
    }

    #[test]
    fn events_are_found_by_name() {
        for event in LatencyEvent::ALL {
            assert_eq!(LatencyEvent::from_name(event.name().to_uppercase().as_bytes()), Some(event));
        }
        assert_eq!(LatencyEvent::from_name(b"fork"), None);
    }
}
