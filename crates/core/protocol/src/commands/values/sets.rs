//! The commands on sets.

use rivermark_commands::command::{MultiKeyWrite, SetWrite, ValueWrite};
use rivermark_commands::value::ValueType;

use super::{Parsing, multi_key, optional_count, write};
use crate::commands::args::Arguments;

pub(crate) fn length(arguments: Arguments<'_>) -> Parsing {
    super::length(arguments, ValueType::Set)
}

pub(crate) fn random(arguments: Arguments<'_>) -> Parsing {
    super::random(arguments, ValueType::Set, None)
}

pub(crate) fn pop(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| Ok(ValueWrite::Set(SetWrite::Pop(optional_count(it)?, 0))))
}

pub(crate) fn move_member(mut arguments: Arguments<'_>) -> Parsing {
    Ok(multi_key(MultiKeyWrite::MoveMember {
        from: arguments.key()?,
        to: arguments.key()?,
        member: arguments.bytes()?,
    }))
}
