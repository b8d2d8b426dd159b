//! The consumer groups of a stream.
//!
//! Redis writes a group's pending entries list (PEL) once, and then for each consumer the ids that it owns. Here each
//! pending entry refers to its consumer instead.

use std::borrow::Cow;

use rivermark_types::{EntryId, UnixMillis};

use crate::error::Error;
use crate::footer::Encoding;
use crate::reader::Reader;

const ID_BYTES: usize = size_of::<EntryId>();
const TIME_BYTES: usize = size_of::<UnixMillis>();

/// A consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group<'a> {
    pub name: Cow<'a, [u8]>,
    /// The last id delivered.
    pub last_id: EntryId,
    /// How many entries it has read since the stream was created.
    pub entries_read: EntriesRead,
    pub consumers: Vec<Consumer<'a>>,
    /// The pending entries that have an owner, sorted by id.
    pub pending: Vec<Pending>,
    /// The pending entries without an owner, in the order in which XNACK released them.
    pub released: Vec<Released>,
}

/// How many entries a group has read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntriesRead {
    /// The count is known.
    Count(u64),
    /// Redis does not know.
    Unknown,
    /// Redis before 7.0 has no such counter.
    NotCounted,
}

/// A consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Consumer<'a> {
    pub name: Cow<'a, [u8]>,
    /// The time of its last attempted read or claim.
    pub seen_time: UnixMillis,
    /// The time of its last successful read or claim; `None` is never. Before Redis 7.2, the time of the last attempt.
    pub active_time: Option<UnixMillis>,
}

/// A pending entry that a consumer owns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending {
    pub id: EntryId,
    /// The owner's index in the group's list of consumers.
    pub consumer: usize,
    /// When it was last delivered.
    pub delivery_time: UnixMillis,
    /// How often it was delivered.
    pub delivery_count: u64,
}

/// A pending entry that XNACK has released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Released {
    pub id: EntryId,
    /// How often it was delivered.
    pub delivery_count: u64,
}

/// An entry of the group's PEL.
struct PelEntry {
    id: EntryId,
    time: UnixMillis,
    count: u64,
    owner: Option<Owner>,
}

/// The owner of a pending entry.
#[derive(Clone, Copy)]
enum Owner {
    Consumer(usize),
    Nobody,
}

pub(crate) fn read_group<'a>(reader: &mut impl Reader<'a>, encoding: Encoding) -> Result<Group<'a>, Error> {
    let name = reader.string()?;
    let last_id = reader.id()?;
    let entries_read = match encoding {
        Encoding::Plain => EntriesRead::NotCounted,
        _ => match reader.length()? {
            u64::MAX => EntriesRead::Unknown,
            count => EntriesRead::Count(count),
        },
    };
    let mut pel = read_pel(reader)?;
    let consumers = (0..reader.count(1 + TIME_BYTES + 1)?)
        .map(|number| read_consumer(reader, encoding, number, &mut pel))
        .collect::<Result<_, _>>()?;
    let released = if encoding >= Encoding::Released { read_released(reader, &mut pel)? } else { Vec::new() };
    let mut pending = Vec::new();
    for PelEntry { id, time, count, owner } in pel {
        match owner {
            Some(Owner::Consumer(consumer)) => {
                pending.push(Pending { id, consumer, delivery_time: time, delivery_count: count });
            }
            Some(Owner::Nobody) => {}
            None => return Err(Error::Malformed("a pending entry without a consumer")),
        }
    }
    Ok(Group { name, last_id, entries_read, consumers, pending, released })
}

fn read_pel<'a>(reader: &mut impl Reader<'a>) -> Result<Vec<PelEntry>, Error> {
    let count = reader.count(ID_BYTES + TIME_BYTES + 1)?;
    let mut pel: Vec<PelEntry> = Vec::with_capacity(count);
    for _ in 0..count {
        let id = reader.raw_id()?;
        let time = reader.time()?.unwrap_or_default();
        if pel.last().is_some_and(|last| last.id >= id) {
            return Err(Error::Malformed("the order of a group's pending entries"));
        }
        pel.push(PelEntry { id, time, count: reader.length()?, owner: None });
    }
    Ok(pel)
}

fn read_consumer<'a>(
    reader: &mut impl Reader<'a>,
    encoding: Encoding,
    number: usize,
    pel: &mut [PelEntry],
) -> Result<Consumer<'a>, Error> {
    let name = reader.string()?;
    let seen_time = reader.time()?;
    let active_time = if encoding >= Encoding::ActiveTimes { reader.time()? } else { seen_time };
    for _ in 0..reader.count(ID_BYTES)? {
        assign_owner(pel, reader.raw_id()?, Owner::Consumer(number))?;
    }
    Ok(Consumer { name, seen_time: seen_time.unwrap_or_default(), active_time })
}

fn read_released<'a>(reader: &mut impl Reader<'a>, pel: &mut [PelEntry]) -> Result<Vec<Released>, Error> {
    (0..reader.count(ID_BYTES)?)
        .map(|_| {
            let id = reader.raw_id()?;
            Ok(Released { id, delivery_count: assign_owner(pel, id, Owner::Nobody)? })
        })
        .collect()
}

/// Sets the owner of a pending entry, which must not have one yet. Returns its delivery count.
fn assign_owner(pel: &mut [PelEntry], id: EntryId, owner: Owner) -> Result<u64, Error> {
    let found = pel.binary_search_by_key(&id, |entry| entry.id).ok();
    let entry = found.map(|at| &mut pel[at]).filter(|entry| entry.owner.is_none());
    let entry = entry.ok_or(Error::Malformed("a consumer's reference to its group's pending entry"))?;
    entry.owner = Some(owner);
    Ok(entry.count)
}
