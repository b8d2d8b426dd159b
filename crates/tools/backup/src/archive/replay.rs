//! Makes a backup of a point. A machine applies the edits of its chain as a standby's shard does.
//!
//! The files are read once, and their edits are sorted into ranges of slots. Only one range is in memory at a time, and the entries of
//! its streams are in a temporary file.

use std::collections::BTreeMap;
use std::io::Write;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use rivermark_cluster::Topology;
use rivermark_commands::codec::WireValue;
use rivermark_commands::command::{AssignedRole, Fragment, Role, Settings, StageMode, StandbyCommand};
use rivermark_commands::{
    Batch, BlobResult, Blobs, Command, MissingBlob, Outcome, PartBuilder, PartOutcome, Tiered,
};
use rivermark_raft::mutants::{self, Mutant};
use rivermark_stream::Machine;
use rivermark_types::{BlobRef, SLOT_COUNT, SessionId, StreamKey, UnixMillis, versions};

use super::format::{BadFile, Defect, Header, Part, Record, decode_all};
use super::index::{in_parallel, read_body, read_part};
use super::store::Store;
use crate::frame::{Compressor, decompress};
use crate::packing::cut;
use crate::progress::Progress;
use crate::spool::Spool;
use crate::writer::{BackupSource, Writer};

const RANGES: usize = 64;
/// Each range has one chunk in memory while the files are read.
const CHUNK_BYTES_TARGET: usize = 256 << 10;
/// After so many bytes of edits, the entries leave the memory.
const FRESH_BYTES_MAX: usize = 32 << 20;
/// The files that are read at the same time have at most this size, before they are decompressed.
const READ_BYTES_MAX: u64 = 4 << 20;
const READS_AT_ONCE: usize = 16;
const EPOCH: u64 = 1;

/// The edits that lead from nothing to a point.
pub(super) struct Edits {
    spool: Spool,
    ranges: Vec<Range>,
    compressor: Compressor,
    topology: Bytes,
    time: UnixMillis,
}

#[derive(Clone, Default)]
struct Range {
    /// The offset and the length of each in the spool.
    chunks: Vec<(u64, usize)>,
    open: Vec<u8>,
}

/// Where records are.
#[derive(Clone, Copy)]
enum Place<'a> {
    FullCopy(&'a Header, Part),
    Part(&'a Header, Part),
    Body(&'a Header),
}

impl Place<'_> {
    fn bytes(self) -> u64 {
        match self {
            Self::FullCopy(_, part) | Self::Part(_, part) => part.bytes,
            Self::Body(header) => header.body.bytes,
        }
    }

    fn read(self, store: &dyn Store) -> anyhow::Result<Vec<Record>> {
        match self {
            Self::FullCopy(header, part) | Self::Part(header, part) => {
                read_part(store, header.sequence, part)
            }
            Self::Body(header) => read_body(store, header),
        }
    }
}

impl Edits {
    /// Reads the keys of a point. `chain` has the points from a base up to the wanted one.
    pub fn read(
        store: &dyn Store,
        chain: &[&Header],
        is_wanted: &dyn Fn(&StreamKey) -> bool,
    ) -> anyhow::Result<Self> {
        let last = *chain.last().expect("a chain has a base");
        if last.cluster_version > versions::PROTOCOL_VERSION {
            return Err(BadFile { name: last.sequence.file(), defect: Defect::TooNew }.into());
        }
        // For each slot, the first point whose edits count.
        let mut first = vec![0; usize::from(SLOT_COUNT)];
        let mut places = Vec::new();
        for &header in chain {
            for (from, to) in &header.compared {
                first
                    .get_mut(usize::from(from.get())..=usize::from(to.get()))
                    .unwrap_or_default()
                    .fill(header.sequence.number);
            }
            places.extend(
                header.full_copy.iter().flat_map(|it| &it.parts).map(|part| Place::FullCopy(header, *part)),
            );
            places.extend(header.parts.iter().map(|part| Place::Part(header, *part)));
            places.push(Place::Body(header));
        }
        let ranges = vec![Range::default(); RANGES];
        let mut edits = Self {
            spool: Spool::default(),
            ranges,
            compressor: Compressor::new()?,
            topology: Bytes::new(),
            time: last.time,
        };
        let progress = Progress::new("reading", places.iter().map(|place| place.bytes()).sum());
        for batch in batches(&places) {
            for (place, records) in batch.iter().zip(in_parallel(batch, |place| place.read(store))) {
                for record in records? {
                    let (fragment, counts) = match (record, place) {
                        (Record::Topology(topology), _) => {
                            edits.topology = topology;
                            continue;
                        }
                        (Record::Edits(fragment), Place::FullCopy(..)) => (fragment, true),
                        (Record::Edits(fragment), Place::Part(header, _) | Place::Body(header)) => {
                            let counts =
                                header.sequence.number >= first[usize::from(fragment.key.slot().get())];
                            (fragment, counts)
                        }
                        (
                            Record::Completion(fragment),
                            Place::FullCopy(header, _) | Place::Part(header, _) | Place::Body(header),
                        ) => (
                            fragment,
                            header.sequence == last.sequence
                                && !mutants::is_on(Mutant::RestoreWithoutCompletion),
                        ),
                    };
                    if counts && is_wanted(&fragment.key) {
                        edits.add(&fragment)?;
                    }
                }
                progress.advance(place.bytes());
            }
        }
        Ok(edits)
    }

    fn add(&mut self, fragment: &Fragment) -> anyhow::Result<()> {
        let range =
            &mut self.ranges[usize::from(fragment.key.slot().get()) * RANGES / usize::from(SLOT_COUNT)];
        fragment.encode(&mut range.open);
        if range.open.len() >= CHUNK_BYTES_TARGET {
            let chunk = self.compressor.compress(&std::mem::take(&mut range.open))?;
            range.chunks.push((self.spool.append(&chunk), chunk.len()));
        }
        Ok(())
    }

    /// Passes a machine with the keys of each range to `visit`, in the order of keys.
    pub fn apply(
        &self,
        mut visit: impl FnMut(&Machine, &dyn Blobs) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let progress = Progress::new(
            "applying",
            self.ranges.iter().flat_map(|range| &range.chunks).map(|(_, bytes)| *bytes as u64).sum(),
        );
        for range in self.ranges.iter().filter(|range| !range.chunks.is_empty() || !range.open.is_empty()) {
            let mut replica = Replica::new()?;
            for &(offset, length) in &range.chunks {
                replica.patch(&decompress(&self.spool.read(offset, length)?)?)?;
                progress.advance(length as u64);
            }
            replica.patch(&Bytes::copy_from_slice(&range.open))?;
            visit(&replica.machine, &replica.blobs)?;
        }
        Ok(())
    }

    /// The same edits give the same records, so an interrupted restore can resume.
    pub fn write_backup<W: Write>(&self, out: W, id: u64) -> anyhow::Result<W> {
        let topology = Topology::decode(&self.topology).context("the users and settings cannot be read")?;
        let mut writer = Writer::new(out, id, Vec::new());
        writer.has_values = true;
        self.apply(|machine, blobs| {
            Ok(cut(machine.snapshot().stream_images(), std::iter::empty(), blobs, &mut |piece| {
                writer.add(0, &piece).map(drop)
            })?)
        })?;
        writer.finish(&BackupSource {
            moment: self.time,
            topology,
            missing_shards: Vec::new(),
            is_one_instant: true,
            torn: Default::default(),
        })?;
        Ok(writer.out)
    }
}

fn batches<'a, 'h>(mut places: &'a [Place<'h>]) -> impl Iterator<Item = &'a [Place<'h>]> {
    std::iter::from_fn(move || {
        let mut bytes = places.first()?.bytes();
        let fits = |place: &&Place<'_>| {
            bytes += place.bytes();
            bytes <= READ_BYTES_MAX
        };
        let count = 1 + places[1..].iter().take(READS_AT_ONCE - 1).take_while(fits).count();
        places.split_off(..count)
    })
}

/// A standby's shard, whose history is in a temporary file.
struct Replica {
    machine: Machine,
    blobs: SpooledBlobs,
    fresh_bytes: usize,
}

impl Replica {
    fn new() -> anyhow::Result<Self> {
        let mut replica = Self {
            machine: Machine::new(Settings::default()),
            blobs: SpooledBlobs::default(),
            fresh_bytes: 0,
        };
        replica.apply(&Command::Version(versions::PROTOCOL_VERSION))?;
        replica
            .apply(&Command::SetRole(AssignedRole { role: Role::Standby { follower: 1 }, epoch: EPOCH }))?;
        Ok(replica)
    }

    fn patch(&mut self, chunk: &Bytes) -> anyhow::Result<()> {
        let fragments = decode_all(chunk).context("a temporary file is damaged")?;
        let outcome = self.apply(
            &StandbyCommand::Stage { epoch: EPOCH, point: 1, mode: StageMode::Direct, fragments }.into(),
        )?;
        ensure!(
            outcome == Outcome::Done,
            "the changes in the archive do not fit their keys. Report this, and restore an earlier point"
        );
        self.fresh_bytes += chunk.len();
        if self.fresh_bytes >= FRESH_BYTES_MAX {
            self.spill()?;
        }
        Ok(())
    }

    fn apply(&mut self, command: &Command) -> anyhow::Result<Outcome> {
        let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
        part.push(command);
        // At this time, no key has expired.
        let batch = Batch { stamp: UnixMillis::default().into(), parts: vec![part.finish()] };
        let Some(PartOutcome::Applied(mut outcomes)) =
            self.machine.try_apply(&batch, &self.blobs)?.parts.pop()
        else {
            bail!("a machine has refused a command")
        };
        Ok(outcomes.remove(0))
    }

    fn spill(&mut self) -> anyhow::Result<()> {
        let SpooledBlobs { spool, places } = &mut self.blobs;
        self.machine.fresh_blobs(&mut |fresh| {
            places.insert(
                fresh.blob,
                (spool.append(&fresh.bytes), fresh.bytes.len() as u32, crc32c::crc32c(&fresh.bytes)),
            );
            Ok(())
        })?;
        let last = self.machine.last_blob();
        let mut from = self.machine.release_blobs(last, None);
        while let Some(key) = from {
            from = self.machine.release_blobs(last, Some(&key));
        }
        self.fresh_bytes = 0;
        Ok(())
    }
}

#[derive(Default)]
struct SpooledBlobs {
    spool: Spool,
    /// The offset, the length and the checksum of each.
    places: BTreeMap<BlobRef, (u64, u32, u32)>,
}

impl Blobs for SpooledBlobs {
    fn cached(&self, _: BlobRef) -> Option<Bytes> {
        None
    }

    fn get(&self, blob: BlobRef) -> BlobResult<Bytes> {
        let &(offset, length, checksum) = self.places.get(&blob).ok_or(MissingBlob(blob))?;
        match self.spool.read(offset, length as usize) {
            Ok(bytes) if crc32c::crc32c(&bytes) == checksum => Ok(bytes.into()),
            _ => Err(MissingBlob(blob)),
        }
    }
}
