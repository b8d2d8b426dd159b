//! Converts a string, a list, a set, a sorted set or a hash that Redis has dumped. See [`super::redis_dump`].

use rivermark_commands::value::ValueType;
use rivermark_rdb::{Error, Kind, ValuePayload};
use rivermark_types::limits::RESTORE_PAYLOAD_BYTES_MAX;

use super::value_records::MEMBERS_AT_ONCE;
use crate::value::Value;
use crate::value::member::Member;

pub(super) fn read(payload: &ValuePayload<'_>, decompressed_max: usize) -> Result<Value, Error> {
    let kind = match payload.format.kind {
        Kind::String => ValueType::String,
        Kind::List => ValueType::List,
        Kind::Set => ValueType::Set,
        Kind::SortedSet => ValueType::SortedSet,
        Kind::Hash => ValueType::Hash,
    };
    let mut value = Value::empty(kind);
    let mut add = |members: &mut Vec<Member>| {
        if value.extend(std::mem::take(members)) {
            Ok(())
        } else {
            Err(Error::Malformed("a repeated member"))
        }
    };
    let mut members = Vec::new();
    let mut count = 0;
    let mut bytes = 0;
    payload.read(decompressed_max, &mut |foreign| {
        count += 1;
        let number = match kind {
            ValueType::Hash | ValueType::Set => count,
            // Adding zero turns -0 into 0.
            ValueType::SortedSet => (foreign.score + 0.0).to_bits(),
            ValueType::String | ValueType::List => 0,
        };
        let member = Member {
            number,
            name: foreign.name.into(),
            value: foreign.value.into(),
            deadline: foreign.deadline.into(),
        };
        bytes += member.view().encoded_bytes();
        if bytes > RESTORE_PAYLOAD_BYTES_MAX {
            return Err(Error::TooLarge);
        }
        members.push(member);
        if members.len() < MEMBERS_AT_ONCE { Ok(()) } else { add(&mut members) }
    })?;
    add(&mut members)?;
    if count == 0 { Err(Error::Malformed("an empty collection")) } else { Ok(value) }
}
