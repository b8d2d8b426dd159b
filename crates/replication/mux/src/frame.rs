//! The bytes on a connection. See "Framing" in docs/decisions/0032-the-write-path-is-multiplexed.md.

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// Each side sends this first. It is as long as the preface of HTTP/2, so that a gRPC server refuses it without waiting for more.
pub(crate) const PREFACE: &[u8; 24] = b"RIVERMARK MUX VERSION 1\n";
pub(crate) const HEADER_BYTES: usize = 8;
/// A longer message is cut into chunks.
pub(crate) const PAYLOAD_BYTES_MAX: usize = 256 * 1024;

/// What a stream carries. The numbers are sent, and never change their meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// `Raft.Append` of `proto/raft`.
    Append = 1,
    /// `Peer.Link` of `proto/peer`.
    Link = 2,
    /// One `PubSubRequest` of `proto/peer`, and its response.
    PubSub = 3,
    /// A router listens to a node: it sends `ListenerMessage`s of `proto/peer`, and gets `PubSubRequest`s.
    Listen = 4,
    /// A node or router tells a node about its subscribers: it sends `SubscriberCounts` of `proto/peer`, and gets nothing.
    CountSubscribers = 5,
    /// One `Probe` of `proto/raft`, which the server returns.
    Probe = 6,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Shows that the sender is alive.
    Keepalive = 0,
    /// Begins a call. The payload is the method.
    Open = 1,
    /// The server has accepted the call.
    Accept = 2,
    /// A message, or its last chunk.
    Message = 3,
    /// Any other chunk of a message.
    Chunk = 4,
    /// The receiver has consumed this many bytes.
    Credit = 5,
    /// No more messages follow. From the server, this ends the call.
    End = 6,
    /// Ends the call. The payload is a gRPC status code and a text.
    Reset = 7,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) kind: Kind,
    pub(crate) stream: u32,
    pub(crate) payload: Bytes,
}

/// The peer has violated the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Violation(pub(crate) &'static str);

/// The payload must follow.
pub(crate) fn put_header(out: &mut Vec<u8>, kind: Kind, stream: u32, payload_bytes: usize) {
    assert!(payload_bytes <= PAYLOAD_BYTES_MAX, "long messages are cut into chunks");
    out.put_u64_le(kind as u64 | (payload_bytes as u64) << 8 | u64::from(stream) << 32);
}

pub(crate) fn put(out: &mut Vec<u8>, kind: Kind, stream: u32, payload: &[u8]) {
    put_header(out, kind, stream, payload.len());
    out.extend_from_slice(payload);
}

/// Removes the first frame from `input`. If it is incomplete, this makes room for the rest instead.
pub(crate) fn take(input: &mut BytesMut) -> Result<Option<Frame>, Violation> {
    use Kind::{Accept, Chunk, Credit, End, Keepalive, Message, Open, Reset};
    let Some(header) = input.first_chunk().copied().map(u64::from_le_bytes) else { return Ok(None) };
    let kinds = [Keepalive, Open, Accept, Message, Chunk, Credit, End, Reset];
    let kind = *kinds.get(usize::from(header as u8)).ok_or(Violation("a frame is of an unknown kind"))?;
    let length = (header as u32 >> 8) as usize;
    if length > PAYLOAD_BYTES_MAX {
        return Err(Violation("a frame is too long"));
    }
    if input.len() < HEADER_BYTES + length {
        input.reserve(HEADER_BYTES + length - input.len());
        return Ok(None);
    }
    input.advance(HEADER_BYTES);
    Ok(Some(Frame { kind, stream: (header >> 32) as u32, payload: input.split_to(length).freeze() }))
}
