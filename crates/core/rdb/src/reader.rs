//! The numbers and strings of an RDB file.

use std::borrow::Cow;

use rivermark_types::{EntryId, UnixMillis};

use crate::compression::decompress;
use crate::error::Error;

pub(crate) const UNEXPECTED_END: Error = Error::Malformed("unexpected end of input");
const INVALID_LENGTH: Error = Error::Malformed("a length");

/// A length, or the special encoding of a string.
pub(crate) enum Prefix {
    Length(u64),
    /// An integer of this many bytes.
    Number(usize),
    Compressed,
}

/// Reads values sequentially from a payload or a file.
pub(crate) trait Reader<'a> {
    /// How many bytes are left.
    fn left(&self) -> u64;

    fn take(&mut self, bytes: u64) -> Result<Cow<'a, [u8]>, Error>;

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Error>;

    /// Checks that the memory limit allows a string that is about to be decompressed.
    fn reserve(&mut self, bytes: usize) -> Result<(), Error>;

    fn length(&mut self) -> Result<u64, Error> {
        match self.prefix()? {
            Prefix::Length(length) => Ok(length),
            Prefix::Number(_) | Prefix::Compressed => Err(INVALID_LENGTH),
        }
    }

    /// Reads the number of items that follow, each of at least `item_bytes_min` bytes. Fails if they cannot fit in the
    /// input.
    fn count(&mut self, item_bytes_min: usize) -> Result<usize, Error> {
        let count = self.length()?;
        let fits = count <= self.left() / item_bytes_min as u64;
        usize::try_from(count).ok().filter(|_| fits).ok_or(UNEXPECTED_END)
    }

    fn string(&mut self) -> Result<Cow<'a, [u8]>, Error> {
        match self.prefix()? {
            Prefix::Length(length) => self.take(length),
            Prefix::Number(bytes) => {
                let number = little_endian(&self.take(bytes as u64)?);
                Ok(Cow::Owned(itoa::Buffer::new().format(number).as_bytes().to_vec()))
            }
            Prefix::Compressed => {
                let compressed = self.length()?;
                let length = self.length()?;
                let compressed = self.take(compressed)?;
                let length = usize::try_from(length).map_err(|_| Error::TooLarge)?;
                self.reserve(length)?;
                decompress(&compressed, length).map(Cow::Owned).ok_or(Error::Malformed("a compressed string"))
            }
        }
    }

    /// An id as two lengths.
    fn id(&mut self) -> Result<EntryId, Error> {
        Ok(EntryId::new(self.length()?, self.length()?))
    }

    /// An id as a radix tree key: two big-endian numbers, so that ids sort bytewise.
    fn raw_id(&mut self) -> Result<EntryId, Error> {
        self.array().map(id_of_key)
    }

    /// A time; `None` if it is negative, which stands for never.
    fn time(&mut self) -> Result<Option<UnixMillis>, Error> {
        let ms = i64::from_le_bytes(self.array()?);
        Ok(u64::try_from(ms).ok().map(UnixMillis::new))
    }

    fn prefix(&mut self) -> Result<Prefix, Error> {
        let [first] = self.array()?;
        Ok(match (first >> 6, first & 0x3f) {
            (0, length) => Prefix::Length(length.into()),
            (1, high) => {
                let [low] = self.array()?;
                Prefix::Length(u16::from_be_bytes([high, low]).into())
            }
            (2, 0) => Prefix::Length(u32::from_be_bytes(self.array()?).into()),
            (2, 1) => Prefix::Length(u64::from_be_bytes(self.array()?)),
            (3, power @ 0..=2) => Prefix::Number(1 << power),
            (3, 3) => Prefix::Compressed,
            _ => return Err(INVALID_LENGTH),
        })
    }
}

/// Reads bytes that are in memory, and borrows from them.
#[derive(Debug)]
pub(crate) struct SliceReader<'a> {
    rest: &'a [u8],
    /// The remaining budget for decompressed strings, in bytes.
    decompressed_max: usize,
}

impl<'a> SliceReader<'a> {
    pub fn new(bytes: &'a [u8], decompressed_max: usize) -> Self {
        Self { rest: bytes, decompressed_max }
    }

    /// Fails if any bytes are left.
    pub fn finish(self) -> Result<(), Error> {
        if self.rest.is_empty() { Ok(()) } else { Err(Error::Malformed("trailing bytes")) }
    }
}

impl<'a> Reader<'a> for SliceReader<'a> {
    fn left(&self) -> u64 {
        self.rest.len() as u64
    }

    fn take(&mut self, bytes: u64) -> Result<Cow<'a, [u8]>, Error> {
        let bytes = usize::try_from(bytes).map_err(|_| UNEXPECTED_END)?;
        self.rest.split_off(..bytes).map(Cow::Borrowed).ok_or(UNEXPECTED_END)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let (array, rest) = self.rest.split_first_chunk().ok_or(UNEXPECTED_END)?;
        self.rest = rest;
        Ok(*array)
    }

    fn reserve(&mut self, bytes: usize) -> Result<(), Error> {
        self.decompressed_max = self.decompressed_max.checked_sub(bytes).ok_or(Error::TooLarge)?;
        Ok(())
    }
}

/// Decodes a radix tree key as an id.
pub(crate) fn id_of_key(key: [u8; 16]) -> EntryId {
    let both = u128::from_be_bytes(key);
    EntryId::new((both >> 64) as u64, both as u64)
}

/// Decodes a signed little-endian integer of at most eight bytes.
pub(crate) fn little_endian(bytes: &[u8]) -> i64 {
    let negative = bytes.last().is_some_and(|byte| byte >> 7 == 1);
    let mut all = if negative { [0xff; 8] } else { [0; 8] };
    for (to, from) in all.iter_mut().zip(bytes) {
        *to = *from;
    }
    i64::from_le_bytes(all)
}
