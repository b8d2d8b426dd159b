//! An RDB file: a header, the keys with opcodes between them, and a checksum.
//!
//! A file may be larger than memory. So [`scan`] only verifies values and the entries of streams, and records their locations.

use std::io::{self, BufRead};

use rivermark_types::{EntryId, UnixMillis};

use crate::error::Error;
use crate::file_reader::{FileReader, STRING_BYTES_MAX};
use crate::footer::{Encoding, VALKEY_VERSION_MIN, encoding};
use crate::node::LiveEntry;
use crate::reader::{Reader, SliceReader, UNEXPECTED_END};
use crate::skip::{Part, layout, skip};
use crate::stream::{Stream, read_after_nodes, read_node};
use crate::value::{Format, Kind, Member, Parts, Templates, read_names};

/// Earlier files end without a checksum.
const CHECKSUM_VERSION_MIN: u16 = 5;
/// The latest versions of the format that this release knows: those of Redis 8.12 and of Valkey 9.2.
const KNOWN_VERSION_MAX: u16 = 17;
const KNOWN_VALKEY_VERSION_MAX: u16 = 81;

/// Why a file is refused. Each text continues a sentence that begins with the file's name.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The header is not that of an RDB file.
    #[error("is not an RDB file: it begins with neither REDIS nor VALKEY")]
    NotRdb,
    /// Valkey 9.2 and later can compress a whole file, behind a header of seven bytes.
    #[error("is compressed with {codec}")]
    Compressed {
        /// The name of the codec, which is also that of its program.
        codec: &'static str,
    },
    /// Reading failed.
    #[error("cannot be read: {0}")]
    Unreadable(io::Error),
    /// The file ends before its checksum.
    #[error("is truncated or damaged: it ends in the middle of the data")]
    Truncated,
    /// The file violates the format.
    #[error("is damaged before byte {offset}: {what} is invalid")]
    Damaged {
        /// The number of bytes read so far.
        offset: u64,
        /// The invalid item.
        what: &'static str,
    },
    /// The file has a record whose length is unknown, so nothing after it can be read.
    #[error(
        "has a record of type {kind} at byte {offset}, which this release does not support{}",
        .newer_version.map(|it| format!(". Its RDB version {it} is newer than any that this release knows")).unwrap_or_default()
    )]
    UnknownType {
        /// As in [`FileInfo`].
        newer_version: Option<u16>,
        /// Where the record begins.
        offset: u64,
        /// The record's first byte.
        kind: u8,
    },
    /// Valkey saved it while it held only some keys of a slot.
    #[error("was saved during a slot migration, and has only some keys of the migrating slots")]
    SlotImport,
    /// Later writes follow as commands, in the same file or in another one.
    #[error("is the RDB base of an append-only file, and does not contain the writes that followed")]
    AppendOnly,
}

/// A file's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileInfo {
    /// When it was saved.
    pub saved: Option<UnixMillis>,
    /// Whether a cluster node saved it. Redis before 7.4 does not record that.
    pub is_from_cluster: bool,
    /// The version of its format, if that is newer than any that this release knows.
    pub newer_version: Option<u16>,
    /// The source of each library of functions.
    pub libraries: Vec<Vec<u8>>,
    templates: Templates,
}

/// A key of a file.
#[derive(Debug)]
pub struct Record {
    /// The number of its database.
    pub database: u64,
    pub key: Vec<u8>,
    /// When it expires.
    pub deadline: Option<UnixMillis>,
    pub value: Value,
}

/// The value of a key in a file.
#[derive(Debug)]
pub enum Value {
    /// Nodes without a live entry are left out.
    Stream(Stream<'static, NodeLocation>),
    /// A string, a list, a set, a sorted set or a hash.
    Plain(ValueLocation),
    /// The name of the type.
    Other(&'static str),
}

/// The position of a value in its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValueLocation {
    pub format: Format,
    /// The offset of its first byte.
    pub offset: u64,
    /// How many bytes it takes in the file.
    pub bytes: u64,
}

/// Reads the members of a value that [`scan`] has found, a few at a time.
pub struct ValueReader<'a, R> {
    reader: FileReader<R>,
    parts: Parts,
    templates: &'a Templates,
}

impl<'a, R: BufRead> ValueReader<'a, R> {
    /// `input` begins at the location.
    ///
    /// # Errors
    /// These are not the bytes that [`scan`] has read.
    pub fn new(input: R, location: &ValueLocation, info: &'a FileInfo) -> Result<Self, Error> {
        let mut reader = FileReader::new(input, location.bytes);
        let parts = Parts::begin(&mut reader, location.format, &info.templates)?;
        Ok(Self { reader, parts, templates: &info.templates })
    }

    /// Passes the next members to `visit`. Returns false at the end.
    ///
    /// # Errors
    /// As for [`Self::new`].
    pub fn read(&mut self, mut visit: impl FnMut(Member<'_>)) -> Result<bool, Error> {
        self.parts.read(&mut self.reader, self.templates, &mut |member| {
            visit(member);
            Ok(())
        })
    }
}

/// The position of a stream node in its file, and a summary of its entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeLocation {
    /// The offset of its first byte.
    pub offset: u64,
    /// How many bytes it takes in the file.
    pub bytes: u32,
    /// How many entries are not deleted.
    pub live: u32,
    /// The oldest of them.
    pub first: EntryId,
    /// The newest of them.
    pub last: EntryId,
}

impl NodeLocation {
    /// The live entries in the bytes at this location.
    ///
    /// # Errors
    /// These are not the bytes that [`scan`] has read.
    pub fn entries(&self, bytes: &[u8]) -> Result<Vec<LiveEntry>, Error> {
        let entries = read_node(&mut SliceReader::new(bytes, STRING_BYTES_MAX))?.live_entries()?;
        let is_same = entries.len() == self.live as usize && entries[0].0 == self.first;
        if is_same { Ok(entries) } else { Err(Error::Malformed("a stream node")) }
    }
}

/// Passes each key in a file of `length` bytes to `visit`. The checksum comes last, so no key may be trusted before this returns.
///
/// # Errors
/// Any [`FileError`].
pub fn scan(input: impl BufRead, length: u64, mut visit: impl FnMut(Record)) -> Result<FileInfo, FileError> {
    let mut scanner = Scanner {
        reader: FileReader::new(input, length),
        version: 0,
        info: FileInfo::default(),
        database: 0,
        deadline: None,
    };
    scanner.run(&mut visit).map_err(|error| match (scanner.reader.failure.take(), error) {
        (Some(failure), _) => FileError::Unreadable(failure),
        (None, ScanError::Refused(error)) => error,
        (None, ScanError::Malformed(UNEXPECTED_END)) => FileError::Truncated,
        (None, ScanError::Malformed(error)) => {
            let what = if let Error::Malformed(what) = error { what } else { "the length of a string" };
            FileError::Damaged { offset: scanner.reader.offset(), what }
        }
    })?;
    Ok(scanner.info)
}

enum ScanError {
    Refused(FileError),
    Malformed(Error),
}

impl From<Error> for ScanError {
    fn from(error: Error) -> Self {
        Self::Malformed(error)
    }
}

struct Scanner<R> {
    reader: FileReader<R>,
    version: u16,
    info: FileInfo,
    database: u64,
    /// The expiry time of the next key.
    deadline: Option<UnixMillis>,
}

impl<R: BufRead> Scanner<R> {
    fn run(&mut self, visit: &mut impl FnMut(Record)) -> Result<(), ScanError> {
        use Part::{Bytes, Each, Length, ModuleData};
        self.version = version(self.reader.array().unwrap_or_default()).map_err(ScanError::Refused)?;
        let is_valkey = self.version >= VALKEY_VERSION_MIN;
        let known_max = if is_valkey { KNOWN_VALKEY_VERSION_MAX } else { KNOWN_VERSION_MAX };
        self.info.newer_version = (self.version > known_max).then_some(self.version);
        loop {
            match self.reader.array()? {
                [255] => return self.end(),
                [254] => self.database = self.reader.length()?,
                [253] => {
                    let seconds = u32::from_le_bytes(self.reader.array()?);
                    self.deadline = Some(UnixMillis::new(u64::from(seconds) * 1000));
                }
                [252] => self.deadline = self.reader.time()?,
                [250] => self.auxiliary_field()?,
                // Sizes of tables, eviction statistics, and data of modules.
                [251] => self.skip(&[Length, Length])?,
                [249] => self.skip(&[Bytes(1)])?,
                [248] => self.skip(&[Length])?,
                [247] => self.skip(&[Length, ModuleData])?,
                [245] => self.info.libraries.push(self.reader.string()?.into_owned()),
                [244] => {
                    self.info.is_from_cluster = true;
                    self.skip(&[Length, Length, Length])?;
                }
                [243] if is_valkey => return Err(ScanError::Refused(FileError::SlotImport)),
                [243] => self.skip(&[Each(&[Bytes(4), ModuleData])])?,
                [242] if !is_valkey => {
                    let id = self.reader.length()?;
                    self.info.templates.insert(id, read_names(&mut self.reader)?);
                }
                // BLESS protects the next key from eviction, and Rivermark evicts nothing.
                [241] if !is_valkey => {}
                [kind] => visit(self.record(kind)?),
            }
        }
    }

    fn skip(&mut self, parts: &[Part]) -> Result<(), Error> {
        skip(&mut self.reader, parts)
    }

    fn auxiliary_field(&mut self) -> Result<(), ScanError> {
        let name = self.reader.string()?;
        let value = self.reader.string()?;
        match &name[..] {
            b"ctime" => {
                let seconds = str::from_utf8(&value).ok().and_then(|text| text.parse::<u64>().ok());
                self.info.saved = seconds.map(|seconds| UnixMillis::new(seconds.saturating_mul(1000)));
            }
            b"slot-info" => self.info.is_from_cluster = true,
            b"aof-base" | b"aof-preamble" if *value == *b"1" => {
                return Err(ScanError::Refused(FileError::AppendOnly));
            }
            _ => {}
        }
        Ok(())
    }

    fn record(&mut self, kind: u8) -> Result<Record, ScanError> {
        let offset = self.reader.offset() - 1;
        let (key, value) =
            match (layout(kind, self.version >= VALKEY_VERSION_MIN), encoding(kind, self.version)) {
                _ if let Some(format) = Format::of(kind, self.version) => {
                    (self.reader.string()?, Value::Plain(self.value(format)?))
                }
                (Some((name, parts)), _) => {
                    (self.reader.string()?, self.skip(parts).map(|()| Value::Other(name))?)
                }
                (None, Ok(encoding)) => (self.reader.string()?, Value::Stream(self.stream(encoding)?)),
                (None, Err(_)) => {
                    let newer_version = self.info.newer_version;
                    return Err(ScanError::Refused(FileError::UnknownType { newer_version, offset, kind }));
                }
            };
        Ok(Record { database: self.database, key: key.into_owned(), deadline: self.deadline.take(), value })
    }

    fn value(&mut self, format: Format) -> Result<ValueLocation, Error> {
        let offset = self.reader.offset();
        if format.kind == Kind::String {
            // It may have 512 MiB.
            self.reader.skip_string()?;
        } else {
            let mut visit = |_: Member<'_>| Ok(());
            let mut parts = Parts::begin(&mut self.reader, format, &self.info.templates)?;
            while parts.read(&mut self.reader, &self.info.templates, &mut visit)? {}
        }
        Ok(ValueLocation { format, offset, bytes: self.reader.offset() - offset })
    }

    fn stream(&mut self, encoding: Encoding) -> Result<Stream<'static, NodeLocation>, Error> {
        let mut nodes = Vec::new();
        let mut last = EntryId::MIN;
        for _ in 0..self.reader.count(2)? {
            let offset = self.reader.offset();
            let node = read_node(&mut self.reader)?;
            let mut first = None;
            let mut live = 0;
            for entry in node.entries()? {
                let entry = entry?;
                if entry.is_deleted {
                    continue;
                }
                if entry.id <= last {
                    return Err(Error::Malformed("the order of a stream's entries"));
                }
                first = first.or(Some(entry.id));
                last = entry.id;
                live += 1;
            }
            let bytes = u32::try_from(self.reader.offset() - offset).map_err(|_| Error::TooLarge)?;
            nodes.extend(first.map(|first| NodeLocation { offset, bytes, live, first, last }));
        }
        let first_id = nodes.first().map_or(EntryId::MIN, |node| node.first);
        read_after_nodes(&mut self.reader, encoding, nodes, first_id)
    }

    fn end(&mut self) -> Result<(), ScanError> {
        if self.version >= CHECKSUM_VERSION_MIN {
            let computed = self.reader.checksum();
            // With `rdbchecksum no`, it is 0.
            if ![0, computed].contains(&u64::from_le_bytes(self.reader.array()?)) {
                return Err(Error::Malformed("its checksum").into());
            }
        }
        // Redis ignores what follows, such as the marker of a diskless transfer. Commands would be lost, though.
        match self.reader.array() {
            Ok([b'*']) => Err(ScanError::Refused(FileError::AppendOnly)),
            _ => Ok(()),
        }
    }
}

fn version(header: [u8; 9]) -> Result<u16, FileError> {
    let digits = match &header {
        [b'V', b'C', b'S', 1, 1, ..] => return Err(FileError::Compressed { codec: "lz4" }),
        [b'V', b'C', b'S', 1, 2, ..] => return Err(FileError::Compressed { codec: "zstd" }),
        _ => header.strip_prefix(b"REDIS").or_else(|| header.strip_prefix(b"VALKEY")),
    };
    digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok()).ok_or(FileError::NotRdb)
}
