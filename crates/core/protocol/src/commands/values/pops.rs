//! The pops of lists and sorted sets that block, or that have several keys.

use rivermark_commands::command::{MultiKeyWrite, Pop};
use rivermark_commands::value::{End, ValueType};

use super::{Parsing, multi_key};
use crate::commands::args::Arguments;
use crate::commands::block::timeout_in_seconds;
use crate::{Parsed, ReplyError};

const ENDS_OF_LISTS: &[(&str, End)] = &[("LEFT", End::Front), ("RIGHT", End::Back)];
const ENDS_OF_SORTED_SETS: &[(&str, End)] = &[("MIN", End::Front), ("MAX", End::Back)];

/// `BLPOP | BRPOP | BZPOPMIN | BZPOPMAX key [key ...] timeout`
pub(crate) fn pop_one(mut arguments: Arguments<'_>) -> Parsing {
    let end = if matches!(arguments.command(), "blpop" | "bzpopmin") { End::Front } else { End::Back };
    let keys = arguments.some_keys(arguments.left() - 1)?;
    let pop = Pop { keys, kind: kind_in_name(&arguments), end, count: None };
    Ok(Parsed::Pop(Box::new(MultiKeyWrite::Pop(pop)), timeout_in_seconds(&mut arguments)?))
}

/// `LMPOP | ZMPOP numkeys key [key ...] end [COUNT count]`
pub(crate) fn pop_many(arguments: Arguments<'_>) -> Parsing {
    many(arguments).map(multi_key)
}

/// BLMPOP and BZMPOP begin with a timeout, which Redis checks last.
pub(crate) fn pop_many_blocking(mut arguments: Arguments<'_>) -> Parsing {
    let timeout = timeout_in_seconds(&mut arguments);
    Ok(Parsed::Pop(Box::new(many(arguments)?), timeout?))
}

/// `LMOVE source destination end end` and `RPOPLPUSH source destination`. Their blocking forms end with a timeout.
pub(crate) fn move_item(mut arguments: Arguments<'_>) -> Parsing {
    let from = arguments.key()?;
    let to = arguments.key()?;
    let has_ends = arguments.command().ends_with("move");
    let from_end = if has_ends { arguments.choice(ENDS_OF_LISTS)? } else { End::Back };
    let to_end = if has_ends { arguments.choice(ENDS_OF_LISTS)? } else { End::Front };
    let write = MultiKeyWrite::MoveItem { from, to, from_end, to_end };
    if arguments.left() == 0 {
        Ok(multi_key(write))
    } else {
        Ok(Parsed::Pop(Box::new(write), timeout_in_seconds(&mut arguments)?))
    }
}

fn many(mut arguments: Arguments<'_>) -> Parsing<MultiKeyWrite> {
    let kind = kind_in_name(&arguments);
    let key_count = arguments.at_least(1, ReplyError::NotAboveZero("numkeys".into()))?;
    let keys = arguments.some_keys(key_count as usize).map_err(|_| ReplyError::Syntax)?;
    let end = arguments.choice(if kind == ValueType::List { ENDS_OF_LISTS } else { ENDS_OF_SORTED_SETS })?;
    let count = if arguments.option("COUNT", 1) {
        arguments.at_least(1, ReplyError::NotAboveZero("count".into()))?
    } else {
        1
    };
    arguments.end().map(|()| MultiKeyWrite::Pop(Pop { keys, kind, end, count: Some(count) }))
}

fn kind_in_name(arguments: &Arguments<'_>) -> ValueType {
    if arguments.command().contains('z') { ValueType::SortedSet } else { ValueType::List }
}
