//! Applies commands to a copy of a machine, to show an operator what they would do.

use rivermark_commands::{Batch, BlobResult, Blobs, Command, Outcome, Rejection};
use rivermark_types::{Stamp, UnixMillis};

use crate::commands::{self};
use crate::machine::Machine;
use crate::stream::policy::Sweep;

/// Bounds the work for timers. A batch visits about a thousand jobs.
const TIMER_BATCHES_MAX: usize = 1000;

/// The machine as it would be after these commands, and after the timers that are due then. Call it on an
/// [excerpt](Machine::excerpt).
///
/// # Errors
/// A blob is missing.
pub fn after(
    machine: &Machine,
    all: &[Command],
    now: UnixMillis,
    blobs: &dyn Blobs,
) -> BlobResult<Result<Machine, Rejection>> {
    let now = now.max(machine.last_stamp);
    let mut copy = machine.clone();
    copy.keyspace.is_scratch = true;
    for command in all {
        if let (Outcome::Rejected(rejection), ..) =
            copy.change(now, blobs, |change, _| commands::apply(change, command))?
        {
            return Ok(Err(rejection));
        }
    }
    // RETAIN-ACKED 0 puts its search off for a moment.
    for (key, _) in machine.keyspace.iter() {
        if let Some(mut stream) = copy.keyspace.get_mut(key) {
            stream.change_policy(|state| {
                state.head.sweep = state.head.sweep.map(|sweep| Sweep { due: now, ..sweep });
            });
        }
    }
    let timers = Batch { stamp: Stamp { at: now, epoch: machine.time_epoch }, parts: Vec::new() };
    for _ in 0..TIMER_BATCHES_MAX {
        if copy.next_deadline().is_none_or(|deadline| deadline > now) {
            break;
        }
        copy.try_apply(&timers, blobs)?;
    }
    Ok(Ok(copy))
}
