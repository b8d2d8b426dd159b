//! Applies policies: the commands that set them, and the timers that they cause.

pub(crate) mod dead_letters;
pub(super) mod delay;
pub(super) mod import;
mod redrive;
pub(super) mod retention;
pub(crate) mod timers;

use std::num::NonZeroU64;
use std::sync::Arc;

use rivermark_commands::command::{ClusterInfo, ConsumerRef, GroupRef, QueueCommand, XCfgSet};
use rivermark_commands::policy::{GroupPolicy, GroupPolicyChange, StreamPolicy, StreamPolicyChange};
use rivermark_commands::table;
use rivermark_commands::{BlobResult, Outcome, Rejection};
use rivermark_types::limits::PENDING_TO_ORDER_BYTES_MAX;
use rivermark_types::{EntryId, StreamKey, UnixMillis, versions};

use super::version::raise_version;
use super::{Change, xcfgset};
use crate::cost;
use crate::needs::access::Accesses;
use crate::stream::Stream;
use crate::stream::group::Group;
use crate::stream::group_policy::GroupPolicyState;
use crate::view::View;

pub(super) fn apply(change: &mut Change<'_>, command: &QueueCommand) -> BlobResult<Outcome> {
    // A message of another shard may arrive before this one's leader has recorded the version.
    if command.version() >= versions::ACCOUNTS {
        raise_version(change, command.version())?;
    }
    execute(change, command)
}

table! {
    columns {
        fn execute(change: &mut Change<'_>, command: &QueueCommand) -> BlobResult<Outcome>;
        pub(super) fn steps(view: &View<'_>, command: &QueueCommand) -> u64;
        pub(super) fn access<'a>(accesses: &mut Accesses<'a>, command: &'a QueueCommand) -> ();
    }
    match command {
        QueueCommand::SetGroupPolicy { target, change: options } =>
            set_group_policy(change, target, options),
            cost::of_all_pending(view, &target.key), accesses.is_unknown = true;
        QueueCommand::SetStreamPolicy { idempotence, change: options } =>
            Ok(set_stream_policy(change, idempotence, options)), 1, accesses.is_unknown = true;
        QueueCommand::ConnectionClosed { target, connection } =>
            { shorten_leases(change, target, *connection); Ok(Outcome::Done) }, cost::of_consumer(view, target), ();
        QueueCommand::AddDeadLetter { key, letter, .. } =>
            dead_letters::append(change, key, letter).map(|()| Outcome::Done), 1, accesses.on(key).append(letter);
        QueueCommand::TakeDeadLetters { key, source, ids } =>
            redrive::take(change, key, source, None, ids), ids.len() as u64, accesses.is_unknown = true;
        QueueCommand::Requeue { target, from, letter } =>
            redrive::requeue(change, target, from, letter).map(|()| Outcome::Done), 1, accesses.is_unknown = true;
        QueueCommand::Redrive { key, target, origins, ids } =>
            redrive::take(change, key, target, Some(origins), ids), ids.len() as u64, accesses.is_unknown = true;
        QueueCommand::RequeueJob { target, from, letter } =>
            redrive::requeue_job(change, target, from, letter).map(|()| Outcome::Done), 1, accesses.is_unknown = true;
        QueueCommand::Suspend { key, is_suspended } => Ok(suspend(change, key, *is_suspended, &[])), 1, accesses.is_unknown = true;
        QueueCommand::SetDamaged { key, ranges } => Ok(suspend(change, key, true, ranges)), 1, accesses.is_unknown = true;
        QueueCommand::ImportRow { key, table, id, fields } =>
            Ok(import::set_row(change, key, table, *id, fields.as_ref())), 1, accesses.is_unknown = true;
        QueueCommand::ImportWrite { .. } => Ok(Outcome::Done), 1, ();
        QueueCommand::SetIdentity { key, identity } => Ok(import::set_identity(change, key, *identity)), 1, ();
        QueueCommand::SetImporting { key, is_importing } =>
            import::set_importing(change, key, *is_importing), cost::of_all_pending(view, key), accesses.is_unknown = true;
    }
}

fn suspend(
    change: &mut Change<'_>,
    key: &StreamKey,
    is_suspended: bool,
    damaged: &[(EntryId, EntryId)],
) -> Outcome {
    if let Some(mut stream) = change.keyspace.get_mut(key) {
        stream.change_policy(|state| {
            state.suspended_since = is_suspended.then_some(change.stamp);
            // A plain suspension may follow the record of the damage, and must not erase it.
            if !is_suspended || !damaged.is_empty() {
                state.damaged = damaged.to_vec();
            }
        });
    }
    Outcome::Done
}

pub(super) fn set_cluster_info(change: &mut Change<'_>, info: &ClusterInfo) -> Outcome {
    if info.epoch >= change.queues.cluster.epoch {
        change.queues.cluster = Arc::new(info.detached());
    }
    Outcome::Done
}

/// Creates a stream with its default policy, if it is missing and has one. Returns whether it did.
#[inline]
pub(super) fn create_with_default(change: &mut Change<'_>, key: &StreamKey) -> bool {
    if change.queues.cluster.defaults.is_empty() || change.keyspace.contains(key) {
        return false;
    }
    let version = change.version();
    let options =
        change.queues.default_for(key, version).map(|default| default.for_stream(key.name(), version));
    let Some(options) = options.filter(|options| *options != StreamPolicy::default()) else { return false };
    change.keyspace.get_or_create(key).change_policy(|state| state.head.options = options);
    true
}

fn set_group_policy(
    change: &mut Change<'_>,
    target: &GroupRef,
    given: &GroupPolicyChange,
) -> BlobResult<Outcome> {
    let watchers = change.metadata_watchers();
    let now = change.stamp;
    let blobs = change.context.blobs;
    let Some(mut stream) = change.keyspace.get_mut(&target.key) else {
        return Ok(Outcome::Rejected(Rejection::KeyRequiredByXGroup));
    };
    let (options, is_reordered) = match checked_options(&stream, target, given, change.is_import) {
        Ok(checked) => checked,
        Err(rejection) => return Ok(Outcome::Rejected(rejection)),
    };
    let mut order_keys = None;
    if is_reordered {
        let group = &stream.groups[&target.group];
        let field = options.as_ref().and_then(|options| options.selection.order());
        order_keys = stream.find_order_keys(group, field, PENDING_TO_ORDER_BYTES_MAX, blobs)?;
        if order_keys.is_none() {
            return Ok(Outcome::Rejected(Rejection::TooManyToOrder(group.pending.len() as u64)));
        }
    }
    let is_importing = stream.is_importing();
    let mut group = stream.group_mut(&target.group).expect("the group was found above");
    import::resume_policy(&mut group);
    let is_new = group.policy.is_none();
    let changes_order = group.order() != options.as_ref().and_then(|options| options.selection.order());
    group.policy = options.map(|options| {
        let mut policy =
            group.policy.take().unwrap_or_else(|| GroupPolicyState::new(&target.group, options.clone(), now));
        policy.fields.restart(&policy.options.selection, &options.selection);
        policy.options = options;
        policy.paused_until =
            given.pause_ms.map_or(policy.paused_until, |ms| (ms > 0).then(|| now.plus_ms(ms)));
        policy
    });
    if is_importing {
        if changes_order {
            group.pending.clear_order_keys();
        }
        import::suspend_policy(&mut group);
    } else if given.dead_letter.is_some() && group.keeps_trimmed() {
        group.unpark();
    }
    if let Some(order_keys) = order_keys {
        group.set_order_keys(order_keys);
    }
    drop(group);
    if is_new {
        stream.mark_trimmed_jobs();
    }
    stream.count_change(watchers);
    Ok(Outcome::Done)
}

/// The group's options after the change, and whether that changes its key queues.
fn checked_options(
    stream: &Stream,
    target: &GroupRef,
    given: &GroupPolicyChange,
    is_import: bool,
) -> Result<(Option<GroupPolicy>, bool), Rejection> {
    let no_group = || Rejection::NoGroup(target.key.detached(), target.group.detached());
    let group = stream.group(&target.group).ok_or_else(no_group)?;
    // A default policy or a RENAME can lead to this state, so an import must be able to copy it.
    if !is_import
        && given.dead_letter.as_ref().is_some_and(|name| !name.is_empty() && name == target.key.name())
    {
        return Err(Rejection::DeadLetterIsSource);
    }
    let options = given.applied_to(group.configured_policy().map(|policy| &policy.options))?;
    let is_reordered = !stream.is_importing() && group.check_reordering(options.as_ref())?;
    Ok((options, is_reordered))
}

fn set_stream_policy(change: &mut Change<'_>, idempotence: &XCfgSet, given: &StreamPolicyChange) -> Outcome {
    if idempotence.duration_s.or(idempotence.pairs_max).is_some() {
        xcfgset::configure(change, idempotence);
    }
    let watchers = change.metadata_watchers();
    let Some(mut stream) = change.keyspace.get_mut(&idempotence.key) else {
        return Outcome::Rejected(Rejection::NoSuchKey);
    };
    stream.change_policy(|state| {
        let head = &mut state.head;
        head.options = given.applied_to(&head.options);
        if !head.options.removes_acked {
            head.sweep = None;
        }
    });
    stream.schedule_sweep(change.stamp);
    stream.count_change(watchers);
    Outcome::Done
}

/// CLOSEWAIT. A lease counts from its delivery time, so that is moved back, as by XCLAIM with IDLE.
fn shorten_leases(change: &mut Change<'_>, target: &ConsumerRef, connection: u64) {
    let Some(mut stream) = change.keyspace.get_mut(&target.key) else { return };
    let Some(mut group) = stream.group_mut(&target.group) else { return };
    let Group { policy: Some(policy), pending, consumers, .. } = &mut *group else { return };
    if policy.options.close_wait_ms == 0 {
        return;
    }
    let Some(consumer) = consumers.find(&target.consumer) else {
        return;
    };
    let end = change.stamp.plus_ms(policy.options.close_wait_ms);
    let latest = UnixMillis::new(end.get().saturating_sub(policy.options.ack_wait_ms));
    let is_affected = |id: &EntryId| {
        pending.get(*id).is_some_and(|record| record.connection == NonZeroU64::new(connection))
    };
    for id in consumer.pending.iter().map(|(id, ())| *id).filter(is_affected).collect::<Vec<_>>() {
        pending.update(id, |record| {
            record.delivery_time = record.delivery_time.min(latest);
            record.connection = None;
        });
    }
}
