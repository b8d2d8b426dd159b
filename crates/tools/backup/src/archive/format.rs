//! The names and the contents of an archive's files. Every later release must read them: see "Archives" in docs/contributing/formats.md.

use std::fmt;

use bytes::{Buf, Bytes};
use crc32c::crc32c;
use rivermark_commands::codec::{Reader, WireValue, wire_enum, wire_struct};
use rivermark_commands::command::Fragment;
use rivermark_types::{KeyPosition, Slot, UnixMillis};

use super::losses::{Databases, Loss, flushed_between};
use crate::frame::decompress;
use crate::listing::{decoded, encoded};

const MAGIC: &[u8] = b"RVMKARCH";
const VERSION: u32 = 1;
/// The magic number, the version, and the length of the header.
const PREAMBLE_BYTES: usize = MAGIC.len() + 8;
const CHECKSUM_BYTES: usize = 4;

/// The place of a point in an archive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Sequence {
    /// From 1.
    pub chain: u32,
    /// 0 for the base.
    pub number: u32,
}

impl Sequence {
    pub fn base_of(chain: u32) -> Self {
        Self { chain, number: 0 }
    }

    pub fn next(self) -> Self {
        Self { number: self.number + 1, ..self }
    }

    pub fn is_base(self) -> bool {
        self.number == 0
    }

    /// The file whose creation makes the point exist.
    pub fn file(self) -> Name {
        Name { sequence: self, part: None }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name {
    pub sequence: Sequence,
    pub part: Option<u64>,
}

impl Name {
    /// Parses the name of a file. `None` for a file that does not belong to an archive.
    pub fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split_once('.')?.0.split('-');
        let sequence = Sequence { chain: fields.next()?.parse().ok()?, number: fields.next()?.parse().ok()? };
        let part = fields.next().map(|id| u64::from_str_radix(id, 16)).transpose().ok()?;
        let name = Self { sequence, part };
        (sequence.chain.max(sequence.number) < 100_000_000 && name.to_string() == text).then_some(name)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:08}-{:08}", self.sequence.chain, self.sequence.number)?;
        match self.part {
            Some(id) => write!(out, "-{id:016x}.part"),
            None if self.sequence.is_base() => out.write_str(".base"),
            None => out.write_str(".delta"),
        }
    }
}

/// What the file of a point begins with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Header {
    pub sequence: Sequence,
    pub cluster_id: Bytes,
    /// A release that does not know this version may not know all edits.
    pub cluster_version: u32,
    /// The epoch of the last topology in the chain.
    pub epoch: u64,
    /// The id that the cluster has given the point.
    pub point: u64,
    pub time: UnixMillis,
    pub interval_ms: u64,
    /// The point that was stored before this one, which is in another chain if this is a base.
    pub previous: Option<Previous>,
    pub losses: Vec<Loss>,
    /// The edits of these slots start from the full copy, and not from the previous point.
    pub compared: Vec<(Slot, Slot)>,
    pub has_edits: bool,
    /// Only in a base.
    pub full_copy: Option<FullCopy>,
    pub parts: Vec<Part>,
    /// The records that follow those of the parts. They are behind the header.
    pub body: Part,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Previous {
    pub sequence: Sequence,
    pub point: u64,
    /// The time of the last point that equalled it, and was therefore not stored.
    pub unchanged_until: UnixMillis,
}

/// All keys. Different ranges of keys may be from different instants, so only the edits of a point make it consistent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FullCopy {
    /// Under this id, the cluster keeps the chain's last point.
    pub reader: u64,
    pub parts: Vec<Part>,
    /// Parts with the summaries of the keys, in their order, each with the last position that it covers.
    pub listings: Vec<(KeyPosition, Part)>,
}

/// Compressed records or summaries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Part {
    /// Random, so that an attempt never meets the files of one that has failed.
    pub id: u64,
    pub bytes: u64,
    pub checksum: u32,
}

pub(super) enum Record {
    Edits(Fragment),
    /// Edits for the writes that were in transit between shards. They count only for the point that is restored.
    Completion(Fragment),
    Topology(Bytes),
}

wire_struct! {
    Sequence { chain, number }
    Header {
        sequence, cluster_id, cluster_version, epoch, point, time, interval_ms, previous, losses, compared, has_edits, full_copy, parts, body
    }
    Previous { sequence, point, unchanged_until }
    FullCopy { reader, parts, listings }
    Part { id, bytes, checksum }
}
wire_enum! { Record { 0 => Edits(fragment), 1 => Completion(fragment), 2 => Topology(encoded) } }

/// What is wrong with a file. Each text continues a sentence that begins with the file's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Defect {
    #[error("is missing")]
    Missing,
    #[error("is truncated")]
    Truncated,
    #[error("is damaged")]
    Damaged,
    #[error("does not continue the files before it")]
    Foreign,
    #[error("was written by a later release, which is needed to use it")]
    TooNew,
    #[error("is in cold storage, from which it must be retrieved first")]
    Cold,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name} {defect}")]
pub(super) struct BadFile {
    pub name: Name,
    pub defect: Defect,
}

impl Header {
    /// The contents of the point's file.
    pub fn encode_with(&self, body: &[u8]) -> Bytes {
        let header = encoded(self);
        let mut bytes =
            [MAGIC, &VERSION.to_le_bytes(), &(header.len() as u32).to_le_bytes(), &header].concat();
        bytes.extend(crc32c(&bytes).to_le_bytes());
        bytes.extend(body);
        bytes.into()
    }

    /// Returns where the body begins, according to the first bytes of a file.
    pub fn length_in(start: &[u8]) -> Result<usize, Defect> {
        let mut length = start.get(PREAMBLE_BYTES - 4..PREAMBLE_BYTES).ok_or(Defect::Truncated)?;
        if !start.starts_with(MAGIC) {
            return Err(Defect::Damaged);
        }
        Ok(PREAMBLE_BYTES + length.get_u32_le() as usize + CHECKSUM_BYTES)
    }

    /// Decodes the header of a file, and also returns the bytes behind it.
    pub fn decode_from(file: &Bytes) -> Result<(Self, Bytes), Defect> {
        let length = Self::length_in(file)?;
        let (checked, mut checksum) =
            file.get(..length).ok_or(Defect::Truncated)?.split_at(length - CHECKSUM_BYTES);
        if crc32c(checked) != checksum.get_u32_le() {
            return Err(Defect::Damaged);
        }
        if (&checked[MAGIC.len()..]).get_u32_le() > VERSION {
            return Err(Defect::TooNew);
        }
        // Copied, so that the header does not keep the body in memory.
        let header =
            decoded(&Bytes::copy_from_slice(&checked[PREAMBLE_BYTES..])).map_err(|_| Defect::Damaged)?;
        Ok((header, file.slice(length..)))
    }

    /// The files that the point has besides its own.
    pub fn all_parts(&self) -> impl Iterator<Item = Part> {
        let of_full_copy = self
            .full_copy
            .iter()
            .flat_map(|it| it.parts.iter().chain(it.listings.iter().map(|(_, part)| part)));
        of_full_copy.chain(&self.parts).copied()
    }

    /// The point's own file comes with its body.
    pub fn files(&self) -> impl Iterator<Item = (Name, Part)> {
        self.all_parts()
            .map(|part| (part.name_in(self.sequence), part))
            .chain([(self.sequence.file(), self.body)])
    }

    /// The size of the point's own file.
    pub fn file_bytes(&self) -> u64 {
        self.encode_with(&[]).len() as u64 + self.body.bytes
    }

    /// The size of the point's data, without the header.
    pub fn bytes(&self) -> u64 {
        self.all_parts().map(|part| part.bytes).sum::<u64>() + self.body.bytes
    }

    /// The databases that a shard has flushed or recovered between the two points.
    pub fn flushed_since(&self, earlier: &Self) -> Databases {
        flushed_between(&earlier.losses, &self.losses)
    }

    pub fn follows(&self, earlier: &Self) -> bool {
        self.previous.is_some_and(|it| (it.sequence, it.point) == (earlier.sequence, earlier.point))
    }
}

impl Part {
    pub fn of(id: u64, compressed: &[u8]) -> Self {
        Self { id, bytes: compressed.len() as u64, checksum: crc32c(compressed) }
    }

    pub fn name_in(self, sequence: Sequence) -> Name {
        Name { sequence, part: Some(self.id) }
    }

    pub fn check_size(self, bytes: u64) -> Result<(), Defect> {
        match bytes.cmp(&self.bytes) {
            std::cmp::Ordering::Less => Err(Defect::Truncated),
            std::cmp::Ordering::Equal => Ok(()),
            std::cmp::Ordering::Greater => Err(Defect::Damaged),
        }
    }

    pub fn check(self, compressed: &[u8]) -> Result<(), Defect> {
        self.check_size(compressed.len() as u64)?;
        if crc32c(compressed) == self.checksum { Ok(()) } else { Err(Defect::Damaged) }
    }

    pub fn unpack<T: WireValue>(self, compressed: &[u8]) -> Result<Vec<T>, Defect> {
        self.check(compressed)?;
        decompress(compressed).ok().and_then(|bytes| decode_all(&bytes)).ok_or(Defect::Damaged)
    }
}

/// Decodes values that follow each other up to the end.
pub(super) fn decode_all<T: WireValue>(bytes: &Bytes) -> Option<Vec<T>> {
    let mut reader = Reader::new(bytes);
    let mut values = Vec::new();
    while !reader.is_empty() {
        values.push(T::decode(&mut reader).ok()?);
    }
    Some(values)
}
