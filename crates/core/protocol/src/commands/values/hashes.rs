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
        Ok(ValueWrite::Hash(HashWrite::Set(pairs, it.command() == "hmset")))
    })
}

pub(crate) fn length(arguments: Arguments<'_>) -> Parsing {
    super::length(arguments, ValueType::Hash)
}

pub(crate) fn scan(arguments: Arguments<'_>) -> Parsing {
    read(arguments, |it| {
        member_scan(it).map(|(scan, with_values)| ValueRead::Hash(HashRead::Scan(scan, with_values)))
    })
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

pub(crate) fn random(arguments: Arguments<'_>) -> Parsing {
    super::random(arguments, ValueType::Hash, Some("WITHVALUES"))
}
