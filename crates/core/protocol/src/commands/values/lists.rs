//! The commands on lists.

use rivermark_commands::command::{ListWrite, ValueWrite};
use rivermark_commands::query::{FindItem, ListRead, ValueRead};
use rivermark_commands::value::{End, ValueType};

use super::{Parsing, limit, optional_count, read, signed_count, write};
use crate::ReplyError;
use crate::commands::args::Arguments;

pub(crate) fn length(arguments: Arguments<'_>) -> Parsing {
    super::length(arguments, ValueType::List)
}

/// LPUSHX and RPUSHX.
pub(crate) fn push_if_exists(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| Ok(ValueWrite::List(ListWrite::PushIfExists(end_in_name(it), it.rest()?))))
}

/// `LPOP | RPOP key [count]`
pub(crate) fn pop(arguments: Arguments<'_>) -> Parsing {
    if arguments.left() > 2 {
        return Err(arguments.wrong_arity());
    }
    write(arguments, |it| Ok(ValueWrite::List(ListWrite::Pop(end_in_name(it), optional_count(it)?))))
}

/// `LINSERT key BEFORE | AFTER pivot item`
pub(crate) fn insert(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| {
        let side = it.choice(&[("BEFORE", End::Front), ("AFTER", End::Back)])?;
        Ok(ValueWrite::List(ListWrite::Insert(side, it.bytes()?, it.bytes()?)))
    })
}

/// `LPOS key item [RANK rank] [COUNT count] [MAXLEN length]`
pub(crate) fn find(arguments: Arguments<'_>) -> Parsing {
    read(arguments, |it| {
        let mut find = FindItem { item: it.bytes()?, rank: 1, count: None, compared_max: u64::MAX };
        loop {
            if it.option("RANK", 1) {
                find.rank = Some(signed_count(it)?).filter(|rank| *rank != 0).ok_or(ReplyError::RankZero)?;
            } else if it.option("COUNT", 1) {
                find.count = Some(limit(it, "COUNT")?);
            } else if it.option("MAXLEN", 1) {
                find.compared_max = limit(it, "MAXLEN")?;
            } else {
                return Ok(ValueRead::List(ListRead::Find(find)));
            }
        }
    })
}

fn end_in_name(arguments: &Arguments<'_>) -> End {
    if arguments.command().starts_with('l') { End::Front } else { End::Back }
}
