//! XAUTOCLAIM.

use rivermark_commands::BlobResult;
use rivermark_commands::command::{Force, XAutoClaim};
use rivermark_commands::outcome::{AutoClaimed, Outcome};
use rivermark_types::EntryId;
use rivermark_types::limits::SLICE_ENTRIES;

use super::Change;
use super::xclaim::{Claim, stream_to_claim};
use crate::needs::access::{Accesses, PendingRead};
use crate::stream::pending::PendingRecord;

/// How many pending records to look at for each entry wanted.
const SCANNED_PER_COUNT: u64 = 10;

/// Scans the group's pending entries from an id on, and claims those that have been idle for long enough.
pub(super) fn apply(change: &mut Change<'_>, command: &XAutoClaim) -> BlobResult<Outcome> {
    let watchers = change.metadata_watchers();
    let now = change.stamp;
    let blobs = change.context.blobs;
    let mut stream = match stream_to_claim(change, &command.target, Force::No) {
        Ok(stream) => stream,
        Err(rejection) => return Ok(Outcome::Rejected(rejection)),
    };
    let mut claim = Claim::new(&mut stream, &command.target, command.connection, now, command.reply, blobs);
    let scan_max = usize::try_from(command.count.saturating_mul(SCANNED_PER_COUNT)).unwrap_or(usize::MAX);
    // Claiming replaces records in place, and deleting one does not change the order of the others, so the scan can
    // continue from the id where it stopped.
    let mut left = command.count;
    let mut scanned = 0;
    let mut deleted = Vec::new();
    let mut cursor = (!claim.group.is_paused(now)).then_some(command.start);
    let next = loop {
        let Some((id, record)) = cursor.and_then(|from| next_pending(&claim, from)) else { break None };
        if left == 0 || scanned == scan_max {
            break Some(id);
        }
        scanned += 1;
        cursor = id.successor();
        // A worker may still finish an entry that was trimmed while it had the lease.
        if claim.group.policy.is_some() && !record.is_ready() {
            continue;
        }
        if claim.drop_if_deleted(id)? {
            deleted.push(id);
            left -= 1;
        } else if claim.take_if_abandoned(id, record, command.min_idle_ms)? {
            left -= 1;
        }
        if claim.is_closed {
            // A router would add the next slice to the same reply, so the scan of a sliced claim ends here.
            let next = if claim.group.pending.get(id) == Some(&record) {
                Some(id)
            } else {
                cursor.and_then(|from| next_pending(&claim, from)).map(|(id, _)| id)
            };
            break next.filter(|_| command.count < SLICE_ENTRIES);
        }
    };
    let changed = claim.changed;
    let finished = claim.finish();
    if changed {
        stream.count_change(watchers);
    }
    drop(stream);
    let claimed = finished.conclude(change, &command.target)?;
    Ok(Outcome::AutoClaimed(AutoClaimed { cursor: next.unwrap_or(EntryId::MIN), claimed, deleted }))
}

pub(super) fn access<'a>(accesses: &mut Accesses<'a>, claim: &'a XAutoClaim) {
    let read =
        PendingRead::OfGroup { from: claim.start, count: claim.count.saturating_mul(SCANNED_PER_COUNT) };
    accesses.on(&claim.target.key).reassign(claim.count).pending_reads.push((&claim.target.group, read));
}

fn next_pending(claim: &Claim<'_>, from: EntryId) -> Option<(EntryId, PendingRecord)> {
    claim.group.pending.range(&from, &EntryId::MAX).next().copied()
}
