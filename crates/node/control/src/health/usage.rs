//! A node's use of the CPU.

use std::time::Duration;

/// The average load of a process that used this much CPU time while `elapsed` passed.
pub(crate) fn millicores(used: Duration, elapsed: Duration) -> u64 {
    (used.as_micros() * 1000).checked_div(elapsed.as_micros()).unwrap_or(0) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_core_is_a_thousand_millicores() {
        let load = |used, elapsed| millicores(Duration::from_millis(used), Duration::from_millis(elapsed));
        assert_eq!([load(2000, 2000), load(3000, 2000), load(10, 2000), load(10, 0)], [1000, 1500, 5, 0]);
    }
}
