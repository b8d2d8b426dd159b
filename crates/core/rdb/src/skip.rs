//! Skips the values of a file that are not streams. Values have no length prefix, so each type's layout must be known.

use std::collections::BTreeMap;
use std::io::BufRead;

use crate::error::Error;
use crate::file_reader::FileReader;
use crate::reader::Reader;

#[derive(Clone, Copy)]
pub(crate) enum Part {
    Bytes(u64),
    Length,
    String,
    /// A number as text, after a length byte.
    Score,
    /// A count, and that many items with these parts.
    Each(&'static [Part]),
    /// Values that a module has written, each with its kind.
    ModuleData,
    ArrayElements,
    /// The id of a hash template, and a value for each of its fields.
    TemplateValues,
}

/// How many fields each hash template has.
pub(crate) type Templates = BTreeMap<u64, u64>;

/// The name that TYPE gives a value, and its layout. `None` for streams and unknown types.
pub(crate) fn layout(kind: u8, is_valkey: bool) -> Option<(&'static str, &'static [Part])> {
    use Part::{ArrayElements, Bytes, Each, Length, ModuleData, Score, String, TemplateValues};
    Some(match kind {
        0 => ("string", &[String]),
        1 | 14 => ("list", &[Each(&[String])]),
        10 => ("list", &[String]),
        18 => ("list", &[Each(&[Length, String])]),
        2 => ("set", &[Each(&[String])]),
        11 | 20 => ("set", &[String]),
        3 => ("zset", &[Each(&[String, Score])]),
        5 => ("zset", &[Each(&[String, Bytes(8)])]),
        12 | 17 => ("zset", &[String]),
        4 => ("hash", &[Each(&[String, String])]),
        9 | 13 | 16 => ("hash", &[String]),
        7 => ("module", &[Length, ModuleData]),
        22 if is_valkey => ("hash", &[Each(&[String, String, Bytes(8)])]),
        _ if is_valkey => return None,
        22 => ("hash", &[Each(&[Length, String, String])]),
        23 | 30 => ("hash", &[String]),
        24 => ("hash", &[Bytes(8), Each(&[Length, String, String])]),
        25 => ("hash", &[Bytes(8), String]),
        32 => ("hash", &[TemplateValues]),
        28 => ("array", &[ArrayElements]),
        _ => return None,
    })
}

pub(crate) fn skip<R: BufRead>(
    reader: &mut FileReader<R>,
    parts: &[Part],
    templates: &Templates,
) -> Result<(), Error> {
    for part in parts {
        match *part {
            Part::Bytes(bytes) => reader.skip(bytes)?,
            Part::Length => reader.length().map(drop)?,
            Part::String => reader.skip_string()?,
            // Greater lengths stand for the infinities and NaN.
            Part::Score => {
                let [bytes] = reader.array()?;
                reader.skip(if bytes < 253 { bytes.into() } else { 0 })?;
            }
            Part::Each(item) => (0..reader.length()?).try_for_each(|_| skip(reader, item, templates))?,
            Part::ModuleData => skip_module_data(reader)?,
            Part::ArrayElements => skip_array(reader)?,
            Part::TemplateValues => {
                let fields =
                    templates.get(&reader.length()?).ok_or(Error::Malformed("a hash template's id"))?;
                for _ in 0..*fields {
                    reader.skip_string()?;
                }
            }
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
