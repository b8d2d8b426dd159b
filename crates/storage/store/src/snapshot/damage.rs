//! Damaged snapshot files with valid checksums: each is either rejected or decoded to content that encodes to
//! the same bytes.

use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Buf;
use proptest::collection::vec;
use proptest::prelude::*;
use rivermark_fs::File;
use rivermark_fuzz::decoder;
use rivermark_types::{LogIndex, ShardId};

use super::format::*;
use super::reader::Snapshot;

const CORPUS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/corpus/");
const FILE: FileIdentity =
    FileIdentity { shard: ShardId::new(3), rank: Rank { covered: LogIndex::new(9), sequence: 1 } };

/// A file that can only be read.
#[derive(Debug)]
struct ReadOnly(Vec<u8>);

impl File for ReadOnly {
    fn write_all_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn write_all_vectored_at(&self, _: &mut [io::IoSlice<'_>], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        let start = usize::try_from(offset).unwrap_or(usize::MAX);
        let found = self.0.get(start..).and_then(|rest| rest.get(..bytes.len()));
        bytes.copy_from_slice(found.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.0.len() as u64)
    }

    fn set_length(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }
}

/// Encodes a file just as the writer does.
fn encode(meta: &[u8], chunks: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut bytes = FILE.encode_header(meta);
    let mut footer = Footer { chunk_count: 0, content_bytes: 0, chunks_crc: 0 };
    for chunk in chunks.iter().map(AsRef::as_ref) {
        let crc = FILE.chunk_crc(footer.chunk_count, chunk);
        bytes.extend_from_slice(&encode_chunk_prefix(chunk.len(), crc));
        bytes.extend_from_slice(chunk);
        footer.chunk_count += 1;
        footer.content_bytes += chunk.len() as u64;
        footer.chunks_crc = fold_crc(footer.chunks_crc, crc);
    }
    bytes.extend_from_slice(&footer.encode(FILE));
    bytes
}

/// Corrects every checksum that can be located by following the lengths before it.
fn seal(bytes: &mut [u8]) {
    let Some(footer_offset) = bytes.len().checked_sub(FOOTER_LENGTH) else { return };
    let (content, footer) = bytes.split_at_mut(footer_offset);
    let Some(fixed) = content.get(..HEADER_FIXED_LENGTH) else { return };
    let Ok(header_length) = header_length(Path::new("damaged"), fixed) else { return };
    let Some((header, mut chunks)) = content.split_at_mut_checked(header_length) else { return };
    let (body, crc) = header.split_at_mut(header_length - 4);
    crc.copy_from_slice(&crc32c::crc32c_append(FILE.seed(), body).to_le_bytes());
    let mut number = 0;
    let mut chunks_crc = 0;
    while let Some((prefix, rest)) = chunks.split_at_mut_checked(CHUNK_PREFIX_LENGTH) {
        let length = (&prefix[..4]).get_u32_le() as usize;
        let Some((chunk, next)) = rest.split_at_mut_checked(length) else { break };
        let crc = FILE.chunk_crc(number, chunk);
        prefix[4..].copy_from_slice(&crc.to_le_bytes());
        chunks_crc = fold_crc(chunks_crc, crc);
        number += 1;
        chunks = next;
    }
    let (body, crc) = footer.split_at_mut(FOOTER_LENGTH - 4);
    body[24..].copy_from_slice(&chunks_crc.to_le_bytes());
    crc.copy_from_slice(&crc32c::crc32c_append(FILE.seed(), body).to_le_bytes());
}

#[test]
fn damaged_files_are_rejected_or_round_trip() {
    let chunks = || vec(vec(any::<u8>(), 0..20), 0..4);
    let valid = (vec(any::<u8>(), 0..10), chunks()).prop_map(|(meta, chunks)| encode(&meta, &chunks));
    decoder(&format!("{CORPUS}snapshot"), valid, |bytes| {
        let mut sealed = bytes.to_vec();
        seal(&mut sealed);
        let file = Arc::new(ReadOnly(sealed.clone()));
        let Ok(snapshot) = Snapshot::from_file(file, Path::new("damaged"), FILE) else { return };
        let Ok(chunks) = snapshot.chunks().collect::<Result<Vec<_>, _>>() else { return };
        assert_eq!(encode(snapshot.meta(), &chunks), sealed);
    });
}
