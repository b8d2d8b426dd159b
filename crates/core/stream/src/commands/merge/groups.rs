//! Merges the groups of a saved stream into the live one.
//!
//! Workers create their group again as soon as it is gone. Such a group is nobody's decision, so it gets back what it had.

use rivermark_commands::command::{Cursors, MergeMode, Merged, RestoredGroup};
use rivermark_commands::{BlobResult, Blobs};
use rivermark_types::GroupName;

use crate::stream::Stream;
use crate::stream::group::Group;
use crate::stream::progress::Progress;

/// Bounds the outcome, which sessions keep.
pub(super) const REPORTED_MAX: usize = 1000;

/// The saved stream, whose entries the live one has taken.
pub(super) struct Source<'a> {
    pub stream: &'a Stream,
    /// From before it gave them away.
    pub progress: Progress,
    /// False if the live stream may have new entries under the saved ids, which a saved cursor would skip.
    pub has_same_ids: bool,
}

pub(super) fn merge(
    live: &mut Stream,
    source: &Source<'_>,
    mode: MergeMode,
    merged: &mut Merged,
    blobs: &dyn Blobs,
) -> BlobResult<()> {
    for (name, saved) in source.stream.groups.iter() {
        if live.group(name).is_none() {
            live.groups.insert(name.clone(), Group::clone(saved));
            recount(live, name, source, blobs)?;
            merged.groups += 1;
            continue;
        }
        if mode != MergeMode::KeepGroups {
            merged.restored.extend(restore(live, name, source, blobs)?);
        }
        let cursor = live.groups[name].last_id;
        if cursor != saved.last_id {
            let first_pending = saved.pending.iter().next().map(|(id, _)| *id);
            merged.cursors.push(Cursors {
                group: name.clone(),
                live: cursor,
                saved: saved.last_id,
                first_pending,
            });
        }
    }
    if !merged.restored.is_empty() {
        live.mark_trimmed_jobs();
    }
    merged.cursors.truncate(REPORTED_MAX);
    merged.restored.truncate(REPORTED_MAX);
    Ok(())
}

/// Corrects the counts of a group that has the saved ones.
fn recount(live: &mut Stream, name: &GroupName, source: &Source<'_>, blobs: &dyn Blobs) -> BlobResult<()> {
    live.last_id = live.last_id.max(source.stream.last_id);
    live.recount_after_merge(name, &source.progress, blobs)
}

/// Returns the group that results from the saved one and the live one. `None` if the live group stays as it is.
fn restore(
    live: &mut Stream,
    name: &GroupName,
    source: &Source<'_>,
    blobs: &dyn Blobs,
) -> BlobResult<Option<RestoredGroup>> {
    let saved = &source.stream.groups[name];
    let own = &live.groups[name];
    let has_read = own.pending.len() > 0 || own.counts.is_none_or(|counts| counts.delivered > 0);
    let takes_cursor = !has_read && own.last_id < saved.last_id && source.has_same_ids;
    let takes_policy = own.policy.is_none() && saved.policy.is_some();
    if !takes_cursor && !takes_policy {
        return Ok(None);
    }
    let policy_differs = own
        .policy
        .as_ref()
        .zip(saved.policy.as_ref())
        .is_some_and(|(own, saved)| own.options != saved.options);
    let chosen = if takes_cursor { saved } else { own };
    let mut group =
        Group { policy: own.policy.clone().or_else(|| saved.policy.clone()), ..Group::clone(chosen) };
    for (_, consumer) in own.consumers.iter() {
        group.consumers.find_or_create(&consumer.name, consumer.seen_time);
    }
    let changes_order = group.order() != chosen.order();
    if changes_order {
        group.pending.clear_order_keys();
    }
    *live.group_mut(name).expect("the group was found above") = group;
    if changes_order {
        live.rebuild_key_queues(name, blobs)?;
    }
    if takes_cursor {
        recount(live, name, source, blobs)?;
    }
    let cursor = takes_cursor.then_some((saved.last_id, saved.pending.len() as u64));
    Ok(Some(RestoredGroup { group: name.clone(), has_policy: takes_policy, policy_differs, cursor }))
}
