//! The grammar of the commands on values, with one file per type or family.

pub(super) mod bits;
pub(super) mod combinations;
pub(super) mod field_expiry;
pub(super) mod hashes;
pub(super) mod hyperloglogs;
pub(super) mod increx;
pub(super) mod lists;
pub(super) mod pops;
pub(super) mod positional;
pub(super) mod sets;
pub(super) mod sorted_sets;
pub(super) mod strings;

use rivermark_commands::command::{MultiKeyWrite, ValueCommand, ValueWrite};
use rivermark_commands::query::{RandomMembers, ValueQuery, ValueRead};
use rivermark_commands::value::{IndexRange, MemberScan, ValueType};
use rivermark_commands::{Command, Query};
use rivermark_types::limits::RANDOM_MEMBERS_MAX;

use super::args::Arguments;
use super::keys::scan::{self, COUNT_DEFAULT};
use super::parsed::Parsed;
use crate::commands::connection::pubsub::within_limit;
use crate::reply_error::ReplyError;

type Parsing<T = Parsed> = Result<T, ReplyError>;

/// Takes the key, and lets `rest` take the other arguments.
pub(super) fn write(
    mut arguments: Arguments<'_>,
    rest: impl FnOnce(&mut Arguments<'_>) -> Parsing<ValueWrite>,
) -> Parsing {
    let command = ValueCommand { key: arguments.key()?, write: rest(&mut arguments)? };
    arguments.end().map(|()| Parsed::Command(Command::Value(Box::new(command))))
}

/// Likewise.
pub(super) fn read(
    mut arguments: Arguments<'_>,
    rest: impl FnOnce(&mut Arguments<'_>) -> Parsing<ValueRead>,
) -> Parsing {
    let query = ValueQuery { key: arguments.key()?, read: rest(&mut arguments)? };
    arguments.end().map(|()| Parsed::Query(Query::Value(Box::new(query))))
}

fn length(arguments: Arguments<'_>, kind: ValueType) -> Parsing {
    read(arguments, |_| Ok(ValueRead::Length(kind)))
}

fn index_range(arguments: &mut Arguments<'_>) -> Parsing<IndexRange> {
    Ok(IndexRange { start: arguments.integer()?, stop: arguments.integer()? })
}

/// `cursor [MATCH pattern] [COUNT count] [NOVALUES]`. Also returns whether NOVALUES is missing.
fn member_scan(arguments: &mut Arguments<'_>) -> Parsing<(MemberScan, bool)> {
    let mut parsed = MemberScan { cursor: scan::cursor(arguments)?, count: COUNT_DEFAULT, pattern: None };
    let mut with_values = true;
    loop {
        if arguments.option("COUNT", 1) {
            parsed.count = scan::count(arguments)?;
        } else if arguments.option("MATCH", 1) {
            parsed.pattern = Some(within_limit(arguments.bytes()?)?);
        } else if arguments.option("NOVALUES", 0) {
            with_values = false;
        } else {
            return Ok((parsed, with_values));
        }
    }
}

fn multi_key(write: MultiKeyWrite) -> Parsed {
    Parsed::Command(Command::MultiKey(Box::new(write)))
}

/// The count of a pop, if there is one.
fn optional_count(arguments: &mut Arguments<'_>) -> Parsing<Option<u64>> {
    match arguments.left() {
        0 => Ok(None),
        1 => arguments.at_least(0, ReplyError::NotPositive).map(Some),
        _ => Err(ReplyError::Syntax),
    }
}

/// An integer whose sign is an option, so that it must have an absolute value.
fn signed_count(arguments: &mut Arguments<'_>) -> Parsing<i64> {
    match arguments.integer()? {
        i64::MIN => Err(ReplyError::OutOfRange((-i64::MAX).to_string().into(), i64::MAX.to_string().into())),
        count => Ok(count),
    }
}

/// `key [count [option]]`, where the option asks for values or scores.
fn random(arguments: Arguments<'_>, kind: ValueType, option: Option<&str>) -> Parsing {
    read(arguments, |it| {
        let count = if it.left() > 0 { Some(signed_count(it)?) } else { None };
        if count.is_some_and(|count| count < 0 && count.unsigned_abs() > RANDOM_MEMBERS_MAX) {
            return Err(ReplyError::TooManyRepeats);
        }
        let with_values = option.is_some_and(|word| it.option(word, 0));
        Ok(ValueRead::Random(RandomMembers { kind, count, with_values, seed: 0 }))
    })
}

/// The operand of an option for which 0 means no limit.
fn limit(arguments: &mut Arguments<'_>, option: &'static str) -> Parsing<u64> {
    let limit = arguments.at_least(0, ReplyError::OptionNegative(option.into()))?;
    Ok(if limit == 0 { u64::MAX } else { limit })
}
