//! The thresholds above which something counts as slow.

use std::time::Duration;

use super::Config;

impl Config {
    /// Whether any command can enter the slow log.
    pub fn logs_slow_commands(&self) -> bool {
        self.slowlog_log_slower_than.get() >= 0 && self.slowlog_max_len.get() > 0
    }

    /// Commands that take this long enter the slow log. `None` if none do.
    pub fn slow_log_threshold(&self) -> Option<Duration> {
        let us = u64::try_from(self.slowlog_log_slower_than.get()).ok()?;
        (self.slowlog_max_len.get() > 0).then_some(Duration::from_micros(us))
    }

    /// The latency monitor records events that take this long. `None` if it is off.
    pub fn latency_threshold(&self) -> Option<Duration> {
        let ms = self.latency_monitor_threshold.get();
        (ms > 0).then_some(Duration::from_millis(ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slow_log_is_off_with_a_negative_threshold_or_zero_length() {
        let config = Config::default();
        assert!(config.logs_slow_commands());
        config.slowlog_log_slower_than.set(-1);
        assert!(!config.logs_slow_commands() && config.slow_log_threshold().is_none());
        config.slowlog_log_slower_than.set(0);
        assert_eq!(config.slow_log_threshold(), Some(Duration::ZERO));
        config.slowlog_max_len.set(0);
        assert!(!config.logs_slow_commands() && config.slow_log_threshold().is_none());
    }
}
