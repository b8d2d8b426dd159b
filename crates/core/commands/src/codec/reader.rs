//! Reads values from encoded bytes.

use bytes::Bytes;

use crate::varint::take_varint;

/// How deep lists may be nested. The deepest real value is a transaction whose outcomes include XINFO STREAM
/// FULL.
const NESTING_MAX: u8 = 8;

/// The bytes are damaged, or were written by a newer version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("unexpected end of encoded data")]
    UnexpectedEnd,
    #[error("unknown tag {tag} for {kind}")]
    UnknownTag { kind: &'static str, tag: u8 },
    /// A value its type does not allow.
    #[error("invalid {0}")]
    Invalid(&'static str),
    #[error("trailing bytes after the last value")]
    TrailingBytes,
    #[error("unsupported encoding version {0}")]
    UnknownVersion(u8),
    #[error("values are nested too deeply")]
    NestedTooDeep,
}

#[derive(Debug)]
pub struct Reader<'a> {
    source: &'a Bytes,
    rest: &'a [u8],
    nesting: u8,
}

impl<'a> Reader<'a> {
    pub fn new(source: &'a Bytes) -> Self {
        Self { source, rest: source, nesting: 0 }
    }

    /// Whether everything was read.
    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// # Errors
    /// [`DecodeError::TrailingBytes`] unless everything was read.
    pub fn finish(self) -> Result<(), DecodeError> {
        if self.is_empty() { Ok(()) } else { Err(DecodeError::TrailingBytes) }
    }

    pub fn remaining(&self) -> usize {
        self.rest.len()
    }

    #[inline]
    pub fn byte(&mut self) -> Result<u8, DecodeError> {
        let (&byte, after) = self.rest.split_first().ok_or(DecodeError::UnexpectedEnd)?;
        self.rest = after;
        Ok(byte)
    }

    /// The next byte, which is not consumed.
    #[inline]
    pub fn peek(&self) -> Option<u8> {
        self.rest.first().copied()
    }

    #[inline]
    pub fn varint(&mut self) -> Result<u64, DecodeError> {
        take_varint(&mut self.rest).ok_or(DecodeError::UnexpectedEnd)
    }

    #[inline]
    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let (array, after) = self.rest.split_first_chunk().ok_or(DecodeError::UnexpectedEnd)?;
        self.rest = after;
        Ok(*array)
    }

    /// Length-prefixed bytes, which share the source's memory.
    #[inline]
    pub fn bytes(&mut self) -> Result<Bytes, DecodeError> {
        let length = usize::try_from(self.varint()?).map_err(|_| DecodeError::UnexpectedEnd)?;
        if length > self.rest.len() {
            return Err(DecodeError::UnexpectedEnd);
        }
        let start = self.source.len() - self.rest.len();
        self.rest = &self.rest[length..];
        Ok(self.source.slice(start..start + length))
    }

    /// Runs `read` one level of lists deeper.
    pub fn nested<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<T, DecodeError> {
        if self.nesting == NESTING_MAX {
            return Err(DecodeError::NestedTooDeep);
        }
        self.nesting += 1;
        let result = read(self);
        self.nesting -= 1;
        result
    }
}
