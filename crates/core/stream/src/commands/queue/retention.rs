//! RETAIN-AGE, RETAIN-BYTES and RETAIN-ACKED 0.

use rivermark_commands::command::{References, Trim, TrimKeep, TrimPrecision};
use rivermark_commands::{BlobResult, Blobs};
use rivermark_types::limits::SLICE_ENTRIES;
use rivermark_types::{EntryId, StreamKey, UnixMillis};

use crate::commands::Change;
use crate::keyspace::StreamMut;
use crate::stream::Stream;
use crate::stream::blob::BlobContext;
use crate::stream::policy::Sweep;
use crate::stream::progress::Progress;
use crate::stream::trim::{Referrers, Trimmer, lowest_cursor};

/// With more groups than this, an XACK does not ask the others, and leaves the entry to a sweep.
const ASKED_GROUPS_MAX: usize = 64;

const ALL_ACKED: Trim = Trim {
    keep: TrimKeep::MaxLength(0),
    precision: TrimPrecision::Exact,
    references: References::Acknowledged,
};

/// Removes those of these entries that every group has finished, if RETAIN-ACKED is 0. Like a trim, it leaves the greatest
/// deleted id as it is, so the lag of groups stays known.
#[inline]
pub(crate) fn remove_if_acked(
    stream: &mut StreamMut<'_>,
    ids: &[EntryId],
    now: UnixMillis,
    context: &BlobContext<'_>,
) -> BlobResult<()> {
    if !stream.removes_acked() || stream.groups.len() > ASKED_GROUPS_MAX || stream.is_suspended() {
        stream.schedule_sweep(now);
        return Ok(());
    }
    for id in ids {
        if !stream.is_referenced(*id) && stream.entries.delete(*id, context)? {
            stream.note_trimmed(*id);
            stream.touch();
        }
    }
    Ok(())
}

/// Returns the steps that it took.
pub(super) fn enforce(change: &mut Change<'_>, key: &StreamKey, budget: u64) -> BlobResult<u64> {
    change.expire(key);
    let (version, settings, context, now) =
        (change.version(), &*change.settings, change.context, change.stamp);
    let Some(mut stream) = change.keyspace.get_mut(key).filter(|stream| !stream.is_suspended()) else {
        return Ok(0);
    };
    let (length, blocks) = (stream.length(), stream.entries.block_count());
    let mut steps = 1 + stream.groups.len() as u64;
    if let Some(last) = too_old(&stream, now).max(too_large(&stream, context.blobs)?) {
        let (dropped, is_complete) = drop_pending(&mut stream, last, budget);
        steps += dropped;
        if let Some(first_kept) = last.successor().filter(|_| is_complete) {
            let trim = Trim { keep: TrimKeep::MinId(first_kept), references: References::Keep, ..ALL_ACKED };
            let missed_before = missed_by_slowest(&stream);
            Trimmer { trim: &trim, settings, version, context }.trim(&mut stream)?;
            let missed = missed_by_slowest(&stream).saturating_sub(missed_before);
            stream.change_policy(|state| state.head.lost = state.head.lost.saturating_add(missed));
            steps += (blocks - stream.entries.block_count()) as u64;
        }
    }
    let sweep = stream.policy.as_ref().and_then(|state| state.head.sweep).filter(|sweep| sweep.due <= now);
    if let Some(sweep) = sweep {
        let trimmer = Trimmer { trim: &ALL_ACKED, settings, version, context };
        let is_wanted = stream.removes_acked() && !stream.groups.is_empty();
        let (removed, next) =
            if is_wanted { trimmer.trim_slice(&mut stream, sweep.from)? } else { (0, None) };
        steps += if next.is_some() { SLICE_ENTRIES } else { removed };
        stream.change_policy(|state| state.head.sweep = next.map(|(_, from)| Sweep { from, ..sweep }));
        if next.is_none() && sweep.repeats {
            stream.schedule_sweep(now);
        }
    }
    if stream.length() < length {
        stream.touch();
    }
    Ok(steps)
}

/// The greatest id that RETAIN-AGE removes.
fn too_old(stream: &Stream, now: UnixMillis) -> Option<EntryId> {
    let age_s = Some(stream.options()?.retain_age_s).filter(|age_s| *age_s > 0)?;
    EntryId::new(now.get().checked_sub(age_s.saturating_mul(1000))?, 0).predecessor()
}

/// The greatest id that RETAIN-BYTES removes. It reads at most one section, and no block.
fn too_large(stream: &Stream, blobs: &dyn Blobs) -> BlobResult<Option<EntryId>> {
    let (mut excess, mut last) = (stream.excess_bytes(), None);
    for (_, summary) in stream.entries.blocks.summaries() {
        match excess.checked_sub(summary.totals().bytes) {
            Some(left) => (excess, last) = (left, Some(summary.last)),
            None if excess == 0 => break,
            None => {
                let section = summary.section.get(blobs)?;
                let mut rows = section.rows.iter();
                while let Some(row) = rows.next().filter(|_| excess > 0) {
                    (excess, last) = (excess.saturating_sub(row.bytes.into()), Some(row.last));
                }
            }
        }
    }
    Ok(last)
}

/// Removes about `budget` pending records up to an id from the groups. Returns how many, and whether those were all.
fn drop_pending(stream: &mut Stream, last: EntryId, budget: u64) -> (u64, bool) {
    let (cursor, budget) = (lowest_cursor(stream), usize::try_from(budget).unwrap_or(usize::MAX));
    let pending = Referrers::of(stream, EntryId::MIN).pending_up_to(stream, last, budget);
    for (id, group) in &pending {
        stream.group_mut(group).expect("retention removes no group").lose(*id);
    }
    // Those after the lowest cursor are counted when they are trimmed.
    let entries = pending.chunk_by(|one, next| one.0 == next.0).filter(|same| same[0].0 <= cursor).count();
    stream.change_policy(|state| state.head.lost = state.head.lost.saturating_add(entries as u64));
    (pending.len() as u64, pending.len() < budget)
}

fn missed_by_slowest(stream: &Stream) -> u64 {
    let slowest = stream.groups.values().min_by_key(|group| group.last_id);
    slowest.and_then(|group| group.counts).map_or(0, |counts| counts.missed(&Progress::of(stream)))
}
