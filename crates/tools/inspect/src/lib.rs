//! The figures of streams and groups that the page, the metrics and the terminal show.
//!
//! A [`Walk`] over a replica makes a [`Table`], from which [`select`] takes the rows that a user asks for and may see.
//! [`peek`] reads single streams from the machine itself. Nothing here reads a clock or a socket. Times are Unix
//! milliseconds, and their names end in `_at`.

pub mod peek;
mod permissions;
pub mod select;
pub mod words;

mod entry;
mod parameters;
mod request;
mod row;
mod table;
mod text;
mod trend;

pub use entry::{Delivery, Entries, Entry};
pub use parameters::{Parameters, link};
pub use permissions::{Failure, Rights, Sight};
pub use request::{Column, EntriesRequest, GroupColumn, ListRequest, StreamColumn};
pub use row::{ConsumerRow, Gap, GroupRow, GroupState, Listing, Refusal, StreamRow, Totals, WorstGroup};
pub use table::{Key, Surveyed, Table, Walk};
pub use text::{Id, Text};
