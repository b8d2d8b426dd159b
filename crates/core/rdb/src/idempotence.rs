//! The idempotent ids that a stream tracks for its producers.

use std::borrow::Cow;

use rivermark_types::EntryId;

use crate::error::Error;
use crate::reader::Reader;

/// Idempotent ids, and how long and how many are remembered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Idempotence<'a> {
    /// How long an id is kept, in seconds.
    pub duration_s: u64,
    /// The maximum number of ids per producer.
    pub ids_max: u64,
    /// The producers that have tracked ids.
    pub producers: Vec<Producer<'a>>,
    /// The total number of entries added with an idempotent id.
    pub added: u64,
    /// The total number of entries skipped as duplicates.
    pub duplicates: u64,
}

/// A producer and its ids, each with the entry it stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Producer<'a> {
    pub name: Cow<'a, [u8]>,
    /// Oldest first.
    pub ids: Vec<(Cow<'a, [u8]>, EntryId)>,
}

pub(crate) fn read_idempotence<'a>(reader: &mut impl Reader<'a>) -> Result<Idempotence<'a>, Error> {
    let duration_s = reader.length()?;
    let ids_max = reader.length()?;
    let producers = (0..reader.count(2)?).map(|_| read_producer(reader)).collect::<Result<_, _>>()?;
    let added = reader.length()?;
    let duplicates = reader.length()?;
    Ok(Idempotence { duration_s, ids_max, producers, added, duplicates })
}

fn read_producer<'a>(reader: &mut impl Reader<'a>) -> Result<Producer<'a>, Error> {
    let name = reader.string()?;
    let ids =
        (0..reader.count(3)?).map(|_| Ok((reader.string()?, reader.id()?))).collect::<Result<_, _>>()?;
    Ok(Producer { name, ids })
}
