//! Decides when a script has had its time.
//!
//! A script begins with the initial limit, and earns more through its work. It can never save up more than the initial limit, so one that
//! stops earning ends within that, however much it has done before.

use std::time::Duration;

/// A script that waits for a disk or a core uses no CPU time. It may take this long, and so many times its CPU time beyond that.
const ELAPSED_GRACE: Duration = Duration::from_secs(30);
const ELAPSED_FACTOR_MAX: u32 = 20;

/// The CPU time of one command: a script, or a transaction with scripts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timer {
    initial: Duration,
    cap: Duration,
    deadline: Duration,
    used: Duration,
    /// What the command had earned at the last check.
    earned: Duration,
}

impl Timer {
    /// Sets the deadline of the next script. Each script of a transaction has the initial limit for itself, as far as the cap
    /// allows.
    pub(crate) fn begin_script(&mut self, used: Duration, initial: Duration, cap: Duration) {
        *self = Self { initial, cap, deadline: (used + initial).min(cap), used, earned: self.earned };
    }

    /// Whether the script has run out of time. All three times count from the beginning of the command.
    pub(crate) fn is_over(&mut self, used: Duration, elapsed: Duration, earned: Duration) -> bool {
        let new = earned.saturating_sub(self.earned);
        self.deadline = (self.deadline + new).min(used + self.initial).min(self.cap);
        self.earned = self.earned.max(earned);
        self.used = used;
        used > self.deadline || elapsed > ELAPSED_GRACE + used * ELAPSED_FACTOR_MAX
    }

    /// Whether the command has used noticeably more than the initial limit.
    pub fn was_extended(&self) -> bool {
        self.deadline.min(self.used) > self.initial + self.initial / 10
    }

    pub fn is_at_cap(&self) -> bool {
        self.cap > self.initial && self.used > self.cap
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// When a script ends that has earned so many milliseconds after each of its CPU time, with an initial limit of 1 s and a cap of 60 s.
    fn end_ms(earned_ms: impl Fn(u64) -> u64) -> (u64, Timer) {
        let ms = Duration::from_millis;
        let mut timer = Timer::default();
        timer.begin_script(Duration::ZERO, ms(1000), ms(60_000));
        let end = (0..).step_by(10).find(|used| timer.is_over(ms(*used), ms(*used), ms(earned_ms(*used))));
        (end.expect("every script ends"), timer)
    }

    #[test]
    fn a_script_ends_one_initial_limit_after_its_last_progress_or_at_the_cap() {
        let (end, timer) = end_ms(|_| 0);
        assert_eq!((end, timer.was_extended(), timer.is_at_cap()), (1010, false, false));
        let (end, timer) = end_ms(|_| 1_000_000);
        assert_eq!((end, timer.was_extended()), (1010, false), "nothing is saved up");
        let (end, timer) = end_ms(|used| 5 * used.min(3000));
        assert_eq!((end, timer.was_extended(), timer.is_at_cap()), (4010, true, false));
        assert_eq!(end_ms(|used| used / 2).0, 2010, "slow progress is not enough");
        let (end, timer) = end_ms(|used| 5 * used);
        assert_eq!((end, timer.is_at_cap()), (60_010, true));
    }

    #[test]
    fn waiting_ends_a_script_only_after_a_long_time() {
        let seconds = Duration::from_secs;
        let mut timer = Timer::default();
        timer.begin_script(Duration::ZERO, seconds(1), seconds(1));
        assert_eq!(
            [50, 51].map(|elapsed| timer.is_over(seconds(1), seconds(elapsed), Duration::ZERO)),
            [false, true]
        );
    }

    #[test]
    fn the_scripts_of_a_transaction_share_only_the_cap() {
        let seconds = Duration::from_secs;
        for (cap, is_over) in [(60, false), (2, true)] {
            let mut timer = Timer::default();
            timer.begin_script(seconds(2), seconds(2), seconds(cap));
            assert_eq!(timer.is_over(seconds(3), seconds(3), Duration::ZERO), is_over);
        }
    }
}
