//! Reads streams from Redis's DUMP payloads and from RDB files. Start reading at [`read`] for payloads and [`scan`] for
//! files.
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
mod reader;
mod skip;
mod stream;
#[cfg(test)]
mod tests;

pub use error::Error;
pub use file::{FileError, FileInfo, NodeLocation, Record, Value, scan};
pub use group::{Consumer, EntriesRead, Group, Pending, Released};
pub use idempotence::{Idempotence, Producer};
pub use libraries::{read_libraries, write_libraries};
pub use listpack::Element;
pub use node::{Entry, EntryStrings, LiveEntry, Node, NodeEntries};
pub use stream::{Stream, read};
