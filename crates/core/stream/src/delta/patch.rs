//! Applies the edits of one step to a key. It sets records, and runs no rule of any command or policy.

use std::num::NonZeroU64;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::codec::{Reader, WireValue};
use rivermark_commands::command::StreamCounters;
use rivermark_types::{EntryId, GroupName, versions};

use super::edit::{Edit, GroupEdit, PendingState, StreamEdit};
use crate::backup::Outline;
use crate::chunk_map::ChunkMap;
use crate::keyspace::object::Object;
use crate::snapshot::record::{ConsumerHead, GroupRecord};
use crate::snapshot::stream_restore::CONSUMER_NUMBERS_MAX;
use crate::snapshot::{RestoreError, split_records};
use crate::stream::Stream;
use crate::stream::blob::BlobContext;
use crate::stream::block::Block;
use crate::stream::consumer::{Consumer, ConsumerId};
use crate::stream::group::{Group, Holder};
use crate::stream::jobs::Job;
use crate::stream::pending::PendingRecord;
use crate::stream::policy::{PolicyHead, StreamPolicyState};
use crate::stream::row::Row;
use crate::value::Value;
use crate::value::edit::ValueEdit;

const MISFIT: RestoreError = RestoreError::Contradiction("an edit that does not fit its key");
const EDITS_PER_PROGRESS_REPORT: usize = 1024;

type Patched<T = ()> = Result<T, RestoreError>;

/// `None` stands for a missing key. An edit that is newer than `version` is refused, because a replica of the previous release cannot
/// decode it.
pub(crate) fn patch(
    mut object: Option<Object>,
    edits: &Bytes,
    version: u32,
    context: &BlobContext<'_>,
) -> Patched<Option<Object>> {
    // The group whose edits are being applied. It is outside its stream, because its account balances only after the last.
    let mut open: Option<(GroupName, Group)> = None;
    for (number, edit) in (1_usize..).zip(split_records(edits)) {
        // Copied, because what the key keeps of an edit would keep the whole log entry in memory.
        let edit = Bytes::copy_from_slice(&edit?);
        let mut reader = Reader::new(&edit);
        let edit = Edit::decode(&mut reader)?;
        reader.finish()?;
        if !matches!(edit, Edit::InGroup(_)) {
            close_group(&mut object, open.take())?;
        }
        match edit {
            Edit::Remove => object = None,
            Edit::NewStream => object = Some(Stream { version: 1, ..Stream::default() }.into()),
            Edit::NewValue(kind) => object = Some(Value::empty(kind).into()),
            Edit::Deadline(deadline) => object.as_mut().ok_or(MISFIT)?.set_deadline(deadline),
            Edit::Check(outline) => {
                ensure(object.as_ref().map(|it| Outline::of(it.view())) == Some(outline))?
            }
            Edit::Value(edit) => {
                let Some(Object::Value(value)) = &mut object else { return Err(MISFIT) };
                ensure(
                    version >= versions::FIELD_DEADLINES || !matches!(edit, ValueEdit::FieldDeadline { .. }),
                )?;
                ensure(value.edit(&edit))?;
                if let ValueEdit::RemoveItems { .. } = edit {
                    context.blobs.note_progress();
                }
            }
            Edit::Stream(edit) => {
                let has_loads =
                    matches!(&edit, StreamEdit::Idempotence(Some(head)) if !head.loads.is_empty());
                ensure(version >= versions::LOADS || !has_loads)?;
                edit_stream(stream_of(&mut object)?, edit, context)?;
            }
            Edit::Group(record) => {
                let (name, group) = open_group(stream_of(&mut object)?, &record)?;
                ensure(version >= versions::RECORDED_MERGES || group.jumps.is_empty())?;
                open = Some((name, group));
            }
            Edit::InGroup(edit) => edit_group(&mut open.as_mut().ok_or(MISFIT)?.1, edit)?,
        }
        if number.is_multiple_of(EDITS_PER_PROGRESS_REPORT) {
            context.blobs.note_progress();
        }
    }
    close_group(&mut object, open)?;
    ensure(match &object {
        Some(Object::Stream(stream)) => {
            stream.entries.blocks.tail().is_none_or(|tail| tail.last <= stream.last_id)
        }
        Some(Object::Value(value)) => value.length() > 0,
        None => true,
    })?;
    Ok(object)
}

fn ensure(fits: bool) -> Patched {
    if fits { Ok(()) } else { Err(MISFIT) }
}

fn stream_of(object: &mut Option<Object>) -> Patched<&mut Stream> {
    object.as_mut().and_then(Object::stream_mut).ok_or(MISFIT)
}

fn edit_stream(stream: &mut Stream, edit: StreamEdit, context: &BlobContext<'_>) -> Patched {
    match edit {
        StreamEdit::ClearBlocks(from, to) => {
            drop(stream.entries.take_indexes());
            stream.entries.blocks.clear(from, to, context)?;
        }
        StreamEdit::Block(block) => put_block(stream, Block::decode(&mut Reader::new(&block))?, context)?,
        StreamEdit::GrowBlock { first, fingerprint, growth } => {
            let row = stream.entries.blocks.cursor(context.blobs).first_in(first, EntryId::MAX)?;
            let row = row.filter(|row| row.block.reference().fingerprint == fingerprint).ok_or(MISFIT)?;
            put_block(stream, row.block.get(context.blobs)?.grown(&growth)?, context)?;
        }
        StreamEdit::ClearState => {
            (stream.groups, stream.idempotence, stream.deadline) = Default::default();
            stream.change_policy(|state| {
                let (suspended_since, damaged) = (state.suspended_since, std::mem::take(&mut state.damaged));
                *state = StreamPolicyState { suspended_since, damaged, ..StreamPolicyState::default() };
            });
        }
        StreamEdit::Head(StreamCounters { last_id, max_deleted_id, entries_added }, identity) => {
            (stream.last_id, stream.max_deleted_id, stream.entries_added) =
                (last_id, max_deleted_id, entries_added);
            stream.identity = Some(identity);
        }
        StreamEdit::Idempotence(None) => stream.idempotence = None,
        StreamEdit::Idempotence(Some(head)) => {
            let own = stream.idempotence_mut();
            (own.duration_s, own.pairs_max) = (head.duration_s, head.pairs_max);
            (own.added, own.duplicates, own.loads) = (head.added, head.duplicates, head.loads);
        }
        StreamEdit::Pair { producer, id, entry } => stream.idempotence_mut().set_pair(&producer, &id, entry),
        StreamEdit::Policy(head) => stream.change_policy(|state| state.head = PolicyHead::clone(&head)),
        StreamEdit::Delayed(id, fields) => stream.change_policy(|state| {
            state.take(id);
            if let Some(fields) = fields {
                state.delay(id, &fields);
            }
        }),
        StreamEdit::Forged(id, true) => _ = stream.change_policy(|state| state.forged.insert(id, ())),
        StreamEdit::Forged(id, false) => _ = stream.change_policy(|state| state.forged.remove(&id)),
        StreamEdit::RemoveGroup(name) => _ = stream.groups.remove(&name),
    }
    Ok(())
}

fn put_block(stream: &mut Stream, block: Block, context: &BlobContext<'_>) -> Patched {
    // The next read builds them again.
    drop(stream.entries.take_indexes());
    // The head follows in the last step.
    stream.last_id = stream.last_id.max(block.last());
    Ok(stream.entries.blocks.put(Row::new(Arc::new(block), context), context)?)
}

fn open_group(stream: &mut Stream, record: &Bytes) -> Patched<(GroupName, Group)> {
    let mut reader = Reader::new(record);
    let kind = reader.byte()?;
    ensure(GroupRecord::TAGS.contains(&kind))?;
    let GroupRecord { head, counts, policy, account, jumps } = GroupRecord::read(kind, &mut reader)?;
    let mut policies = policy.iter().chain(account.iter().flat_map(|account| &account.suspended_policy));
    ensure(policies.all(|policy| policy.name == head.name) && head.next_consumer <= CONSUMER_NUMBERS_MAX)?;
    let old =
        stream.groups.remove(&head.name).map_or_else(|| Group::new(head.last_id, None), Arc::unwrap_or_clone);
    let mut group = Group {
        last_id: head.last_id,
        entries_read: head.entries_read,
        counts,
        policy,
        account,
        jumps,
        ..old
    };
    group.consumers.restore_next(head.next_consumer);
    Ok((head.name, group))
}

fn close_group(object: &mut Option<Object>, open: Option<(GroupName, Group)>) -> Patched {
    let Some((name, mut group)) = open else { return Ok(()) };
    ensure(group.account.is_some() || group.jobs.all().is_empty())?;
    ensure(group.is_ordered() || group.pending.all_order_keys().is_empty())?;
    group.passed = group.accounted().unwrap_or(0);
    ensure(stream_of(object)?.groups.insert(name, group))
}

fn edit_group(group: &mut Group, edit: GroupEdit) -> Patched {
    match edit {
        GroupEdit::Consumer(ConsumerHead { id, name, seen_time, active_time }) => {
            let id = ConsumerId(id);
            if !group.consumers.contains(id) {
                ensure(id.0 < group.consumers.next() && group.consumers.id(&name).is_none())?;
                group
                    .consumers
                    .insert(id, Consumer { name, seen_time, active_time, pending: ChunkMap::default() });
            }
            let consumer = group.consumers.get_mut(id);
            (consumer.seen_time, consumer.active_time) = (seen_time, active_time);
        }
        GroupEdit::RemoveConsumer(id) => {
            ensure(group.consumers.contains(ConsumerId(id)))?;
            let Consumer { name, pending, .. } = group.consumers.get(ConsumerId(id)).clone();
            for (id, ()) in pending.iter() {
                set_pending(group, *id, Some(PendingState::Released { deliveries: 0 }))?;
            }
            group.consumers.remove(&name);
        }
        GroupEdit::Pending(id, state) => set_pending(group, id, state)?,
        GroupEdit::OrderKey(id, key) => {
            group.pending.leave(id);
            if let Some(key) = key {
                ensure(group.pending.get(id).is_some())?;
                group.pending.join(id, key);
            }
        }
        GroupEdit::Job(id, job) => {
            take_job(group, id);
            put_job(group, id, job)?;
        }
    }
    Ok(())
}

/// An entry that stays pending keeps its job and its order key.
fn set_pending(group: &mut Group, id: EntryId, state: Option<PendingState>) -> Patched {
    let job = take_job(group, id);
    match state {
        Some(PendingState::Owned { consumer, delivered_at, deliveries, connection }) => {
            let holder =
                Holder { consumer: ConsumerId(consumer), connection: connection.and_then(NonZeroU64::new) };
            ensure(group.consumers.contains(holder.consumer))?;
            group.assign(id, holder, delivered_at, deliveries);
        }
        Some(PendingState::Released { deliveries }) => group.release(id, deliveries),
        Some(PendingState::Waiting { deliveries, until }) => group.postpone(id, deliveries, until),
        Some(PendingState::Queued) => group.mark_queued(id),
        None => {
            if let Some(consumer) = group.pending.remove(id).and_then(|record| record.consumer()) {
                group.consumers.get_mut(consumer).pending.remove(&id);
            }
            return Ok(());
        }
    }
    put_job(group, id, job)
}

fn take_job(group: &mut Group, id: EntryId) -> Option<Job> {
    group.jobs.take(id, group.pending.get(id).and_then(PendingRecord::consumer))
}

fn put_job(group: &mut Group, id: EntryId, job: Option<Job>) -> Patched {
    if let Some(job) = job {
        group.jobs.put(id, group.pending.get(id).ok_or(MISFIT)?.consumer(), job);
    }
    Ok(())
}
