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
        self.position = next_position(self.position, self.last_batch);
    }

    /// See [`StateMachine::fork_behind`].
    pub(crate) fn behind(
        &self,
        earlier: &[InFlight],
        mut kept: Option<Box<Self>>,
        blobs: &dyn Blobs,
    ) -> Option<Box<Self>> {
        let fingerprints = earlier.iter().map(|it| Batch::decode(&it.payload).ok().as_ref().map(fingerprint));
        let fingerprints: Vec<u64> = fingerprints.collect::<Option<_>>()?;
        let applied = fingerprints.iter().rposition(|it| *it == self.last_batch).map_or(0, |last| last + 1);
        let mut position = self.position;
        let mut from_kept = None;
        for (index, fingerprint) in fingerprints.iter().enumerate().skip(applied) {
            position = next_position(position, *fingerprint);
            if let Some(kept) = kept.take_if(|kept| kept.position == position) {
                from_kept = Some((kept, index + 1));
            }
        }
        let (mut copy, first) = from_kept.unwrap_or_else(|| (Box::new(self.clone()), applied));
        copy.keyspace.is_scratch = true;
        for batch in &earlier[first..] {
            let Ok(Attempt::Applied { .. }) = copy.apply_if_light(&batch.payload, blobs) else { return None };
        }
        Some(copy)
    }
}

fn next_position(position: u64, fingerprint: u64) -> u64 {
    let mut digest = Digest::default();
    digest.update([position, fingerprint].map(u64::to_le_bytes).as_flattened());
    digest.value().max(1)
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
