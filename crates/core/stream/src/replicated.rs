//! Implements [`StateMachine`] for stream shards.

use std::io;

use bytes::Bytes;
use rivermark_commands::command::Settings;
use rivermark_commands::{
    Answer, Applied, Attempt, Batch, DecodeError, DeferredDrop, Image, MachineKind, Pieces, StateMachine,
};
use rivermark_types::UnixMillis;

use crate::machine::{self, Machine};
use crate::snapshot::{Snapshot, SnapshotRestore};

/// The machines of shards that hold streams.
pub const STREAMS: MachineKind =
    MachineKind { empty: || Box::new(Machine::new(Settings::default())), restore };

impl StateMachine for Machine {
    fn apply_payload(&mut self, payload: &Bytes) -> Result<Applied, DecodeError> {
        let batch = Batch::decode(payload)?;
        Ok(replicated(&batch, self.apply(&batch)))
    }

    fn apply_or_fork(&mut self, payload: &Bytes) -> Result<Attempt, DecodeError> {
        let batch = Batch::decode(payload)?;
        Ok(match self.apply_if_light(&batch) {
            Some((applied, steps)) => Attempt::Applied { applied: replicated(&batch, applied), steps },
            None => Attempt::Heavy(Box::new(self.clone())),
        })
    }

    fn take_discarded(&mut self) -> Vec<DeferredDrop> {
        std::mem::take(&mut self.keyspace.discarded)
    }

    fn image(&self) -> Box<dyn Image> {
        Box::new(self.snapshot())
    }

    fn greatest_stamp(&self) -> UnixMillis {
        self.last_stamp()
    }

    fn next_change_at(&self) -> Option<UnixMillis> {
        self.next_deadline()
    }

    fn changes(&self) -> u64 {
        self.keyspace.changes()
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
        Box::new(self.chunks().map(Bytes::from))
    }
}

fn replicated(batch: &Batch, applied: machine::Applied) -> Applied {
    let machine::Applied { parts, effects, tally } = applied;
    Applied { answer: Answer::Parts(parts), effects, tally, is_checkpoint: batch.parts.is_empty() }
}

fn restore(pieces: &mut Pieces<'_>) -> io::Result<Box<dyn StateMachine>> {
    let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
    let mut restore = SnapshotRestore::new();
    for piece in pieces {
        restore.push(&piece?).map_err(invalid)?;
    }
    Ok(Box::new(restore.finish().map_err(invalid)?))
}
