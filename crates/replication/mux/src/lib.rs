//! Streams of messages between two nodes, multiplexed on one connection. Log entries and forwarded commands use it instead of
//! gRPC, which takes several tasks and a write of its own for each message (`docs/decisions/0032-the-write-path-is-multiplexed.md`).
//!
//! A call is like a bidirectional gRPC call, with the same messages and statuses. One task serves a connection: it hands what it
//! reads to each call's [`Inbox`], polls the calls' outgoing streams itself, and sends all that is due in one write.
//!
//! * Each stream has a flow control window, so a stalled call delays no other one.
//! * Long messages are sent in chunks, and the streams take turns.
//! * The connection shares the RPC port with gRPC, and begins with a preface of its own.
//!
//! `frame` is the encoding, `streams` the protocol without any I/O, and `driver` the task. Start at [`Client`] and [`Server`].

mod client;
mod driver;
mod frame;
mod inbox;
mod prefixed;
mod ready;
mod server;
mod source;
mod streams;
#[cfg(test)]
mod tests;

use tokio::io::{AsyncRead, AsyncWrite};

pub use client::{Calls, Client};
pub use driver::Silence;
pub use frame::Method;
pub use inbox::Inbox;
pub use prefixed::Prefixed;
pub use server::{Routes, Server};

/// A stream of bytes in both directions.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

pub type Connection = Box<dyn Stream>;
