//! Restores a machine from chunks.

use std::collections::VecDeque;

use crate::outbox::CrossShardState;
use crate::staging::StagedPoint;
use bytes::Bytes;
use rivermark_commands::Tiered;
use rivermark_commands::codec::{DecodeError, Reader, WireValue};
use rivermark_commands::outcome::Outcome;
use rivermark_types::{BlobId, EntryId, Roots, SessionId, StreamKey, UnixMillis};

use super::error::RestoreError;
use super::object_restore::ObjectRestore;
use super::record::{End, HistoryHead, MAGIC, SessionHead, SettingsTail, Start, VERSION, tag};
use crate::bounds::Bounds;
use crate::digest::Digest;
use crate::keyspace::Keyspace;
use crate::machine::Machine;
use crate::migration::records::{MigrationRestore, SourceCounters};
use crate::outbox::records::CrossShardRestore;
use crate::outbox::sharing::Sharing;
use crate::queues::QueueState;
use crate::session::{Session, Sessions};
use crate::snapshot::record::frame;
use crate::stream::blob::BlobContext;
use crate::stream::row::Row;
use crate::stream::section::Summary;
use crate::version::Version;

/// Builds a machine from a snapshot's chunks, in order.
#[derive(Debug, Default)]
pub struct SnapshotRestore {
    /// The beginning of a record whose end has not arrived yet.
    waiting: Vec<u8>,
    start: Option<Start>,
    keyspace: Keyspace,
    sessions: Sessions,
    cross_shard: CrossShardRestore,
    queues: QueueState,
    bounds: Bounds,
    migration: MigrationRestore,
    sharing: Option<Sharing>,
    version: Version,
    last_blob: BlobId,
    time_epoch: u32,
    position: u64,
    script_time_us: u64,
    published: u64,
    staged: Option<Box<StagedPoint>>,
    object: ObjectRestore,
    session: Option<(SessionId, Session)>,
    records: u64,
    digest: Digest,
    ended: bool,
    /// If set, the keys of the shard and of its slot image are skipped, and their roots are collected here.
    skipped: Option<Roots>,
    is_skipping: bool,
}

impl SnapshotRestore {
    pub fn new() -> Self {
        Self::default()
    }

    /// For [`Self::finish_roots`].
    pub(crate) fn without_keys() -> Self {
        Self { skipped: Some(Roots::default()), ..Self::default() }
    }

    /// The roots of the machine that a full restore would give.
    pub(crate) fn finish_roots(mut self) -> Result<Roots, RestoreError> {
        let Roots { mut tails, mut sections, .. } = self.skipped.take().unwrap_or_default();
        let mut rest = self.finish()?.roots();
        tails.append(&mut rest.tails);
        sections.append(&mut rest.sections);
        Ok(Roots { tails, sections, ..rest })
    }

    /// Takes the next chunk. Chunks may have been split differently, but must be in order.
    ///
    /// # Errors
    /// [`RestoreError`]; the restore cannot be used after that.
    pub fn push(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        self.waiting.extend_from_slice(chunk);
        if frame(&self.waiting).is_none() {
            return Ok(());
        }
        let bytes = Bytes::from(std::mem::take(&mut self.waiting));
        let mut at = 0;
        while let Some((start, end)) = frame(&bytes[at..]) {
            self.take(&bytes.slice(at + start..at + end))?;
            at += end;
        }
        self.waiting = bytes[at..].to_vec();
        Ok(())
    }

    /// # Errors
    /// [`RestoreError`] unless the chunks were one complete, undamaged snapshot.
    pub fn finish(self) -> Result<Machine, RestoreError> {
        match self.start {
            Some(start) if self.ended && self.waiting.is_empty() => {
                let Self {
                    keyspace,
                    sessions,
                    cross_shard,
                    queues,
                    mut bounds,
                    migration,
                    sharing,
                    version,
                    last_blob,
                    ..
                } = self;
                let Start { settings, last_stamp, .. } = start;
                let counters =
                    SourceCounters { stamp: last_stamp, key_version: keyspace.version(), last_blob };
                let migration = migration.finish(&mut bounds, version, &counters)?;
                Ok(Machine {
                    keyspace,
                    sessions,
                    cross_shard: CrossShardState { staged: self.staged, ..cross_shard.finish()? },
                    queues,
                    bounds,
                    migration,
                    sharing: sharing.unwrap_or(Sharing { shared_upto: last_blob, ..Sharing::default() }),
                    version,
                    last_stamp,
                    last_blob,
                    time_epoch: self.time_epoch,
                    position: self.position,
                    script_time_us: self.script_time_us,
                    published: self.published,
                    ..Machine::new(settings)
                })
            }
            _ => Err(RestoreError::Incomplete),
        }
    }

    fn take(&mut self, record: &Bytes) -> Result<(), RestoreError> {
        if self.ended {
            return Err(RestoreError::Contradiction("records after the end"));
        }
        let mut reader = Reader::new(record);
        let kind = reader.byte()?;
        if self.start.is_none() != (kind == tag::START) {
            return Err(RestoreError::Contradiction("missing or duplicate start record"));
        }
        if kind == tag::END {
            self.take_end(&End::decode(&mut reader)?)?;
            return Ok(reader.finish()?);
        }
        self.digest.update(record);
        self.records += 1;
        if self.skip(kind, &mut reader)? {
            return Ok(());
        }
        match kind {
            tag::START => self.take_start(&mut reader)?,
            tag::SETTINGS => self.take_settings(&SettingsTail::decode(&mut reader)?)?,
            tag::BOUNDS => self.bounds = Bounds::decode(&mut reader)?,
            tag::DATABASE_BOUNDS => self.bounds.databases = WireValue::decode(&mut reader)?,
            tag::TIME_EPOCH => self.time_epoch = u32::decode(&mut reader)?,
            tag::POSITION => self.position = u64::decode(&mut reader)?,
            tag::SCRIPT_TIME => self.script_time_us = u64::decode(&mut reader)?,
            tag::PUBLISHED => self.published = u64::decode(&mut reader)?,
            tag::REMOVED_KEYS => self.keyspace.removed_keys = Some(WireValue::decode(&mut reader)?),
            tag::MERGED_COLLECTIONS => self.keyspace.merged.restore(WireValue::decode(&mut reader)?),
            tag::QUEUES => self.queues = QueueState::decode(&mut reader)?,
            tag::ROLE => self.queues.assigned = WireValue::decode(&mut reader)?,
            tag::HOLDS_POINT => self.queues.holds_point = bool::decode(&mut reader)?,
            tag::STAGED_POINT | tag::STAGED_REMOVAL | tag::STAGED_EDITS => {
                self.take_staged(kind, &mut reader)?
            }
            tag::TERMS => self.keyspace.terms = WireValue::decode(&mut reader)?,
            tag::LOSSES => self.keyspace.losses = WireValue::decode(&mut reader)?,
            tag::SHARING => self.sharing = Some(Sharing::decode(&mut reader)?),
            tag::SUSPENDED => {
                let since = UnixMillis::decode(&mut reader)?;
                self.object.stream.stream()?.change_policy(|state| state.suspended_since = Some(since));
            }
            tag::DAMAGED => {
                let ranges = WireValue::decode(&mut reader)?;
                self.object.stream.stream()?.change_policy(|state| state.damaged = ranges);
            }
            tag::CLUSTER_VERSION => self.version = Version(u32::decode(&mut reader)?),
            tag::HISTORY | tag::SECTION | tag::TAIL => self.take_history(kind, &mut reader)?,
            tag::BLOCK if self.version.has_history() => {
                return Err(RestoreError::Contradiction("a block beside history"));
            }
            tag::STREAM | tag::VALUE => {
                self.close_object()?;
                self.take_of_object(kind, &mut reader)?;
                let is_unknown = |version| version > self.keyspace.version();
                let is_visible = !self.cross_shard.expects_stream() && self.staged.is_none();
                if is_visible && self.object.version().is_none_or(is_unknown) {
                    return Err(RestoreError::Contradiction("a key version that was never issued"));
                }
            }
            tag::SESSION => self.take_session(&SessionHead::decode(&mut reader)?)?,
            tag::OUTCOME => {
                // Copied, because an outcome lives long and would keep the whole chunk in memory.
                let own = Bytes::copy_from_slice(record);
                reader = Reader::new(&own);
                reader.byte()?;
                let outcome = Outcome::decode(&mut reader)?;
                self.take_outcome(outcome)?;
                return Ok(reader.finish()?);
            }
            _ if is_cross_shard(kind) => {
                self.close_object()?;
                return self.cross_shard.take(record);
            }
            _ if is_of_migration(kind) => {
                self.close_object()?;
                return self.migration.take(record);
            }
            tag => self.take_of_object(tag, &mut reader)?,
        }
        Ok(reader.finish()?)
    }

    /// Returns whether the record belongs to a key that is skipped.
    fn skip(&mut self, kind: u8, reader: &mut Reader<'_>) -> Result<bool, RestoreError> {
        let Some(roots) = &mut self.skipped else { return Ok(false) };
        match kind {
            tag::STREAM | tag::VALUE => self.is_skipping = !self.cross_shard.expects_stream(),
            tag::SECTION if self.is_skipping => {
                EntryId::decode(reader)?;
                roots.sections.push(Summary::decode(reader)?.reference());
            }
            tag::TAIL if self.is_skipping => roots.tails.push(Row::decode(reader)?.block.reference()),
            _ if [tag::SESSION, tag::STAGED_POINT].contains(&kind)
                || is_cross_shard(kind)
                || is_of_migration(kind) =>
            {
                self.is_skipping = false
            }
            _ => {}
        }
        Ok(self.is_skipping)
    }

    fn take_staged(&mut self, kind: u8, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        self.close_object()?;
        match (kind, &mut self.staged) {
            (tag::STAGED_POINT, None) => {
                let (point, bytes) = WireValue::decode(reader)?;
                self.staged = Some(Box::new(StagedPoint::new(point, bytes)));
            }
            (tag::STAGED_REMOVAL, Some(staged)) => staged.put(&StreamKey::decode(reader)?, None),
            (tag::STAGED_EDITS, Some(staged)) => {
                let (key, edits): (StreamKey, Bytes) = WireValue::decode(reader)?;
                staged.waiting.entry(key.detached()).or_default().push(Bytes::copy_from_slice(&edits));
            }
            _ => return Err(RestoreError::Contradiction("a staged record out of place")),
        }
        Ok(())
    }

    fn take_of_object(&mut self, kind: u8, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let context = BlobContext { last_id: self.last_blob.into(), ..BlobContext::detached() };
        self.object.take(kind, reader, &context)?;
        self.last_blob = context.last_id.get();
        Ok(())
    }

    /// Only a snapshot may refer to blobs. In a dump or a backup, a client could name those of another stream.
    fn take_history(&mut self, kind: u8, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let has_history = self.version.has_history();
        let is_valid = match kind {
            tag::HISTORY => {
                let HistoryHead { last_blob, disk_held_until } = HistoryHead::decode(reader)?;
                self.bounds.disk_held_until = disk_held_until;
                std::mem::replace(&mut self.last_blob, BlobId::new(last_blob)) == BlobId::default()
                    && last_blob <= if has_history { u64::MAX / 2 } else { 0 }
            }
            _ if !has_history => false,
            _ => return self.object.stream.take_reference(kind, reader, self.last_blob),
        };
        is_valid.then_some(()).ok_or(RestoreError::Contradiction("a blob out of place"))
    }

    fn take_start(&mut self, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        for expected in MAGIC {
            if reader.byte()? != expected {
                return Err(RestoreError::Record(DecodeError::Invalid("snapshot")));
            }
        }
        match reader.byte()? {
            VERSION => {}
            version => return Err(DecodeError::UnknownVersion(version).into()),
        }
        let start = Start::decode(reader)?;
        self.keyspace.restore_version(start.version);
        self.start = Some(start);
        Ok(())
    }

    fn take_settings(&mut self, tail: &SettingsTail) -> Result<(), RestoreError> {
        match &mut self.start {
            Some(start) if self.records == 2 => {
                start.settings.idempotent_s = tail.idempotent_s;
                start.settings.idempotent_pairs_max = tail.idempotent_pairs_max;
                Ok(())
            }
            _ => Err(RestoreError::Contradiction("settings out of place")),
        }
    }

    fn take_session(&mut self, head: &SessionHead) -> Result<(), RestoreError> {
        self.close_object()?;
        self.close_session()?;
        if self.start.as_ref().is_none_or(|start| head.last_seen > start.last_stamp) {
            return Err(RestoreError::Contradiction("a session seen after the last stamp"));
        }
        let session = Session { next: head.next, outcomes: VecDeque::new(), last_seen: head.last_seen };
        self.session = Some((head.id, session));
        Ok(())
    }

    fn take_outcome(&mut self, outcome: Outcome) -> Result<(), RestoreError> {
        let (_, session) =
            self.session.as_mut().ok_or(RestoreError::Contradiction("an outcome without a session"))?;
        session.outcomes.push_back(outcome);
        Ok(())
    }

    fn take_end(&mut self, end: &End) -> Result<(), RestoreError> {
        if (end.records, end.digest) != (self.records, self.digest.value()) {
            return Err(RestoreError::DigestMismatch);
        }
        self.close_object()?;
        self.close_session()?;
        self.ended = true;
        Ok(())
    }

    fn close_object(&mut self) -> Result<(), RestoreError> {
        let Some((key, object)) = self.object.close()? else { return Ok(()) };
        if self.cross_shard.expects_stream() {
            self.cross_shard.take_stream(key, object)
        } else if object.view().value().is_some_and(|value| value.length() == 0) {
            Err(RestoreError::Contradiction("a value without members"))
        } else if let Some(staged) = &mut self.staged {
            staged.put(&key, Some(object));
            Ok(())
        } else if self.migration.expects_stream() {
            self.migration.take_stream(key, object)
        } else if self.keyspace.restore(key, object) {
            Ok(())
        } else {
            Err(RestoreError::Contradiction("duplicate key"))
        }
    }

    fn close_session(&mut self) -> Result<(), RestoreError> {
        let Some((id, session)) = self.session.take() else { return Ok(()) };
        let remembered = session.outcomes.len() as u64;
        if remembered >= session.next || id == SessionId::NONE || !self.sessions.restore(id, session) {
            return Err(RestoreError::Contradiction("invalid session id or outcomes"));
        }
        Ok(())
    }
}

fn is_cross_shard(kind: u8) -> bool {
    matches!(kind, tag::SEQUENCES..=tag::RECEIPT | tag::PENDING_MOVE..=tag::WATERMARKS | tag::HELD_DEAD_LETTER | tag::OUTBOX_BARRIER)
}

fn is_of_migration(kind: u8) -> bool {
    matches!(
        kind,
        tag::MIGRATION
            ..=tag::IMAGE_DEAD_LETTER
                | tag::IMAGE_REMOVED_KEYS
                | tag::IMAGE_SCRIPT_TIME
                | tag::IMAGE_MERGED_COLLECTIONS
    )
}
