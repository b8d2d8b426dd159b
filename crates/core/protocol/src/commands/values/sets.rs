//! The commands on sets.

use rivermark_commands::command::{SetWrite, ValueWrite};
use rivermark_commands::query::{SetRead, ValueRead};
use rivermark_commands::value::ValueType;

use super::{Parsing, member_scan, read, write};
use crate::commands::args::Arguments;
use crate::reply_error::ReplyError;

pub(crate) fn add(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| Ok(ValueWrite::Set(SetWrite::Add(it.rest()?))))
}

pub(crate) fn remove(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| Ok(ValueWrite::Set(SetWrite::Remove(it.rest()?))))
}

pub(crate) fn members(arguments: Arguments<'_>) -> Parsing {
    read(arguments, |_| Ok(ValueRead::Set(SetRead::Members)))
}

pub(crate) fn is_member(arguments: Arguments<'_>) -> Parsing {
    read(arguments, |it| Ok(ValueRead::Set(SetRead::IsMember(it.bytes()?))))
}

pub(crate) fn length(arguments: Arguments<'_>) -> Parsing {
    super::length(arguments, ValueType::Set)
}

pub(crate) fn scan(arguments: Arguments<'_>) -> Parsing {
    read(arguments, |it| match member_scan(it)? {
        (scan, true) => Ok(ValueRead::Set(SetRead::Scan(scan))),
        (_, false) => Err(ReplyError::NoValuesOutsideHash),
    })
}
