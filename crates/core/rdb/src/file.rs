//! An RDB file: a header, the keys with opcodes between them, and a checksum.
//!
//! A file may be larger than memory. So [`scan`] only verifies the entries of a stream, and notes where they are.

use std::io::{self, BufRead};

use rivermark_types::{EntryId, UnixMillis};

use crate::error::Error;
use crate::file_reader::{FileReader, STRING_BYTES_MAX};
use crate::footer::{Form, VALKEY_VERSION_MIN, form};
use crate::node::LiveEntry;
use crate::reader::{ENDS_EARLY, Reader, SliceReader};
use crate::skip::{Part, Templates, layout, skip};
use crate::stream::{Stream, read_after_nodes, read_node};

/// Earlier files end without a checksum.
const CHECKSUM_VERSION_MIN: u16 = 5;

/// Why a file is refused. Each text continues a sentence that begins with the file's name.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// It has another header.
    #[error("is not an RDB file: it begins with neither REDIS nor VALKEY")]
    Foreign,
    /// Reading failed.
    #[error("cannot be read: {0}")]
    Unreadable(io::Error),
    /// It ends before its checksum.
    #[error("is truncated or damaged: it ends in the middle of the data")]
    Truncated,
    /// It contradicts the format.
    #[error("is damaged before byte {offset}: {what} is invalid")]
    Damaged {
        /// How far it was read.
        offset: u64,
        /// What was found there.
        what: &'static str,
    },
    /// It has a record whose length is unknown, so nothing behind it can be read.
    #[error("has a record of type {kind} at byte {offset}, which this release does not know")]
    UnknownType {
        /// Where the record begins.
        offset: u64,
        /// Its first byte.
        kind: u8,
    },
    /// Valkey saved it while it held only some keys of a slot.
    #[error("was saved during a slot migration, and holds only a part of those slots")]
    SlotImport,
    /// Later writes follow as commands, in the same file or in another one.
    #[error("is the beginning of an append-only file, and lacks the writes that followed")]
    AppendOnly,
}

/// What a file says about itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileInfo {
    /// When it was saved.
    pub saved: Option<UnixMillis>,
    /// Whether a node of a cluster saved it. Redis before 7.4 does not say.
    pub is_of_cluster: bool,
}

/// A key of a file.
#[derive(Debug)]
pub struct Record {
    /// The number of its database.
    pub database: u64,
    /// Its name.
    pub key: Vec<u8>,
    /// When it expires.
    pub deadline: Option<UnixMillis>,
    /// What it holds.
    pub value: Value,
}

/// What a key of a file holds.
#[derive(Debug)]
pub enum Value {
    /// Nodes without a live entry are left out.
    Stream(Stream<'static, NodeLocation>),
    /// The name of the type.
    Other(&'static str),
}

/// Where a node is in its file, and what it holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeLocation {
    /// Of its first byte.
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
        if is_same { Ok(entries) } else { Err(Error::Malformed("a node")) }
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
        templates: Templates::new(),
        database: 0,
        deadline: None,
    };
    scanner.run(&mut visit).map_err(|error| match (scanner.reader.failure.take(), error) {
        (Some(failure), _) => FileError::Unreadable(failure),
        (None, Stop::Refused(error)) => error,
        (None, Stop::Malformed(ENDS_EARLY)) => FileError::Truncated,
        (None, Stop::Malformed(error)) => {
            let what = if let Error::Malformed(what) = error { what } else { "the length of a string" };
            FileError::Damaged { offset: scanner.reader.offset(), what }
        }
    })?;
    Ok(scanner.info)
}

enum Stop {
    Refused(FileError),
    Malformed(Error),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Malformed(error)
    }
}

struct Scanner<R> {
    reader: FileReader<R>,
    version: u16,
    info: FileInfo,
    templates: Templates,
    database: u64,
    /// Of the next key.
    deadline: Option<UnixMillis>,
}

impl<R: BufRead> Scanner<R> {
    fn run(&mut self, visit: &mut impl FnMut(Record)) -> Result<(), Stop> {
        use Part::{Bytes, Each, Length, ModuleData, String};
        self.version = self.reader.array().ok().and_then(version).ok_or(Stop::Refused(FileError::Foreign))?;
        let is_valkey = self.version >= VALKEY_VERSION_MIN;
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
                // Sizes of tables, eviction statistics, data of modules, and functions.
                [251] => self.skip(&[Length, Length])?,
                [249] => self.skip(&[Bytes(1)])?,
                [248] => self.skip(&[Length])?,
                [247] => self.skip(&[Length, ModuleData])?,
                [245] => self.skip(&[String])?,
                [244] => {
                    self.info.is_of_cluster = true;
                    self.skip(&[Length, Length, Length])?;
                }
                [243] if is_valkey => return Err(Stop::Refused(FileError::SlotImport)),
                [243] => self.skip(&[Each(&[Bytes(4), ModuleData])])?,
                [242] if !is_valkey => {
                    let (id, fields) = (self.reader.length()?, self.reader.length()?);
                    (0..fields).try_for_each(|_| self.reader.skip_string())?;
                    self.templates.insert(id, fields);
                }
                [kind] => visit(self.record(kind)?),
            }
        }
    }

    fn skip(&mut self, parts: &[Part]) -> Result<(), Error> {
        skip(&mut self.reader, parts, &self.templates)
    }

    fn auxiliary_field(&mut self) -> Result<(), Stop> {
        let (name, value) = (self.reader.string()?, self.reader.string()?);
        match &name[..] {
            b"ctime" => {
                let seconds = str::from_utf8(&value).ok().and_then(|text| text.parse::<u64>().ok());
                self.info.saved = seconds.map(|seconds| UnixMillis::new(seconds.saturating_mul(1000)));
            }
            b"slot-info" => self.info.is_of_cluster = true,
            b"aof-base" | b"aof-preamble" if *value == *b"1" => {
                return Err(Stop::Refused(FileError::AppendOnly));
            }
            _ => {}
        }
        Ok(())
    }

    fn record(&mut self, kind: u8) -> Result<Record, Stop> {
        let offset = self.reader.offset() - 1;
        let (key, value) = match (layout(kind, self.version >= VALKEY_VERSION_MIN), form(kind, self.version))
        {
            (Some((name, parts)), _) => {
                (self.reader.string()?, self.skip(parts).map(|()| Value::Other(name))?)
            }
            (None, Ok(form)) => (self.reader.string()?, Value::Stream(self.stream(form)?)),
            (None, Err(_)) => return Err(Stop::Refused(FileError::UnknownType { offset, kind })),
        };
        Ok(Record { database: self.database, key: key.into_owned(), deadline: self.deadline.take(), value })
    }

    fn stream(&mut self, form: Form) -> Result<Stream<'static, NodeLocation>, Error> {
        let (mut nodes, mut last) = (Vec::new(), EntryId::MIN);
        for _ in 0..self.reader.count(2)? {
            let offset = self.reader.offset();
            let node = read_node(&mut self.reader)?;
            let (mut first, mut live) = (None, 0);
            for entry in node.entries()? {
                let entry = entry?;
                if entry.is_deleted {
                    continue;
                }
                if entry.id <= last {
                    return Err(Error::Malformed("the order of a stream's entries"));
                }
                (first, last, live) = (first.or(Some(entry.id)), entry.id, live + 1);
            }
            let bytes = u32::try_from(self.reader.offset() - offset).map_err(|_| Error::TooLarge)?;
            nodes.extend(first.map(|first| NodeLocation { offset, bytes, live, first, last }));
        }
        let first_id = nodes.first().map_or(EntryId::MIN, |node| node.first);
        read_after_nodes(&mut self.reader, form, nodes, first_id)
    }

    fn end(&mut self) -> Result<(), Stop> {
        if self.version >= CHECKSUM_VERSION_MIN {
            let computed = self.reader.checksum();
            // With `rdbchecksum no`, it is 0.
            if ![0, computed].contains(&u64::from_le_bytes(self.reader.array()?)) {
                return Err(Error::Malformed("its checksum").into());
            }
        }
        // Redis ignores what follows, such as the marker of a diskless transfer. Commands would be lost, though.
        match self.reader.array() {
            Ok([b'*']) => Err(Stop::Refused(FileError::AppendOnly)),
            _ => Ok(()),
        }
    }
}

fn version(header: [u8; 9]) -> Option<u16> {
    let digits = header.strip_prefix(b"REDIS").or_else(|| header.strip_prefix(b"VALKEY"))?;
    str::from_utf8(digits).ok()?.parse().ok()
}
