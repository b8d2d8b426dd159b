//! Suspends all policies of a stream while an import copies it with ordinary commands.

use rivermark_commands::command::QueueTable;
use rivermark_commands::command::{AssignedRole, Role};
use rivermark_commands::{BlobResult, Fields, Outcome, Rejection};
use rivermark_types::{EntryId, StreamIdentity, StreamKey};

use super::create_with_default;
use crate::commands::Change;
use crate::commands::outbox::cancel_undecided_moves;
use crate::stream::group::Group;
use crate::stream::progress::Progress;

pub(crate) fn set_role(change: &mut Change<'_>, assigned: AssignedRole) -> Outcome {
    if assigned.epoch > change.queues.assigned.epoch {
        if change.queues.is_primary() && assigned.role != Role::Primary {
            // The shard's data is about to be replaced, which its own followers must not take for the work of clients.
            change.record_loss(None);
        }
        change.queues.assigned = assigned;
        // They would take effect after their writer has lost its right to write.
        cancel_undecided_moves(change);
    }
    Outcome::Done
}

/// Only a standby takes an identity. Its follower would confuse two streams of a source that had the same one.
pub(super) fn set_identity(change: &mut Change<'_>, key: &StreamKey, identity: StreamIdentity) -> Outcome {
    if change.queues.is_primary() {
        return Outcome::Rejected(Rejection::NotFollower);
    }
    if let Some(mut stream) = change.keyspace.get_mut(key) {
        stream.identity = Some(identity);
    }
    Outcome::Done
}

pub(super) fn set_importing(
    change: &mut Change<'_>,
    key: &StreamKey,
    is_importing: bool,
) -> BlobResult<Outcome> {
    if is_importing && !create_with_default(change, key) {
        change.keyspace.get_or_create(key);
    }
    let watchers = change.metadata_watchers();
    let Some(mut stream) = change.keyspace.get_mut(key).filter(|it| it.is_importing() != is_importing) else {
        return Ok(Outcome::Done);
    };
    stream.change_policy(|state| state.head.extension.is_importing = is_importing);
    stream.count_change(watchers);
    if is_importing {
        stream.groups.change_where(|group| group.policy.is_some(), suspend_policy);
        return Ok(Outcome::Done);
    }
    let progress = Progress::of(&stream);
    stream.groups.change_where(
        |_| true,
        |group| {
            resume_policy(group);
            group.open_account(&progress);
        },
    );
    stream.adopt_dead_letters(key, |_| true);
    stream.mark_trimmed_jobs();
    let ordered =
        stream.groups.iter().filter(|(_, it)| it.order_field().is_some() || it.pending.queued() > 0);
    for name in ordered.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
        stream.rebuild_key_queues(&name, change.context.blobs)?;
    }
    stream.schedule_sweep(change.stamp);
    Ok(Outcome::Done)
}

pub(super) fn set_row(
    change: &mut Change<'_>,
    key: &StreamKey,
    table: &QueueTable,
    id: EntryId,
    row: Option<&Fields>,
) -> Outcome {
    let watchers = change.metadata_watchers();
    let Some(mut stream) = change.keyspace.get_mut(key) else {
        return Outcome::Rejected(Rejection::NoSuchKey);
    };
    if !stream.is_importing() {
        return Outcome::Rejected(Rejection::NotImporting);
    }
    if let QueueTable::Jobs(name) | QueueTable::Origins(name) = table
        && stream.group(name).is_none()
    {
        return Outcome::Rejected(Rejection::NoGroup(key.detached(), name.detached()));
    }
    if stream.import_row(table, id, row, change.stamp).is_none() {
        return Outcome::Rejected(Rejection::InvalidRow);
    }
    stream.count_change(watchers);
    Outcome::Done
}

pub(crate) fn suspend_policy(group: &mut Group) {
    if let Some(account) = &mut group.account {
        account.suspended_policy = group.policy.take();
        group.suspend_order();
    }
}

pub(super) fn resume_policy(group: &mut Group) {
    if let Some(policy) = group.account.as_mut().and_then(|account| account.suspended_policy.take()) {
        group.policy = Some(policy);
    }
}
