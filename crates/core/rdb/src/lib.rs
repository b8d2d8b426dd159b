//! Reads streams and values from Redis's DUMP payloads and from RDB files. Start reading at [`read`] and [`ValuePayload`] for
//! payloads, and at [`scan`] for files.
//!
//! A payload is a type byte, the value as in an RDB file, and a footer with the RDB version and a checksum. [`read`]
//! verifies the footer and reads the stream; entries stay packed until [`Node::entries`] iterates over them.
//!
//! Payloads are untrusted input. No length is used before its bytes are known to exist, and decompression takes no more
//! memory than the caller allows.

mod compression;
mod error;
mod file;
mod file_reader;
mod footer;
mod group;
mod idempotence;
mod libraries;
mod listpack;
mod node;
mod packing;
mod reader;
mod skip;
mod stream;
#[cfg(test)]
mod tests;
mod value;

pub use error::Error;
pub use file::{FileError, FileInfo, NodeLocation, Record, Value, ValueLocation, ValueReader, scan};
pub use group::{Consumer, EntriesRead, Group, Pending, Released};
pub use idempotence::{Idempotence, Producer};
pub use libraries::{read_libraries, write_libraries};
pub use listpack::Element;
pub use node::{Entry, EntryStrings, LiveEntry, Node, NodeEntries};
pub use stream::{Stream, read};
pub use value::{Format, Kind, Member, ValuePayload};
