//! The rows of a [`QueueTable`]. Clusters of different releases exchange them, so their encoding must stay readable.

use bytes::Bytes;
use rivermark_commands::Fields;
use rivermark_commands::codec::{Reader, WireValue, wire_struct};
use rivermark_commands::command::QueueTable;
use rivermark_commands::dead_letter::Origin;
use rivermark_commands::fields::{Entries, EntriesBuilder};
use rivermark_types::limits::{NACK_REASON_BYTES_MAX, POLICY_NAME_BYTES_MAX};
use rivermark_types::{ConsumerName, EntryId, UnixMillis};

use crate::stream::Stream;
use crate::stream::account::End;
use crate::stream::group::{Group, Holder};
use crate::stream::jobs::{Job, Presence};
use crate::stream::pending::{DELIVERY_COUNT_MAX, Owner, PendingRecord};

/// A page ends with the row that takes it beyond this.
const PAGE_BYTES: usize = 64 * 1024;
const QUEUED: &[u8] = b"queued";
const ORDER_KEY: &[u8] = b"order-key";

/// The first field of a job's row. The second is its timer: when it was delivered, or until when it waits. Further ones
/// repeat its state and timer for clients, which cannot read the others. The last is the order key of a removed job.
struct JobRow {
    consumer: Option<ConsumerName>,
    deliveries: u64,
    presence: Presence,
    fields: Option<Fields>,
    error: Option<Bytes>,
}

wire_struct! { JobRow { consumer, deliveries, presence, fields, error } }

impl Stream {
    /// One page. A missing group has no rows.
    pub fn export_rows(&self, table: &QueueTable, start: EntryId) -> Entries {
        let (state, end) = (self.policy.iter(), &EntryId::MAX);
        match table {
            QueueTable::Delayed => {
                let first = self.delayed_id_of_row(start);
                page(state.flat_map(|state| {
                    let row_id =
                        |id: &EntryId| EntryId::new(id.ms.saturating_sub(state.head.delay_offset_ms), id.seq);
                    state.delayed.range(&first, end).map(move |(id, fields)| (row_id(id), fields.clone()))
                }))
            }
            QueueTable::Forged => page(state.flat_map(|state| {
                let ids = state.forged.range(&start, end).map(|(id, ())| *id);
                ids.filter(|id| *id >= self.first_id() || state.delayed.contains_key(id))
                    .map(|id| (id, Fields::from_pairs([(&b"forged"[..], &b"1"[..])])))
            })),
            QueueTable::Jobs(name) => page(self.group(name).into_iter().flat_map(|group| {
                group.pending.range(&start, end).map(|(id, record)| (*id, job_row(group, *id, record)))
            })),
            QueueTable::Origins(name) => {
                let rows = self.group(name).into_iter().flat_map(Group::origins).map(origin_row);
                page((1..).map(|number| EntryId::new(number, 0)).zip(rows).filter(|(id, _)| *id >= start))
            }
        }
    }

    /// The row of a delayed entry has its due time as its id, because the other cluster has not had this shard's resets.
    fn delayed_id_of_row(&self, row: EntryId) -> EntryId {
        let offset_ms = self.policy.as_ref().map_or(0, |state| state.head.delay_offset_ms);
        EntryId::new(row.ms.saturating_add(offset_ms), row.seq)
    }

    /// Estimates the size of a page.
    pub fn export_bytes(&self, table: &QueueTable) -> usize {
        match table {
            QueueTable::Delayed | QueueTable::Forged => {
                self.policy.as_ref().map_or(0, |state| state.memory_bytes())
            }
            QueueTable::Jobs(name) | QueueTable::Origins(name) => self.group(name).map_or(0, |group| {
                group.memory_bytes() + group.account.as_ref().map_or(0, |account| account.bytes())
            }),
        }
    }

    /// Replaces or removes a row. Origins are only ever added to. Returns `None`, and changes nothing, if the row is invalid.
    pub fn import_row(
        &mut self,
        table: &QueueTable,
        id: EntryId,
        row: Option<&Fields>,
        now: UnixMillis,
    ) -> Option<()> {
        match (table, row) {
            (QueueTable::Delayed, None) => _ = self.cancel_delayed(self.delayed_id_of_row(id)),
            (QueueTable::Delayed, Some(fields)) => {
                let id = self.delayed_id_of_row(id);
                self.change_policy(|state| {
                    state.take(id);
                    state.delay(id, fields);
                });
            }
            (QueueTable::Forged, None) => _ = self.change_policy(|state| state.forged.remove(&id)),
            (QueueTable::Forged, Some(_)) => _ = self.change_policy(|state| state.forged.insert(id, ())),
            (QueueTable::Jobs(name), None) => _ = self.group_mut(name)?.remove_pending(id, End::Discarded),
            (QueueTable::Jobs(_), Some(_)) if id > self.last_id => return None,
            (QueueTable::Jobs(name), Some(row)) => import_job(&mut *self.group_mut(name)?, id, row, now)?,
            (QueueTable::Origins(_), None) => {}
            (QueueTable::Origins(name), Some(row)) => {
                let (dead_letter, rest) = row
                    .iter()
                    .next()
                    .filter(|(name, _)| (1..=POLICY_NAME_BYTES_MAX).contains(&name.len()))?;
                let (stream, ids) = decoded(rest)?;
                self.group_mut(name)?.account.as_mut()?.note_dead_letters(
                    &Bytes::copy_from_slice(dead_letter),
                    &stream,
                    ids,
                );
            }
        }
        Some(())
    }
}

fn page(rows: impl Iterator<Item = (EntryId, Fields)>) -> Entries {
    let mut out = EntriesBuilder::default();
    for (id, fields) in rows {
        out.begin(id, fields.pairs());
        out.packed_pairs(fields.packed());
        if out.bytes() > PAGE_BYTES {
            break;
        }
    }
    out.finish()
}

fn origin_row(origin: &Origin) -> Fields {
    Fields::from_pairs([(&origin.dead_letter[..], &encoded(&(origin.stream.clone(), origin.ids))[..])])
}

fn job_row(group: &Group, id: EntryId, record: &PendingRecord) -> Fields {
    let Job { presence, fields, error, .. } = group.jobs.get(id).cloned().unwrap_or_default();
    let (consumer, timer) = match record.owner {
        Owner::Consumer(consumer) => {
            (Some(group.consumers.get(consumer).name.clone()), Some(record.delivery_time))
        }
        Owner::Waiting { until } => (None, Some(until)),
        Owner::Released { .. } | Owner::Queued => (None, None),
    };
    let job = encoded(&JobRow { consumer, deliveries: record.delivery_count, presence, fields, error });
    let timer_name = if record.consumer().is_some() { &b"leased"[..] } else { b"waiting" };
    let row = [
        Some((&b"job"[..], job)),
        Some((b"timer", encoded(&timer))),
        (presence == Presence::Redriven).then(|| (&b"redriven"[..], b"1".to_vec())),
        record.is_queued().then(|| (QUEUED, b"1".to_vec())),
        timer.map(|time| (timer_name, time.get().to_string().into_bytes())),
        group.removed_order_key(id).map(|key| (ORDER_KEY, encoded(&key))),
    ];
    Fields::from_pairs(row.iter().flatten().map(|(name, value)| (*name, &value[..])).collect::<Vec<_>>())
}

fn import_job(group: &mut Group, id: EntryId, row: &Fields, now: UnixMillis) -> Option<()> {
    let mut values = row.iter().map(|(_, value)| value);
    let JobRow { consumer, deliveries, presence, fields, error } = decoded(values.next()?)?;
    let timer: Option<UnixMillis> = decoded(values.next()?)?;
    let order_key = match row.iter().find(|(name, _)| *name == ORDER_KEY) {
        Some((_, key)) => Some(decoded(key)?).filter(|_| group.is_ordered()),
        None => None,
    };
    let is_valid = deliveries <= DELIVERY_COUNT_MAX
        && error.as_ref().is_none_or(|error| error.len() <= NACK_REASON_BYTES_MAX)
        && (presence == Presence::Trimmed || fields.is_some() == (presence == Presence::Redriven));
    is_valid.then_some(())?;
    let is_new = group.pending.get(id).is_none();
    match (consumer, timer) {
        (Some(_), None) => return None,
        (Some(name), Some(delivered)) => {
            let (consumer, _) = group.consumers.find_or_create(&name, now);
            group.assign(id, Holder { consumer, connection: None }, delivered, deliveries);
        }
        (None, Some(until)) => group.postpone(id, deliveries, until),
        (None, None) if row.iter().any(|(name, _)| name == QUEUED) => group.mark_queued(id),
        (None, None) => group.release(id, deliveries),
    }
    group.pending.leave(id);
    order_key.into_iter().for_each(|order_key| group.pending.join(id, order_key));
    group.pass(is_new.into());
    group.change_job(id, |job| *job = Job { presence, fields, error, ..Job::default() });
    Some(())
}

fn encoded(value: &impl WireValue) -> Vec<u8> {
    let mut out = Vec::new();
    value.encode(&mut out);
    out
}

fn decoded<T: WireValue>(bytes: &[u8]) -> Option<T> {
    let bytes = Bytes::copy_from_slice(bytes);
    let mut reader = Reader::new(&bytes);
    let value = T::decode(&mut reader).ok()?;
    reader.finish().ok().map(|()| value)
}
