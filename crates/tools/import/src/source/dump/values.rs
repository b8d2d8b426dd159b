//! Reads the values of an RDB file in pages.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::unix::fs::FileExt;

use rivermark_rdb::{ValueLocation, ValueReader};

use super::{Dump, approx_time, has_expired};
use crate::fault::{Fault, Result};
use crate::model::{ApproxTime, Key};
use crate::values::contents::{Kind, Member, PAGE_MEMBERS_MAX};

const BUFFER_BYTES_MAX: u64 = 64 * 1024;

#[derive(Clone, Copy)]
pub(crate) struct StoredValue {
    pub location: ValueLocation,
    pub deadline: Option<ApproxTime>,
}

pub(crate) struct FilePages<'a> {
    dump: &'a Dump,
    kind: Kind,
    reader: ValueReader<'a, BufReader<FileFrom<'a>>>,
    position: usize,
}

/// Many values are read at once, so they cannot share the file's position.
struct FileFrom<'a> {
    file: &'a File,
    offset: u64,
}

impl Read for FileFrom<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(buffer, self.offset)?;
        self.offset += count as u64;
        Ok(count)
    }
}

impl StoredValue {
    pub fn kind(&self) -> Kind {
        match self.location.format.kind {
            rivermark_rdb::Kind::String => Kind::String,
            rivermark_rdb::Kind::List => Kind::List,
            rivermark_rdb::Kind::Set => Kind::Set,
            rivermark_rdb::Kind::SortedSet => Kind::SortedSet,
            rivermark_rdb::Kind::Hash => Kind::Hash,
        }
    }
}

impl Dump {
    /// `None` once it has expired.
    pub fn value(&self, key: &Key) -> Option<StoredValue> {
        self.values.get(key).copied().filter(|value| !has_expired(value.deadline))
    }

    pub fn value_pages(&self, key: &Key) -> Result<FilePages<'_>> {
        let value = self.values.get(key).ok_or_else(|| self.changed())?;
        let from = FileFrom { file: &self.file, offset: value.location.offset };
        let input = BufReader::with_capacity(value.location.bytes.min(BUFFER_BYTES_MAX) as usize, from);
        let reader = ValueReader::new(input, &value.location, &self.info).map_err(|_| self.changed())?;
        Ok(FilePages { dump: self, kind: value.kind(), reader, position: 0 })
    }

    fn changed(&self) -> Fault {
        Fault::Refused(format!("{} is damaged, or has changed during the import", self.path.display()))
    }
}

impl FilePages<'_> {
    /// Leaves out the fields that had expired when the import began.
    pub fn next(&mut self, bytes_max: usize) -> Result<Option<Vec<Member>>> {
        let Self { dump, kind, .. } = *self;
        let mut page = Vec::new();
        let mut bytes = 0;
        let mut has_more = true;
        while has_more && page.len() < PAGE_MEMBERS_MAX && bytes < bytes_max {
            let read = self.reader.read(|stored| {
                if stored.deadline.is_some_and(|at| approx_time(at).ms <= dump.opened_ms) {
                    return;
                }
                let detail = match kind {
                    Kind::Hash => Some(stored.value.to_vec()),
                    Kind::SortedSet => Some(Member::score_text(stored.score)),
                    Kind::String | Kind::Set | Kind::List => None,
                };
                let member = Member::new(kind, stored.name.to_vec(), detail, self.position + page.len());
                bytes += member.bytes();
                page.push(Member { deadline: stored.deadline.map(approx_time), ..member });
            });
            has_more = read.map_err(|_| dump.changed())?;
        }
        self.position += page.len();
        Ok(Some(page).filter(|page| !page.is_empty()))
    }
}
