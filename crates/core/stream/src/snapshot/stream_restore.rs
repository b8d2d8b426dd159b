//! Restores one stream from its records, which come from a snapshot or a dump.

use std::num::NonZeroU64;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::Fields;
use rivermark_commands::codec::{DecodeError, Reader, WireValue};
use rivermark_types::{BlobId, EntryId, GroupName, StreamKey, UnixMillis};

use crate::chunk_map::ChunkMap;
use crate::snapshot::error::RestoreError;
use crate::snapshot::record::{
    ConsumerHead, GroupHead, GroupRecord, IdempotenceHead, PairItem, PendingItem, StreamHead, UnownedItem,
    tag,
};
use crate::stream::Stream;
use crate::stream::blob::BlobContext;
use crate::stream::block::Block;
use crate::stream::consumer::{Consumer, ConsumerId};
use crate::stream::group::{Group, Holder};
use crate::stream::jobs::Job;
use crate::stream::pending::OrderKey;
use crate::stream::policy::PolicyHead;
use crate::stream::progress::Progress;
use crate::stream::row::Row;
use crate::stream::section::Summary;

/// No group ever has this many consumers. The limit keeps numbers from running out.
pub(crate) const CONSUMER_NUMBERS_MAX: u64 = 1 << 48;
const QUEUE_OUT_OF_PLACE: RestoreError = RestoreError::Contradiction("an entry of a key queue out of place");

/// The stream whose records are currently being read.
#[derive(Debug, Default)]
pub(crate) struct StreamRestore {
    stream: Option<(StreamKey, Stream)>,
    /// What the stream's own record says.
    first_id: EntryId,
    group: Option<(GroupName, Group)>,
}

impl StreamRestore {
    /// Resumes a stream that [`Self::pause`] returned. Groups come in name order, so the last one is open.
    pub fn resume(key: StreamKey, mut stream: Stream) -> Self {
        let group = stream.groups.pop_last().map(|(name, group)| (name, Arc::unwrap_or_clone(group)));
        Self { first_id: stream.first_id(), stream: Some((key, stream)), group }
    }

    /// Returns the stream as restored so far.
    pub fn pause(mut self) -> Result<Option<(StreamKey, Stream)>, RestoreError> {
        self.first_id = self.stream.as_ref().map_or(EntryId::MIN, |(_, stream)| stream.first_id());
        self.close()
    }

    /// Takes a record with this tag. The first record must be the stream's own, and the previous stream must
    /// have been closed.
    pub fn take(
        &mut self,
        kind: u8,
        reader: &mut Reader<'_>,
        context: &BlobContext<'_>,
    ) -> Result<(), RestoreError> {
        match kind {
            tag::STREAM => self.take_stream(StreamHead::decode(reader)?),
            tag::IDENTITY => {
                self.stream()?.identity = Some(WireValue::decode(reader)?);
                Ok(())
            }
            tag::BLOCK => self.take_block(Block::decode(reader)?, context),
            _ if GroupRecord::TAGS.contains(&kind) => {
                self.take_group_record(GroupRecord::read(kind, reader)?)
            }
            tag::CONSUMER => self.take_consumer(&ConsumerHead::decode(reader)?),
            tag::PENDING => self.take_pending(&PendingItem::decode(reader)?, None),
            tag::UNOWNED => self.take_unowned(&UnownedItem::decode(reader)?, None),
            tag::IDEMPOTENCE | tag::IDEMPOTENCE_WITH_LOADS => {
                self.take_idempotence(&IdempotenceHead::decode(reader)?)
            }
            tag::PAIR => self.take_pair(&PairItem::decode(reader)?),
            tag::PENDING_EXTENDED => {
                let (item, connection) = WireValue::decode(reader)?;
                self.take_pending(&item, NonZeroU64::new(connection))
            }
            tag::WAITING => {
                let (item, until) = WireValue::decode(reader)?;
                self.take_unowned(&item, Some(until))
            }
            tag::QUEUE_HEAD => self.take_queue_head(WireValue::decode(reader)?),
            tag::QUEUED_JOB => self.take_queued(WireValue::decode(reader)?),
            tag::JOB => self.take_job(WireValue::decode(reader)?),
            tag::FORGED => {
                let id = EntryId::decode(reader)?;
                let earlier = self.stream()?.change_policy(|state| state.forged.insert(id, ()));
                earlier.map_or(Ok(()), |()| Err(RestoreError::Contradiction("duplicate forged dead letter")))
            }
            tag::STREAM_POLICY | tag::STREAM_POLICY_EXTENDED | tag::STREAM_POLICY_WITH_OFFSET => {
                self.take_policy(&PolicyHead::decode(reader)?)
            }
            tag::DELAYED => self.take_delayed(&WireValue::decode(reader)?),
            tag::DELAYED_PAIR => {
                let (pair, entry) = WireValue::decode(reader)?;
                self.take_pair(&pair)?;
                self.stream()?.idempotence_mut().mark_delayed(&pair.producer, &pair.id, entry);
                Ok(())
            }
            tag => Err(DecodeError::UnknownTag { kind: "Record", tag }.into()),
        }
    }

    /// Takes a section or a tail, whose id must not be above `last_blob`.
    pub fn take_reference(
        &mut self,
        kind: u8,
        reader: &mut Reader<'_>,
        last_blob: BlobId,
    ) -> Result<(), RestoreError> {
        let blocks = &mut self.stream()?.entries.blocks;
        let is_valid = if kind == tag::SECTION {
            let key = EntryId::decode(reader)?;
            let summary = Summary::decode(reader)?;
            summary.section.id() <= last_blob && blocks.restore_section(key, summary)
        } else {
            let tail = Row::decode(reader)?;
            tail.block.id() <= last_blob && blocks.restore_tail(tail)
        };
        is_valid.then_some(()).ok_or(RestoreError::Contradiction("a blob out of place"))
    }

    pub fn stream(&mut self) -> Result<&mut Stream, RestoreError> {
        let stream = self.stream.as_mut().map(|(_, stream)| stream);
        stream.ok_or(RestoreError::Contradiction("a record without its stream"))
    }

    fn take_policy(&mut self, head: &PolicyHead) -> Result<(), RestoreError> {
        let head = PolicyHead { options: head.options.detached(), ..*head };
        let is_first = self
            .stream()?
            .change_policy(|state| std::mem::replace(&mut state.head, head) == PolicyHead::default());
        is_first.then_some(()).ok_or(RestoreError::Contradiction("duplicate policy"))
    }

    fn take_delayed(&mut self, (id, fields): &(EntryId, Fields)) -> Result<(), RestoreError> {
        let is_new = self.stream()?.change_policy(|state| state.delay(*id, fields));
        is_new.then_some(()).ok_or(RestoreError::Contradiction("duplicate delayed entry"))
    }

    fn take_group_record(&mut self, mut record: GroupRecord) -> Result<(), RestoreError> {
        for name in record.dead_letter_names() {
            *name = Bytes::copy_from_slice(name);
        }
        let GroupRecord { head, counts, mut policy, mut account, jumps } = record;
        self.take_group(head)?;
        let (name, group) = self.group.as_mut().expect("it was just taken");
        for origin in account.iter_mut().flat_map(|account| &mut account.origins) {
            origin.stream = Bytes::copy_from_slice(&origin.stream);
        }
        for policy in policy.iter_mut().chain(account.iter_mut().flat_map(|it| &mut it.suspended_policy)) {
            policy.options = policy.options.detached();
            if std::mem::replace(&mut policy.name, name.clone()) != *name {
                return Err(RestoreError::Contradiction("a policy of another group"));
            }
        }
        group.counts = counts;
        group.policy = policy;
        group.account = account;
        group.jumps = jumps;
        Ok(())
    }

    fn take_queue_head(&mut self, (id, order_key): (EntryId, OrderKey)) -> Result<(), RestoreError> {
        let is_valid = |group: &Group| {
            group.is_ordered() && group.pending.get(id).is_some() && group.pending.order_key_of(id).is_none()
        };
        let (_, group) =
            self.group.as_mut().filter(|(_, group)| is_valid(group)).ok_or(QUEUE_OUT_OF_PLACE)?;
        group.pending.join(id, order_key);
        Ok(())
    }

    /// Only an import suspends key queues.
    fn take_queued(&mut self, (id, order_key): (EntryId, Option<OrderKey>)) -> Result<(), RestoreError> {
        let is_importing = self.stream()?.is_importing();
        let is_valid = |group: &Group| {
            let is_suspended = is_importing && group.policy.is_none();
            group.pending.get(id).is_none()
                && order_key.map_or(is_suspended, |order_key| {
                    group.is_ordered()
                        && (is_suspended || group.pending.is_behind(id, order_key) || group.awaits_cursor(id))
                })
        };
        let (_, group) =
            self.group.as_mut().filter(|(_, group)| is_valid(group)).ok_or(QUEUE_OUT_OF_PLACE)?;
        group.mark_queued(id);
        if let Some(order_key) = order_key {
            group.pending.join(id, order_key);
        }
        Ok(())
    }

    fn take_job(&mut self, (id, job): (EntryId, Job)) -> Result<(), RestoreError> {
        let group = self.group.as_mut().map(|(_, group)| group).filter(|group| group.account.is_some());
        let group = group.filter(|group| group.pending.get(id).is_some() && group.jobs.get(id).is_none());
        let fields = job.fields.as_ref().map(Fields::detached);
        let error = job.error.as_deref().map(Bytes::copy_from_slice);
        group
            .ok_or(RestoreError::Contradiction("a job without its pending entry"))?
            .change_job(id, |own| *own = Job { fields, error, ..job });
        Ok(())
    }

    pub fn version(&self) -> Option<u64> {
        self.stream.as_ref().map(|(_, stream)| stream.version)
    }

    /// The counters of the current stream that a group's lag depends on, once all its blocks are restored.
    pub fn progress(&self) -> Option<Progress> {
        self.stream.as_ref().map(|(_, stream)| Progress::of(stream))
    }

    /// Completes the current stream, if there is one, and returns it.
    pub fn close(&mut self) -> Result<Option<(StreamKey, Stream)>, RestoreError> {
        self.close_group()?;
        let Some((key, stream)) = self.stream.take() else { return Ok(None) };
        let blocks = &stream.entries.blocks;
        if blocks.tail().map_or(blocks.first_summary().is_some(), |tail| tail.last > stream.last_id) {
            return Err(RestoreError::Contradiction("a stream's last id does not match its entries"));
        }
        if stream.first_id() != self.first_id {
            return Err(RestoreError::Contradiction("a stream's first id does not match its entries"));
        }
        Ok(Some((key, stream)))
    }

    pub fn take_stream(&mut self, head: StreamHead) -> Result<(), RestoreError> {
        if head.version == 0 {
            return Err(RestoreError::Contradiction("a key version that was never issued"));
        }
        let stream = Stream {
            last_id: head.last_id,
            max_deleted_id: head.max_deleted_id,
            entries_added: head.entries_added,
            version: head.version,
            deadline: head.deadline,
            ..Stream::default()
        };
        self.first_id = head.first_id;
        self.stream = Some((head.key.detached(), stream));
        Ok(())
    }

    pub fn take_block(&mut self, block: Block, context: &BlobContext<'_>) -> Result<(), RestoreError> {
        let (_, stream) =
            self.stream.as_mut().ok_or(RestoreError::Contradiction("a block without a stream"))?;
        if block.last() > stream.last_id || !stream.entries.restore_block(block, context)? {
            return Err(RestoreError::Contradiction("a block out of order"));
        }
        Ok(())
    }

    pub fn take_group(&mut self, head: GroupHead) -> Result<(), RestoreError> {
        self.close_group()?;
        if self.stream.is_none() {
            return Err(RestoreError::Contradiction("a group without a stream"));
        }
        if head.next_consumer > CONSUMER_NUMBERS_MAX {
            return Err(RestoreError::Contradiction("too many consumers"));
        }
        let mut group = Group::new(head.last_id, head.entries_read);
        group.consumers.restore_next(head.next_consumer);
        self.group = Some((head.name.detached(), group));
        Ok(())
    }

    pub fn take_consumer(&mut self, head: &ConsumerHead) -> Result<(), RestoreError> {
        let (_, group) =
            self.group.as_mut().ok_or(RestoreError::Contradiction("a consumer without a group"))?;
        let id = ConsumerId(head.id);
        let taken = group.consumers.contains(id) || group.consumers.id(&head.name).is_some();
        if taken || head.id >= group.consumers.next() {
            return Err(RestoreError::Contradiction("duplicate or invalid consumer name or number"));
        }
        group.consumers.insert(
            id,
            Consumer {
                name: head.name.detached(),
                seen_time: head.seen_time,
                active_time: head.active_time,
                pending: ChunkMap::default(),
            },
        );
        Ok(())
    }

    pub fn take_pending(
        &mut self,
        item: &PendingItem,
        connection: Option<NonZeroU64>,
    ) -> Result<(), RestoreError> {
        let (_, group) =
            self.group.as_mut().ok_or(RestoreError::Contradiction("a pending entry without a group"))?;
        let consumer = ConsumerId(item.consumer);
        if !group.consumers.contains(consumer) {
            return Err(RestoreError::Contradiction("a pending entry without a consumer"));
        }
        if group.pending.get(item.id).is_some() {
            return Err(RestoreError::Contradiction("duplicate pending entry"));
        }
        group.assign(item.id, Holder { consumer, connection }, item.delivery_time, item.delivery_count);
        Ok(())
    }

    pub fn take_unowned(
        &mut self,
        item: &UnownedItem,
        until: Option<UnixMillis>,
    ) -> Result<(), RestoreError> {
        let (_, group) =
            self.group.as_mut().ok_or(RestoreError::Contradiction("a pending entry without a group"))?;
        if group.pending.get(item.id).is_some() {
            return Err(RestoreError::Contradiction("duplicate pending entry"));
        }
        match until {
            Some(until) => group.postpone(item.id, item.delivery_count, until),
            None => group.release(item.id, item.delivery_count),
        }
        Ok(())
    }

    pub fn take_idempotence(&mut self, head: &IdempotenceHead) -> Result<(), RestoreError> {
        let (_, stream) =
            self.stream.as_mut().ok_or(RestoreError::Contradiction("idempotent ids without a stream"))?;
        if stream.idempotence.is_some() {
            return Err(RestoreError::Contradiction("duplicate idempotence record"));
        }
        let idempotence = stream.idempotence_mut();
        idempotence.duration_s = head.duration_s;
        idempotence.pairs_max = head.pairs_max;
        idempotence.added = head.added;
        idempotence.duplicates = head.duplicates;
        idempotence.loads.clone_from(&head.loads);
        Ok(())
    }

    pub fn take_pair(&mut self, item: &PairItem) -> Result<(), RestoreError> {
        let known = self.stream.as_mut().filter(|(_, stream)| stream.idempotence.is_some());
        let (_, stream) = known.ok_or(RestoreError::Contradiction("an idempotent id out of place"))?;
        let own = |bytes: &Bytes| Bytes::copy_from_slice(bytes);
        if !stream.idempotence_mut().restore(own(&item.producer), own(&item.id), item.entry) {
            return Err(RestoreError::Contradiction("duplicate idempotent id"));
        }
        Ok(())
    }

    fn close_group(&mut self) -> Result<(), RestoreError> {
        let Some((name, mut group)) = self.group.take() else { return Ok(()) };
        // This count is not stored, so that a group also balances between the pieces in which it is loaded.
        group.passed = group.accounted().unwrap_or(0);
        let (_, stream) =
            self.stream.as_mut().ok_or(RestoreError::Contradiction("a group without a stream"))?;
        stream.groups.insert(name, group).then_some(()).ok_or(RestoreError::Contradiction("duplicate group"))
    }
}
