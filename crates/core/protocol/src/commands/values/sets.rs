//! The commands on sets.

use rivermark_commands::command::{MultiKeyWrite, SetWrite, ValueWrite};
use rivermark_commands::query::{SetRead, ValueRead};
use rivermark_commands::value::ValueType;

use super::{Parsing, multi_key, optional_count, plain_scan, read, write};
use crate::commands::args::Arguments;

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
    read(arguments, |it| Ok(ValueRead::Set(SetRead::Scan(plain_scan(it)?))))
}

pub(crate) fn are_members(arguments: Arguments<'_>) -> Parsing {
    read(arguments, |it| Ok(ValueRead::Set(SetRead::AreMembers(it.rest()?))))
}

pub(crate) fn random(arguments: Arguments<'_>) -> Parsing {
    super::random(arguments, ValueType::Set, None)
}

pub(crate) fn pop(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| Ok(ValueWrite::Set(SetWrite::Pop { count: optional_count(it)?, seed: 0 })))
}

pub(crate) fn move_member(mut arguments: Arguments<'_>) -> Parsing {
    Ok(multi_key(MultiKeyWrite::MoveMember {
        from: arguments.key()?,
        to: arguments.key()?,
        member: arguments.bytes()?,
    }))
}
