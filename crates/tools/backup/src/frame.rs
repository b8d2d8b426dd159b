//! The framing of a backup file: a preamble, then frames with checksums. See "Backups" in docs/contributing/formats.md.

use std::io;

use bytes::{Buf, Bytes};
use crc32c::{crc32c, crc32c_append};
use rivermark_types::limits::PEER_MESSAGE_BYTES_MAX;

const MAGIC: [u8; 8] = *b"RVMKBACK";
/// The latest format. It adds values, and a backup without any has format 1, which earlier releases read.
const VERSION: u32 = 2;
pub(crate) const PREAMBLE_BYTES: usize = 24;
pub(crate) const HEADER_BYTES: usize = 13;
/// The last frame, whose contents are the offset of the summary.
pub(crate) const END_BYTES: usize = HEADER_BYTES + 8;
/// The maximum size of a frame's contents, compressed or not.
const CONTENT_BYTES_MAX: usize = PEER_MESSAGE_BYTES_MAX;
/// Nodes compress while they serve clients, so speed matters more than size.
const COMPRESSION_LEVEL: i32 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Piece = 1,
    Summary = 2,
    Listing = 3,
    End = 4,
}

/// Why a file cannot be used. Each text continues a sentence that begins with the file's name.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FileError {
    #[error("is not a Rivermark backup: it does not begin with RVMKBACK")]
    NotABackup,
    #[error(
        "is an RDB file of Redis or Valkey, not a Rivermark backup: copy its streams with `rivermark import FILE`"
    )]
    Rdb,
    #[error("has format version {0}, and this release reads up to version {VERSION}: use a later release")]
    UnsupportedVersion(u32),
    #[error("is truncated after {0} bytes: the backup, or a copy of it, did not finish")]
    Truncated(u64),
    #[error("is damaged at byte {offset}: {what}. Use another copy or another backup")]
    Damaged { offset: u64, what: String },
    #[error("cannot be read at byte {offset}: {error}")]
    Unreadable { offset: u64, error: io::Error },
}

impl FileError {
    pub fn at(offset: u64, what: impl ToString) -> Self {
        Self::Damaged { offset, what: what.to_string() }
    }
}

pub(crate) fn preamble(id: u64, has_values: bool) -> Vec<u8> {
    let version = if has_values { VERSION } else { 1 };
    let mut bytes = [&MAGIC[..], &version.to_le_bytes(), &id.to_le_bytes()].concat();
    bytes.extend(crc32c(&bytes).to_le_bytes());
    bytes
}

/// Returns the backup's id. `bytes` is shorter than a preamble only if the file is.
pub(crate) fn read_preamble(bytes: &[u8]) -> Result<u64, FileError> {
    if bytes.starts_with(b"REDIS") || bytes.starts_with(b"VALKEY") {
        return Err(FileError::Rdb);
    }
    if !MAGIC.starts_with(&bytes[..bytes.len().min(MAGIC.len())]) {
        return Err(FileError::NotABackup);
    }
    let mut fields =
        bytes.get(MAGIC.len()..PREAMBLE_BYTES).ok_or(FileError::Truncated(bytes.len() as u64))?;
    let version = fields.get_u32_le();
    let id = fields.get_u64_le();
    if fields.get_u32_le() != crc32c(&bytes[..PREAMBLE_BYTES - 4]) {
        return Err(FileError::at(0, "the preamble does not match its checksum"));
    }
    if version > VERSION { Err(FileError::UnsupportedVersion(version)) } else { Ok(id) }
}

pub(crate) struct Header {
    pub kind: Kind,
    pub length: usize,
    pub checksum: u32,
}

impl Header {
    pub fn encode(id: u64, offset: u64, kind: Kind, contents: &[u8]) -> Vec<u8> {
        let mut bytes = vec![kind as u8];
        bytes.extend((contents.len() as u32).to_le_bytes());
        bytes.extend(crc32c(contents).to_le_bytes());
        bytes.extend(header_checksum(id, offset, &bytes).to_le_bytes());
        bytes
    }

    pub fn decode(id: u64, offset: u64, bytes: &[u8]) -> Result<Self, FileError> {
        let mut fields = bytes;
        let kind = fields.get_u8();
        let length = fields.get_u32_le() as usize;
        let checksum = fields.get_u32_le();
        if fields.get_u32_le() != header_checksum(id, offset, &bytes[..HEADER_BYTES - 4]) {
            return Err(FileError::at(offset, "the header of a frame does not match its checksum"));
        }
        match [Kind::Piece, Kind::Summary, Kind::Listing, Kind::End]
            .into_iter()
            .find(|known| *known as u8 == kind)
        {
            Some(kind) if length <= CONTENT_BYTES_MAX => Ok(Self { kind, length, checksum }),
            _ => Err(FileError::at(offset, "a frame has an invalid kind or length")),
        }
    }
}

/// Covers the id and the offset, so that a frame verifies neither in another file nor at another offset.
fn header_checksum(id: u64, offset: u64, fields: &[u8]) -> u32 {
    [&id.to_le_bytes()[..], &offset.to_le_bytes(), fields].into_iter().fold(0, crc32c_append)
}

pub(crate) struct Compressor(zstd::bulk::Compressor<'static>);

impl Compressor {
    pub fn new() -> io::Result<Self> {
        let mut compressor = zstd::bulk::Compressor::new(COMPRESSION_LEVEL)?;
        compressor.include_checksum(true)?;
        Ok(Self(compressor))
    }

    pub fn compress(&mut self, bytes: &[u8]) -> io::Result<Bytes> {
        self.0.compress(bytes).map(Bytes::from)
    }
}

pub(crate) fn decompress(bytes: &[u8]) -> io::Result<Bytes> {
    match zstd::zstd_safe::get_frame_content_size(bytes) {
        Ok(Some(size)) if size <= CONTENT_BYTES_MAX as u64 => {
            zstd::bulk::decompress(bytes, size as usize).map(Bytes::from)
        }
        _ => Err(io::Error::other("compressed contents have an invalid size")),
    }
}
