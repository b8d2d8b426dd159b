//! The files that an archive has, and how they are read. No data is returned before its checksum has been verified.
//!
//! A [`BadFile`] says something about the archive. Any other error is one of the store, and says nothing about it.

use std::collections::BTreeMap;

use anyhow::Context;
use bytes::Bytes;
use rivermark_commands::codec::WireValue;

use super::format::{BadFile, Defect, Header, Name, Part, Record, Sequence};
use super::store::Store;
use crate::bucket::is_cold;

/// Most points are smaller than this, so one request reads the header and checks the body.
const FIRST_READ_BYTES: u64 = 16 << 10;
/// A bucket takes tens of milliseconds for each of thousands of small files.
const READS_AT_ONCE: usize = 16;

/// The sizes of the files.
#[derive(Debug, Default)]
pub(super) struct Index(pub BTreeMap<Name, u64>);

impl Index {
    pub fn list(store: &dyn Store) -> anyhow::Result<Self> {
        Self::list_after(store, None)
    }

    /// Lists the files of a chain and of later ones.
    pub fn list_from(store: &dyn Store, chain: u32) -> anyhow::Result<Self> {
        Self::list_after(store, Some(&format!("{chain:08}")))
    }

    fn list_after(store: &dyn Store, after: Option<&str>) -> anyhow::Result<Self> {
        let files = store.list(after).context("cannot list the files")?.into_iter();
        Ok(Self(files.filter_map(|(name, bytes)| Some((Name::parse(&name)?, bytes))).collect()))
    }

    /// Lists the files of an archive. A listing that runs beside an archiver may have a file, and lack an earlier one. The next
    /// listing has all files up to it.
    pub fn list_without_holes(store: &dyn Store) -> anyhow::Result<Self> {
        let last = Self::list(store)?.points().next_back();
        let mut index = Self::list(store)?;
        index.0.retain(|name, _| Some(name.sequence) <= last);
        Ok(index)
    }

    pub fn points(&self) -> impl DoubleEndedIterator<Item = Sequence> {
        self.0.keys().filter(|name| name.part.is_none()).map(|name| name.sequence)
    }

    pub fn files_of(&self, chain: u32) -> impl DoubleEndedIterator<Item = Name> {
        self.0
            .range(Sequence::base_of(chain).file()..Sequence::base_of(chain + 1).file())
            .map(|(name, _)| *name)
    }

    pub fn points_of(&self, chain: u32) -> impl Iterator<Item = Sequence> {
        self.files_of(chain).filter(|name| name.part.is_none()).map(|name| name.sequence)
    }

    /// The size of a chain, without the parts of a point that was never stored.
    pub fn bytes_of(&self, chain: u32) -> u64 {
        self.files_of(chain)
            .filter(|name| self.0.contains_key(&name.sequence.file()))
            .map(|name| self.0[&name])
            .sum()
    }

    /// The last chain before this one that has a point.
    pub fn chain_before(&self, chain: u32) -> Option<u32> {
        let mut earlier = self.0.range(..Sequence::base_of(chain).file());
        earlier.rfind(|(name, _)| name.part.is_none()).map(|(name, _)| name.sequence.chain)
    }

    /// Reads the headers of these points, and checks that all their files exist and have the right sizes.
    pub fn headers(
        &self,
        store: &dyn Store,
        points: &[Sequence],
    ) -> anyhow::Result<Vec<Result<Header, BadFile>>> {
        let mut headers = Vec::new();
        for some in points.chunks(READS_AT_ONCE) {
            for header in in_parallel(some, |sequence| self.header(store, *sequence)) {
                headers.push(match header {
                    Ok(header) => Ok(header),
                    Err(error) => Err(error.downcast::<BadFile>()?),
                });
            }
        }
        Ok(headers)
    }

    fn header(&self, store: &dyn Store, sequence: Sequence) -> anyhow::Result<Header> {
        let name = sequence.file();
        let bad = |defect| BadFile { name, defect };
        let size = *self.0.get(&name).ok_or(bad(Defect::Missing))?;
        let mut start = read(store, name, FIRST_READ_BYTES)?;
        let length = Header::length_in(&start).map_err(bad)? as u64;
        if length > start.len() as u64 && length <= size {
            start = read(store, name, length)?;
        }
        let (header, body) = Header::decode_from(&start).map_err(bad)?;
        if header.sequence != sequence || header.full_copy.is_some() != sequence.is_base() {
            return Err(bad(Defect::Foreign).into());
        }
        header.body.check_size(size.saturating_sub(length)).map_err(bad)?;
        if start.len() as u64 == size {
            header.body.check(&body).map_err(bad)?;
        }
        for part in header.all_parts() {
            let name = part.name_in(sequence);
            let size = self.0.get(&name).ok_or(Defect::Missing);
            size.and_then(|size| part.check_size(*size)).map_err(|defect| BadFile { name, defect })?;
        }
        // A lifecycle rule moves only large files, so it may leave the base's own file in place.
        if let Some(part) = header.all_parts().max_by_key(|part| part.bytes).filter(|_| sequence.is_base()) {
            read(store, part.name_in(sequence), 1)?;
        }
        Ok(header)
    }
}

/// Verifies the checksums of a file of this size, which has this part or body.
pub(super) fn check_contents(store: &dyn Store, name: Name, bytes: u64, part: Part) -> anyhow::Result<()> {
    let file = read(store, name, bytes + 1)?;
    let contents =
        if name.part.is_some() { Ok(file) } else { Header::decode_from(&file).map(|(_, body)| body) };
    Ok(contents.and_then(|contents| part.check(&contents)).map_err(|defect| BadFile { name, defect })?)
}

pub(super) fn read_part<T: WireValue>(
    store: &dyn Store,
    sequence: Sequence,
    part: Part,
) -> anyhow::Result<Vec<T>> {
    let name = part.name_in(sequence);
    Ok(part.unpack(&read(store, name, part.bytes)?).map_err(|defect| BadFile { name, defect })?)
}

pub(super) fn read_body(store: &dyn Store, header: &Header) -> anyhow::Result<Vec<Record>> {
    let name = header.sequence.file();
    let file = read(store, name, header.file_bytes())?;
    let records = Header::decode_from(&file).and_then(|(_, body)| header.body.unpack(&body));
    Ok(records.map_err(|defect| BadFile { name, defect })?)
}

fn read(store: &dyn Store, name: Name, bytes_max: u64) -> anyhow::Result<Bytes> {
    match store.read(&name.to_string(), bytes_max) {
        Ok(bytes) => Ok(bytes.ok_or(BadFile { name, defect: Defect::Missing })?),
        Err(error) if is_cold(&error) => Err(BadFile { name, defect: Defect::Cold }.into()),
        Err(error) => Err(error.context(format!("cannot read {name}"))),
    }
}

/// Uses a thread for each item, except in a simulation.
pub(super) fn in_parallel<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    if items.len() == 1 || rivermark_raft::is_offloading_disabled() {
        return items.iter().map(work).collect();
    }
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.iter().map(|item| scope.spawn(|| work(item))).collect();
        threads.into_iter().map(|thread| thread.join().expect("reading does not panic")).collect()
    })
}
