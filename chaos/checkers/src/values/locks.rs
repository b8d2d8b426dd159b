//! `one_holder`: nobody gets a lock that another client holds, and no holder loses it before its deadline.
//!
//! A lock expires by the clock of its shard, which can jump. So clients read that clock before and after each command. Times in
//! milliseconds are such readings, and those in nanoseconds are of the clients' own clock.

use rivermark_oracle::{Invariant, Violation};

/// An acquisition that was acknowledged, and what its client did with the lock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hold {
    /// No other acquisition has it.
    pub token: String,
    pub acquired_ns: u64,
    /// The lock was acquired no later than this. `None` if the reading failed.
    pub acquired_by_ms: Option<u64>,
    /// The lock expires no earlier than this.
    pub deadline_ms: u64,
    /// When the client sent the last command that found its token: the acquisition, an extension or the release.
    pub confirmed_ns: u64,
    /// When it sent a release that may have taken effect.
    pub released_ns: Option<u64>,
    /// An extension or the release has not found the token, no later than this.
    pub lost_by_ms: Option<u64>,
}

impl Hold {
    fn may_end_before(&self, next: &Self) -> bool {
        let is_released = self.released_ns.is_some_and(|released_ns| released_ns <= next.acquired_ns);
        let has_expired = next.acquired_by_ms.is_none_or(|by_ms| self.deadline_ms <= by_ms);
        self.confirmed_ns <= next.acquired_ns && (is_released || has_expired)
    }
}

pub fn check(holds: &[Hold]) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut report =
        |message, events| violations.push(Violation { invariant: Invariant::OneHolder, message, events });
    for (index, hold) in holds.iter().enumerate() {
        if hold.lost_by_ms.is_some_and(|lost_by_ms| lost_by_ms < hold.deadline_ms) {
            report(format!("a lock was lost before its deadline: {hold:?}"), vec![index]);
        }
        let overlaps = |other: &Hold| !hold.may_end_before(other) && !other.may_end_before(hold);
        if let Some(other) = holds[..index].iter().position(overlaps) {
            report(format!("a lock had two holders: {:?} and {hold:?}", holds[other]), vec![other, index]);
        }
    }
    violations
}
