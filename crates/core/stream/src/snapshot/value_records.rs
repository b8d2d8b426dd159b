//! The records of one value, and the value of its records. Each member has a record, so that any of them fits into a command.

use std::borrow::Cow;

use bytes::Bytes;
use rivermark_commands::Fields;
use rivermark_commands::codec::{DecodeError, Reader, WireValue};
use rivermark_commands::value::ValueType;
use rivermark_types::{StreamKey, UnixMillis};

use super::error::RestoreError;
use super::record::{Record, tag};
use crate::value::Value;
use crate::value::member::Member;

/// How many members are added at once.
pub(super) const MEMBERS_AT_ONCE: usize = 256;

pub(crate) fn value_records<'a>(
    key: Cow<'a, StreamKey>,
    value: &'a Value,
) -> impl Iterator<Item = Record<'a>> {
    let is_suspended = value.field_deadlines().is_some_and(|deadlines| deadlines.is_suspended);
    let suspension = is_suspended.then(|| Record::of(tag::FIELD_EXPIRY_SUSPENDED, &true));
    std::iter::once(Record::Value(key, value)).chain(contents_from(value, 0)).chain(suspension)
}

/// The records behind the value's own, from a position on.
pub(crate) fn contents_from(value: &Value, position: usize) -> impl Iterator<Item = Record<'_>> {
    let letters = value.letters().skip(position.saturating_sub(value.length()));
    let members = value.members_from(position).map(Record::Member);
    members.chain(letters.map(|letter| Record::of(tag::WAITING_DEAD_LETTER, letter)))
}

/// How many [`contents_from`] has in all.
pub(crate) fn record_count_of(value: &Value) -> u64 {
    (value.length() + value.dead_letter_count()) as u64
}

/// `None` unless the record is a member.
pub(crate) fn member_of(record: &Bytes) -> Option<Member> {
    let mut reader = Reader::new(record);
    match reader.byte().ok()? {
        tag::MEMBER => Member::decode(&mut reader).ok(),
        tag::EXPIRING_FIELD => expiring_field(&mut reader).ok(),
        _ => None,
    }
}

fn expiring_field(reader: &mut Reader<'_>) -> Result<Member, DecodeError> {
    let deadline = Some(UnixMillis::decode(reader)?).into();
    Ok(Member { deadline, ..Member::decode(reader)? })
}

/// The value whose records are currently being read.
#[derive(Debug)]
pub(crate) struct ValueRestore {
    value: Value,
    members: Vec<Member>,
}

impl ValueRestore {
    /// Reads the value's own record.
    pub fn begin(reader: &mut Reader<'_>) -> Result<(StreamKey, Self), RestoreError> {
        let (key, (kind, (version, deadline))): (StreamKey, (ValueType, (u64, Option<UnixMillis>))) =
            WireValue::decode(reader)?;
        if version == 0 {
            return Err(RestoreError::Contradiction("a key version that was never issued"));
        }
        let mut value = Value::empty(kind);
        value.version = version;
        value.set_deadline(deadline);
        Ok((key.detached(), Self::resume(value)))
    }

    pub fn resume(value: Value) -> Self {
        Self { value, members: Vec::new() }
    }

    /// Adds the records of a backup to a value.
    pub fn extend(value: Value, records: &[Bytes]) -> Result<Value, RestoreError> {
        let mut restore = Self::resume(value);
        for record in records {
            let mut reader = Reader::new(record);
            restore.take(reader.byte()?, &mut reader)?;
            reader.finish()?;
        }
        restore.pause()
    }

    pub fn version(&self) -> u64 {
        self.value.version
    }

    pub fn take(&mut self, kind: u8, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        match kind {
            tag::MEMBER => self.members.push(Member::decode(reader)?),
            tag::EXPIRING_FIELD => self.members.push(expiring_field(reader)?),
            tag::FIELD_EXPIRY_SUSPENDED => {
                self.add_members()?;
                self.value.suspend_field_expiry(bool::decode(reader)?);
            }
            tag::WAITING_DEAD_LETTER => self.value.keep_dead_letter(&Fields::decode(reader)?),
            tag => return Err(DecodeError::UnknownTag { kind: "Record", tag }.into()),
        }
        if self.members.len() >= MEMBERS_AT_ONCE { self.add_members() } else { Ok(()) }
    }

    /// Returns the value as restored so far, which may have no member yet.
    pub fn pause(mut self) -> Result<Value, RestoreError> {
        self.add_members().map(|()| self.value)
    }

    fn add_members(&mut self) -> Result<(), RestoreError> {
        let is_valid = self.value.extend(std::mem::take(&mut self.members));
        is_valid.then_some(()).ok_or(RestoreError::Contradiction("a member out of place"))
    }
}
