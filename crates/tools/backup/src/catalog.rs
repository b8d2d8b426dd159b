//! The keys of a backup, in memory that does not grow with their number.
//!
//! Keys arrive in sorted *runs*, usually one from each shard. A run is stored in compressed chunks, and runs are merged when they are
//! read.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::io;

use bytes::Bytes;
use rivermark_commands::codec::WireValue;

use crate::frame::{Compressor, decompress};
use crate::listing::{ListedStream, decode_listing};
use crate::spool::Spool;

/// Each run has one chunk in memory while it is written, and one while it is read.
const CHUNK_BYTES_TARGET: usize = 32 * 1024;
/// So many keys are sorted in memory.
const SORTED_AT_ONCE: usize = 32 * 1024;

#[derive(Default)]
pub(crate) struct Catalog {
    spool: Spool,
    runs: BTreeMap<u32, Run>,
    compressor: Option<Compressor>,
    record_bytes: u64,
}

#[derive(Default)]
struct Run {
    /// The offset and the length of each in the spool.
    chunks: Vec<(u64, usize)>,
    open: Vec<u8>,
}

impl Catalog {
    /// Adds a stream behind the others of a run, or more spans to the last of them.
    pub fn add(&mut self, run: u32, listed: &ListedStream) -> io::Result<()> {
        let run = self.runs.entry(run).or_default();
        listed.encode(&mut run.open);
        self.record_bytes += listed.bytes();
        if run.open.len() >= CHUNK_BYTES_TARGET {
            let compressor = match &mut self.compressor {
                Some(compressor) => compressor,
                none => none.insert(Compressor::new()?),
            };
            let chunk = compressor.compress(&std::mem::take(&mut run.open))?;
            run.chunks.push((self.spool.append(&chunk), chunk.len()));
        }
        Ok(())
    }

    /// The number of a run that is above all others.
    pub fn next_run(&self) -> u32 {
        self.runs.last_key_value().map_or(0, |(run, _)| run + 1)
    }

    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// The size of all spans.
    pub fn record_bytes(&self) -> u64 {
        self.record_bytes
    }

    /// As they were added. A stream may come several times in a row.
    pub fn run(&self, run: u32) -> impl Iterator<Item = io::Result<ListedStream>> {
        let chunks = self.runs.get(&run).into_iter().flat_map(|run| {
            let stored =
                run.chunks.iter().map(|(offset, length)| decompress(&self.spool.read(*offset, *length)?));
            stored.chain([Ok(Bytes::copy_from_slice(&run.open))])
        });
        chunks.flat_map(|chunk| {
            let (chunk, error) =
                chunk.map_or_else(|error| (Bytes::new(), Some(Err(error))), |chunk| (chunk, None));
            decode_listing(chunk).map(|listed| listed.map_err(io::Error::other)).chain(error)
        })
    }

    /// In the order of keys, each once. The caller must stop at the first error.
    pub fn streams(&self) -> impl Iterator<Item = io::Result<ListedStream>> {
        merge(self.all_runs().collect(), |listed| listed.key.clone())
    }

    /// The streams of both catalogs with the spans of both, in the runs that `run_of` chooses.
    pub fn with(&self, other: &Self, run_of: impl Fn(&ListedStream) -> u32) -> io::Result<Self> {
        let mut both = Self::default();
        for listed in merge(self.all_runs().chain(other.all_runs()).collect(), |listed| listed.key.clone()) {
            let mut listed = listed?;
            // Only a later backup uses them, which finds them by their hashes.
            listed
                .spans
                .sort_by_key(|span| (span.start_hash, span.piece.file, span.piece.offset, span.start));
            listed.spans.dedup();
            both.add(run_of(&listed), &listed)?;
        }
        Ok(both)
    }

    /// Passes the streams that are no values to `visit`, in the order of their databases and names.
    pub fn visit_by_name(&self, mut visit: impl FnMut(&ListedStream)) -> io::Result<()> {
        let order = |listed: &ListedStream| (listed.key.database(), listed.key.name().clone());
        let mut sorted = Self::default();
        let mut streams =
            self.streams().filter(|listed| !listed.as_ref().is_ok_and(ListedStream::is_value)).peekable();
        while streams.peek().is_some() {
            let detached =
                streams.by_ref().map(|listed| listed.map(|it| ListedStream { key: it.key.detached(), ..it }));
            let mut some: Vec<_> = detached.take(SORTED_AT_ONCE).collect::<io::Result<_>>()?;
            some.sort_by_cached_key(order);
            let run = sorted.next_run();
            some.iter().try_for_each(|listed| sorted.add(run, listed))?;
        }
        merge(sorted.all_runs().collect(), order).try_for_each(|listed| listed.map(|listed| visit(&listed)))
    }

    fn all_runs(&self) -> impl Iterator<Item = impl Iterator<Item = io::Result<ListedStream>>> {
        self.runs.keys().map(|run| self.run(*run))
    }
}

/// Merges sorted runs. The listings of one key are joined, in the order of the runs.
fn merge<K: Ord>(
    mut runs: Vec<impl Iterator<Item = io::Result<ListedStream>>>,
    order: impl Fn(&ListedStream) -> K,
) -> impl Iterator<Item = io::Result<ListedStream>> {
    let mut heads: Vec<Option<ListedStream>> = vec![None; runs.len()];
    let mut lowest = BinaryHeap::new();
    let mut to_advance: Vec<usize> = (0..runs.len()).collect();
    let mut next = move || {
        let mut joined: Option<(K, ListedStream)> = None;
        loop {
            while let Some(index) = to_advance.pop() {
                heads[index] = runs[index].next().transpose()?;
                lowest.extend(heads[index].as_ref().map(|head| Reverse((order(head), index))));
            }
            let continues =
                |Reverse((key, _)): &Reverse<(K, usize)>| joined.as_ref().is_none_or(|(own, _)| own == key);
            if !lowest.peek().is_some_and(continues) {
                return Ok(joined.map(|(_, listed)| listed));
            }
            let Reverse((key, index)) = lowest.pop().expect("it was just seen");
            let listed = heads[index].take().expect("each run in the heap has a head");
            to_advance.push(index);
            match &mut joined {
                Some((_, first)) => first.spans.extend(listed.spans),
                None => joined = Some((key, listed)),
            }
        }
    };
    std::iter::from_fn(move || next().transpose())
}
