//! The position of a machine, for which a leader runs scripts.
//!
//! A leader runs scripts behind its batches in flight, on a copy to which it has applied those. If another log entry takes the place
//! of one of them, a count of batches would still fit, although the scripts have read writes that never happened. So the position
//! is a hash of the previous position and of the batch.

use rivermark_commands::{Attempt, Batch, Blobs, InFlight, StateMachine};
use rivermark_types::versions;

use crate::digest::Digest;
use crate::machine::Machine;

impl Machine {
    pub(crate) fn has_chained_positions(&self) -> bool {
        self.version.0 >= versions::CHAINED_POSITIONS
    }

    /// `batch` is `None` for the beginning of a term.
    pub(crate) fn advance_position(&mut self, batch: Option<&Batch>) {
        if self.position == 0 {
            return;
        }
        if !self.has_chained_positions() {
            self.position += 1;
            return;
        }
        self.last_batch = batch.map_or(0, fingerprint);
        let mut digest = Digest::default();
        digest.update([self.position, self.last_batch].map(u64::to_le_bytes).as_flattened());
        self.position = digest.value().max(1);
    }

    /// See [`StateMachine::fork_behind`].
    pub(crate) fn behind(&self, earlier: &[InFlight], blobs: &dyn Blobs) -> Option<Self> {
        let is_last =
            |it: &InFlight| Batch::decode(&it.payload).is_ok_and(|it| fingerprint(&it) == self.last_batch);
        let applied = earlier.iter().rposition(is_last).map_or(0, |last| last + 1);
        let mut copy = self.clone();
        copy.keyspace.is_scratch = true;
        for batch in &earlier[applied..] {
            let Ok(Attempt::Applied { .. }) = copy.apply_if_light(&batch.payload, blobs) else { return None };
        }
        Some(copy)
    }
}

fn fingerprint(batch: &Batch) -> u64 {
    let mut digest = Digest::default();
    digest.update([batch.stamp.epoch.into(), batch.stamp.at.get()].map(u64::to_le_bytes).as_flattened());
    for part in &batch.parts {
        digest.update([part.session.get(), part.first_sequence].map(u64::to_le_bytes).as_flattened());
        digest.update(&part.commands);
    }
    digest.value()
}
