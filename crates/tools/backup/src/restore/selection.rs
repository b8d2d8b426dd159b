//! The options that choose the keys of a restore.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;

use anyhow::bail;
use bytes::Bytes;
use rivermark_output::shell::quote;
use rivermark_types::StreamKey;
use rivermark_types::glob::glob_matches;

use crate::archive::Databases;
use crate::arguments::RestoreArguments;
use crate::catalog::Catalog;
use crate::listing::{ListedStream, encoded};
use crate::restore::existing::Mode;

/// Marks the id of a restore with `--no-retention`. If a run could resume one of the other kind, only some streams would keep their entries.
pub(super) const NO_RETENTION_ID: u64 = 1 << 40;

/// Which streams are restored, and under which names.
pub(crate) struct Selection {
    pub prefix: Option<Bytes>,
    patterns: Vec<Bytes>,
    pub databases: Databases,
    pub skip_existing: bool,
    pub no_retention: bool,
}

impl Selection {
    pub fn of(arguments: &RestoreArguments) -> Self {
        let bytes = |text: &std::ffi::OsString| Bytes::copy_from_slice(text.as_bytes());
        let mut patterns: Vec<Bytes> = arguments.patterns.iter().map(bytes).collect();
        patterns.sort();
        Self {
            prefix: arguments.into.as_ref().map(bytes),
            patterns,
            databases: arguments
                .databases
                .iter()
                .copied()
                .map(Databases::only)
                .reduce(Databases::union)
                .unwrap_or(Databases::ALL),
            skip_existing: arguments.skip_existing,
            no_retention: arguments.no_retention,
        }
    }

    pub fn includes_metadata(&self, mode: Mode) -> bool {
        mode == Mode::Exclusive && self.prefix.is_none() && self.has_all_keys()
    }

    pub fn renames(&self) -> bool {
        self.prefix.as_ref().is_some_and(|prefix| !prefix.is_empty())
    }

    /// Whether the patterns match every key that a queue of this name can have.
    pub fn has_whole_queue(&self, queue: &StreamKey) -> bool {
        self.has_all_from(&[&queue.name()[..], b":"].concat())
    }

    /// Whether the patterns match every name that begins with these bytes.
    pub fn has_all_from(&self, beginning: &[u8]) -> bool {
        let matches_all = |pattern: &Bytes| pattern.ends_with(b"*") && glob_matches(pattern, beginning);
        self.patterns.is_empty() || self.patterns.iter().any(matches_all)
    }

    fn has_all_keys(&self) -> bool {
        self.patterns.is_empty() && self.databases == Databases::ALL
    }

    /// Returns the id of a restore, which is the same for the same selection from the same backup.
    pub fn id(&self, backup: u64) -> u64 {
        // An earlier release, which has no `--db`, may have begun the restore.
        let databases =
            if self.databases == Databases::ALL { 0 } else { crc32c::crc32c(&encoded(&self.databases)) };
        backup
            ^ u64::from(databases)
            ^ (u64::from(self.no_retention) * NO_RETENTION_ID)
            ^ u64::from(crc32c::crc32c_append(
                crc32c::crc32c(&encoded(&self.prefix)),
                &encoded(&self.patterns),
            ))
    }

    pub fn contains(&self, key: &StreamKey) -> bool {
        self.databases.contains(key.database())
            && (self.patterns.is_empty()
                || self.patterns.iter().any(|pattern| glob_matches(pattern, key.name())))
    }

    pub fn streams(&self, catalog: &Catalog) -> impl Iterator<Item = io::Result<ListedStream>> {
        catalog
            .streams()
            .filter(move |listed| listed.as_ref().map_or(true, |listed| self.contains(&listed.key)))
    }

    /// The size of the selected records.
    ///
    /// # Errors
    /// Also if a pattern matches no key.
    pub fn bytes_in(&self, catalog: &Catalog) -> anyhow::Result<u64> {
        if self.has_all_keys() {
            return Ok(catalog.record_bytes());
        }
        let mut unmatched = self.patterns.clone();
        let mut bytes = 0;
        for listed in self.streams(catalog) {
            let listed = listed?;
            unmatched.retain(|pattern| !glob_matches(pattern, listed.key.name()));
            bytes += listed.bytes();
        }
        if let Some(pattern) = unmatched.first() {
            bail!(
                "no key in the backup matches {}: `rivermark backup --verify` lists its streams",
                quote(OsStr::from_bytes(pattern))
            );
        }
        Ok(bytes)
    }
}
