//! Puts a stream that was loaded from a backup in front of a live one. Live entries and policies stay as they are.

mod behind;
mod collections;
mod groups;
mod recorded;

use std::collections::BTreeSet;

use rivermark_commands::codec::WireValue;
use rivermark_commands::command::{
    GroupsChoice, Merge, MergeMode, MergeRefusal, MergeResult, Merged, RecordedMerge,
};
use rivermark_commands::value::ValueType;
use rivermark_commands::{BlobResult, Blobs, Fields, Outcome};
use rivermark_types::limits::PLAUSIBLE_TIMES_MS;
use rivermark_types::{EntryId, UnixMillis};

use super::Change;
use super::rename::put;
use crate::backup::{counters, record_count};
use crate::keyspace::object::ObjectRef;
use crate::snapshot::value_records::record_count_of;
use crate::stream::Stream;
use crate::stream::entries::Finder;
use crate::stream::group::Group;
use crate::stream::progress::Progress;
use crate::value::Value;
use crate::value::member::{Member, MemberRef, Text};

pub(super) fn apply(change: &mut Change<'_>, merge: &Merge) -> BlobResult<Outcome> {
    let result = match merge.mode {
        MergeMode::Recorded(options) => recorded::merge(change, merge, options)?,
        MergeMode::Collection(options) => collections::merge(change, merge, options),
        _ => merge_key(change, merge)?,
    };
    if !matches!(result, MergeResult::PartlyJoined { .. }) {
        change.keyspace.remove_with_dead_letters(&merge.from);
    }
    let mut encoded = Vec::new();
    result.encode(&mut encoded);
    Ok(Outcome::Bytes(encoded.into()))
}

fn merge_key(change: &mut Change<'_>, merge: &Merge) -> BlobResult<MergeResult> {
    match (change.keyspace.value(&merge.from).cloned(), change.keyspace.value(&merge.to)) {
        (Some(saved), _) => Ok(merge_value(change, merge, saved)),
        (None, Some(_)) if change.keyspace.contains(&merge.from) => {
            Ok(MergeResult::Refused(MergeRefusal::WrongType))
        }
        (None, _) => merge_stream(change, merge),
    }
}

/// A live value is newer than the backup. It gets the waiting dead letters that it lacks, and members only with [`MergeMode::Join`].
fn merge_value(change: &mut Change<'_>, merge: &Merge, mut saved: Value) -> MergeResult {
    if record_count_of(&saved) != merge.records {
        return MergeResult::Refused(MergeRefusal::Incomplete);
    }
    match change.keyspace.object(&merge.to) {
        Some(ObjectRef::Value(live)) if live.value_type() == saved.value_type() => {
            let is_equal = live.members_from(0).eq(saved.members_from(0));
            keep_dead_letters(change, merge, &saved);
            let joined = match (merge.mode, saved.value_type()) {
                (MergeMode::Join, ValueType::List | ValueType::SortedSet) => {
                    Some(add_missing(change, merge, &saved))
                }
                (MergeMode::Join, ValueType::String) if raise(change, merge, &saved) => Some(1),
                _ => None,
            };
            match joined {
                Some(entries) => MergeResult::Merged(Merged { entries, ..Merged::default() }),
                None => MergeResult::Kept { is_equal },
            }
        }
        Some(_) => MergeResult::Refused(MergeRefusal::WrongType),
        None if merge.mode.is_dry_run() => MergeResult::Created,
        None => {
            if saved.value_type() != ValueType::String && merge.mode.options().is_none() {
                change.keyspace.merged.record_load(&merge.to);
            }
            saved.set_deadline(merge.deadline);
            saved.suspend_field_expiry(false);
            put(change, &merge.to, saved);
            MergeResult::Created
        }
    }
}

/// Gives the live value the waiting dead letters that it lacks.
fn keep_dead_letters(change: &mut Change<'_>, merge: &Merge, saved: &Value) {
    let Some(live) = change.keyspace.value(&merge.to).filter(|_| !merge.mode.is_dry_run()) else { return };
    let waiting: BTreeSet<_> = live.letters().map(|letter| letter.packed().clone()).collect();
    for letter in saved.letters().filter(|letter| !waiting.contains(letter.packed())) {
        change.keyspace.change_value(&merge.to, |value| (value.keep_dead_letter(letter), false));
    }
}

/// Returns how many members the live value has got.
fn add_missing(change: &mut Change<'_>, merge: &Merge, saved: &Value) -> u64 {
    let live = change.keyspace.value(&merge.to).expect("the caller has found it");
    let names: BTreeSet<Text> = live.members_from(0).map(|member| member.name.to_text()).collect();
    let missing = saved.members_from(0).map(MemberRef::to_member);
    let missing: Vec<Member> = missing.filter(|member| !names.contains(&member.name)).collect();
    let count = missing.len() as u64;
    if count > 0 {
        change.keyspace.change_value(&merge.to, |value| (value.extend(missing), true));
    }
    count
}

/// Returns whether the live integer was lower.
fn raise(change: &mut Change<'_>, merge: &Merge, saved: &Value) -> bool {
    let integer = |value: &Value| str::from_utf8(value.as_string()?).ok()?.parse::<i64>().ok();
    let live = change.keyspace.value(&merge.to).expect("the caller has found it");
    let is_lower = matches!((integer(live), integer(saved)), (Some(live), Some(saved)) if live < saved);
    if is_lower {
        let mut raised = saved.without_dead_letters();
        raised.set_deadline(live.deadline());
        put(change, &merge.to, raised);
    }
    is_lower
}

fn merge_stream(change: &mut Change<'_>, merge: &Merge) -> BlobResult<MergeResult> {
    // Copies share their contents, and let a refusal change nothing. The next read builds the indexes of fields again.
    let copy = |key| {
        let stream = change.keyspace.get(key)?;
        drop(stream.entries.take_indexes());
        Some(stream.clone())
    };
    let is_loaded = |it: &Stream| counters(it) == merge.counters && record_count(it) == merge.records;
    let saved = copy(&merge.from).filter(is_loaded);
    let live = copy(&merge.to);
    let first_id = live.as_ref().and_then(|live| live.entries.blocks.first_live());
    let (stream, result) = match (saved.map(|saved| with_own_origins(saved, merge)), live) {
        (None, _) => return Ok(MergeResult::Refused(MergeRefusal::Incomplete)),
        _ if merge.first_id.is_some() && merge.first_id != first_id => {
            return Ok(MergeResult::Refused(MergeRefusal::Changed));
        }
        (Some(saved), None) => (Stream { deadline: merge.deadline, ..saved }, MergeResult::Created),
        (Some(saved), Some(mut live)) => {
            let result = join(change, merge, saved, &mut live)?;
            (live, result)
        }
    };
    let is_alive = stream.deadline.is_none_or(|deadline| deadline > change.stamp);
    if is_change(&result) && is_alive && !merge.mode.is_dry_run() {
        change.keyspace.begin_generation(&merge.to);
        let identity = change.keyspace.get(&merge.to).and_then(|live| live.identity);
        put(change, &merge.to, Stream { identity, ..stream });
    }
    Ok(result)
}

/// Whether a stream or a string has got anything from the backup.
fn is_change(result: &MergeResult) -> bool {
    match result {
        MergeResult::Created => true,
        MergeResult::Merged(merged) | MergeResult::Decided(merged, _) => merged.is_change(),
        _ => false,
    }
}

/// Groups from a backup without accounts have recorded their dead letters under the temporary name.
fn with_own_origins(mut saved: Stream, merge: &Merge) -> Stream {
    let has_any = |group: &Group| group.origins().iter().any(|it| it.stream == merge.from.name());
    saved.groups.change_where(has_any, |group| {
        let origins = group.account.iter_mut().flat_map(|account| &mut account.origins);
        for origin in origins.filter(|it| it.stream == merge.from.name()) {
            origin.stream = merge.to.detached().name().clone();
        }
    });
    saved
}

fn join(change: &Change<'_>, merge: &Merge, mut saved: Stream, live: &mut Stream) -> BlobResult<MergeResult> {
    let mode = merge.mode;
    let context = change.context;
    let blobs = change.context.blobs;
    if saved.is_importing() || live.is_importing() || !live.damaged().is_empty() {
        return Ok(MergeResult::Refused(MergeRefusal::Suspended));
    }
    if !continues(live, &saved, blobs)? {
        return Ok(MergeResult::Refused(MergeRefusal::Diverged));
    }
    let saved_before = Progress::of(&saved);
    let live_before = Progress::of(live);
    if let Some(first_id) = live.entries.blocks.first_live() {
        saved.entries.truncate(first_id, context)?;
    }
    let recorded = if let MergeMode::Recorded(options) = mode { Some(options) } else { None };
    let are_skipped = recorded.is_none_or(|options| options.groups == Some(GroupsChoice::Skip));
    if saved.length() > 0 && would_remove(live, &saved, are_skipped, change.stamp) {
        return Ok(MergeResult::Refused(MergeRefusal::Retention));
    }
    let present = live.length() - live.entries.count_after_exactly(saved.last_id, blobs)?;
    let mut merged = Merged { entries: saved.length(), present, ..Merged::default() };
    let restored = saved.entries.last_live().map(|last| saved.first_id()..=last);
    // Entries from an earlier backup must not pass for those of this one.
    if recorded.is_some()
        && let Some(before) = saved_before.first_id.predecessor().filter(|before| *before <= saved.last_id)
    {
        merged.present -= live.length() - live.entries.count_after_exactly(before, blobs)?;
    }
    // An earlier backup that was merged first leaves a hole too.
    if let Some(RecordedMerge { entries, saved_point, .. }) = recorded
        && merged.present > 0
        && has_only_finished_holes(live)
        && !change.keyspace.merged.has_other_point(&merge.to, saved_point)
    {
        merged.present = merged.present.max(entries.saturating_sub(merged.entries));
    }
    if merged.entries > 0 {
        take_counters(live, &saved);
        live.entries.prepend(std::mem::take(&mut saved.entries), change.settings, context)?;
        for name in live.groups.keys().cloned().collect::<Vec<_>>() {
            live.recount_after_merge(&name, &live_before, blobs)?;
        }
    }
    // `continues` has compared the first live entry, unless it precedes the saved ones.
    let is_compared = saved_before.length > 0 && saved_before.first_id <= live_before.first_id;
    let source =
        groups::Source { stream: &saved, progress: saved_before, has_same_ids: present == 0 || is_compared };
    groups::merge(live, &source, mode, &mut merged, blobs)?;
    merged.delayed = reschedule(live, &saved, present > 0, blobs)?;
    live.schedule_sweep(change.stamp);
    if let Some(saved) = saved.idempotence.as_ref().filter(|it| !it.loads.is_empty() && merged.entries > 0) {
        live.idempotence_mut().loads.merge(&saved.loads);
    }
    let (Some(RecordedMerge { groups: choice, .. }), Some(ids)) = (recorded, restored) else {
        return Ok(MergeResult::Merged(merged));
    };
    let restored = behind::Restored {
        saved: &saved,
        ids,
        has_saved_entries: present > 0,
        has_passed_saved: live_before.last_id >= saved.last_id,
    };
    let groups = restored.settle(live, choice, blobs)?;
    Ok(match choice {
        _ if groups.is_empty() => MergeResult::Merged(merged),
        None => MergeResult::Undecided(groups),
        Some(_) => MergeResult::Decided(merged, groups),
    })
}

/// Whether the live stream begins after the saved one, or with one of its entries, or before it, and ends no earlier.
fn continues(live: &Stream, saved: &Stream, blobs: &dyn Blobs) -> BlobResult<bool> {
    let Some(first_id) = live.entries.blocks.first_live().filter(|id| *id <= saved.last_id) else {
        return Ok(true);
    };
    let is_earlier = saved.entries.blocks.first_live().is_none_or(|own| first_id < own);
    Ok(live.last_id >= saved.last_id
        && (is_earlier || fields_of(live, first_id, blobs)? == fields_of(saved, first_id, blobs)?))
}

/// Whether the live stream's retention would remove entries of `saved` at once. `are_skipped`: no group is rewound for them.
fn would_remove(live: &Stream, saved: &Stream, are_skipped: bool, now: UnixMillis) -> bool {
    let Some(options) = live.options() else { return false };
    // In a steady state, the oldest entries of every backup have aged out. They would be gone without the mistake too.
    let newest_ms = saved.entries.last_live().map(|id| id.ms).filter(|ms| PLAUSIBLE_TIMES_MS.contains(ms));
    let is_too_old = |ms: u64| ms.saturating_add(options.retain_age_s.saturating_mul(1000)) <= now.get();
    let bytes = (live.entries.memory_bytes() + saved.entries.memory_bytes()) as u64;
    let is_passed = are_skipped
        && !live.groups.is_empty()
        && live.groups.values().all(|group| group.last_id >= saved.first_id())
        && saved.groups.keys().all(|name| live.groups.contains_key(name));
    (options.retain_age_s > 0 && newest_ms.is_some_and(is_too_old))
        || (1..bytes).contains(&options.retain_bytes)
        || (options.removes_acked && is_passed)
}

/// Whether the stream removes finished entries, and has no hole in front of a cursor. Then a hole lacks nothing that it would keep.
fn has_only_finished_holes(live: &Stream) -> bool {
    let slowest = live.groups.values().map(|group| group.last_id).min();
    live.options().is_some_and(|options| options.removes_acked)
        && slowest.is_some_and(|cursor| live.max_deleted_id <= cursor)
}

/// Must precede the move of the entries.
fn take_counters(live: &mut Stream, saved: &Stream) {
    // A stream that was trimmed has counted these entries. One that was created again has not.
    if live.entries_added.saturating_sub(live.length()) < saved.length() {
        live.entries_added = live.entries_added.saturating_add(saved.entries_added.max(saved.length()));
    }
    live.last_id = live.last_id.max(saved.last_id);
    live.max_deleted_id = live.max_deleted_id.max(saved.max_deleted_id);
    let before_first = saved.first_id().predecessor().unwrap_or(EntryId::MIN);
    let forged = saved.policy.iter().flat_map(|state| state.forged.iter());
    live.change_policy(|state| {
        state.head.extension.first_time_ms = 0;
        // Otherwise, entries between the two streams are still missing.
        if state.head.trimmed_id <= saved.last_id {
            state.head.trimmed_id = state.head.trimmed_id.min(before_first);
        }
        for (id, ()) in forged {
            state.forged.insert(*id, ());
        }
    });
}

/// Returns how many delayed entries it has scheduled again.
///
/// Only the deletion of their stream loses such entries. If the live stream is the saved one, or has been merged with it, those
/// that it lacks have become due or were cancelled, and would run twice.
fn reschedule(
    live: &mut Stream,
    saved: &Stream,
    has_saved_entries: bool,
    blobs: &dyn Blobs,
) -> BlobResult<u64> {
    let since =
        |stream: &Stream| stream.policy.as_ref().map_or(0, |state| state.head.extension.delays_since_ms);
    // Backups of earlier releases have no such time.
    let saved_since = since(saved).max(1);
    let is_same = (1..=saved_since).contains(&since(live)) || (since(saved) == 0 && has_saved_entries);
    let Some(state) = saved.policy.as_ref().filter(|state| !is_same && state.next_due().is_some()) else {
        return Ok(0);
    };
    let live_offset_ms = live.change_policy(|own| {
        own.head.extension.delays_since_ms = saved_since;
        if own.delayed().is_empty() {
            own.head.delay_offset_ms = state.head.delay_offset_ms;
        }
        own.head.delay_offset_ms
    });
    let live_id = |saved: EntryId| {
        let due_ms = saved.ms.saturating_sub(state.head.delay_offset_ms);
        EntryId::new(due_ms.saturating_add(live_offset_ms), saved.seq)
    };
    // Jobs for a round time have the same ids in both streams. Those get new ids, after the others have taken theirs.
    let mut free = Vec::new();
    let mut taken = Vec::new();
    for (id, fields) in state.delayed().iter() {
        let waiting = live.policy.as_ref().and_then(|own| own.delayed().get(&live_id(*id))).cloned();
        match waiting.or(fields_of(live, live_id(*id), blobs)?) {
            None => free.push((*id, fields, true)),
            Some(own) if own != *fields => taken.push((*id, fields, false)),
            Some(_) => {}
        }
    }
    let mut count = 0;
    for (saved_id, fields, is_free) in free.into_iter().chain(taken) {
        let id = if is_free {
            Some(live_id(saved_id))
        } else {
            (live_id(saved_id).ms..=u64::MAX).find_map(|ms| live.next_delayed_id(ms))
        };
        let Some(id) = id.filter(|id| live.change_policy(|state| state.delay(*id, fields))) else { continue };
        if saved.is_forged(saved_id) {
            live.record_imitation(id);
        }
        count += 1;
    }
    Ok(count)
}

fn fields_of(stream: &Stream, id: EntryId, blobs: &dyn Blobs) -> BlobResult<Option<Fields>> {
    let mut finder = Finder::new(&stream.entries, blobs);
    Ok(finder.get(id)?.map(|entry| Fields::from_pairs(entry.fields().collect::<Vec<_>>())))
}
