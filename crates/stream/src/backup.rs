//! Streams as a backup holds them: an outline, and the same records as in a snapshot.

mod loading;
mod outline;
mod reading;

pub use loading::{Rehearsal, skip_records};
pub(crate) use loading::{empty_stream, extend, record_count, split_records};
pub use outline::Outline;
pub(crate) use outline::{counters, totals};
pub use reading::{StreamImage, StreamRecord, fingerprint};
