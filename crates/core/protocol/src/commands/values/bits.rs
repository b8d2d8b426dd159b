//! The commands on the bits of a string.

use rivermark_commands::command::{StringWrite, ValueWrite};
use rivermark_commands::query::{StringRead, ValueRead};
use rivermark_commands::value::{BitAction, BitField, IndexRange, Overflow};
use rivermark_types::parse_integer;

use super::{Parsing, index_range, read, write};
use crate::ReplyError;
use crate::commands::args::Arguments;

pub(crate) fn set(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| {
        let offset = offset(it.text()?, 1)?;
        let bit = it.choice(&[("0", false), ("1", true)]).map_err(|_| ReplyError::InvalidBit)?;
        Ok(ValueWrite::String(StringWrite::SetBit(offset, bit)))
    })
}

pub(crate) fn get(arguments: Arguments<'_>) -> Parsing {
    read(arguments, |it| Ok(ValueRead::Substring(StringRead::Bit(offset(it.text()?, 1)?))))
}

/// `BITCOUNT key [start end [BYTE | BIT]]`
pub(crate) fn count(arguments: Arguments<'_>) -> Parsing {
    read(arguments, |it| {
        let range = match it.left() {
            0 => IndexRange::ALL,
            2 | 3 => index_range(it)?,
            _ => return Err(ReplyError::Syntax),
        };
        let is_in_bits = it.left() > 0 && it.choice(&[("BYTE", false), ("BIT", true)])?;
        Ok(ValueRead::Substring(StringRead::BitCount(range, is_in_bits)))
    })
}

/// BITFIELD and BITFIELD_RO. Either is a query if it has only GETs.
pub(crate) fn fields(arguments: Arguments<'_>) -> Parsing {
    let mut ahead = arguments.clone();
    ahead.take();
    if operations(&mut ahead)?.iter().all(|field| field.action == BitAction::Get) {
        read(arguments, |it| Ok(ValueRead::Substring(StringRead::BitFields(operations(it)?))))
    } else if arguments.command() == "bitfield_ro" {
        Err(ReplyError::BitFieldReadOnly)
    } else {
        write(arguments, |it| Ok(ValueWrite::String(StringWrite::BitFields(operations(it)?))))
    }
}

/// `[GET type offset | SET type offset value | INCRBY type offset increment | OVERFLOW WRAP | SAT | FAIL] ...`
fn operations(arguments: &mut Arguments<'_>) -> Parsing<Vec<BitField>> {
    let mut fields = Vec::new();
    let mut overflow = Overflow::Wrap;
    while arguments.left() > 0 {
        if arguments.option("GET", 2) {
            fields.push(field(arguments)?);
        } else if arguments.option("SET", 3) {
            let field = field(arguments)?;
            fields.push(BitField { action: BitAction::Set(arguments.integer()?, overflow), ..field });
        } else if arguments.option("INCRBY", 3) {
            let field = field(arguments)?;
            fields.push(BitField { action: BitAction::Increment(arguments.integer()?, overflow), ..field });
        } else if arguments.option("OVERFLOW", 1) {
            let choices = [("WRAP", Overflow::Wrap), ("SAT", Overflow::Saturate), ("FAIL", Overflow::Fail)];
            overflow = arguments.choice(&choices).map_err(|_| ReplyError::InvalidOverflow)?;
        } else {
            return Err(ReplyError::Syntax);
        }
    }
    Ok(fields)
}

/// A type such as `u8`, and an offset. Behind `#`, that counts fields instead of bits.
fn field(arguments: &mut Arguments<'_>) -> Parsing<BitField> {
    let (is_signed, width) =
        match arguments.text()?.split_first().map(|(sign, width)| (sign, parse_integer(width))) {
            Some((b'i', Some(width @ 1..=64))) => (true, width as u8),
            Some((b'u', Some(width @ 1..=63))) => (false, width as u8),
            _ => return Err(ReplyError::InvalidBitFieldType),
        };
    let offset = match arguments.text()? {
        [b'#', index @ ..] => offset(index, width)?,
        bits => offset(bits, 1)?,
    };
    Ok(BitField { offset, width, is_signed, action: BitAction::Get })
}

fn offset(text: &[u8], unit: u8) -> Parsing<u32> {
    let count = parse_integer(text).and_then(|count| u32::try_from(count).ok());
    count.and_then(|count| count.checked_mul(unit.into())).ok_or(ReplyError::InvalidBitOffset)
}
