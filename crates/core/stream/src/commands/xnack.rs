//! XNACK, which releases pending entries to the group, so that any consumer can claim them. Under a policy they are
//! retried or given up.

use bytes::Bytes;
use rivermark_commands::BlobResult;
use rivermark_commands::Effect;
use rivermark_commands::command::{Force, NackDetails, NackMode, XNack};
use rivermark_commands::outcome::{Outcome, Rejection};

use super::Change;
use super::queue::dead_letters::make_dead_letter;
use crate::queries::integer;
use crate::stream::entries::Finder;
use crate::stream::pending::DELIVERY_COUNT_MAX;

/// Takes pending entries away from their consumers, and returns how many there were. Under a policy, it ignores queued ones, and
/// those whose delivery has passed from its connection to another.
pub(super) fn apply(change: &mut Change<'_>, command: &XNack) -> BlobResult<Outcome> {
    let watchers = change.metadata_watchers();
    let now = change.stamp;
    let is_import = command.force == Force::Yes && !change.guards_imports();
    let blobs = change.context.blobs;
    let target = &command.target;
    let Some(mut stream) = change.look_up(&target.key).filter(|stream| stream.group(&target.group).is_some())
    else {
        return Ok(Outcome::Rejected(Rejection::NoKeyOrGroup(
            target.key.detached(),
            target.group.detached(),
        )));
    };
    let NackDetails { connection, delay_ms, reason } = &command.details;
    if command.details.needs_policy() && stream.groups[&target.group].policy.is_none() {
        return Ok(Outcome::Rejected(Rejection::NackNeedsPolicy));
    }
    let reason = reason.as_deref().map(Bytes::copy_from_slice);
    let mut handled = 0;
    let mut exhausted = Vec::new();
    for id in &command.ids {
        let exists = command.force == Force::Yes && stream.entries.contains(*id, blobs)?;
        let order_key = match exists {
            true => {
                stream.groups[&target.group].find_order_key(*id, &mut Finder::new(&stream.entries, blobs))?
            }
            false => None,
        };
        let mut group = stream.group_mut(&target.group).expect("the group was found above");
        let order_key = if group.pending.get(*id).is_none() { order_key } else { None };
        let before = match group.pending.get(*id) {
            // Only an import, which uses FORCE, releases a queued entry.
            Some(record) if record.is_queued() && (group.policy.is_some() || !is_import) => {
                continue;
            }
            Some(_) if connection.is_some_and(|connection| group.is_superseded(*id, connection)) => continue,
            Some(record) => record.delivery_count,
            None if exists => {
                group.pass(1);
                0
            }
            None => continue,
        };
        let count = command.retry_count.unwrap_or(counted(command.mode, before));
        let wait_ms = if command.mode == NackMode::Silent { 0 } else { group.backoff_after(count) };
        if count == 0 && command.force == Force::Yes && group.is_ordered() && group.policy.is_none() {
            // Only the job's row tells whether it is ready, and the import may be interrupted before it has copied that.
            group.mark_queued(*id);
        } else if !group.retry(*id, count, delay_ms.unwrap_or(wait_ms), now) {
            if group.pending.get(*id).is_none() {
                group.release(*id, before);
            }
            exhausted.push((*id, count));
        }
        if let Some(order_key) = order_key {
            group.pending.join(*id, order_key);
        }
        if reason.is_some() {
            group.change_job(*id, |job| job.error.clone_from(&reason));
        }
        handled += 1;
    }
    if handled > 0 {
        stream.count_change(watchers);
        drop(stream);
        change.effects.push(Effect::GroupMoved(target.key.clone(), target.group.clone()));
        for (id, count) in exhausted {
            make_dead_letter(change, target, id, Some(count))?;
        }
    }
    Ok(integer(handled))
}

fn counted(mode: NackMode, before: u64) -> u64 {
    match mode {
        NackMode::Silent => before.saturating_sub(1),
        NackMode::Fail => before,
        NackMode::Fatal => DELIVERY_COUNT_MAX,
    }
}
