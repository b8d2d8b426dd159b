//! The encoding of the machine's values: a format version, then tagged fields.
//!
//! A field consists of its tag, the length of its content, and the content. A number's content is LEB128, and a
//! message's content consists of nested fields. Tags are never reused, so a later release can add fields. A reader that
//! finds an unknown field must stop if skipping it could make replicas diverge (`UnknownFields::Refuse`, for commands
//! and snapshots). It may continue if it only needs the information (`UnknownFields::Skip`, for topologies sent to
//! routers).

use rivermark_commands::varint::{put_varint, take_varint};

use crate::invariants::Violation;

/// The first byte of every encoding. It is raised only if older readers could not even find the fields.
const FORMAT_VERSION: u8 = 1;
/// The deepest nesting this release writes is 5. A reader stops at depths that no writer reaches.
const DEPTH_MAX: u8 = 8;

/// Why bytes could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes end within a field, or a number does not fit its type.
    #[error("truncated or malformed field")]
    Malformed,
    /// A newer release wrote the bytes in a format that this one cannot read.
    #[error("format version {0} is not supported")]
    Version(u8),
    /// A newer release wrote a field, variant or setting that this one does not know.
    #[error("unknown {what} {number}")]
    Unknown {
        /// Says what the number identifies, such as "command".
        what: &'static str,
        number: u64,
    },
    /// A field is missing that every writer includes.
    #[error("missing {0}")]
    Missing(&'static str),
    /// A field's content does not have the right type.
    #[error("invalid {0}")]
    Invalid(&'static str),
    /// The encoding is well-formed but describes a state that no machine can reach.
    #[error("topology violates an invariant: {0}")]
    Inconsistent(#[from] Violation),
}

/// What to do with an unknown tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnknownFields {
    Refuse,
    Skip,
}

pub(crate) struct Writer {
    out: Vec<u8>,
}

impl Writer {
    /// Begins an encoding.
    pub(crate) fn new() -> Self {
        Self { out: vec![FORMAT_VERSION] }
    }

    pub(crate) fn into_bytes(self) -> bytes::Bytes {
        self.out.into()
    }

    pub(crate) fn number(&mut self, tag: u64, value: u64) {
        let mut content = Vec::with_capacity(10);
        put_varint(&mut content, value);
        self.bytes(tag, &content);
    }

    /// For a field that earlier releases do not know, and whose absence means zero.
    pub(crate) fn number_unless_zero(&mut self, tag: u64, value: u64) {
        if value != 0 {
            self.number(tag, value);
        }
    }

    pub(crate) fn text(&mut self, tag: u64, text: &str) {
        self.bytes(tag, text.as_bytes());
    }

    pub(crate) fn bytes(&mut self, tag: u64, content: &[u8]) {
        put_varint(&mut self.out, tag);
        put_varint(&mut self.out, content.len() as u64);
        self.out.extend_from_slice(content);
    }

    pub(crate) fn message(&mut self, tag: u64, write: impl FnOnce(&mut Self)) {
        let mut inner = Self { out: Vec::new() };
        write(&mut inner);
        self.bytes(tag, &inner.out);
    }
}

/// Reads the fields of one message.
#[derive(Clone, Copy)]
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
    unknown: UnknownFields,
    depth: u8,
}

impl<'a> Reader<'a> {
    /// Begins to read an encoding.
    pub(crate) fn new(bytes: &'a [u8], unknown: UnknownFields) -> Result<Self, DecodeError> {
        match bytes.split_first() {
            Some((&FORMAT_VERSION, rest)) => Ok(Self { rest, unknown, depth: 0 }),
            Some((&version, _)) => Err(DecodeError::Version(version)),
            None => Err(DecodeError::Malformed),
        }
    }

    /// Returns the next field with its tag; `None` at the end.
    pub(crate) fn next(&mut self) -> Result<Option<(u64, Field<'a>)>, DecodeError> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let tag = take_varint(&mut self.rest).ok_or(DecodeError::Malformed)?;
        let len = usize::try_from(take_varint(&mut self.rest).ok_or(DecodeError::Malformed)?)
            .map_err(|_| DecodeError::Malformed)?;
        let (content, rest) = self.rest.split_at_checked(len).ok_or(DecodeError::Malformed)?;
        self.rest = rest;
        Ok(Some((tag, Field { content, unknown: self.unknown, depth: self.depth })))
    }

    /// Handles a tag that the caller does not know: an error, or nothing if unknown fields are skipped.
    pub(crate) fn unknown(&self, what: &'static str, tag: u64) -> Result<(), DecodeError> {
        match self.unknown {
            UnknownFields::Skip => Ok(()),
            UnknownFields::Refuse => Err(DecodeError::Unknown { what, number: tag }),
        }
    }

    pub(crate) fn unknown_fields(&self) -> UnknownFields {
        self.unknown
    }
}

/// A field's content, not yet interpreted.
#[derive(Clone, Copy)]
pub(crate) struct Field<'a> {
    content: &'a [u8],
    unknown: UnknownFields,
    depth: u8,
}

impl<'a> Field<'a> {
    pub(crate) fn number(self) -> Result<u64, DecodeError> {
        let mut rest = self.content;
        let value = take_varint(&mut rest).ok_or(DecodeError::Malformed)?;
        if rest.is_empty() { Ok(value) } else { Err(DecodeError::Malformed) }
    }

    /// Reads a number that must fit a narrower type.
    pub(crate) fn narrow<T: TryFrom<u64>>(self) -> Result<T, DecodeError> {
        T::try_from(self.number()?).map_err(|_| DecodeError::Malformed)
    }

    pub(crate) fn text(self) -> Result<String, DecodeError> {
        std::str::from_utf8(self.content).map(str::to_owned).map_err(|_| DecodeError::Invalid("text"))
    }

    pub(crate) fn bytes(self) -> bytes::Bytes {
        bytes::Bytes::copy_from_slice(self.content)
    }

    pub(crate) fn array<const N: usize>(self) -> Result<[u8; N], DecodeError> {
        self.content.try_into().map_err(|_| DecodeError::Malformed)
    }

    pub(crate) fn message(self) -> Result<Reader<'a>, DecodeError> {
        if self.depth >= DEPTH_MAX {
            return Err(DecodeError::Malformed);
        }
        Ok(Reader { rest: self.content, unknown: self.unknown, depth: self.depth + 1 })
    }
}
