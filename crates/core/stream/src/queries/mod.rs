//! Reads: how each query is answered, in one file per query or family.

mod answer;
mod dump;
mod keys;
mod policy;
mod size;
pub(crate) mod value;
mod xinfo;
mod xpending;
mod xrange;
mod xrangebyscore;
mod xread;

pub(crate) use answer::{QuerySource, View, access, answer, estimate};
