//! The reads of a hash. Fields that have expired are missing, whether or not they are removed yet.

use bytes::Bytes;
use rivermark_commands::query::HashRead;
use rivermark_commands::value::{MemberScan, ValueOutcome};
use rivermark_commands::{Outcome, dispatch, operations};
use rivermark_types::UnixMillis;

use super::{NO_DEADLINE, NO_FIELD};
use crate::value::member::{Item, MemberRef};
use crate::value::reply::{Answer, array, bulk_or_nil, pairs, texts};
use crate::value::table::Table;

#[derive(Clone, Copy)]
struct Hash<'a> {
    table: &'a Table,
    now: UnixMillis,
}

impl<'a> Hash<'a> {
    fn is_alive(self, member: &MemberRef<'_>) -> bool {
        !member.has_expired(self.now) || self.table.deadlines().is_some_and(|all| all.is_suspended)
    }

    fn member(self, field: &[u8]) -> Option<MemberRef<'a>> {
        self.table.member(field).filter(|member| self.is_alive(member))
    }

    fn get(self, field: &[u8]) -> Option<Item<'a>> {
        self.member(field).map(|member| member.value)
    }

    fn iter(self) -> impl Iterator<Item = MemberRef<'a>> {
        self.table.iter().filter(move |member| self.is_alive(member))
    }
}

pub(in crate::value) fn read(table: &Table, read: &HashRead, now: UnixMillis) -> Answer {
    operations!(HashRead => dispatch!(read, Hash { table, now }))
}

fn get(hash: Hash<'_>, field: &Bytes) -> Answer {
    Ok(bulk_or_nil(hash.get(field)))
}

fn get_many(hash: Hash<'_>, fields: &[Bytes]) -> Answer {
    array(fields.iter().map(|field| hash.get(field)))
}

fn get_all(hash: Hash<'_>) -> Answer {
    Ok(ValueOutcome::Map(pairs(hash.iter())?).into())
}

fn exists(hash: Hash<'_>, field: &Bytes) -> Answer {
    Ok(Outcome::Integer(hash.get(field).is_some().into()))
}

fn value_length(hash: Hash<'_>, field: &Bytes) -> Answer {
    Ok(Outcome::Integer(hash.get(field).map_or(0, |value| value.len() as i64)))
}

fn all_fields(hash: Hash<'_>) -> Answer {
    array(hash.iter().map(|member| Some(member.name)))
}

fn all_values(hash: Hash<'_>) -> Answer {
    array(hash.iter().map(|member| Some(member.value)))
}

fn scan(hash: Hash<'_>, scan: &MemberScan, with_values: &bool) -> Answer {
    let (cursor, page) = hash.table.scan(scan);
    let alive = page.into_iter().filter(|member| hash.is_alive(member));
    let items = alive.flat_map(|member| [Some(member.name), with_values.then_some(member.value)]);
    Ok(ValueOutcome::Page { cursor, items: texts(items.flatten())? }.into())
}

/// Unlike TTL, Redis rounds these seconds up.
fn time_to_live(hash: Hash<'_>, &is_relative: &bool, &is_in_seconds: &bool, fields: &[Bytes]) -> Answer {
    let of_field = |field: &Bytes| {
        let Some(member) = hash.member(field) else { return NO_FIELD };
        let Some(deadline) = member.deadline.get() else { return NO_DEADLINE };
        let ms = if is_relative { deadline.since_ms(hash.now) } else { deadline.get() };
        i64::try_from(if is_in_seconds { ms.div_ceil(1000) } else { ms }).unwrap_or(i64::MAX)
    };
    Ok(ValueOutcome::Mixed(fields.iter().map(of_field).map(ValueOutcome::Integer).collect()).into())
}
