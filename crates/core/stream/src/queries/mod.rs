//! Reads: how each query is answered, in one file per query or family.

mod answer;
mod dump;
mod joins;
mod keys;
mod policy;
mod size;
pub(crate) mod value;
mod xinfo;
mod xpending;
mod xrange;
mod xrangebyscore;
mod xread;

use rivermark_commands::Outcome;

pub(crate) use self::answer::{access, answer, estimate};

/// An integer outcome, saturating at `i64::MAX`.
pub(crate) fn integer(count: u64) -> Outcome {
    Outcome::Integer(i64::try_from(count).unwrap_or(i64::MAX))
}
