//! The consumer groups of a stream.
//!
//! Redis writes what a group has pending once, and with each consumer the ids of what it has. Here each pending entry names
//! its consumer.

use std::borrow::Cow;

use rivermark_types::{EntryId, UnixMillis};

use crate::error::Error;
use crate::footer::Form;
use crate::reader::Reader;

const ID_BYTES: usize = size_of::<EntryId>();
const TIME_BYTES: usize = size_of::<UnixMillis>();

/// A consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group<'a> {
    /// Its name.
    pub name: Cow<'a, [u8]>,
    /// The last id delivered.
    pub last_id: EntryId,
    /// How many entries it has read since the stream's first ever.
    pub entries_read: EntriesRead,
    /// Its consumers.
    pub consumers: Vec<Consumer<'a>>,
    /// What consumers have pending, by id.
    pub pending: Vec<Pending>,
    /// What nobody has, in the order in which it was given back.
    pub released: Vec<Released>,
}

/// How many entries a group has read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntriesRead {
    /// So many.
    Count(u64),
    /// Redis does not know.
    Unknown,
    /// Redis before 7.0 did not count.
    NotCounted,
}

/// A consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Consumer<'a> {
    /// Its name.
    pub name: Cow<'a, [u8]>,
    /// Its last attempt to get something.
    pub seen_time: UnixMillis,
    /// The last time it got something; `None` is never. Redis before 7.2 tells the last attempt.
    pub active_time: Option<UnixMillis>,
}

/// An entry that a consumer has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending {
    /// Its id.
    pub id: EntryId,
    /// The consumer's place in the group's list.
    pub consumer: usize,
    /// When it was last delivered.
    pub delivery_time: UnixMillis,
    /// How often it was delivered.
    pub delivery_count: u64,
}

/// An entry that was given back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Released {
    /// Its id.
    pub id: EntryId,
    /// How often it was delivered.
    pub delivery_count: u64,
}

/// A pending entry as the group has it.
struct Delivered {
    id: EntryId,
    time: UnixMillis,
    count: u64,
    holder: Option<Holder>,
}

/// Who has a pending entry.
#[derive(Clone, Copy)]
enum Holder {
    Consumer(usize),
    Nobody,
}

pub(crate) fn read_group<'a>(reader: &mut impl Reader<'a>, form: Form) -> Result<Group<'a>, Error> {
    let (name, last_id) = (reader.string()?, reader.id()?);
    let entries_read = match form {
        Form::Plain => EntriesRead::NotCounted,
        _ => match reader.length()? {
            u64::MAX => EntriesRead::Unknown,
            count => EntriesRead::Count(count),
        },
    };
    let mut delivered = read_delivered(reader)?;
    let consumers = (0..reader.count(1 + TIME_BYTES + 1)?)
        .map(|number| read_consumer(reader, form, number, &mut delivered))
        .collect::<Result<_, _>>()?;
    let released = if form >= Form::Released { read_released(reader, &mut delivered)? } else { Vec::new() };
    let mut pending = Vec::new();
    for Delivered { id, time, count, holder } in delivered {
        match holder {
            Some(Holder::Consumer(consumer)) => {
                pending.push(Pending { id, consumer, delivery_time: time, delivery_count: count });
            }
            Some(Holder::Nobody) => {}
            None => return Err(Error::Malformed("a pending entry of no consumer")),
        }
    }
    Ok(Group { name, last_id, entries_read, consumers, pending, released })
}

fn read_delivered<'a>(reader: &mut impl Reader<'a>) -> Result<Vec<Delivered>, Error> {
    let count = reader.count(ID_BYTES + TIME_BYTES + 1)?;
    let mut delivered: Vec<Delivered> = Vec::with_capacity(count);
    for _ in 0..count {
        let (id, time) = (reader.raw_id()?, reader.time()?.unwrap_or_default());
        if delivered.last().is_some_and(|last| last.id >= id) {
            return Err(Error::Malformed("pending entries out of order"));
        }
        delivered.push(Delivered { id, time, count: reader.length()?, holder: None });
    }
    Ok(delivered)
}

fn read_consumer<'a>(
    reader: &mut impl Reader<'a>,
    form: Form,
    number: usize,
    delivered: &mut [Delivered],
) -> Result<Consumer<'a>, Error> {
    let (name, seen_time) = (reader.string()?, reader.time()?);
    let active_time = if form >= Form::ActiveTimes { reader.time()? } else { seen_time };
    for _ in 0..reader.count(ID_BYTES)? {
        hold(delivered, reader.raw_id()?, Holder::Consumer(number))?;
    }
    Ok(Consumer { name, seen_time: seen_time.unwrap_or_default(), active_time })
}

fn read_released<'a>(
    reader: &mut impl Reader<'a>,
    delivered: &mut [Delivered],
) -> Result<Vec<Released>, Error> {
    (0..reader.count(ID_BYTES)?)
        .map(|_| {
            let id = reader.raw_id()?;
            Ok(Released { id, delivery_count: hold(delivered, id, Holder::Nobody)? })
        })
        .collect()
}

/// Notes who has a pending entry, which only one can; how often it was delivered.
fn hold(delivered: &mut [Delivered], id: EntryId, holder: Holder) -> Result<u64, Error> {
    let found = delivered.binary_search_by_key(&id, |entry| entry.id).ok();
    let entry = found.map(|at| &mut delivered[at]).filter(|entry| entry.holder.is_none());
    let entry = entry.ok_or(Error::Malformed("a consumer's pending entry that its group does not have"))?;
    entry.holder = Some(holder);
    Ok(entry.count)
}
