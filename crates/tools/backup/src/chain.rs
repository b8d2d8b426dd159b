//! A backup together with those that it builds on. Only the catalog of the latest one counts.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;

use anyhow::{Context, bail};
use bytes::Bytes;
use parking_lot::Mutex;
use rivermark_output::{human, printable};
use rivermark_stream::backup::{PolicySummary, StreamValidator};
use rivermark_types::StreamKey;

use crate::catalog::{ListedStream, PieceLocation, Span};
use crate::progress::Progress;
use crate::reader::BackupFile;

/// How many bytes of decompressed pieces are kept. The spans of a stream alternate between the files of a chain.
const RECENT_BYTES_MAX: usize = 256 << 20;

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
        if let Some((_, piece)) = recent.iter().find(|(known, _)| *known == place) {
            return Ok(piece.clone());
        }
        let file = self.files.get(&(place.file as usize));
        let piece = file
            .ok_or_else(|| self.latest().catalog_error("a span lies outside the chain"))?
            .piece(place.offset)?;
        // Each file is read in order, so its previous piece is no longer needed.
        recent.retain(|(known, _)| known.file != place.file);
        recent.push_front((place, piece.clone()));
        while recent.iter().map(|(_, piece)| piece.len()).sum::<usize>() > RECENT_BYTES_MAX {
            recent.pop_back();
        }
        Ok(piece)
    }

    /// Checks every byte of the files, and that a shard would accept these streams. Returns their policies, which the catalog lacks.
    pub fn check<'a>(
        &self,
        streams: impl Iterator<Item = &'a ListedStream> + Clone,
    ) -> anyhow::Result<Policies> {
        let total = self.files().map(BackupFile::bytes).chain(streams.clone().map(ListedStream::bytes)).sum();
        let progress = Progress::new("checking", total);
        for file in self.files() {
            file.check_frames(|bytes| progress.advance(bytes))?;
        }
        let mut policies = Policies::new();
        for listed in streams {
            let to_error = |error| {
                self.latest().catalog_error(format!("stream {}: {error}", printable(listed.key.name())))
            };
            let mut rehearsal = StreamValidator::new(listed.outline);
            for span in &listed.spans {
                rehearsal = rehearsal.take(&self.records(span)?, span.records).map_err(to_error)?;
                progress.advance(span.bytes.into());
            }
            policies.extend(rehearsal.policy().map(|policy| (listed.key.clone(), policy)));
            rehearsal.finish().map_err(to_error)?;
        }
        Ok(policies)
    }
}
