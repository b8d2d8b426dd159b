//! The commands on the bits of a string.

use rivermark_commands::command::{MultiKeyWrite, StringWrite, ValueWrite};
use rivermark_commands::query::{StringRead, ValueRead};
use rivermark_commands::value::{BitAction, BitField, BitOperator, BitSearch, IndexRange, Overflow};
use rivermark_types::parse_integer;

use super::{Parsing, index_range, multi_key, read, write};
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

/// `BITPOS key bit [start [end [BYTE | BIT]]]`
pub(crate) fn position(arguments: Arguments<'_>) -> Parsing {
    read(arguments, |it| {
        let bit = match it.integer()? {
            bit @ (0 | 1) => bit == 1,
            _ => return Err(ReplyError::InvalidBitArgument),
        };
        if it.left() > 3 {
            return Err(ReplyError::Syntax);
        }
        let start = if it.left() > 0 { it.integer()? } else { 0 };
        let stop = if it.left() > 0 { Some(it.integer()?) } else { None };
        let is_in_bits = it.left() > 0 && it.choice(&[("BYTE", false), ("BIT", true)])?;
        Ok(ValueRead::Substring(StringRead::BitPosition(BitSearch { bit, start, stop, is_in_bits })))
    })
}

/// `BITOP operator destination key [key ...]`
pub(crate) fn combine(mut arguments: Arguments<'_>) -> Parsing {
    use BitOperator::{And, FirstAndOther, Not, One, OnlyFirst, OnlyOthers, Or, Xor};
    let name = arguments.peek().unwrap_or_default().to_ascii_uppercase();
    let operator = arguments.choice(&[
        ("AND", And),
        ("OR", Or),
        ("XOR", Xor),
        ("NOT", Not),
        ("DIFF", OnlyFirst),
        ("DIFF1", OnlyOthers),
        ("ANDOR", FirstAndOther),
        ("ONE", One),
    ])?;
    let to = arguments.key()?;
    match (operator, arguments.keys()?) {
        (Not, from) if from.len() != 1 => Err(ReplyError::NotNeedsOneSource),
        (OnlyFirst | OnlyOthers | FirstAndOther, from) if from.len() < 2 => {
            Err(ReplyError::NeedsTwoSources(name.into()))
        }
        (_, from) => Ok(multi_key(MultiKeyWrite::StoreBits { operator, to, from })),
    }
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
