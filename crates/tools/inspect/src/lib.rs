//! The statistics of streams and groups that the console, the metrics and the terminal commands show.
//!
//! Start reading at [`StatsScan`]: it scans a replica and builds a [`Table`], from which [`select`] takes the rows that a
//! user requests and may see. [`peek`] reads single streams from the machine itself. Nothing here reads a clock or a
//! socket. Times are Unix milliseconds, and their names end in `_at`.

pub mod peek;
mod permissions;
pub mod select;

mod entry;
mod parameters;
mod request;
mod row;
mod table;
mod text;
mod trend;

pub use entry::{Delivery, Entries, Entry};
pub use parameters::{Parameters, link};
pub use permissions::{Failure, Permissions, Visibility};
pub use request::{Column, EntriesRequest, GroupColumn, ListRequest, StreamColumn};
pub use row::{ConsumerRow, ErrorBody, Gap, GroupRow, GroupState, Listing, StreamRow, Totals, WorstGroup};
pub use table::{Key, StatsScan, StreamRef, Table};
pub use text::{Id, Text};
