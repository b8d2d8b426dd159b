//! The commands on a hash.

use rivermark_commands::command::HashWrite;
use rivermark_commands::query::HashRead;
use rivermark_commands::value::ValueOutcome;
use rivermark_commands::{Outcome, Rejection};

use super::member::{incremented, text};
use super::reply::{ReplyBudget, Written, array, bulk_or_nil, counted, texts};
use super::table::Table;

pub(super) fn write(table: &mut Table, write: &HashWrite) -> Written {
    match write {
        HashWrite::Set { pairs, replies_ok } => {
            let added = pairs.iter().filter(|(field, value)| table.insert(field, text(value))).count();
            Ok((if *replies_ok { Outcome::Done } else { Outcome::Integer(added as i64) }, true))
        }
        HashWrite::Delete(fields) => counted(fields.iter().filter(|field| table.remove(field)).count()),
        HashWrite::Increment(field, by) => {
            let sum = incremented(table.get(field), *by, Rejection::FieldNotAnInteger)?;
            table.insert(field, sum.to_string().as_bytes().into());
            Ok((Outcome::Integer(sum), true))
        }
    }
}

pub(super) fn read(table: &Table, read: &HashRead) -> Result<Outcome, Rejection> {
    match read {
        HashRead::Get(field) => Ok(bulk_or_nil(table.get(field))),
        HashRead::GetMany(fields) => array(fields.iter().map(|field| table.get(field))),
        HashRead::Exists(field) => Ok(Outcome::Integer(table.get(field).is_some().into())),
        HashRead::GetAll => {
            let mut budget = ReplyBudget::default();
            let pairs = table.iter().map(|(field, value)| Ok((budget.take(field)?, budget.take(value)?)));
            Ok(ValueOutcome::Map(pairs.collect::<Result<_, _>>()?).into())
        }
        HashRead::Scan { scan, with_values } => {
            let (cursor, page) = table.scan(scan);
            let items =
                page.into_iter().flat_map(|(field, value)| [Some(field), with_values.then_some(value)]);
            Ok(ValueOutcome::Page { cursor, items: texts(items.flatten())? }.into())
        }
    }
}

pub(super) fn returned_by(table: &Table, read: &HashRead) -> usize {
    match read {
        HashRead::Get(_) => 1,
        HashRead::GetMany(fields) => fields.len(),
        HashRead::Exists(_) => 0,
        HashRead::GetAll => table.length(),
        HashRead::Scan { scan, .. } => table.page_size(scan),
    }
}
