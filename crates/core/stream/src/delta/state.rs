//! The edits of everything in a stream but its entries.
//!
//! Structs are taken apart without `..`, so that a new field cannot be forgotten here.

use std::num::NonZeroU64;
use std::sync::Arc;

use rivermark_types::{EntryId, GroupName, StreamKey};

use super::edit::{Edit, Emit, GroupEdit, PendingState, StreamEdit};
use crate::backup::counters;
use crate::chunk_map::side_by_side;
use crate::keyspace::identity_of;
use crate::snapshot::record::{Record, consumer_head, idempotence_head};
use crate::stream::Stream;
use crate::stream::consumer::Consumer;
use crate::stream::group::Group;
use crate::stream::idempotence::Idempotence;
use crate::stream::pending::{Owner, Pending, PendingRecord};
use crate::stream::policy::StreamPolicyState;

/// Without `old`, the edits are those for a stream that has no state, and are the same for equal streams.
pub(super) fn stream_edits(key: &StreamKey, old: Option<&Stream>, new: &Stream, emit: Emit<'_>) {
    // The version is the shard's own. The counters and the identity make up the head.
    let Stream {
        entries: _,
        version: _,
        last_id: _,
        max_deleted_id: _,
        entries_added: _,
        identity: _,
        deadline,
        idempotence,
        policy,
        groups,
    } = new;
    let head = |stream| (counters(stream), identity_of(key, stream));
    if old.map(head) != Some(head(new)) {
        emit(Edit::Stream(StreamEdit::Head(head(new).0, head(new).1)));
    }
    let empty = Stream::default();
    let old = old.unwrap_or(&empty);
    if old.deadline != *deadline {
        emit(Edit::Deadline(*deadline));
    }
    let mut of_stream = |edit| emit(Edit::Stream(edit));
    idempotence_edits(old.idempotence.as_deref(), idempotence.as_deref(), &mut of_stream);
    let none = StreamPolicyState::default();
    policy_edits(old.policy.as_deref().unwrap_or(&none), policy.as_deref().unwrap_or(&none), &mut of_stream);
    for (name, old, new) in side_by_side(old.groups.iter(), groups.iter()) {
        if old.map(Arc::as_ptr) == new.map(Arc::as_ptr) {
            continue;
        }
        let kept = old.filter(|old| new.is_some_and(|new| continues(old, new)));
        if old.is_some() && kept.is_none() {
            emit(Edit::Stream(StreamEdit::RemoveGroup(name.clone())));
        }
        if let Some(new) = new {
            group_edits(name, kept.map(|group| &**group), new, emit);
        }
    }
}

fn idempotence_edits(old: Option<&Idempotence>, new: Option<&Idempotence>, emit: &mut dyn FnMut(StreamEdit)) {
    if old.map(std::ptr::from_ref) == new.map(std::ptr::from_ref) {
        return;
    }
    if old.map(idempotence_head) != new.map(idempotence_head) {
        emit(StreamEdit::Idempotence(new.map(idempotence_head)));
    }
    let none = Idempotence::default();
    for (producer, id, entry) in new.iter().flat_map(|new| new.changes_since(old.unwrap_or(&none))) {
        emit(StreamEdit::Pair { producer: producer.clone(), id: id.clone(), entry });
    }
}

fn policy_edits(old: &StreamPolicyState, new: &StreamPolicyState, emit: &mut dyn FnMut(StreamEdit)) {
    // A suspension for a restore or for damage is about the cluster's own copy.
    let StreamPolicyState { head, delayed, forged, delayed_bytes: _, suspended_since: _, damaged: _ } = new;
    if old.head != *head {
        emit(StreamEdit::Policy(Box::new(head.clone())));
    }
    for (id, _, fields) in delayed.changes_since(&old.delayed).filter(|(_, old, new)| old != new) {
        emit(StreamEdit::Delayed(*id, fields.cloned()));
    }
    for (id, _, mark) in forged.changes_since(&old.forged).filter(|(_, old, new)| old != new) {
        emit(StreamEdit::Forged(*id, mark.is_some()));
    }
}

/// Whether edits can lead from one group to the other. That may not be so if it was deleted and created again: its consumers'
/// numbers may have other meanings, and an entry that was released again must not belong before one that stayed.
fn continues(old: &Group, new: &Group) -> bool {
    let keeps_name = |(id, consumer): (_, &Consumer)| {
        !old.consumers.contains(id) || old.consumers.get(id).name == consumer.name
    };
    let is_released_in_order = |(_, before, after): (
        &EntryId,
        Option<&PendingRecord>,
        Option<&PendingRecord>,
    )| {
        before == after
            || !matches!(after.map(|it| it.owner), Some(Owner::Released { sequence }) if sequence < old.pending.next_sequence())
    };
    old.consumers.next() <= new.consumers.next()
        && new.consumers.iter().all(keeps_name)
        && new.pending.by_id().changes_since(old.pending.by_id()).all(is_released_in_order)
}

fn group_edits(name: &GroupName, old: Option<&Group>, new: &Group, emit: Emit<'_>) {
    // The group's record has the fields that are not named here, and `passed` follows from the others.
    let Group {
        last_id: _,
        entries_read: _,
        counts: _,
        policy: _,
        account: _,
        jumps: _,
        passed: _,
        pending,
        consumers,
        jobs,
    } = new;
    let record = Record::Group(name, new).encoded();
    let is_record_changed = old.is_none_or(|old| Record::Group(name, old).encoded() != record);
    let mut record = Some(record);
    let mut emit_after_record = |edit: Option<GroupEdit>| {
        if let Some(record) = record.take() {
            emit(Edit::Group(record.into()));
        }
        if let Some(edit) = edit {
            emit(Edit::InGroup(edit));
        }
    };
    if is_record_changed {
        emit_after_record(None);
    }
    let emit = &mut |edit| emit_after_record(Some(edit));
    let empty = Group::new(EntryId::MIN, None);
    let old = old.unwrap_or(&empty);
    for (id, _) in old.consumers.iter().filter(|(id, _)| !consumers.contains(*id)) {
        emit(GroupEdit::RemoveConsumer(id.0));
    }
    for (id, consumer) in consumers.iter() {
        let head = consumer_head(id, consumer);
        if !old.consumers.contains(id) || consumer_head(id, old.consumers.get(id)) != head {
            emit(GroupEdit::Consumer(head));
        }
    }
    pending_edits(&old.pending, pending, emit);
    for (id, _, job) in jobs.all().changes_since(old.jobs.all()).filter(|(_, old, new)| old != new) {
        emit(GroupEdit::Job(*id, job.cloned()));
    }
}

fn pending_edits(old: &Pending, new: &Pending, emit: &mut dyn FnMut(GroupEdit)) {
    // Only the order of their numbers is replicated state.
    let mut released = Vec::new();
    for (id, _, record) in new.by_id().changes_since(old.by_id()).filter(|(_, old, new)| old != new) {
        let edit = GroupEdit::Pending(*id, record.map(state_of));
        match record.map(|record| record.owner) {
            Some(Owner::Released { sequence }) => released.push((sequence, edit)),
            _ => emit(edit),
        }
    }
    released.sort_by_key(|(sequence, _)| *sequence);
    for (_, edit) in released {
        emit(edit);
    }
    let (old_keys, new_keys) = (old.all_order_keys(), new.all_order_keys());
    for (id, _, key) in new_keys.changes_since(&old_keys).filter(|(_, old, new)| old != new) {
        emit(GroupEdit::OrderKey(*id, key.copied()));
    }
}

fn state_of(
    &PendingRecord { owner, delivery_time, delivery_count: deliveries, connection }: &PendingRecord,
) -> PendingState {
    match owner {
        Owner::Consumer(consumer) => PendingState::Owned {
            consumer: consumer.0,
            delivered_at: delivery_time,
            deliveries,
            connection: connection.map(NonZeroU64::get),
        },
        Owner::Released { .. } => PendingState::Released { deliveries },
        Owner::Waiting { until } => PendingState::Waiting { deliveries, until },
        Owner::Queued => PendingState::Queued,
    }
}
