//! RESP input and output, the command table, and the grammar of every command. Start reading at [`CommandSpec`].
//!
//! **Pure.** It only converts between bytes and values, without sockets, clocks or randomness. A request
//! passes through this crate as follows:
//!
//! 1. [`RequestDecoder`] extracts a [`Request`] from the bytes read by the connection.
//! 2. [`commands::resolve`] finds its row in the command table, and rejects unknown commands and wrong numbers of
//!    arguments. The row ([`CommandSpec`]) describes the command: its keys, flags and categories.
//! 3. [`CommandSpec::parse`] applies the command's grammar and returns a [`Parsed`]: a replicated command, a query,
//!    a command for the connection or the node, or a reply that needs no state at all.
//! 4. [`reply::write_outcome`] writes the shard's outcome with a [`ReplyWriter`]. An error in any step is a
//!    [`ReplyError`].
//!
//! Steps 2 and 3 are separate because MULTI queues commands once they resolve, and grammar errors only appear
//! in the reply to EXEC.

pub mod commands;
mod redis_version;
pub mod reply;
mod reply_error;
pub mod resp;
#[cfg(test)]
mod tests;

pub use commands::{CommandSpec, Parsed};
pub use redis_version::RedisVersion;
pub use reply_error::ReplyError;
pub use resp::{Authentication, DecodeError, Frame, Output, Protocol, ReplyWriter, Request, RequestDecoder};
