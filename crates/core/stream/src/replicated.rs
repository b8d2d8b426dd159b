//! Implements [`StateMachine`] for stream shards.

use std::any::Any;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::CachedOnly;
use rivermark_commands::command::Settings;
use rivermark_commands::{
    Answer, Applied, ApplyError, Attempt, Batch, Blobs, DeferredDrop, Image, InFlight, MachineKind, Pieces,
    PrefetchPlan, StateMachine,
};
use rivermark_types::limits::{LIGHT_STEPS_MAX, SECTION_BLOCKS_MAX};
use rivermark_types::{Stamp, UnixMillis};

use crate::machine::decoded::DecodedBatch;
use crate::machine::{self, Machine};
use crate::sizes::steps_of_bytes;
use crate::snapshot::{RestoreError, Snapshot, SnapshotRestore};
use crate::stream::section::blocks_of;
use crate::{commands, cost, needs};

/// The machines of shards that hold streams.
pub const STREAMS: MachineKind = streams_with_sections_of::<SECTION_BLOCKS_MAX>();

/// For tests, whose streams are too short to fill sections of the usual size. All replicas must use the same.
pub const fn streams_with_sections_of<const BLOCKS: usize>() -> MachineKind {
    assert!(BLOCKS > 0 && BLOCKS <= SECTION_BLOCKS_MAX);
    MachineKind {
        empty: || Box::new(Machine { section_blocks_max: BLOCKS, ..Machine::new(Settings::default()) }),
        restore: |pieces| {
            Ok(Box::new(Machine {
                section_blocks_max: BLOCKS,
                ..read(pieces, SnapshotRestore::new(), SnapshotRestore::finish)?
            }))
        },
        scan: |pieces| read(pieces, SnapshotRestore::without_keys(), SnapshotRestore::finish_roots),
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

    /// Does nothing if the batch would take more than [`LIGHT_STEPS_MAX`] steps, or may need blobs that are not in memory.
    fn apply_if_light(&mut self, payload: &Bytes, blobs: &dyn Blobs) -> Result<Attempt, ApplyError> {
        let batch = Batch::decode(payload)?;
        let decoding = steps_of_bytes(batch.parts.iter().map(|part| part.commands.len()).sum());
        let Some(left) = LIGHT_STEPS_MAX.checked_sub(decoding) else {
            return Ok(Attempt::Heavy);
        };
        let decoded = DecodedBatch::new(&batch);
        let cached = CachedOnly(blobs);
        if let Some((source, id)) = self.missing_for(decoded.with_migration()) {
            return Err(ApplyError::NeedsImage { source, id });
        }
        // Detach and Attach would renumber every block.
        if decoded.has_migration && !self.version.has_history() {
            return Ok(Attempt::Heavy);
        }
        let commands = &decoded.commands;
        let view = self.view(self.stamp_of(&decoded), &cached);
        let expired = self.keyspace.deadlines().take_while(|(deadline, _)| *deadline <= view.now);
        let due = self.queues.due(&self.keyspace, view.now);
        let of_timers = due.iter().map(|due| cost::of_timers(&view, due, commands));
        let expiring = expired.take(self.expired_max(commands)).map(|_| 1);
        let mut steps = expiring.chain(of_timers).chain(cost::of_each(&view, commands, commands::steps));
        let Some(left) = steps.try_fold(left, u64::checked_sub) else { return Ok(Attempt::Heavy) };
        drop(steps);
        Ok(match needs::of_batch(&view, commands, due.as_ref()) {
            PrefetchPlan::Blobs(missing) if missing.is_empty() => {
                let applied = replicated(&batch, self.apply_decoded(&decoded, blobs)?);
                Attempt::Applied { applied, steps: LIGHT_STEPS_MAX - left }
            }
            PrefetchPlan::Blobs(missing) => Attempt::PrefetchPlan(missing),
            PrefetchPlan::Unknown => Attempt::Heavy,
        })
    }

    fn begin_term(&mut self) {
        self.advance_position(None);
        self.queues.begin_term(&self.keyspace);
        self.keyspace.terms.begin_term();
    }

    fn note_applied(&mut self, index: u64) {
        self.keyspace.recent.note_applied(index);
    }

    fn fork(&self) -> Box<dyn StateMachine> {
        Box::new(self.clone())
    }

    /// A slot image stays, because the replica of its target may need it at any time.
    fn unload(&mut self) -> Option<DeferredDrop> {
        Some(Arc::new(std::mem::take(&mut self.keyspace)))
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

    fn can_run_ahead(&self) -> bool {
        self.has_chained_positions()
    }

    fn fork_behind(
        &self,
        earlier: &[InFlight],
        kept: Option<Box<dyn StateMachine>>,
        blobs: &dyn Blobs,
    ) -> Option<Box<dyn StateMachine>> {
        let kept = kept.and_then(|kept| (kept as Box<dyn std::any::Any>).downcast::<Self>().ok());
        Some(self.behind(earlier, kept, blobs)?)
    }

    fn published(&self) -> u64 {
        self.published
    }

    fn changes(&self) -> u64 {
        self.keyspace.changes()
    }

    fn bytes_kept_by(&self, earlier: &dyn StateMachine) -> u64 {
        let earlier = (earlier as &dyn Any).downcast_ref::<Self>();
        earlier.map_or(u64::MAX, |earlier| self.keyspace.bytes_kept_by(&earlier.keyspace))
    }

    fn key_count(&self) -> usize {
        Self::key_count(self)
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

fn read<T>(
    pieces: &mut Pieces<'_>,
    mut restore: SnapshotRestore,
    finish: fn(SnapshotRestore) -> Result<T, RestoreError>,
) -> io::Result<T> {
    let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
    for piece in pieces {
        restore.push(&piece?).map_err(invalid)?;
    }
    finish(restore).map_err(invalid)
}
