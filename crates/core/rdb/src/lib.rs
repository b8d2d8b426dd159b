//! Streams out of what Redis' DUMP returns, and out of RDB files ([`scan`]).
//!
//! A payload is a byte for the type of the value, the value as in an RDB file, and a seal: the version of such files and a
//! checksum. [`read`] checks the seal and reads the stream; entries stay packed until [`Node::entries`] walks over them.
//!
//! Payloads come from anybody. No number in one is believed before the bytes for it are there, and what is compressed takes
//! no more memory than the caller allows.

mod compression;
mod error;
mod file;
mod file_reader;
mod footer;
mod group;
mod idempotence;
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
pub use listpack::Element;
pub use node::{Entry, LiveEntry, Node, NodeEntries, Texts};
pub use stream::{Stream, read};
