//! The commands on a hash.

use rivermark_commands::command::HashWrite;
use rivermark_commands::query::HashRead;
use rivermark_commands::value::ValueOutcome;
use rivermark_commands::{Outcome, Rejection};

use super::float;
use super::member::{incremented, text};
use super::reply::{Written, array, bulk_or_nil, counted, pairs, texts};
use super::scan::page_size;
use super::table::Table;

pub(super) fn write(table: &mut Table, write: &HashWrite) -> Written {
    match write {
        HashWrite::Set { pairs, replies_ok } => {
            let mut added: usize = 0;
            for (field, value) in pairs {
                if table.insert(field, text(value)) {
                    added += 1;
                }
            }
            Ok((if *replies_ok { Outcome::Done } else { Outcome::Integer(added as i64) }, true))
        }
        HashWrite::Delete(fields) => {
            let mut removed: usize = 0;
            for field in fields {
                if table.remove(field) {
                    removed += 1;
                }
            }
            counted(removed)
        }
        HashWrite::SetIfMissing(field, _) if table.get(field).is_some() => counted(0),
        HashWrite::SetIfMissing(field, value) => counted(table.insert(field, text(value)).into()),
        HashWrite::IncrementFloat(field, by) => {
            let sum = float::sum(table.get(field), by, Rejection::FieldNotAFloat)?;
            table.insert(field, sum.clone());
            Ok((bulk_or_nil(Some(&sum)), true))
        }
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
        HashRead::ValueLength(field) => {
            Ok(Outcome::Integer(table.get(field).map_or(0, |value| value.len() as i64)))
        }
        HashRead::GetAll => Ok(ValueOutcome::Map(pairs(table.iter())?).into()),
        HashRead::Fields => array(table.iter().map(|(field, _)| Some(field))),
        HashRead::Values => array(table.iter().map(|(_, value)| Some(value))),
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
        HashRead::Exists(_) | HashRead::ValueLength(_) => 0,
        HashRead::GetAll | HashRead::Fields | HashRead::Values => table.length(),
        HashRead::Scan { scan, .. } => page_size(table.length(), scan),
    }
}
