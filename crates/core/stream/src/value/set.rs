//! The commands on a set.

use bytes::Bytes;
use rivermark_commands::command::SetWrite;
use rivermark_commands::query::SetRead;
use rivermark_commands::value::{MemberScan, ValueOutcome};
use rivermark_commands::{Outcome, dispatch, operations};
use rivermark_types::parse_integer;

use super::reply::{Answer, Written, counted, texts};
use super::sample;
use super::table::Table;

/// Redis returns a set of up to so many integers in ascending order.
const SORTED_INTEGERS_MAX: usize = 512;

pub(super) fn write(table: &mut Table, write: &SetWrite) -> Written {
    operations!(SetWrite => dispatch!(write, table))
}

pub(super) fn read(table: &Table, read: &SetRead) -> Answer {
    operations!(SetRead => dispatch!(read, table))
}

fn add(table: &mut Table, members: &[Bytes]) -> Written {
    let before = table.length();
    for member in members {
        table.insert(member, &[]);
    }
    counted(table.length() - before)
}

fn remove(table: &mut Table, members: &[Bytes]) -> Written {
    counted(table.remove_all(members))
}

fn pop(table: &mut Table, count: &Option<u64>, &seed: &u64) -> Written {
    let positions = sample::distinct(table.length(), count.unwrap_or(1), seed);
    let mut popped = texts(positions.iter().map(|position| table.nth(*position).name))?;
    table.remove_all(&popped);
    let outcome = match count {
        Some(_) => ValueOutcome::Set(popped).into(),
        None => popped.pop().map_or(Outcome::Nil, Outcome::Bytes),
    };
    Ok((outcome, !positions.is_empty()))
}

fn is_member(table: &Table, member: &Bytes) -> Answer {
    Ok(Outcome::Integer(table.get(member).is_some().into()))
}

fn are_members(table: &Table, members: &[Bytes]) -> Answer {
    Ok(Outcome::Integers(members.iter().map(|it| table.get(it).is_some().into()).collect()))
}

fn all_members(table: &Table) -> Answer {
    let mut members = texts(table.iter().map(|member| member.name))?;
    if members.len() <= SORTED_INTEGERS_MAX && members.iter().all(|it| parse_integer(it).is_some()) {
        members.sort_by_key(|it| parse_integer(it));
    }
    Ok(ValueOutcome::Set(members).into())
}

fn scan(table: &Table, scan: &MemberScan) -> Answer {
    let (cursor, page) = table.scan(scan);
    Ok(ValueOutcome::Page { cursor, items: texts(page.into_iter().map(|member| member.name))? }.into())
}
