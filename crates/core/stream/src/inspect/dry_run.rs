//! Applies commands to a copy of a machine, for a preview.

use rivermark_commands::{Batch, BlobResult, Blobs, Command, Outcome, Rejection};
use rivermark_types::{Stamp, UnixMillis};

use crate::commands;
use crate::machine::Machine;
use crate::stream::policy::Sweep;

/// Bounds the work for timers.
const BATCHES_MAX: usize = 100;

impl Machine {
    /// The machine as it would be after these commands, and after the timers that are due then. Call it on an
    /// [excerpt](Self::excerpt).
    ///
    /// # Errors
    /// A blob is missing.
    pub fn after(
        &self,
        all: &[Command],
        now: UnixMillis,
        blobs: &dyn Blobs,
    ) -> BlobResult<Result<Self, Rejection>> {
        let now = now.max(self.last_stamp);
        let mut copy = self.clone();
        copy.keyspace.is_scratch = true;
        for command in all {
            if let (Outcome::Rejected(rejection), ..) =
                copy.change(now, blobs, |change, _| commands::apply(change, command))?
            {
                return Ok(Err(rejection));
            }
        }
        // RETAIN-ACKED 0 puts its search off for a moment.
        for (key, _) in self.keyspace.iter() {
            if let Some(mut stream) = copy.keyspace.get_mut(key) {
                stream.change_policy(|state| {
                    state.head.sweep = state.head.sweep.map(|sweep| Sweep { due: now, ..sweep });
                });
            }
        }
        let timers = Batch { stamp: Stamp { at: now, epoch: self.time_epoch }, parts: Vec::new() };
        for _ in 0..BATCHES_MAX {
            if copy.next_deadline().is_none_or(|deadline| deadline > now) {
                break;
            }
            copy.try_apply(&timers, blobs)?;
        }
        Ok(Ok(copy))
    }
}
