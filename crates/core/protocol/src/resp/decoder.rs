//! Extracts requests from the bytes that a connection has read.
//!
//! Invariants:
//! - Linear: no byte is parsed or searched twice, however the input is split.
//! - Bounded: no request, line or argument exceeds its limit, and memory use is proportional to what has arrived, not to
//!   what was announced. Ten thousand clients that announce 64 MiB and then stop cost only what they have sent.
//! - The results don't depend on how the bytes were split into reads.
//!
//! An error ends the stream, because the decoder cannot tell where the next request begins. Errors have the
//! wording of Redis, see [`DecodeError::reply`].

use bytes::{Buf, Bytes, BytesMut};
use rivermark_types::limits::{
    REQUEST_ARGUMENTS_MAX, REQUEST_BULK_BYTES_MAX, REQUEST_BYTES_MAX, REQUEST_INLINE_BYTES_MAX,
    UNAUTHENTICATED_ARGUMENTS_MAX, UNAUTHENTICATED_BULK_BYTES_MAX,
};
use rivermark_types::parse_integer;

use super::inline;
use super::request::{Request, Span};
use crate::reply_error::ReplyError;

/// Maximum number of arguments to reserve space for before they arrive.
const SPANS_RESERVED_MAX: usize = 16;
/// The minimum space a reader should reserve, so that there are few short reads.
const READ_BYTES_MIN: usize = 16 * 1024;

/// The first byte of a TLS connection (the record type in RFC 8446, 5.1). No command begins with it.
const TLS_HANDSHAKE: u8 = 22;

/// Whether the client has authenticated. Until then, its requests must be small.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Authentication {
    /// A password is required, and the client has not sent it yet.
    Required,
    /// The client may send requests of any permitted size.
    Done,
}

/// The bytes are not a request, or a limit is exceeded. The connection must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// An inline request exceeds the limit without ending.
    #[error("too big inline request")]
    InlineTooLong,
    /// An inline request has an open quote.
    #[error("unbalanced quotes in request")]
    UnbalancedQuotes,
    /// The number of arguments exceeds the length limit of a line.
    #[error("too big mbulk count string")]
    ArgumentCountTooLong,
    /// The length of an argument exceeds the length limit of a line.
    #[error("too big bulk count string")]
    BulkLengthTooLong,
    /// The number of arguments is not a number or exceeds the limit.
    #[error("invalid multibulk length")]
    InvalidArgumentCount,
    /// The length of an argument is not a number or exceeds the limit.
    #[error("invalid bulk length")]
    InvalidBulkLength,
    /// There are too many arguments for a client that has not authenticated.
    #[error("unauthenticated multibulk length")]
    UnauthenticatedArgumentCount,
    /// An argument is too long for a client that has not authenticated.
    #[error("unauthenticated bulk length")]
    UnauthenticatedBulkLength,
    /// An argument is not a bulk string.
    #[error("expected '$', got '{}'", char::from(*.0))]
    ExpectedBulk(u8),
    /// The whole request exceeds the limit (`client-query-buffer-limit`).
    #[error("request too large")]
    RequestTooLarge,
    /// Probably a web page made a browser connect to us. The connection is closed without a reply, because
    /// the page might read it.
    #[error("request looks like HTTP")]
    CrossProtocol,
    /// The client uses TLS where plain text is expected, so it would not understand a reply.
    #[error("request looks like TLS")]
    Tls,
}

impl DecodeError {
    /// The error to send before closing the connection; `None` to send nothing.
    pub fn reply(&self) -> Option<ReplyError> {
        match self {
            Self::RequestTooLarge | Self::CrossProtocol | Self::Tls => None,
            error => Some(ReplyError::Protocol(Bytes::from(error.to_string()))),
        }
    }
}

/// An incremental decoder for the requests of one connection.
///
/// Limits can change with a request (AUTH), so take one request and execute it before asking for the next.
#[derive(Debug)]
pub struct RequestDecoder {
    authentication: Authentication,
    unauthenticated_arguments_max: usize,
    bulk_bytes_max: usize,
    /// Number of arguments still missing from the current array; zero between requests.
    arguments_left: usize,
    /// The arguments of the current array so far.
    spans: Vec<Span>,
    /// The length of the current argument, once it is known.
    bulk_length: Option<usize>,
    /// Everything before this offset in the buffer has been parsed.
    parsed: usize,
    /// The line that starts at `parsed` does not end before this offset in the buffer.
    searched: usize,
}

impl RequestDecoder {
    pub fn new(authentication: Authentication) -> Self {
        Self {
            authentication,
            unauthenticated_arguments_max: UNAUTHENTICATED_ARGUMENTS_MAX,
            bulk_bytes_max: REQUEST_BULK_BYTES_MAX,
            arguments_left: 0,
            spans: Vec::new(),
            bulk_length: None,
            parsed: 0,
            searched: 0,
        }
    }

    /// The limits for this state apply from the next argument on.
    pub fn set_authentication(&mut self, authentication: Authentication) {
        self.authentication = authentication;
    }

    pub fn set_unauthenticated_arguments_max(&mut self, max: usize) {
        self.unauthenticated_arguments_max = max;
    }

    /// Sets the maximum size of one argument (`proto-max-bulk-len`).
    pub fn set_bulk_bytes_max(&mut self, bulk_bytes_max: usize) {
        self.bulk_bytes_max = bulk_bytes_max;
    }

    /// Removes the next request from the front of `buffer`; `None` if it has not completely arrived.
    ///
    /// Between calls, the buffer may only grow at its end.
    ///
    /// # Errors
    /// The bytes are not a request or exceed a limit. The connection must be closed.
    pub fn decode(&mut self, buffer: &mut BytesMut) -> Result<Option<Request>, DecodeError> {
        loop {
            if self.arguments_left > 0 {
                return self.arguments(buffer);
            }
            let Some(&first) = buffer.first() else { return Ok(None) };
            if first == TLS_HANDSHAKE {
                return Err(DecodeError::Tls);
            }
            if first != b'*' {
                match self.inline(buffer)? {
                    Inline::Request(request) => return Ok(Some(request)),
                    Inline::Blank => continue,
                    Inline::Incomplete => return Ok(None),
                }
            }
            let Some(count) = self.argument_count(buffer)? else { return Ok(None) };
            if count == 0 {
                buffer.advance(std::mem::take(&mut self.parsed));
                self.searched = 0;
                continue;
            }
            self.arguments_left = count;
            self.spans = Vec::with_capacity(count.min(SPANS_RESERVED_MAX));
        }
    }

    /// How much more space a reader should reserve for data that is known to follow. This allows large reads, but is
    /// no more than what has already arrived, so that clients must send what they announce before it costs memory.
    pub fn wanted_bytes(&self, buffer: &BytesMut) -> usize {
        let Some(length) = self.bulk_length else { return READ_BYTES_MIN };
        let missing = (self.parsed + length + 2).saturating_sub(buffer.len());
        missing.min(buffer.len()).max(READ_BYTES_MIN)
    }

    fn arguments(&mut self, buffer: &mut BytesMut) -> Result<Option<Request>, DecodeError> {
        while self.arguments_left > 0 {
            let length = match self.bulk_length {
                Some(length) => length,
                None => match self.bulk_header(buffer)? {
                    Some(length) => length,
                    None => return Ok(None),
                },
            };
            // The two bytes after the body are skipped without checking them, as in Redis.
            let end = self.parsed + length + 2;
            if buffer.len() < end {
                return Ok(None);
            }
            self.spans.push(Span::new(self.parsed, length));
            self.parsed = end;
            self.searched = end;
            self.bulk_length = None;
            self.arguments_left -= 1;
        }
        let frame = buffer.split_to(self.parsed).freeze();
        self.parsed = 0;
        self.searched = 0;
        let request = Request::from_spans(frame, std::mem::take(&mut self.spans));
        guard_cross_protocol(&request)?;
        Ok(Some(request))
    }

    /// Reads `*<count>`. Returns zero for counts that are ignored.
    fn argument_count(&mut self, buffer: &BytesMut) -> Result<Option<usize>, DecodeError> {
        let Some(line) = self.line(buffer, DecodeError::ArgumentCountTooLong)? else { return Ok(None) };
        let count = parse_integer(&line[1..]).ok_or(DecodeError::InvalidArgumentCount)?;
        let count = usize::try_from(count).unwrap_or(0);
        if count > REQUEST_ARGUMENTS_MAX {
            return Err(DecodeError::InvalidArgumentCount);
        }
        if self.authentication == Authentication::Required && count > self.unauthenticated_arguments_max {
            return Err(DecodeError::UnauthenticatedArgumentCount);
        }
        Ok(Some(count))
    }

    /// Reads `$<length>`.
    fn bulk_header(&mut self, buffer: &BytesMut) -> Result<Option<usize>, DecodeError> {
        let length = if let Some((length, header_bytes)) = short_bulk_header(&buffer[self.parsed..]) {
            self.parsed += header_bytes;
            Some(length)
        } else {
            let Some(line) = self.line(buffer, DecodeError::BulkLengthTooLong)? else { return Ok(None) };
            if line.first() != Some(&b'$') {
                return Err(DecodeError::ExpectedBulk(line.first().copied().unwrap_or(b'\r')));
            }
            parse_integer(&line[1..]).and_then(|length| usize::try_from(length).ok())
        };
        let length = length.filter(|length| *length <= self.bulk_bytes_max);
        let length = length.ok_or(DecodeError::InvalidBulkLength)?;
        if self.authentication == Authentication::Required && length > UNAUTHENTICATED_BULK_BYTES_MAX {
            return Err(DecodeError::UnauthenticatedBulkLength);
        }
        if self.parsed + length + 2 > REQUEST_BYTES_MAX {
            return Err(DecodeError::RequestTooLarge);
        }
        self.bulk_length = Some(length);
        Ok(Some(length))
    }

    /// Returns the line at `parsed` without its end, which is a CR and one more byte, and moves past both.
    fn line<'a>(
        &mut self,
        buffer: &'a BytesMut,
        too_long: DecodeError,
    ) -> Result<Option<&'a [u8]>, DecodeError> {
        let start = self.parsed;
        let from = self.searched.max(start);
        let end = buffer[from..].iter().position(|byte| *byte == b'\r').map(|found| from + found);
        match end {
            // Check the length even if the whole line has arrived: the limit must not depend on how the bytes
            // were split.
            Some(end) if end - start > REQUEST_INLINE_BYTES_MAX => Err(too_long),
            Some(end) if end + 1 < buffer.len() => {
                self.parsed = end + 2;
                self.searched = self.parsed;
                Ok(Some(&buffer[start..end]))
            }
            Some(end) => {
                self.searched = end;
                Ok(None)
            }
            None if buffer.len() - start > REQUEST_INLINE_BYTES_MAX => Err(too_long),
            None => {
                self.searched = buffer.len();
                Ok(None)
            }
        }
    }

    fn inline(&mut self, buffer: &mut BytesMut) -> Result<Inline, DecodeError> {
        let found = buffer[self.searched..].iter().position(|byte| *byte == b'\n');
        let Some(end) = found.map(|found| self.searched + found) else {
            if buffer.len() > REQUEST_INLINE_BYTES_MAX {
                return Err(DecodeError::InlineTooLong);
            }
            self.searched = buffer.len();
            return Ok(Inline::Incomplete);
        };
        if end > REQUEST_INLINE_BYTES_MAX {
            return Err(DecodeError::InlineTooLong);
        }
        self.searched = 0;
        let split = inline::split(&buffer[..end]);
        buffer.advance(end + 1);
        let (words, spans) = split.map_err(|inline::UnbalancedQuotes| DecodeError::UnbalancedQuotes)?;
        if spans.is_empty() {
            return Ok(Inline::Blank);
        }
        let request = Request::from_spans(words.into(), spans);
        guard_cross_protocol(&request)?;
        Ok(Inline::Request(request))
    }
}

/// Reads the header of an argument of 1 to 999 bytes, as nearly all are, without searching for its end. Returns the length of
/// the argument and that of the header.
#[inline]
fn short_bulk_header(input: &[u8]) -> Option<(usize, usize)> {
    let value = |digit: u8| usize::from(digit - b'0');
    match *input {
        [b'$', a @ b'1'..=b'9', b'\r', _, ..] => Some((value(a), 4)),
        [b'$', a @ b'1'..=b'9', b @ b'0'..=b'9', b'\r', _, ..] => Some((10 * value(a) + value(b), 5)),
        [b'$', a @ b'1'..=b'9', b @ b'0'..=b'9', c @ b'0'..=b'9', b'\r', _, ..] => {
            Some((100 * value(a) + 10 * value(b) + value(c), 6))
        }
        _ => None,
    }
}

enum Inline {
    Request(Request),
    Blank,
    Incomplete,
}

fn guard_cross_protocol(request: &Request) -> Result<(), DecodeError> {
    let name = request.get(0).unwrap_or_default();
    if name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:") {
        return Err(DecodeError::CrossProtocol);
    }
    Ok(())
}
