//! Skips the records of a file that are not imported. They have no length prefix, so each type's layout must be known.

use std::io::BufRead;

use crate::error::Error;
use crate::file_reader::FileReader;
use crate::reader::Reader;

#[derive(Clone, Copy)]
pub(crate) enum Part {
    Bytes(u64),
    Length,
    String,
    /// A count, and that many items with these parts.
    Each(&'static [Part]),
    /// Values that a module has written, each with its kind.
    ModuleData,
    ArrayElements,
}

const EXPIRING_SET: &str = "set with expiring members";

/// The name that TYPE gives a key that cannot be imported, and its layout.
pub(crate) fn layout(kind: u8, is_valkey: bool) -> Option<(&'static str, &'static [Part])> {
    match kind {
        7 => Some(("module", &[Part::Length, Part::ModuleData])),
        9 => Some(("hash in the encoding of Redis 2.4", &[Part::String])),
        23 if is_valkey => {
            Some(("pathhash", &[Part::Each(&[Part::String, Part::Each(&[Part::String, Part::String])])]))
        }
        _ if is_valkey => None,
        28 => Some(("array", &[Part::ArrayElements])),
        33 => Some(("bitmap", &[Part::Length, Part::String])),
        // Both begin with the earliest deadline.
        34 => Some((EXPIRING_SET, &[Part::Bytes(8), Part::String])),
        35 => Some((EXPIRING_SET, &[Part::Bytes(8), Part::Each(&[Part::Length, Part::String])])),
        36 => Some(("gcra", &[Part::Length])),
        _ => None,
    }
}

pub(crate) fn skip<R: BufRead>(reader: &mut FileReader<R>, parts: &[Part]) -> Result<(), Error> {
    for part in parts {
        match *part {
            Part::Bytes(bytes) => reader.skip(bytes)?,
            Part::Length => reader.length().map(drop)?,
            Part::String => reader.skip_string()?,
            Part::Each(item) => (0..reader.length()?).try_for_each(|_| skip(reader, item))?,
            Part::ModuleData => skip_module_data(reader)?,
            Part::ArrayElements => skip_array(reader)?,
        }
    }
    Ok(())
}

fn skip_module_data<R: BufRead>(reader: &mut FileReader<R>) -> Result<(), Error> {
    loop {
        match reader.length()? {
            0 => return Ok(()),
            1 | 2 => reader.length().map(drop)?,
            3 => reader.skip(4)?,
            4 => reader.skip(8)?,
            5 => reader.skip_string()?,
            _ => return Err(Error::Malformed("a module's data")),
        }
    }
}

fn skip_array<R: BufRead>(reader: &mut FileReader<R>) -> Result<(), Error> {
    let count = reader.length()?;
    let has_insert_index = reader.length()? != 0;
    if has_insert_index {
        reader.length()?;
    }
    (0..count).try_for_each(|_| match (reader.length()?, reader.length()?) {
        (_index, 0 | 3) => reader.skip_string(),
        (_index, 1 | 2) => reader.skip(8),
        _ => Err(Error::Malformed("an array's element")),
    })
}
