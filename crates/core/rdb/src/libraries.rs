//! The payload of FUNCTION DUMP: the source of each library behind an opcode, and the usual footer.

use std::borrow::Cow;

use crate::error::Error;
use crate::footer::{CHECKSUM, split_footer};
use crate::reader::{Reader, SliceReader};

const OPCODE: u8 = 245;
/// Announces a length of four bytes.
const LONG_LENGTH: u8 = 0x80;
/// The first version with functions, so that every Redis that has them takes the payload.
const VERSION: u16 = 10;

pub fn write_libraries<'a>(sources: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut payload = Vec::new();
    for source in sources {
        payload.extend([OPCODE, LONG_LENGTH]);
        payload.extend((source.len() as u32).to_be_bytes());
        payload.extend(source);
    }
    payload.extend(VERSION.to_le_bytes());
    payload.extend(CHECKSUM.checksum(&payload).to_le_bytes());
    payload
}

/// # Errors
/// The payload is damaged, holds something else, or decompresses to more than allowed.
pub fn read_libraries(payload: &[u8], decompressed_max: usize) -> Result<Vec<Cow<'_, [u8]>>, Error> {
    let mut reader = SliceReader::new(split_footer(payload)?.0, decompressed_max);
    let mut sources = Vec::new();
    while reader.left() > 0 {
        if reader.array()? != [OPCODE] {
            return Err(Error::Malformed("a library"));
        }
        sources.push(reader.string()?);
    }
    Ok(sources)
}
