//! Reads a file sequentially, and computes its checksum along the way.

use std::borrow::Cow;
use std::io::{self, BufRead};

use crc::{Digest, Table};

use crate::error::Error;
use crate::footer::CHECKSUM;
use crate::reader::{Prefix, Reader, UNEXPECTED_END};

/// The maximum size of a stream node in Redis. No other string that is read can be longer.
pub(crate) const STRING_BYTES_MAX: usize = (1 << 30) + (1 << 20);

pub(crate) struct FileReader<R> {
    input: R,
    length: u64,
    offset: u64,
    checksum: Digest<'static, u64, Table<16>>,
    /// Why the input ended early, if it failed.
    pub failure: Option<io::Error>,
}

impl<R: BufRead> FileReader<R> {
    pub fn new(input: R, length: u64) -> Self {
        Self { input, length, offset: 0, checksum: CHECKSUM.digest(), failure: None }
    }

    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// The checksum of the bytes read so far.
    pub fn checksum(&self) -> u64 {
        self.checksum.clone().finalize()
    }

    pub fn skip(&mut self, bytes: u64) -> Result<(), Error> {
        self.consume(bytes, |_| {})
    }

    /// Takes no memory, however long the string is.
    pub fn skip_string(&mut self) -> Result<(), Error> {
        let bytes = match self.prefix()? {
            Prefix::Length(bytes) => bytes,
            Prefix::Number(bytes) => bytes as u64,
            Prefix::Compressed => (self.length()?, self.length()?).0,
        };
        self.skip(bytes)
    }

    fn consume(&mut self, bytes: u64, mut take: impl FnMut(&[u8])) -> Result<(), Error> {
        let end = self.offset.checked_add(bytes).filter(|end| *end <= self.length).ok_or(UNEXPECTED_END)?;
        while self.offset < end {
            let buffered = match self.input.fill_buf() {
                Ok([]) => return Err(UNEXPECTED_END),
                Ok(buffered) => buffered,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => {
                    self.failure = Some(error);
                    return Err(UNEXPECTED_END);
                }
            };
            let count = (buffered.len() as u64).min(end - self.offset) as usize;
            self.checksum.update(&buffered[..count]);
            take(&buffered[..count]);
            self.input.consume(count);
            self.offset += count as u64;
        }
        Ok(())
    }
}

impl<R: BufRead> Reader<'static> for FileReader<R> {
    fn left(&self) -> u64 {
        self.length - self.offset
    }

    fn take(&mut self, bytes: u64) -> Result<Cow<'static, [u8]>, Error> {
        self.reserve(usize::try_from(bytes.min(self.left())).map_err(|_| Error::TooLarge)?)?;
        let mut taken = Vec::new();
        self.consume(bytes, |chunk| taken.extend_from_slice(chunk))?;
        Ok(Cow::Owned(taken))
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let mut array = [0; N];
        let mut filled = 0;
        self.consume(N as u64, |chunk| {
            array[filled..filled + chunk.len()].copy_from_slice(chunk);
            filled += chunk.len();
        })?;
        Ok(array)
    }

    fn reserve(&mut self, bytes: usize) -> Result<(), Error> {
        if bytes <= STRING_BYTES_MAX { Ok(()) } else { Err(Error::TooLarge) }
    }
}
