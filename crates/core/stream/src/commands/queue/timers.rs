//! Handles the timers of a batch: delayed entries before its commands, and the others after them, so that an XACK in the same
//! batch wins. Each kind has a budget of steps, and what exceeds it stays due for the next batch.

use rivermark_commands::BlobResult;
use rivermark_commands::command::GroupRef;
use rivermark_types::{EntryId, StreamKey, UnixMillis};

use super::{dead_letters, retention};
use crate::commands::Change;
use crate::queues::Due;
use crate::stream::group::Group;

pub(crate) fn before_commands(change: &mut Change<'_>, due: &Due, budget: u64) -> BlobResult<()> {
    within_budget(&due.delays, budget, |key, left| append_due(change, key, left))
}

pub(crate) fn after_commands(change: &mut Change<'_>, due: &Due, budget: u64) -> BlobResult<()> {
    within_budget(&due.leases, budget, |target, left| handle_group(change, target, left, end_lease))?;
    within_budget(&due.waits, budget, |target, left| handle_group(change, target, left, end_wait))?;
    within_budget(&due.retention, budget, |key, left| retention::enforce(change, key, left))
}

/// `handle` gets the steps that are left, and returns those that it took.
fn within_budget<T>(
    all: &[T],
    mut left: u64,
    mut handle: impl FnMut(&T, u64) -> BlobResult<u64>,
) -> BlobResult<()> {
    for one in all {
        left = left.saturating_sub(handle(one, left)?);
        if left == 0 {
            break;
        }
    }
    Ok(())
}

fn append_due(change: &mut Change<'_>, key: &StreamKey, budget: u64) -> BlobResult<u64> {
    change.expire(key);
    let Some(mut stream) = change.keyspace.get_mut(key) else { return Ok(0) };
    let steps = stream.append_due(change.stamp, budget, change.settings, change.context)?;
    stream.touch();
    change.effects.entry_added(key);
    Ok(steps)
}

/// An entry whose time is over, and how long it waits from now on.
type Expired = Option<(EntryId, u64)>;

fn end_lease(group: &Group, now: UnixMillis) -> Expired {
    let (_, id) =
        group.pending.first_owned().filter(|_| group.next_lease_end().is_some_and(|end| end <= now))?;
    Some((id, group.backoff_after(group.pending.get(id)?.delivery_count)))
}

fn end_wait(group: &Group, now: UnixMillis) -> Expired {
    group.pending.first_waiting().filter(|(until, _)| *until <= now).map(|(_, id)| (id, 0))
}

fn handle_group(
    change: &mut Change<'_>,
    target: &GroupRef,
    budget: u64,
    next: fn(&Group, UnixMillis) -> Expired,
) -> BlobResult<u64> {
    change.expire(&target.key);
    let mut steps = 0;
    let now = change.stamp;
    let watchers = change.metadata_watchers();
    while steps < budget {
        let Some(mut stream) = change.keyspace.get_mut(&target.key).filter(|it| !it.is_suspended()) else {
            break;
        };
        stream.count_change(watchers);
        // Whether an entry between these exists is found out at its delivery, which reads it anyway.
        let live = stream.entries.blocks.first_live().zip(stream.entries.last_live());
        let Some(mut group) = stream.group_mut(&target.group) else { break };
        let Some(policy) = &mut group.policy else { break };
        policy.paused_until.take_if(|until| *until <= now);
        steps += group.sweep_consumers(now);
        let mut exhausted = None;
        while let Some((id, wait_ms)) = next(&group, now).filter(|_| steps < budget && exhausted.is_none()) {
            steps += 1;
            let count = group.pending.get(id).map_or(0, |record| record.delivery_count);
            group.note_unanswered(id);
            if group.jobs.fields(id).is_none()
                && !live.is_some_and(|(first, last)| (first..=last).contains(&id))
            {
                group.lose(id);
            } else if !group.retry(id, count, wait_ms, now) {
                exhausted = Some(id);
            }
        }
        drop(group);
        drop(stream);
        let Some(id) = exhausted else { break };
        steps += dead_letters::make_dead_letter(change, target, id, None)?;
    }
    Ok(steps)
}
