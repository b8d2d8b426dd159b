//! The figures of streams and groups that the page, the metrics and the terminal show.
//!
//! Nothing here reads a clock or a socket. Times are Unix milliseconds, and their names end in `_at`.

mod entry;
mod parameters;
mod request;
mod row;
mod text;

pub use entry::{Delivery, Entries, Entry};
pub use parameters::{Parameters, link};
pub use request::{Column, EntriesRequest, GroupColumn, ListRequest, StreamColumn};
pub use row::{ConsumerRow, Gap, GroupRow, GroupState, Listing, Refusal, StreamRow, Totals, WorstGroup};
pub use text::{Id, Text};
