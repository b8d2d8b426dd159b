//! Implements [`StateMachine`] for the metadata shard.

use std::io;

use bytes::Bytes;
use rivermark_commands::Tiered;
use rivermark_commands::{
    Answer, Applied, ApplyError, Blobs, Image, MachineKind, Pieces, StateMachine, Tally,
};
use rivermark_types::limits::SNAPSHOT_CHUNK_BYTES_MAX;

use crate::command::Command;
use crate::machine::Machine;

/// The machine of the metadata shard.
pub const METADATA: MachineKind = MachineKind {
    empty: || Box::new(Machine::new()),
    restore,
    scan: |pieces| Ok(restore(pieces)?.roots()),
    blocks_of: |_| None,
};

impl StateMachine for Machine {
    fn apply_payload(&mut self, payload: &Bytes, _: &dyn Blobs) -> Result<Applied, ApplyError> {
        let undecodable = |_| rivermark_commands::DecodeError::Invalid("metadata command");
        let command = Command::decode(payload).map_err(undecodable)?;
        let answer = Answer::Encoded(self.apply(&command).encode());
        let effects = Vec::new();
        let tally = Tally::default();
        Ok(Applied { answer, effects, tally, is_checkpoint: command.is_noop() })
    }

    fn fork(&self) -> Box<dyn StateMachine> {
        Box::new(self.clone())
    }

    fn image(&self) -> Box<dyn Image> {
        Box::new(EncodedMachine(self.snapshot()))
    }
}

impl Tiered for Machine {}

struct EncodedMachine(Bytes);

impl Image for EncodedMachine {
    fn digest(&self) -> u64 {
        Machine::digest_of(&self.0)
    }

    fn pieces(&self) -> Box<dyn Iterator<Item = Bytes> + '_> {
        let starts = (0..self.0.len()).step_by(SNAPSHOT_CHUNK_BYTES_MAX);
        Box::new(starts.map(|start| self.0.slice(start..self.0.len().min(start + SNAPSHOT_CHUNK_BYTES_MAX))))
    }
}

fn restore(pieces: &mut Pieces<'_>) -> io::Result<Box<dyn StateMachine>> {
    let mut bytes = Vec::new();
    for piece in pieces {
        bytes.extend_from_slice(&piece?);
    }
    let machine = Machine::restore(&bytes);
    Ok(Box::new(machine.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?))
}
