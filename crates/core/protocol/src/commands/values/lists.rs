//! The commands on lists.

use rivermark_commands::command::{ListWrite, ValueWrite};
use rivermark_commands::query::{ListRead, ValueRead};
use rivermark_commands::value::ValueType;

use super::{Parsing, index_range, read, write};
use crate::commands::args::Arguments;

pub(crate) fn push_front(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| Ok(ValueWrite::List(ListWrite::PushFront(it.rest()?))))
}

pub(crate) fn push_back(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| Ok(ValueWrite::List(ListWrite::PushBack(it.rest()?))))
}

pub(crate) fn set(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| Ok(ValueWrite::List(ListWrite::Set(it.integer()?, it.bytes()?))))
}

pub(crate) fn remove(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| Ok(ValueWrite::List(ListWrite::Remove(it.integer()?, it.bytes()?))))
}

pub(crate) fn trim(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| Ok(ValueWrite::List(ListWrite::Trim(index_range(it)?))))
}

pub(crate) fn range(arguments: Arguments<'_>) -> Parsing {
    read(arguments, |it| Ok(ValueRead::List(ListRead::Range(index_range(it)?))))
}

pub(crate) fn index(arguments: Arguments<'_>) -> Parsing {
    read(arguments, |it| Ok(ValueRead::List(ListRead::Index(it.integer()?))))
}

pub(crate) fn length(arguments: Arguments<'_>) -> Parsing {
    super::length(arguments, ValueType::List)
}
