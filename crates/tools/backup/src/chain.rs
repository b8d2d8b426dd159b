//! A backup together with those that it builds on. Only the catalog of the latest one counts.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::PathBuf;

use anyhow::{Context, bail};
use bytes::Bytes;
use parking_lot::Mutex;
use rivermark_output::{human, printable};
use rivermark_stream::backup::{PolicySummary, StreamValidator};
use rivermark_types::StreamKey;

use crate::listing::{ListedStream, PIECE_BYTES_TARGET, PieceLocation, Span};
use crate::progress::Progress;
use crate::reader::BackupFile;

/// How many bytes of decompressed pieces are kept at most. The spans of a stream alternate between the files of a chain.
const RECENT_BYTES_MAX: usize = 256 << 20;
/// How many pieces are kept besides one for each file. Keys also alternate between the attempts of a backup that was interrupted.
const RECENT_PIECES_EXTRA: usize = 24;

/// By the keys in the backup.
pub(crate) type Policies = BTreeMap<StreamKey, PolicySummary>;

pub(crate) struct Chain {
    /// By their position in the chain; never empty.
    files: BTreeMap<usize, BackupFile>,
    recent: Mutex<VecDeque<(PieceLocation, Bytes)>>,
}

impl Chain {
    pub fn open(paths: &[PathBuf]) -> anyhow::Result<Self> {
        Self::of(paths.iter().map(|path| BackupFile::open(path, paths.len())).collect::<Result<_, _>>()?)
    }

    /// The files may come in any order, and some may be missing.
    pub fn of(files: Vec<BackupFile>) -> anyhow::Result<Self> {
        let latest =
            files.iter().max_by_key(|file| file.summary.earlier.len()).context("specify a backup file")?;
        let lineage = latest.lineage();
        if let Some(unrelated) = files.iter().find(|file| !lineage.starts_with(&file.lineage())) {
            bail!(
                "{} does not build on {}: specify one full backup and a single chain of incremental backups based on \
                 it",
                latest.name,
                unrelated.name
            );
        }
        Ok(Self {
            files: files.into_iter().map(|file| (file.summary.earlier.len(), file)).collect(),
            recent: Mutex::default(),
        })
    }

    pub fn files(&self) -> impl Iterator<Item = &BackupFile> {
        self.files.values()
    }

    pub fn latest(&self) -> &BackupFile {
        self.files.values().next_back().expect("a chain has a file")
    }

    /// Describes the first backup of the chain whose file was not given.
    pub fn missing(&self) -> Option<String> {
        let mut earlier = self.latest().summary.earlier.iter().enumerate();
        let (position, (id, moment)) = earlier.find(|(position, _)| !self.files.contains_key(position))?;
        let kind = if position == 0 { "full" } else { "incremental" };
        Some(format!("the {kind} backup {id:016x} of {} UTC", human::utc(moment.get())))
    }

    pub fn records(&self, span: &Span) -> anyhow::Result<Bytes> {
        let piece = self.piece(span.piece)?;
        let records = piece.get(span.start as usize..).and_then(|rest| rest.get(..span.bytes as usize));
        records
            .map(|records| piece.slice_ref(records))
            .ok_or_else(|| self.latest().catalog_error("a span lies outside its chunk"))
    }

    fn piece(&self, place: PieceLocation) -> anyhow::Result<Bytes> {
        let mut recent = self.recent.lock();
        if let Some(index) = recent.iter().position(|(known, _)| *known == place) {
            let found = recent.remove(index).expect("it was just found");
            recent.push_front(found.clone());
            return Ok(found.1);
        }
        let file = self.files.get(&(place.file as usize));
        let piece = file
            .ok_or_else(|| self.latest().catalog_error("a span lies outside the chain"))?
            .piece(place.offset)?;
        recent.push_front((place, piece.clone()));
        let bytes_max = ((self.files.len() + RECENT_PIECES_EXTRA) * PIECE_BYTES_TARGET).min(RECENT_BYTES_MAX);
        let bytes = |recent: &VecDeque<(PieceLocation, Bytes)>| {
            recent.iter().map(|(_, piece)| piece.len()).sum::<usize>()
        };
        while bytes(&recent) > if recent.len() > self.files.len() { bytes_max } else { RECENT_BYTES_MAX } {
            recent.pop_back();
        }
        Ok(piece)
    }

    /// Checks every byte of the files, and that a shard would accept these streams. Returns their policies, which the catalog lacks.
    /// `bytes` is the size of their records.
    pub fn check(
        &self,
        streams: impl Iterator<Item = io::Result<ListedStream>>,
        bytes: u64,
    ) -> anyhow::Result<Policies> {
        let total = self.files().map(BackupFile::bytes).sum::<u64>() + bytes;
        let progress = Progress::new("checking", total);
        for file in self.files() {
            file.check_frames(|bytes| progress.advance(bytes))?;
        }
        let mut policies = Policies::new();
        for listed in streams {
            let listed = listed?;
            let to_error = |error| {
                self.latest().catalog_error(format!("stream {}: {error}", printable(listed.key.name())))
            };
            let mut rehearsal = StreamValidator::new(listed.outline);
            for span in &listed.spans {
                rehearsal = rehearsal.take(&self.records(span)?, span.records).map_err(to_error)?;
                progress.advance(span.bytes.into());
            }
            policies.extend(rehearsal.policy().map(|policy| (listed.key.detached(), policy)));
            rehearsal.finish().map_err(to_error)?;
        }
        Ok(policies)
    }
}
