//! The commands on a set.

use rivermark_commands::command::SetWrite;
use rivermark_commands::query::SetRead;
use rivermark_commands::value::ValueOutcome;
use rivermark_commands::{Outcome, Rejection};
use rivermark_types::parse_integer;

use super::member::Text;
use super::reply::{Written, counted, texts};
use super::table::Table;

/// Redis returns a set of up to so many integers in ascending order.
const SORTED_INTEGERS_MAX: usize = 512;

pub(super) fn write(table: &mut Table, write: &SetWrite) -> Written {
    counted(match write {
        SetWrite::Add(members) => members.iter().filter(|it| table.insert(it, Text::default())).count(),
        SetWrite::Remove(members) => members.iter().filter(|it| table.remove(it)).count(),
    })
}

pub(super) fn read(table: &Table, read: &SetRead) -> Result<Outcome, Rejection> {
    match read {
        SetRead::IsMember(member) => Ok(Outcome::Integer(table.get(member).is_some().into())),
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
        SetRead::Members => table.length(),
        SetRead::Scan(scan) => table.page_size(scan),
    }
}
