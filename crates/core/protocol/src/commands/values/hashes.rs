//! The commands on hashes.

use rivermark_commands::command::{HashWrite, ValueWrite};
use rivermark_commands::query::{HashRead, ValueRead};
use rivermark_commands::value::ValueType;
use rivermark_types::Score;

use super::{Parsing, member_scan, read, write};
use crate::ReplyError;
use crate::commands::args::Arguments;

/// `HSET | HMSET key field value [field value ...]`
pub(crate) fn set(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| {
        let pairs =
            (0..it.left().div_ceil(2)).map(|_| Ok((it.bytes()?, it.bytes()?))).collect::<Parsing<_>>()?;
        Ok(ValueWrite::Hash(HashWrite::Set { pairs, replies_ok: it.command() == "hmset" }))
    })
}

pub(crate) fn delete(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| Ok(ValueWrite::Hash(HashWrite::Delete(it.rest()?))))
}

pub(crate) fn increment_by(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| Ok(ValueWrite::Hash(HashWrite::Increment(it.bytes()?, it.integer()?))))
}

pub(crate) fn get(arguments: Arguments<'_>) -> Parsing {
    read(arguments, |it| Ok(ValueRead::Hash(HashRead::Get(it.bytes()?))))
}

pub(crate) fn get_many(arguments: Arguments<'_>) -> Parsing {
    read(arguments, |it| Ok(ValueRead::Hash(HashRead::GetMany(it.rest()?))))
}

pub(crate) fn get_all(arguments: Arguments<'_>) -> Parsing {
    read(arguments, |_| Ok(ValueRead::Hash(HashRead::GetAll)))
}

pub(crate) fn exists(arguments: Arguments<'_>) -> Parsing {
    read(arguments, |it| Ok(ValueRead::Hash(HashRead::Exists(it.bytes()?))))
}

pub(crate) fn length(arguments: Arguments<'_>) -> Parsing {
    super::length(arguments, ValueType::Hash)
}

pub(crate) fn scan(arguments: Arguments<'_>) -> Parsing {
    read(arguments, |it| {
        member_scan(it).map(|(scan, with_values)| ValueRead::Hash(HashRead::Scan { scan, with_values }))
    })
}

pub(crate) fn set_if_missing(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| Ok(ValueWrite::Hash(HashWrite::SetIfMissing(it.bytes()?, it.bytes()?))))
}

pub(crate) fn increment_by_float(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| {
        let field = it.bytes()?;
        let by = it.bytes()?;
        match std::str::from_utf8(&by).ok().and_then(|text| text.parse().ok()).and_then(Score::new) {
            None => Err(ReplyError::NotAFloat),
            Some(_) if !by.iter().any(u8::is_ascii_digit) => Err(ReplyError::IncrementNotFinite),
            Some(_) => Ok(ValueWrite::Hash(HashWrite::IncrementFloat(field, by))),
        }
    })
}

pub(crate) fn fields(arguments: Arguments<'_>) -> Parsing {
    read(arguments, |_| Ok(ValueRead::Hash(HashRead::Fields)))
}

pub(crate) fn values(arguments: Arguments<'_>) -> Parsing {
    read(arguments, |_| Ok(ValueRead::Hash(HashRead::Values)))
}

pub(crate) fn value_length(arguments: Arguments<'_>) -> Parsing {
    read(arguments, |it| Ok(ValueRead::Hash(HashRead::ValueLength(it.bytes()?))))
}

pub(crate) fn random(arguments: Arguments<'_>) -> Parsing {
    super::random(arguments, ValueType::Hash, Some("WITHVALUES"))
}
