//! Writes replies in RESP2 or RESP3.
//!
//! For an aggregate, write the header first and then exactly that many values; the writer does not count
//! them. Where the versions differ (null, map, set, double, boolean, verbatim, push), the caller states the
//! type and the writer chooses the form.

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};
use rivermark_types::EntryId;

use super::frame::Frame;
use crate::reply_error::ReplyError;

/// The version of RESP that a client uses. Clients choose it with HELLO.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// The version of every new connection.
    #[default]
    Resp2,
    /// Enabled by HELLO 3.
    Resp3,
}

/// Once this much is encoded, the rest of a list may be deferred.
pub(super) const CHUNK_BYTES: usize = 128 * 1024;
/// The type mark, the length and two line ends.
const BULK_FRAMING_BYTES_MAX: usize = 1 + 20 + 4;
/// A larger payload of a message is sent from the memory that its receivers share.
const COPIED_PAYLOAD_BYTES_MAX: usize = 16 * 1024;

/// A section of the output: encoded bytes, or a function that encodes them later.
pub(super) enum Segment {
    Encoded(BytesMut),
    Shared(Bytes),
    Deferred { write: Box<dyn FnOnce(&mut ReplyWriter<'_>) + Send + Sync>, protocol: Protocol, bytes: usize },
}

/// The segments that precede a writer's buffer.
#[derive(Default)]
pub(super) struct Backlog {
    pub segments: VecDeque<Segment>,
    pub bytes: usize,
    /// The bytes that are in [`Segment::Shared`].
    pub shared_bytes: usize,
}

impl Backlog {
    pub fn push_encoded(&mut self, encoded: BytesMut) {
        if !encoded.is_empty() {
            self.bytes += encoded.len();
            self.segments.push_back(Segment::Encoded(encoded));
        }
    }
}

/// Appends replies to a buffer.
pub struct ReplyWriter<'a> {
    out: &'a mut BytesMut,
    protocol: Protocol,
    /// If `None`, nothing is deferred.
    backlog: Option<&'a mut Backlog>,
}

impl<'a> ReplyWriter<'a> {
    pub fn new(out: &'a mut BytesMut, protocol: Protocol) -> Self {
        Self { out, protocol, backlog: None }
    }

    pub(super) fn after(backlog: &'a mut Backlog, out: &'a mut BytesMut, protocol: Protocol) -> Self {
        Self { out, protocol, backlog: Some(backlog) }
    }

    /// Whether the encoded bytes should be sent before more items of a list are encoded.
    #[inline]
    pub(crate) fn is_chunk_full(&self) -> bool {
        self.backlog.is_some() && self.written_bytes() >= CHUNK_BYTES
    }

    #[inline]
    fn written_bytes(&self) -> usize {
        self.backlog.as_ref().map_or(0, |backlog| backlog.bytes) + self.out.len()
    }

    /// Defers `write` until everything before this position has been sent. Until then it holds about `bytes` of memory.
    pub(crate) fn defer(
        &mut self,
        bytes: usize,
        write: impl FnOnce(&mut ReplyWriter<'_>) + Send + Sync + 'static,
    ) {
        let Some(backlog) = &mut self.backlog else { return write(self) };
        backlog.push_encoded(self.out.split());
        backlog.bytes += bytes;
        backlog.segments.push_back(Segment::Deferred {
            write: Box::new(write),
            protocol: self.protocol,
            bytes,
        });
    }

    /// Writes an array that may be long.
    pub(crate) fn list<T: Send + Sync + 'static>(
        &mut self,
        items: Vec<T>,
        write: fn(T, &mut ReplyWriter<'_>),
    ) {
        self.array(items.len());
        self.items(items.into_iter(), 0, write);
    }

    /// Writes the items of an aggregate that has been started. `text_bytes` is the size of the texts that they refer to.
    pub(crate) fn items<T: Send + Sync + 'static>(
        &mut self,
        mut items: std::vec::IntoIter<T>,
        text_bytes: usize,
        write: fn(T, &mut ReplyWriter<'_>),
    ) {
        let start = self.written_bytes();
        while let Some(item) = items.next() {
            write(item, self);
            if self.is_chunk_full() && items.len() > 0 {
                let left = text_bytes.saturating_sub(self.written_bytes() - start);
                return self.defer(size_of_val(items.as_slice()) + left, move |writer| {
                    writer.items(items, left, write)
                });
            }
        }
    }

    pub fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// Writes `+OK`.
    pub fn ok(&mut self) {
        self.out.put_slice(b"+OK\r\n");
    }

    /// Writes a short text, which must not contain line ends.
    pub fn simple(&mut self, text: &str) {
        debug_assert!(!text.contains(['\r', '\n']));
        self.line(b'+', text.as_bytes());
    }

    pub fn error(&mut self, error: &ReplyError) {
        self.out.put_u8(b'-');
        error.write_line(self.out);
        self.end();
    }

    pub fn integer(&mut self, value: i64) {
        self.line(b':', itoa::Buffer::new().format(value).as_bytes());
    }

    /// Writes an integer. Values above `i64::MAX` are written as `i64::MAX`.
    pub fn unsigned(&mut self, value: u64) {
        self.integer(i64::try_from(value).unwrap_or(i64::MAX));
    }

    /// Writes a bulk string.
    #[inline]
    pub fn bulk(&mut self, bytes: &[u8]) {
        if bytes.len() >= CHUNK_BYTES {
            return self.long_bulk(bytes);
        }
        self.header(b'$', bytes.len());
        self.out.extend_from_slice(bytes);
        self.end();
    }

    /// Gives the string a buffer of its own. One that grows by doubling could take twice the memory that the reply counts for.
    #[cold]
    fn long_bulk(&mut self, bytes: &[u8]) {
        let mut encoded = BytesMut::with_capacity(bytes.len() + BULK_FRAMING_BYTES_MAX);
        ReplyWriter::new(&mut encoded, self.protocol).header(b'$', bytes.len());
        encoded.extend_from_slice(bytes);
        encoded.extend_from_slice(b"\r\n");
        match &mut self.backlog {
            Some(backlog) => {
                backlog.push_encoded(self.out.split());
                backlog.push_encoded(encoded);
            }
            None => self.out.unsplit(encoded),
        }
    }

    /// Writes a number in decimal as a bulk string.
    pub fn bulk_integer(&mut self, value: u64) {
        self.bulk(itoa::Buffer::new().format(value).as_bytes());
    }

    /// Writes an entry id, `ms-seq`, as a bulk string.
    pub fn entry_id(&mut self, id: EntryId) {
        let mut ms = itoa::Buffer::new();
        let mut seq = itoa::Buffer::new();
        let ms = ms.format(id.ms).as_bytes();
        let seq = seq.format(id.seq).as_bytes();
        self.header(b'$', ms.len() + 1 + seq.len());
        self.out.extend_from_slice(ms);
        self.out.extend_from_slice(b"-");
        self.out.extend_from_slice(seq);
        self.end();
    }

    /// Writes the null that replaces a string.
    pub fn null(&mut self) {
        self.out.put_slice(match self.protocol {
            Protocol::Resp2 => b"$-1\r\n",
            Protocol::Resp3 => b"_\r\n",
        });
    }

    /// Writes the null that replaces an array.
    pub fn null_array(&mut self) {
        self.out.put_slice(match self.protocol {
            Protocol::Resp2 => b"*-1\r\n",
            Protocol::Resp3 => b"_\r\n",
        });
    }

    /// Starts an array of `length` values.
    #[inline]
    pub fn array(&mut self, length: usize) {
        self.header(b'*', length);
    }

    /// Starts a map of `length` pairs of values.
    pub fn map(&mut self, length: usize) {
        match self.protocol {
            Protocol::Resp2 => self.header(b'*', length * 2),
            Protocol::Resp3 => self.header(b'%', length),
        }
    }

    /// Starts a set of `length` values.
    pub fn set(&mut self, length: usize) {
        self.header(self.mark(b'~'), length);
    }

    /// Starts an out-of-band message of `length` values.
    pub fn push(&mut self, length: usize) {
        self.header(self.mark(b'>'), length);
    }

    /// Writes a floating-point number.
    pub fn double(&mut self, value: f64) {
        self.double_text(&if value.is_nan() { "nan".to_owned() } else { value.to_string() });
    }

    pub fn double_text(&mut self, text: &str) {
        match self.protocol {
            Protocol::Resp2 => self.bulk(text.as_bytes()),
            Protocol::Resp3 => self.line(b',', text.as_bytes()),
        }
    }

    pub fn boolean(&mut self, value: bool) {
        match self.protocol {
            Protocol::Resp2 => self.integer(i64::from(value)),
            Protocol::Resp3 => self.line(b'#', if value { b"t" } else { b"f" }),
        }
    }

    /// Writes a text for human readers.
    pub fn verbatim(&mut self, text: &[u8]) {
        const FORMAT: &[u8] = b"txt:";
        match self.protocol {
            Protocol::Resp2 => self.bulk(text),
            Protocol::Resp3 => {
                self.header(b'=', FORMAT.len() + text.len());
                self.out.put_slice(FORMAT);
                self.out.put_slice(text);
                self.end();
            }
        }
    }

    /// Writes a reply that is encoded already.
    pub(crate) fn encoded(&mut self, reply: &[u8]) {
        self.out.extend_from_slice(reply);
    }

    /// Writes a complete value.
    pub fn frame(&mut self, frame: &Frame) {
        match frame {
            Frame::Simple(text) => self.simple(text),
            Frame::Error(error) => self.error(error),
            Frame::Integer(value) => self.integer(*value),
            Frame::Bulk(bytes) => self.bulk(bytes),
            Frame::Null => self.null(),
            Frame::NullArray => self.null_array(),
            Frame::Array(items) => self.sequence(b'*', items),
            Frame::Set(items) => self.sequence(self.mark(b'~'), items),
            Frame::Push(items) if let [others @ .., Frame::Bulk(payload)] = &items[..] => {
                self.push(items.len());
                for item in others {
                    self.frame(item);
                }
                self.payload(payload);
            }
            Frame::Push(items) => self.sequence(self.mark(b'>'), items),
            Frame::Several(frames) => {
                for frame in frames {
                    self.frame(frame);
                }
            }
            Frame::Map(pairs) => {
                self.map(pairs.len());
                for (key, value) in pairs {
                    self.frame(key);
                    self.frame(value);
                }
            }
            Frame::Double(value) => self.double(*value),
            Frame::Boolean(value) => self.boolean(*value),
            Frame::Verbatim(text) => self.verbatim(text),
        }
    }

    fn payload(&mut self, payload: &Bytes) {
        self.header(b'$', payload.len());
        match &mut self.backlog {
            Some(backlog) if payload.len() > COPIED_PAYLOAD_BYTES_MAX => {
                backlog.push_encoded(self.out.split());
                backlog.bytes += payload.len();
                backlog.shared_bytes += payload.len();
                backlog.segments.push_back(Segment::Shared(payload.clone()));
            }
            _ => self.out.extend_from_slice(payload),
        }
        self.end();
    }

    fn sequence(&mut self, mark: u8, items: &[Frame]) {
        self.header(mark, items.len());
        for item in items {
            self.frame(item);
        }
    }

    /// The type mark of an aggregate, which is always that of an array in RESP2.
    fn mark(&self, resp3: u8) -> u8 {
        match self.protocol {
            Protocol::Resp2 => b'*',
            Protocol::Resp3 => resp3,
        }
    }

    /// Copies of a constant length become single stores. Calls of `memcpy` for a few bytes each were most of a long reply's cost.
    #[inline]
    fn header(&mut self, mark: u8, length: usize) {
        let digit = |place: usize| b'0' + (length / place % 10) as u8;
        match length {
            0..10 => self.out.extend_from_slice(&[mark, digit(1), b'\r', b'\n']),
            10..100 => self.out.extend_from_slice(&[mark, digit(10), digit(1), b'\r', b'\n']),
            100..1000 => self.out.extend_from_slice(&[mark, digit(100), digit(10), digit(1), b'\r', b'\n']),
            _ => self.line(mark, itoa::Buffer::new().format(length).as_bytes()),
        }
    }

    fn line(&mut self, mark: u8, text: &[u8]) {
        self.out.reserve(text.len() + 3);
        self.out.extend_from_slice(&[mark]);
        self.out.extend_from_slice(text);
        self.end();
    }

    #[inline]
    fn end(&mut self) {
        self.out.extend_from_slice(b"\r\n");
    }
}
