//! RETAIN-AGE, RETAIN-BYTES and RETAIN-ACKED 0.

use rivermark_commands::command::{References, Trim, TrimKeep, TrimPrecision};
use rivermark_commands::{BlobResult, Blobs};
use rivermark_types::limits::{PLAUSIBLE_TIMES_MS, SLICE_ENTRIES};
use rivermark_types::{EntryId, StreamKey, UnixMillis, versions};

use crate::commands::Change;
use crate::keyspace::StreamMut;
use crate::stream::Stream;
use crate::stream::blob::BlobContext;
use crate::stream::entries::Span;
use crate::stream::jobs::Presence;
use crate::stream::policy::Sweep;
use crate::stream::progress::Progress;
use crate::stream::trim::{Referrers, Trimmer, lowest_cursor};

/// With more groups than this, an XACK does not ask the others, and leaves the entry to a sweep.
const ASKED_GROUPS_MAX: usize = 64;

/// A quarter of what a step of a timer copies.
const COPIED_BYTES_PER_STEP: u64 = 256;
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
    let version = change.version();
    let settings = &*change.settings;
    let context = change.context;
    let now = change.stamp;
    let copy_limits = change.copy_limits(key.database());
    let Some(mut stream) = change.keyspace.get_mut(key).filter(|stream| !stream.is_suspended()) else {
        return Ok(0);
    };
    let length = stream.length();
    let blocks = stream.entries.block_count();
    let mut steps = 1 + stream.groups.len() as u64;
    let trimmer = Trimmer { trim: &ALL_ACKED, settings, version, copy_limits, guards_imports: true, context };
    if let Some(last) =
        too_old(&mut stream, now, version, context.blobs)?.max(too_large(&stream, context.blobs)?)
    {
        let last = last.min(last_within_budget(&stream, budget, context.blobs)?);
        let (dropped, reached) = drop_pending(&mut stream, last, budget);
        steps += dropped;
        // Before accounts, the trim waits until all pending records are gone.
        let may_trim = reached.is_none() || stream.groups.values().any(|group| group.owns_jobs());
        if let Some(first_kept) = reached.unwrap_or(last).successor().filter(|_| may_trim) {
            let trim = Trim { keep: TrimKeep::MinId(first_kept), references: References::Keep, ..ALL_ACKED };
            let missed_before = missed_by_slowest(&stream);
            Trimmer { trim: &trim, ..trimmer }.trim(&mut stream)?;
            let missed = missed_by_slowest(&stream).saturating_sub(missed_before);
            stream.change_policy(|state| state.head.lost = state.head.lost.saturating_add(missed));
            steps += (blocks - stream.entries.block_count()) as u64;
        }
    }
    let sweep = stream.policy.as_ref().and_then(|state| state.head.sweep).filter(|sweep| sweep.due <= now);
    if let Some(sweep) = sweep {
        let is_wanted = stream.removes_acked() && !stream.groups.is_empty();
        let trimmed = is_wanted.then(|| trimmer.trim_slice(&mut stream, sweep.from, Some(SLICE_ENTRIES)));
        let (removed, next) = trimmed.transpose()?.map_or((0, None), |it| (it.removed, it.rest));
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

/// The greatest id that RETAIN-AGE removes. An id that is no time says nothing about its entry's age, so that entry stays until one
/// that was added after it is too old.
fn too_old(
    stream: &mut Stream,
    now: UnixMillis,
    version: u32,
    blobs: &dyn Blobs,
) -> BlobResult<Option<EntryId>> {
    let age_s = stream.options().map(|options| options.retain_age_s).filter(|age_s| *age_s > 0);
    let Some(kept_ms) = age_s.and_then(|age_s| now.get().checked_sub(age_s.saturating_mul(1000))) else {
        return Ok(None);
    };
    if version >= versions::ACCOUNTS && stream.length() > 0 && stream.first_id().ms < PLAUSIBLE_TIMES_MS.start
    {
        let mut first_ms = u64::MAX;
        stream.entries.visit(
            Span::starting_at(EntryId::new(PLAUSIBLE_TIMES_MS.start, 0), 1),
            blobs,
            |entry| {
                first_ms = entry.id.ms;
                false
            },
        )?;
        stream.change_policy(|state| state.head.extension.first_time_ms = first_ms);
        if first_ms >= kept_ms {
            return Ok(None);
        }
    }
    Ok(EntryId::new(kept_ms, 0).predecessor())
}

/// The greatest id that RETAIN-BYTES removes.
fn too_large(stream: &Stream, blobs: &dyn Blobs) -> BlobResult<Option<EntryId>> {
    let (last, _) = stream.oldest_bytes(stream.excess_bytes(), blobs)?;
    Ok(if stream.has_full_error() { last.min(stream.first_unfinished().predecessor()) } else { last })
}

/// How far one batch may trim, so that groups copy their jobs no faster than the timers turn them into dead letters.
fn last_within_budget(stream: &Stream, budget: u64, blobs: &dyn Blobs) -> BlobResult<EntryId> {
    let Some(first_job) = stream.first_job_to_copy(stream.first_id()) else {
        return Ok(EntryId::MAX);
    };
    let (last, left) = stream.oldest_bytes(budget * COPIED_BYTES_PER_STEP, blobs)?;
    Ok(last.filter(|_| left == 0).map_or(EntryId::MAX, |last| last.max(first_job)))
}

/// Visits about `budget` pending records up to an id, and removes those of groups that do not own their jobs. Returns how many it has
/// visited, and the last id if there may be more.
fn drop_pending(stream: &mut Stream, last: EntryId, budget: u64) -> (u64, Option<EntryId>) {
    let cursor = lowest_cursor(stream);
    let budget = usize::try_from(budget).unwrap_or(usize::MAX);
    let pending = Referrers::of(stream, EntryId::MIN).pending_up_to(stream, last, budget);
    let mut lost = Vec::new();
    for (id, name) in &pending {
        let mut group = stream.group_mut(name).expect("retention removes no group");
        // The entries after the lowest cursor are counted when they are trimmed.
        if *id <= cursor && !group.keeps_trimmed() && group.jobs.presence(*id) == Presence::InStream {
            lost.push(*id);
        }
        if !group.owns_jobs() {
            group.lose(*id);
        }
    }
    lost.dedup();
    stream.change_policy(|state| state.head.lost = state.head.lost.saturating_add(lost.len() as u64));
    (pending.len() as u64, pending.last().filter(|_| pending.len() >= budget).map(|(id, _)| *id))
}

fn missed_by_slowest(stream: &Stream) -> u64 {
    let slowest = stream.groups.values().min_by_key(|group| group.last_id);
    slowest.and_then(|group| group.counts).map_or(0, |counts| counts.missed(&Progress::of(stream)))
}
