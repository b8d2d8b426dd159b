//! History files: where a node keeps the entries of its streams. Start reading at [`ShardHistory`].
//!
//! This crate knows blobs as names and bytes, and nothing of streams or Raft. A shard's directory is a set of immutable files,
//! each with the blobs of a range of ids. Ranges may overlap, and a blob may be in several files. Every blob is stored with its
//! name, which includes a fingerprint of its bytes. So any file may be kept, and none can pass for another. These rules are left
//! to the caller:
//!
//! * before a snapshot is published, every blob that it needs is in a file, and [borrowed](ShardHistory::borrow) files are linked;
//! * garbage is collected only by the [roots](rivermark_types::Roots) of a durable snapshot, and not by roots from before files were
//!   borrowed.
//!
//! All methods do blocking I/O unless they say otherwise. The layout is described in `docs/contributing/formats.md`.

mod amendments;
mod cache;
mod collect;
mod file;
mod file_set;
mod frame;
mod inventory;
mod losses;
mod mark;
mod replay_copies;
mod shard;
mod shared;
mod store;
mod table;
mod usage;
mod words;
mod writer;

pub use crate::amendments::Amendment;
pub use crate::collect::{Collection, Collector, Extent, Threshold};
pub use crate::frame::{Frame, FrameSplitter};
pub use crate::mark::{BlocksOf, Marker};
pub use crate::shard::{Pin, ShardHistory};
pub use crate::shared::{Counters, Options};
pub use crate::store::HistoryStore;
pub use crate::writer::HistoryWriter;
