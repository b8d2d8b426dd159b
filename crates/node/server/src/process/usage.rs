//! Operating system statistics about this process. Values that are not available are zero.

use std::time::Duration;

use crate::process::memory;

pub use crate::process::memory::{RealMemory, real_memory};

const TICKS_PER_SECOND: u64 = 100;

pub fn resident_bytes() -> u64 {
    bytes_of("/proc/self/status", "VmRSS:")
}

/// The resident memory without mapped files.
pub fn anonymous_bytes() -> u64 {
    bytes_of("/proc/self/status", "RssAnon:")
}

pub fn peak_bytes() -> u64 {
    bytes_of("/proc/self/status", "VmHWM:")
}

pub fn system_bytes() -> u64 {
    bytes_of("/proc/meminfo", "MemTotal:")
}

fn bytes_of(file: &str, name: &str) -> u64 {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    memory::number_after(&text, name).unwrap_or(0) * 1024
}

/// The CPU time in user mode and in system mode.
pub fn cpu_time() -> (Duration, Duration) {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The name in parentheses may contain spaces. Fields 14 and 15 are utime and stime.
    let fields: Vec<u64> = stat
        .rsplit_once(") ")
        .map(|(_, rest)| rest.split(' ').map(|field| field.parse().unwrap_or(0)).collect())
        .unwrap_or_default();
    let ticks =
        |index: usize| Duration::from_millis(fields.get(index).unwrap_or(&0) * 1000 / TICKS_PER_SECOND);
    (ticks(11), ticks(12))
}

/// How long the current threads have been runnable but waiting for a CPU.
pub fn cpu_wait() -> Duration {
    let threads = std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let stats = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("schedstat")).ok());
    Duration::from_nanos(stats.filter_map(|stat| stat.split(' ').nth(1)?.parse::<u64>().ok()).sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_statistics_are_available() {
        assert!(resident_bytes() > 1024 * 1024 && peak_bytes() >= resident_bytes() / 2);
        assert!(system_bytes() > resident_bytes());
        let real = real_memory().expect("Linux");
        assert!((real.available_bytes..=system_bytes()).contains(&real.limit_bytes), "{real:?}");
        let spin = std::time::Instant::now();
        while cpu_time() == (Duration::ZERO, Duration::ZERO) {
            assert!(spin.elapsed() < Duration::from_secs(60), "no CPU time is counted");
        }
    }
}
