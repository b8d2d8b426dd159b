//! The statistics of streams and groups that the console, the metrics and the terminal commands show.
//!
//! Start reading at [`StatsScan`]: it scans a replica and builds a [`Table`], from which [`select`] takes the rows that a
//! user requests and may see. [`peek`] reads single streams from the machine itself, and a [`Recording`] turns successive
//! tables into time series. [`question`] lists what the console can ask, and [`status`] is the state of the cluster itself.
//! Nothing here reads a clock or a socket. Times are Unix milliseconds, and their names end in `_at`.

pub mod clients;
pub mod keys;
pub mod logs;
pub mod peek;
mod permissions;
pub mod policy;
pub mod question;
pub mod queues;
pub mod search;
pub mod select;
pub mod status;
pub mod usage;

mod account;
mod backlog;
mod checkpoint;
mod command;
mod dead_letter_index;
mod decode;
mod entry;
mod losses;
mod parameters;
mod position;
mod recording;
mod request;
mod row;
mod series;
mod table;
#[cfg(test)]
mod tests;
mod text;
mod trend;

pub use rivermark_commands::command::LoadBatch;

pub use account::{Account, DeadLetterCount, DeadLetterOrigins, DeadLetterStats};
pub use backlog::{BacklogState, Bottleneck, Cause, Problem};
pub use checkpoint::{Checkpoint, Checkpoints};
pub use command::{COMMANDS_MAX, CommandReply, CommandsRequest, Preview, SavedEntry, UserRow};
pub use dead_letter_index::{CountRequest, DeadLetterIndex};
pub use entry::{DecodedValue, Delivery, Entries, Entry};
pub use parameters::{Parameters, link};
pub use permissions::{Failure, Permissions, Visibility};
pub use position::Position;
pub use recording::Recording;
pub use request::{Column, EntriesRequest, GroupColumn, ListRequest, StreamColumn};
pub use rivermark_commands::policy::{JobState, Mismatch};
pub use rivermark_stream::entry_in_job_row;
pub use row::{
    ConsumerRow, ErrorBody, Gap, GroupRow, Listing, StreamRow, StuckConsumers, Totals, WorstGroup,
};
pub use series::{Point, Range, Series, SeriesRequest};
pub use table::{Key, StatsScan, StreamRef, Table};
pub use text::{Id, Text};
