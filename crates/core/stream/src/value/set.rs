//! The commands on a set.

use rivermark_commands::command::SetWrite;
use rivermark_commands::query::SetRead;
use rivermark_commands::value::ValueOutcome;
use rivermark_commands::{Outcome, Rejection};
use rivermark_types::parse_integer;

use super::member::Text;
use super::reply::{Written, counted, texts};
use super::sample;
use super::scan::page_size;
use super::table::Table;

/// Redis returns a set of up to so many integers in ascending order.
const SORTED_INTEGERS_MAX: usize = 512;

pub(super) fn write(table: &mut Table, write: &SetWrite) -> Written {
    match write {
        SetWrite::Add(members) => {
            let mut added: usize = 0;
            for member in members {
                if table.insert(member, Text::default()) {
                    added += 1;
                }
            }
            counted(added)
        }
        SetWrite::Pop { count, seed } => {
            let positions = sample::distinct(table.length(), count.unwrap_or(1), *seed);
            let mut popped = texts(positions.iter().map(|position| &table.nth(*position).0))?;
            for member in &popped {
                table.remove(member);
            }
            let outcome = match count {
                Some(_) => ValueOutcome::Set(popped).into(),
                None => popped.pop().map_or(Outcome::Nil, Outcome::Bytes),
            };
            Ok((outcome, !positions.is_empty()))
        }
        SetWrite::Remove(members) => {
            let mut removed: usize = 0;
            for member in members {
                if table.remove(member) {
                    removed += 1;
                }
            }
            counted(removed)
        }
    }
}

pub(super) fn read(table: &Table, read: &SetRead) -> Result<Outcome, Rejection> {
    match read {
        SetRead::IsMember(member) => Ok(Outcome::Integer(table.get(member).is_some().into())),
        SetRead::AreMembers(members) => {
            Ok(Outcome::Integers(members.iter().map(|it| table.get(it).is_some().into()).collect()))
        }
        SetRead::Members => {
            let mut members = texts(table.iter().map(|(name, _)| name))?;
            if members.len() <= SORTED_INTEGERS_MAX && members.iter().all(|it| parse_integer(it).is_some()) {
                members.sort_by_key(|it| parse_integer(it));
            }
            Ok(ValueOutcome::Set(members).into())
        }
        SetRead::Scan(scan) => {
            let (cursor, page) = table.scan(scan);
            Ok(ValueOutcome::Page { cursor, items: texts(page.into_iter().map(|(name, _)| name))? }.into())
        }
    }
}

pub(super) fn returned_by(table: &Table, read: &SetRead) -> usize {
    match read {
        SetRead::IsMember(_) => 0,
        SetRead::AreMembers(members) => members.len(),
        SetRead::Members => table.length(),
        SetRead::Scan(scan) => page_size(table.length(), scan),
    }
}
