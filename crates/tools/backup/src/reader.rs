//! Reads one file of a backup. No data is returned before its checksum has been verified.

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::{Context, ensure};
use bytes::{Buf, Bytes};
use rivermark_cluster::Topology;
use rivermark_types::UnixMillis;

use crate::bucket::{Object, RangedReader, is_url};
use crate::catalog::Catalog;
use crate::frame::{
    END_BYTES, FileError, HEADER_BYTES, Header, Kind, PREAMBLE_BYTES, decompress, read_preamble,
};
use crate::listing::{Summary, decode_listing, decoded};

pub(crate) struct BackupFile {
    pub name: String,
    pub summary: Summary,
    pub topology: Topology,
    frames: Frames,
    summary_offset: u64,
    listings_offset: u64,
}

#[derive(Debug, thiserror::Error)]
#[error("{name} {defect}")]
pub(crate) struct BadFile {
    name: String,
    defect: FileError,
}

impl BadFile {
    /// Whether no release and no later attempt could restore the file.
    pub fn is_useless(&self) -> bool {
        !matches!(self.defect, FileError::UnsupportedVersion(_) | FileError::Unreadable { .. })
    }
}

impl BackupFile {
    /// Reads only the two ends of the file. `-` is standard input, and `s3://…` an object in a bucket. `files` is how many are
    /// read together, and so share the memory for buffers.
    pub fn open(path: &Path, files: usize) -> anyhow::Result<Self> {
        if is_url(path) {
            let name = path.display().to_string();
            let reader = Object::at(path, false).and_then(|object| Ok(RangedReader::open(object, files)?));
            let reader = reader.with_context(|| format!("cannot read {name}"))?;
            return Self::read_ends(name, reader.length(), Input::Bucket(Box::new(reader)));
        }
        let (name, file) = if path == Path::new("-") {
            ensure!(
                !io::stdin().is_terminal(),
                "standard input is a terminal: pipe a backup into it, or specify a file"
            );
            ("standard input".to_owned(), io::stdin().as_fd().try_clone_to_owned().map(File::from))
        } else {
            (path.display().to_string(), File::open(path))
        };
        let file =
            file.map_err(Into::into).and_then(seekable).with_context(|| format!("cannot read {name}"))?;
        Self::of(name, file)
    }

    pub fn of(name: String, file: File) -> anyhow::Result<Self> {
        Self::read_ends(name, file.metadata()?.len(), Input::Local(file))
    }

    fn read_ends(name: String, length: u64, input: Input) -> anyhow::Result<Self> {
        let read = || -> Result<Self, FileError> {
            let mut frames = Frames { input, length, id: 0 };
            frames.id = read_preamble(&frames.bytes(0, length.min(PREAMBLE_BYTES as u64) as usize)?)?;
            let summary_offset = frames.summary_offset()?.ok_or_else(|| frames.first_error())?;
            let (summary, listings_offset) = frames.unpack(summary_offset, Kind::Summary)?;
            let summary: Summary = decoded(&summary).map_err(|error| FileError::at(summary_offset, error))?;
            let topology =
                Topology::decode(&summary.topology).map_err(|error| FileError::at(summary_offset, error))?;
            Ok(Self { name: name.clone(), summary, topology, frames, summary_offset, listings_offset })
        };
        read().map_err(|defect| BadFile { name: name.clone(), defect }.into())
    }

    pub fn id(&self) -> u64 {
        self.frames.id
    }

    pub fn bytes(&self) -> u64 {
        self.frames.length
    }

    /// The ids and moments of the backups that this one builds on, followed by its own.
    pub fn lineage(&self) -> Vec<(u64, UnixMillis)> {
        [&self.summary.earlier[..], &[(self.id(), self.summary.moment)]].concat()
    }

    pub fn catalog(&self) -> anyhow::Result<Catalog> {
        let mut catalog = Catalog::default();
        let mut offset = self.listings_offset;
        let mut previous = None;
        while offset < self.frames.length - END_BYTES as u64 {
            let (listing, next) =
                self.frames.unpack(offset, Kind::Listing).map_err(|error| self.file_error(error))?;
            for listed in decode_listing(listing) {
                let listed = listed.map_err(|error| self.file_error(FileError::at(offset, error)))?;
                if previous.as_ref().is_some_and(|previous| *previous > listed.key) {
                    return Err(self.file_error(FileError::at(offset, "the keys are out of order")));
                }
                catalog.add(0, &listed)?;
                previous = Some(listed.key);
            }
            offset = next;
        }
        Ok(catalog)
    }

    /// Returns the decompressed piece at an offset.
    pub fn piece(&self, offset: u64) -> anyhow::Result<Bytes> {
        Ok(self.frames.unpack(offset, Kind::Piece).map_err(|error| self.file_error(error))?.0)
    }

    /// Verifies the checksum of every frame, including those that no stream refers to.
    pub fn check_frames(&self, advance: impl Fn(u64)) -> anyhow::Result<()> {
        self.frames.scan(advance).map_err(|error| self.file_error(error))
    }

    /// Reports a catalog that contradicts the pieces.
    pub fn catalog_error(&self, what: impl ToString) -> anyhow::Error {
        self.file_error(FileError::at(self.summary_offset, what))
    }

    fn file_error(&self, defect: FileError) -> anyhow::Error {
        BadFile { name: self.name.clone(), defect }.into()
    }
}

/// Copies a pipe to an anonymous file, because a backup is verified to its end before any of it is used.
fn seekable(mut file: File) -> anyhow::Result<File> {
    if file.metadata()?.is_file() {
        return Ok(file);
    }
    let mut preamble = Vec::new();
    (&mut file).take(PREAMBLE_BYTES as u64).read_to_end(&mut preamble)?;
    // If this is not a backup, its first bytes are enough to report the error.
    let rest = file.take(if read_preamble(&preamble).is_ok() { u64::MAX } else { 0 });
    let copied = tempfile::tempfile()
        .and_then(|mut copy| io::copy(&mut Read::chain(&preamble[..], rest), &mut copy).map(|_| copy));
    copied.with_context(|| {
        format!(
            "cannot write a temporary copy in {} (set TMPDIR to use another directory)",
            std::env::temp_dir().display()
        )
    })
}

enum Input {
    Local(File),
    Bucket(Box<RangedReader>),
}

struct Frames {
    input: Input,
    length: u64,
    id: u64,
}

impl Frames {
    fn bytes(&self, offset: u64, count: usize) -> Result<Vec<u8>, FileError> {
        if offset.saturating_add(count as u64) > self.length {
            return Err(FileError::Truncated(self.length));
        }
        let mut bytes = vec![0; count];
        let read = match &self.input {
            Input::Local(file) => file.read_exact_at(&mut bytes, offset),
            Input::Bucket(object) => object.read_exact_at(&mut bytes, offset),
        };
        read.map_err(|error| FileError::Unreadable { offset, error })?;
        Ok(bytes)
    }

    /// Returns the kind and the contents of a frame, and the offset of the next one.
    fn frame(&self, offset: u64) -> Result<(Kind, Vec<u8>, u64), FileError> {
        let header = Header::decode(self.id, offset, &self.bytes(offset, HEADER_BYTES)?)?;
        let contents = self.bytes(offset + HEADER_BYTES as u64, header.length)?;
        if crc32c::crc32c(&contents) != header.checksum {
            return Err(FileError::at(
                offset,
                format!("a frame of {} bytes does not match its checksum", header.length),
            ));
        }
        Ok((header.kind, contents, offset + (HEADER_BYTES + header.length) as u64))
    }

    fn unpack(&self, offset: u64, expected: Kind) -> Result<(Bytes, u64), FileError> {
        let (kind, contents, next) = self.frame(offset)?;
        if kind != expected {
            return Err(FileError::at(offset, "unexpected frame kind"));
        }
        Ok((decompress(&contents).map_err(|error| FileError::at(offset, error))?, next))
    }

    /// `None` if the file does not end as it should.
    fn summary_offset(&self) -> Result<Option<u64>, FileError> {
        match self.length.checked_sub(END_BYTES as u64).map(|offset| self.frame(offset)) {
            Some(Ok((Kind::End, contents, _))) => Ok((&contents[..]).try_get_u64_le().ok()),
            // A failed request says nothing about the file.
            Some(Err(error @ FileError::Unreadable { .. })) => Err(error),
            _ => Ok(None),
        }
    }

    /// Explains why the file does not end as it should.
    fn first_error(&self) -> FileError {
        self.scan(|_| {})
            .err()
            .unwrap_or_else(|| FileError::at(self.length, "the last frame has the wrong size"))
    }

    fn scan(&self, advance: impl Fn(u64)) -> Result<(), FileError> {
        let mut offset = PREAMBLE_BYTES as u64;
        loop {
            let (kind, _, next) = self.frame(offset)?;
            advance(next - offset);
            match kind {
                Kind::End if next == self.length => return Ok(()),
                Kind::End => return Err(FileError::at(next, "unexpected data after the end of the backup")),
                _ => offset = next,
            }
        }
    }
}
