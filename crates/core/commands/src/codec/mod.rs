//! The shard's own binary encoding, used for commands in the Raft log and for outcomes in snapshots and
//! between nodes. See "Shard encoding" in docs/contributing/formats.md.
//!
//! A value is a tag byte for its variant, then its fields in order; numbers are LEB128 varints, and bytes are
//! length-prefixed. Tags are spelled out here, never renumbered and never reused. If a command gains
//! arguments, it gets a new tag or a mark that older builds do not know. So every log ever written stays
//! readable, and an older node rejects what it does not know instead of guessing. Decoding shares the buffer
//! that it reads (`Bytes::slice`), checks everything that a value's type promises, allocates no more than the
//! length of the input justifies, and never panics.
//!
//! Framing and checksums are not handled here. They belong to the code that stores or sends the bytes.

mod batch;
#[cfg(test)]
mod golden;
mod legacy;
mod outcome;
mod reader;
mod values;
mod wire;

pub use batch::{BatchBuilder, PartBuilder, encode_route};
pub use reader::{DecodeError, Reader};
pub use values::{
    decode_command, decode_outcome, decode_part_outcome, decode_query, encode_command, encode_outcome,
    encode_part_outcome, encode_query,
};

pub use wire::{Wire as WireValue, decode_extended, encode_extended, wire_enum, wire_struct};

pub(crate) use legacy::configure as legacy_configure;
pub(crate) use wire::{EXTENDED, decode_connection, encode_connection, take_mark};

#[cfg(test)]
mod tests;
