//! A continuous archive of a cluster's points: docs/operating/backups.md, and docs/decisions/0046-an-archive-is-chains-of-points.md.
//!
//! An archive is a series of *chains*. A chain begins with a *full copy* of all keys. Each of its points has the edits since the point
//! before it, and the first, the *base*, those since the full copy. No chain needs a file of another.
//!
//! * The files: `format.rs` and `store.rs`. `index.rs` lists them and reads their headers.
//! * Writing: `archiver.rs` has the loops. `full_copy.rs` and `capture.rs` read from the cluster (`source.rs`) into files (`output.rs`).
//! * Checking and deleting: `inventory.rs` says what can be restored, and `retention.rs` what has expired.
//! * Reading: `reader.rs`. `timeline.rs` finds points, flushes (`losses.rs`) and what is missing. `replay.rs` makes a backup of a point.
//! * The commands: `commands.rs`, with `report.rs`.

mod archiver;
mod capture;
mod commands;
mod format;
mod full_copy;
mod in_memory;
mod index;
mod inventory;
mod losses;
mod output;
mod reader;
mod replay;
mod report;
mod retention;
mod source;
mod store;
#[cfg(test)]
mod tests;
mod timeline;

pub(crate) use commands::{acknowledge_loss, exists_at, follow, forget, list, verify};
pub use in_memory::{ArchivedPoint, ArchiverSettings, InMemoryArchive};
pub(crate) use inventory::inventory_from_wire;
pub(crate) use losses::Databases;
pub(crate) use reader::Archive;
pub(crate) use report::exact;
pub(crate) use timeline::Wanted;
