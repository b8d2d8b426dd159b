//! Implements [`StateMachine`] for stream shards.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use rivermark_commands::Tiered;
use rivermark_commands::command::{Amend, OutboxCommand, Settings};
use rivermark_commands::{
    Answer, Applied, ApplyError, Attempt, Batch, BlobLocation, BlobResult, Blobs, Command, DeferredDrop,
    Footprint, FreshBlob, Image, ImageLookup, InFlight, MachineKind, Part, Pieces, PrefetchPlan, SlotImage,
    StateMachine, Substitute, Unreadable,
};
use rivermark_types::limits::SECTION_BLOCKS_MAX;
use rivermark_types::{BlobId, BlobRef, Roots, Stamp, StreamKey, UnixMillis};

use crate::machine::decoded::DecodedBatch;
use crate::machine::{self, LightAttempt, Machine};
use crate::snapshot::{Snapshot, SnapshotRestore};
use crate::stream::section::blocks_of;

/// The machines of shards that hold streams.
pub const STREAMS: MachineKind = streams_with_sections_of::<SECTION_BLOCKS_MAX>();

/// For tests, whose streams are too short to fill sections of the usual size. All replicas must use the same.
pub const fn streams_with_sections_of<const BLOCKS: usize>() -> MachineKind {
    assert!(BLOCKS > 0 && BLOCKS <= SECTION_BLOCKS_MAX);
    MachineKind {
        empty: || Box::new(Machine { section_blocks_max: BLOCKS, ..Machine::new(Settings::default()) }),
        restore: |pieces| Ok(Box::new(Machine { section_blocks_max: BLOCKS, ..restore(pieces)? })),
        blocks_of,
    }
}

impl StateMachine for Machine {
    fn apply_payload(&mut self, payload: &Bytes, blobs: &dyn Blobs) -> Result<Applied, ApplyError> {
        let batch = Batch::decode(payload)?;
        let decoded = DecodedBatch::new(&batch);
        if let Some((source, id)) = self.missing_for(decoded.with_migration()) {
            return Err(ApplyError::NeedsImage { source, id });
        }
        Ok(replicated(&batch, self.apply_decoded(&decoded, blobs)?))
    }

    fn apply_if_light(&mut self, payload: &Bytes, blobs: &dyn Blobs) -> Result<Attempt, ApplyError> {
        let batch = Batch::decode(payload)?;
        Ok(match self.attempt(&batch, blobs)? {
            LightAttempt::Applied(applied, steps) => {
                Attempt::Applied { applied: replicated(&batch, applied), steps }
            }
            LightAttempt::PrefetchPlan(missing) => Attempt::PrefetchPlan(missing),
            LightAttempt::NeedsImage(source, id) => return Err(ApplyError::NeedsImage { source, id }),
            LightAttempt::Heavy => Attempt::Heavy,
        })
    }

    fn begin_term(&mut self) {
        self.advance_position();
        self.queues.begin_term(&self.keyspace);
        self.keyspace.terms.begin_term();
    }

    fn note_applied(&mut self, index: u64) {
        self.keyspace.recent.note_applied(index);
    }

    fn fork(&self) -> Box<dyn StateMachine> {
        Box::new(self.clone())
    }

    fn take_discarded(&mut self) -> Vec<DeferredDrop> {
        std::mem::take(&mut self.keyspace.discarded)
    }

    fn image(&self) -> Box<dyn Image> {
        Box::new(self.snapshot())
    }

    fn greatest_stamp(&self) -> Stamp {
        Stamp { epoch: self.time_epoch, at: self.last_stamp }
    }

    fn next_change_at(&self) -> Option<UnixMillis> {
        // Replicas free stale names with each batch, so an idle shard needs empty ones.
        if self.keyspace.values().need_sweeping() { Some(self.last_stamp) } else { self.next_deadline() }
    }

    fn position(&self) -> u64 {
        self.position
    }

    fn changes(&self) -> u64 {
        self.keyspace.changes()
    }

    fn key_count(&self) -> usize {
        Self::key_count(self)
    }
}

impl Tiered for Machine {
    fn plan_prefetch(&self, next: &mut InFlight, earlier: &[InFlight], blobs: &dyn Blobs) -> PrefetchPlan {
        self.plan_prefetch(next, earlier, blobs)
    }

    fn dry_run(
        &self,
        payload: &Bytes,
        earlier: &[InFlight],
        unreadable: &Unreadable,
        blobs: &dyn Blobs,
    ) -> BlobResult<Option<Substitute>> {
        self.dry_run(payload, earlier, unreadable, blobs)
    }

    fn plan_amendment(
        &self,
        index: u64,
        blob: BlobRef,
        lost: &BTreeSet<BlobRef>,
        blobs: &dyn Blobs,
    ) -> Option<Amend> {
        self.plan_amendment(index, blob, lost, blobs)
    }

    fn is_safe_to_replay(&self, amendment: &Amend, payload: &Bytes) -> bool {
        self.is_safe_to_replay(amendment, payload)
    }

    fn amend(&mut self, amendment: &Amend, blobs: &dyn Blobs) -> BlobResult<()> {
        self.amend(amendment, blobs)
    }

    fn footprint(&self) -> Footprint {
        self.measure_footprint()
    }

    fn last_blob(&self) -> BlobId {
        self.last_shared_blob()
    }

    fn fresh_blobs(&self, take: &mut dyn FnMut(FreshBlob) -> io::Result<()>) -> io::Result<()> {
        self.visit_fresh(take)
    }

    fn release_blobs(&mut self, upto: BlobId, from: Option<&StreamKey>) -> Option<StreamKey> {
        self.release(upto, from)
    }

    fn roots(&self) -> Roots {
        self.collect_roots()
    }

    fn locate_all(&self, wanted: &BTreeSet<BlobRef>, blobs: &dyn Blobs) -> Vec<BlobLocation> {
        self.locate_blobs(wanted, blobs)
    }

    fn slot_image(&self, id: u64) -> ImageLookup {
        self.look_up_image(id)
    }

    fn offer_image(&mut self, image: SlotImage) {
        self.migration.offered = image.0.downcast().ok();
    }

    fn last_attach(&self) -> u64 {
        self.attach_with(self.migration.last_attach)
    }

    fn attach_of(&self, migration: u64) -> u64 {
        self.attach_with(migration)
    }

    fn staged_roots(&self, attempt: u64) -> Option<Roots> {
        self.roots_of_staged(attempt)
    }

    fn committed_by(&self, payload: &Bytes) -> Vec<u64> {
        if self.sharing.staged.is_empty() {
            return Vec::new();
        }
        let parts = Batch::decode(payload).map(|batch| batch.parts).unwrap_or_default();
        let attempt_of = |command| {
            let Command::Outbox(command) = command else { return None };
            if let OutboxCommand::CommitStream { attempt, .. } = *command { Some(attempt) } else { None }
        };
        parts.iter().flat_map(Part::iter).flatten().filter_map(attempt_of).collect()
    }
}

impl Image for Snapshot {
    fn digest(&self) -> u64 {
        Self::digest(self)
    }

    fn pieces(&self) -> Box<dyn Iterator<Item = Bytes> + '_> {
        Box::new(self.chunks())
    }
}

fn replicated(batch: &Batch, applied: machine::Applied) -> Applied {
    let machine::Applied { parts, effects, tally } = applied;
    Applied { answer: Answer::Parts(parts), effects, tally, is_checkpoint: batch.parts.is_empty() }
}

fn restore(pieces: &mut Pieces<'_>) -> io::Result<Machine> {
    let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
    let mut restore = SnapshotRestore::new();
    for piece in pieces {
        restore.push(&piece?).map_err(invalid)?;
    }
    restore.finish().map_err(invalid)
}
