//! The measurement window and the results counted within it.

use std::time::{Duration, Instant};

use anyhow::Result;
use hdrhistogram::Histogram;
use rivermark_output::say;
use tokio::task::JoinSet;

use crate::arguments::BenchArguments;

/// The time after the warm-up, in which operations count.
#[derive(Clone, Copy, Debug)]
pub struct Window {
    pub start: Instant,
    /// The end of the window, and of the load.
    pub end: Instant,
}

impl Window {
    /// Begins the warm-up.
    pub fn begin(arguments: &BenchArguments) -> Self {
        let start = Instant::now() + arguments.warm_up();
        let end = start + Duration::from_secs(arguments.seconds.max(1));
        if arguments.announce {
            tokio::spawn(async move {
                for (at, line) in [(start, "start"), (end, "end")] {
                    tokio::time::sleep_until(at.into()).await;
                    say!("{line}");
                }
            });
        }
        Self { start, end }
    }

    /// Whether the time between two instants lies wholly within the window.
    pub fn contains(&self, from: Instant, to: Instant) -> bool {
        from >= self.start && to <= self.end
    }

    pub fn is_over(&self) -> bool {
        Instant::now() >= self.end
    }
}

/// The result of one measurement.
pub struct Measurement {
    /// Commands or entries within the window, depending on the workload.
    pub operations: u64,
    /// Error replies within the window.
    pub errors: u64,
    /// The window's length.
    pub duration: Duration,
    /// The workload decides what is timed.
    pub latency_us: Histogram<u64>,
}

/// One connection's share of a measurement. It has no histogram, because thousands of them would take more time than
/// all the rest of the load.
#[derive(Default)]
pub struct Part {
    pub operations: u64,
    pub errors: u64,
    /// The individual latencies that make up the histogram in [`Measurement`].
    pub latencies_us: Vec<u64>,
}

impl Measurement {
    /// Adds up the results of all connections for the same window.
    ///
    /// # Errors
    /// If one of them failed, or a latency exceeds what the histogram can hold.
    pub async fn of_all(window: Window, mut connections: JoinSet<Result<Part>>) -> Result<Self> {
        let latency_us = Histogram::new(3)?;
        let mut total = Self { operations: 0, errors: 0, duration: window.end - window.start, latency_us };
        while let Some(part) = connections.join_next().await {
            let part = part??;
            total.operations += part.operations;
            total.errors += part.errors;
            for latency in part.latencies_us {
                total.latency_us.record(latency)?;
            }
        }
        Ok(total)
    }

    /// Operations per second.
    pub fn rate(&self) -> f64 {
        self.operations as f64 / self.duration.as_secs_f64()
    }
}

impl Part {
    /// Counts operations that were sent at `sent_at` and have just been answered, if that time lies within the
    /// window.
    pub fn count(&mut self, window: Window, operations: u64, errors: u64, sent_at: Instant) {
        let now = Instant::now();
        if window.contains(sent_at, now) {
            self.operations += operations;
            self.errors += errors;
            self.latencies_us.push((now - sent_at).as_micros() as u64);
        }
    }
}
