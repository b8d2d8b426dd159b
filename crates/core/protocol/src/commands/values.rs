//! The grammar of the commands on values, with one file per type.

pub(super) mod hashes;
pub(super) mod lists;
pub(super) mod sets;
pub(super) mod sorted_sets;
pub(super) mod strings;

use rivermark_commands::command::{ValueCommand, ValueWrite};
use rivermark_commands::query::{MemberScan, ValueQuery, ValueRead};
use rivermark_commands::value::{IndexRange, ValueType};
use rivermark_commands::{Command, Query};

use super::args::Arguments;
use super::keys::scan::{self, COUNT_DEFAULT};
use super::parsed::Parsed;
use crate::commands::connection::pubsub::within_limit;
use crate::reply_error::ReplyError;

type Parsing<T = Parsed> = Result<T, ReplyError>;

/// Takes the key, and lets `rest` take the other arguments.
fn write(
    mut arguments: Arguments<'_>,
    rest: impl FnOnce(&mut Arguments<'_>) -> Parsing<ValueWrite>,
) -> Parsing {
    let command = ValueCommand { key: arguments.key()?, write: rest(&mut arguments)? };
    arguments.end().map(|()| Parsed::Command(Command::Value(Box::new(command))))
}

/// Likewise.
fn read(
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
