//! The commands on a hash.

use bytes::Bytes;
use rivermark_commands::command::HashWrite;
use rivermark_commands::query::HashRead;
use rivermark_commands::value::{MemberScan, ValueOutcome};
use rivermark_commands::{Outcome, Rejection, dispatch, operations};

use super::float;
use super::member::{Item, incremented};
use super::reply::{Answer, Written, array, bulk_or_nil, counted, pairs, texts};
use super::table::Table;

pub(super) fn write(table: &mut Table, write: &HashWrite) -> Written {
    operations!(HashWrite => dispatch!(write, table))
}

pub(super) fn read(table: &Table, read: &HashRead) -> Answer {
    operations!(HashRead => dispatch!(read, table))
}

/// HMSET replies `+OK` instead of the number of new fields.
fn set(table: &mut Table, pairs: &[(Bytes, Bytes)], &replies_ok: &bool) -> Written {
    let mut added = 0;
    for (field, value) in pairs {
        if table.insert(field, value) {
            added += 1;
        }
    }
    Ok((if replies_ok { Outcome::Done } else { Outcome::Integer(added) }, true))
}

fn set_if_missing(table: &mut Table, field: &Bytes, value: &Bytes) -> Written {
    if table.get(field).is_some() {
        return counted(0);
    }
    table.insert(field, value);
    counted(1)
}

fn delete(table: &mut Table, fields: &[Bytes]) -> Written {
    counted(table.remove_all(fields))
}

fn increment(table: &mut Table, field: &Bytes, &by: &i64) -> Written {
    let sum = incremented(table.get(field).as_deref(), by, Rejection::FieldNotAnInteger)?;
    table.insert(field, sum.to_string().as_bytes());
    Ok((Outcome::Integer(sum), true))
}

fn increment_float(table: &mut Table, field: &Bytes, by: &[u8]) -> Written {
    let sum = float::sum(table.get(field).as_deref(), by, Rejection::FieldNotAFloat)?;
    table.insert(field, &sum);
    Ok((bulk_or_nil(Some(Item::Shared(&sum))), true))
}

fn get(table: &Table, field: &Bytes) -> Answer {
    Ok(bulk_or_nil(table.get(field)))
}

fn get_many(table: &Table, fields: &[Bytes]) -> Answer {
    array(fields.iter().map(|field| table.get(field)))
}

fn get_all(table: &Table) -> Answer {
    Ok(ValueOutcome::Map(pairs(table.iter())?).into())
}

fn exists(table: &Table, field: &Bytes) -> Answer {
    Ok(Outcome::Integer(table.get(field).is_some().into()))
}

fn value_length(table: &Table, field: &Bytes) -> Answer {
    Ok(Outcome::Integer(table.get(field).map_or(0, |value| value.len() as i64)))
}

fn all_fields(table: &Table) -> Answer {
    array(table.iter().map(|member| Some(member.name)))
}

fn all_values(table: &Table) -> Answer {
    array(table.iter().map(|member| Some(member.value)))
}

fn scan(table: &Table, scan: &MemberScan, with_values: &bool) -> Answer {
    let (cursor, page) = table.scan(scan);
    let items = page.into_iter().flat_map(|member| [Some(member.name), with_values.then_some(member.value)]);
    Ok(ValueOutcome::Page { cursor, items: texts(items.flatten())? }.into())
}
