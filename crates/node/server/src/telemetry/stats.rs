//! Statistics about the commands of this node's clients. INFO, LATENCY and the metrics read them.
//!
//! The counters are plain atomics, and nothing here reads a clock: the caller knows how long a run of requests took.

use std::collections::{BTreeMap, HashMap};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rivermark_protocol::commands::{CommandSpec, table};
use rivermark_shards::counters::Counter;

use crate::telemetry::durations::Durations;

#[derive(Debug, Default)]
pub struct CommandStats {
    pub calls: Counter,
    pub failed: Counter,
    /// Rejected before they ran, because of the number of arguments or the user's permissions.
    pub rejected: Counter,
    /// From submission to answer, for all calls together.
    pub micros: AtomicU64,
    /// The durations of individual calls. Allocated on the first call.
    durations: OnceLock<Durations>,
}

#[derive(Debug)]
pub struct Stats {
    commands: HashMap<&'static str, CommandStats>,
    /// Error replies by code. There are only so many codes, so the map stays small.
    errors: Mutex<BTreeMap<&'static str, u64>>,
    /// TLS connections of clients and of nodes that failed in the handshake.
    pub failed_handshakes: Counter,
    pub input_bytes: Counter,
    pub output_bytes: Counter,
    pub reads: Counter,
    pub writes: Counter,
}

impl Default for Stats {
    fn default() -> Self {
        let all = table::all().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands));
        let commands = all.map(|spec| (spec.name, CommandStats::default())).collect();
        Self {
            commands,
            errors: Mutex::default(),
            failed_handshakes: Counter::default(),
            input_bytes: Counter::default(),
            output_bytes: Counter::default(),
            reads: Counter::default(),
            writes: Counter::default(),
        }
    }
}

impl CommandStats {
    /// `None` if there were no calls.
    pub fn durations(&self) -> Option<&Durations> {
        self.durations.get()
    }
}

impl Stats {
    /// Counts calls of one command that took equally long.
    pub fn command(&self, spec: &CommandSpec, calls: u64, failed: u64, elapsed: Duration) {
        let Some(stats) = self.commands.get(spec.name) else { return };
        stats.calls.add(calls);
        if failed > 0 {
            stats.failed.add(failed);
        }
        let micros = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX);
        stats.micros.fetch_add(micros.saturating_mul(calls), Ordering::Relaxed);
        stats.durations.get_or_init(Durations::default).record(micros, calls);
    }

    /// Counts requests that were refused before they ran.
    pub fn reject(&self, spec: &CommandSpec, count: u64) {
        if let Some(stats) = self.commands.get(spec.name) {
            stats.rejected.add(count);
        }
    }

    pub fn error(&self, code: &'static str) {
        *self.errors.lock().entry(code).or_default() += 1;
    }

    pub fn errors(&self) -> BTreeMap<&'static str, u64> {
        self.errors.lock().clone()
    }

    /// `name` is the full name of the command in lower case.
    pub fn of(&self, name: &str) -> Option<&CommandStats> {
        self.commands.get(name)
    }

    /// Commands that were called, by name.
    pub fn called(&self) -> Vec<(&'static str, &CommandStats)> {
        self.matching(|stats| stats.calls.get() > 0)
    }

    /// Commands that were called or refused, by name.
    pub fn called_or_rejected(&self) -> Vec<(&'static str, &CommandStats)> {
        self.matching(|stats| stats.calls.get() + stats.rejected.get() > 0)
    }

    fn matching(&self, is: impl Fn(&CommandStats) -> bool) -> Vec<(&'static str, &CommandStats)> {
        let matching = self.commands.iter().filter(|(_, stats)| is(stats));
        let mut matching: Vec<_> = matching.map(|(name, stats)| (*name, stats)).collect();
        matching.sort_unstable_by_key(|(name, _)| *name);
        matching
    }

    pub fn total_commands(&self) -> u64 {
        self.commands.values().map(|stats| stats.calls.get()).sum()
    }

    pub fn total_errors(&self) -> u64 {
        self.errors.lock().values().sum()
    }

    /// CONFIG RESETSTAT.
    pub fn reset(&self) {
        for stats in self.commands.values() {
            for counter in [&stats.calls, &stats.failed, &stats.rejected] {
                counter.subtract(counter.get());
            }
            stats.micros.store(0, Ordering::Relaxed);
            if let Some(durations) = stats.durations() {
                durations.reset();
            }
        }
        self.errors.lock().clear();
        for counter in [&self.input_bytes, &self.output_bytes, &self.reads, &self.writes] {
            counter.subtract(counter.get());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reset_clears_everything() {
        let stats = Stats::default();
        let spec = table::find(b"xadd").expect("a command");
        stats.command(spec, 3, 1, Duration::from_millis(2));
        stats.reject(spec, 1);
        stats.error("ERR");
        let xadd = stats.of("xadd").expect("a command");
        assert_eq!((xadd.calls.get(), xadd.failed.get(), xadd.rejected.get()), (3, 1, 1));
        assert_eq!(xadd.durations().map(|durations| durations.percentile(50.0)), Some(2048));
        assert_eq!((stats.total_commands(), stats.total_errors()), (3, 1));
        stats.reset();
        assert!(stats.called_or_rejected().is_empty() && stats.errors().is_empty());
        assert_eq!(xadd.durations().map(|durations| durations.percentile(50.0)), Some(0));
    }
}
