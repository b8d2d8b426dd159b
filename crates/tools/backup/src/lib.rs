//! Backups: their format, and the commands that write, verify and restore them.
//!
//! A stream's records are stored in *spans*, and spans in compressed *pieces*. The *catalog* at the end of a file lists every
//! stream with the places of its spans, which may be in earlier files of its *chain*. Start at `listing.rs`.
//!
//! * Without sockets or files: `packing.rs` turns streams into pieces, and `loads.rs` turns spans into commands.
//! * The file: `frame.rs`, `writer.rs`, `reader.rs`, `chain.rs`, `destination.rs`. `catalog.rs` keeps the list of keys out of memory. `bucket/` keeps it in S3.
//! * On a node: `service.rs` and `export.rs`. `remote.rs`, `take_point.rs` and `point.rs` call them. `previous_release/` does the same with release 0.6.0.
//! * The commands: `backup.rs` (from `live.rs` or `directories.rs`), `verify.rs`, `restore.rs` (with the files in `restore/`).
//! * `archive/` keeps a continuous archive, and turns any of its points into a backup.

#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

mod access;
mod archive;
mod arguments;
mod backup;
mod bucket;
mod catalog;
mod chain;
mod clock;
mod destination;
mod directories;
mod export;
mod frame;
mod in_memory;
mod listing;
mod live;
mod loads;
mod packing;
mod point;
mod previous_release;
mod progress;
mod reader;
mod remote;
mod report;
mod restore;
mod service;
mod spool;
mod take_point;
#[cfg(test)]
mod tests;
mod verify;
mod writer;

pub use access::{NoPoint, ShardAccess};
pub use archive::{ArchivedPoint, ArchiverSettings, InMemoryArchive};
pub use arguments::{BackupArguments, ClusterArguments, RestoreArguments};
pub use backup::backup;
pub use in_memory::InMemoryBackup;
pub use remote::ConnectFuture;
pub use restore::restore;
pub use rivermark_standby::messages::PointRequest;
pub use service::service;
