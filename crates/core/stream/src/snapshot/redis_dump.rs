//! Converts a payload of Redis's DUMP to our own format.
//!
//! The node that receives a RESTORE calls this before the command enters the log. The machine must not: two builds may
//! parse the same payload differently, and two replicas must not.

use bytes::Bytes;
use rivermark_commands::NoBlobs;
use rivermark_rdb::{EntriesRead, Group, Idempotence, Node, Stream, ValuePayload, read};
use rivermark_types::limits::{IDEMPOTENT_PAIRS_MAX, IDEMPOTENT_S_MAX, RESTORE_PAYLOAD_BYTES_MAX};
use rivermark_types::{ConsumerName, DatabaseIndex, EntryId, GroupName, StreamKey};

use super::dump::{HEAD, dump};
use super::error::RestoreError;
use super::record::{
    ConsumerHead, GroupHead, IdempotenceHead, PairItem, PendingItem, StreamHead, UnownedItem,
};
use super::redis_value;
use super::stream_restore::StreamRestore;
use crate::keyspace::object::ObjectRef;
use crate::stream::blob::BlobContext;
use crate::stream::block::{Block, BlockBuilder};
use crate::stream::pending::DELIVERY_COUNT_MAX;

pub use rivermark_rdb::Error as RdbError;

/// The limit on decompressed entries. Our own format takes at least a quarter of that, so RESTORE would refuse more.
const DECOMPRESSED_MAX: usize = 4 * RESTORE_PAYLOAD_BYTES_MAX;

/// Converts a payload to the format that the machine restores. One that is not from Redis is returned unchanged: the
/// machine validates it after checking that the key is free.
///
/// # Errors
/// The payload is from Redis, but has a type that Rivermark lacks, is damaged, or is larger than RESTORE accepts.
pub fn convert_dump(payload: &Bytes) -> Result<Bytes, RdbError> {
    if payload.starts_with(&HEAD) {
        return Ok(payload.clone());
    }
    if let Some(foreign) = ValuePayload::of(payload) {
        return dumped(ObjectRef::Value(&redis_value::read(&foreign, DECOMPRESSED_MAX)?));
    }
    match read(payload, DECOMPRESSED_MAX) {
        Ok(stream) => converted(&stream),
        Err(RdbError::InvalidFooter) => Ok(payload.clone()),
        Err(error) => Err(error),
    }
}

fn converted(foreign: &Stream<'_>) -> Result<Bytes, RdbError> {
    let mut restore = StreamRestore::default();
    let head = StreamHead {
        key: StreamKey::new(DatabaseIndex::default(), Bytes::new()),
        last_id: foreign.last_id,
        first_id: foreign.first_id,
        max_deleted_id: foreign.max_deleted_id,
        entries_added: foreign.entries_added,
        version: 1,
        deadline: None,
    };
    restore.take_stream(head).map_err(malformed)?;
    let mut blocks = Vec::new();
    let mut ceiling = foreign.last_id;
    for node in foreign.nodes.iter().rev() {
        blocks.extend(block(node, &mut ceiling)?);
    }
    let context = BlobContext::detached();
    blocks.into_iter().rev().try_for_each(|block| restore.take_block(block, &context)).map_err(malformed)?;
    if let Some(idempotence) = &foreign.idempotence {
        take_idempotence(&mut restore, idempotence)?;
    }
    foreign.groups.iter().try_for_each(|group| take_group(&mut restore, group)).map_err(malformed)?;
    let (_, stream) = restore.close().map_err(malformed)?.ok_or(RdbError::Malformed("no stream"))?;
    dumped(ObjectRef::Stream(&stream))
}

fn dumped(object: ObjectRef<'_>) -> Result<Bytes, RdbError> {
    let dumped = dump(object, RESTORE_PAYLOAD_BYTES_MAX, false, &NoBlobs)
        .map_err(|missing| malformed(missing.into()))?;
    dumped.map(Bytes::from).ok_or(RdbError::TooLarge)
}

/// `None` if all entries are deleted: no block is kept for them.
///
/// After XSETID has set the last id back, Redis has tombstones that are out of order. So those above `ceiling` are dropped, which
/// is then lowered below the node's entries.
fn block(node: &Node<'_>, ceiling: &mut EntryId) -> Result<Option<Block>, RdbError> {
    let entries: Vec<_> = node.entries()?.collect::<Result<_, _>>()?;
    let mut kept = Vec::with_capacity(entries.len());
    for (index, entry) in entries.into_iter().enumerate().rev() {
        // The first entry has the node's field names.
        if !entry.is_deleted || entry.id <= *ceiling || index == 0 {
            *ceiling = entry.id.predecessor().unwrap_or(EntryId::MIN).min(*ceiling);
            kept.push(entry);
        }
    }
    let mut block: Option<BlockBuilder> = None;
    for entry in kept.into_iter().rev() {
        let block = block.get_or_insert_with(|| BlockBuilder::new(entry.id));
        block.begin(entry.id, entry.is_deleted, entry.own_fields);
        for text in entry.strings() {
            text.with_bytes(|text| block.text(text));
        }
    }
    let Some(block) = block.filter(|block| block.live() > 0) else { return Ok(None) };
    block.finish(node.bytes()).map(Some).ok_or(RdbError::Malformed("entries out of order"))
}

fn take_group(restore: &mut StreamRestore, group: &Group<'_>) -> Result<(), RestoreError> {
    let entries_read = match group.entries_read {
        EntriesRead::Count(count) => Some(count),
        EntriesRead::Unknown => None,
        EntriesRead::NotCounted => restore.progress().and_then(|stream| stream.distance(group.last_id)),
    };
    restore.take_group(GroupHead {
        name: GroupName::new(copy(&group.name)),
        last_id: group.last_id,
        entries_read,
        next_consumer: group.consumers.len() as u64,
    })?;
    for (number, consumer) in group.consumers.iter().enumerate() {
        restore.take_consumer(&ConsumerHead {
            id: number as u64,
            name: ConsumerName::new(copy(&consumer.name)),
            seen_time: consumer.seen_time,
            active_time: consumer.active_time,
        })?;
    }
    for pending in &group.pending {
        let item = PendingItem {
            id: pending.id,
            consumer: pending.consumer as u64,
            delivery_time: pending.delivery_time,
            delivery_count: pending.delivery_count.min(DELIVERY_COUNT_MAX),
        };
        restore.take_pending(&item, None)?;
    }
    group.released.iter().try_for_each(|released| {
        let delivery_count = released.delivery_count.min(DELIVERY_COUNT_MAX);
        restore.take_unowned(&UnownedItem { id: released.id, delivery_count }, None)
    })
}

fn take_idempotence(restore: &mut StreamRestore, foreign: &Idempotence<'_>) -> Result<(), RdbError> {
    let within = |value: u64, max: u32| u32::try_from(value).ok().filter(|value| (1..=max).contains(value));
    let head = IdempotenceHead {
        duration_s: within(foreign.duration_s, IDEMPOTENT_S_MAX),
        pairs_max: within(foreign.ids_max, IDEMPOTENT_PAIRS_MAX),
        added: foreign.added,
        duplicates: foreign.duplicates,
        loads: Default::default(),
    };
    restore.take_idempotence(&head).map_err(malformed)?;
    let mut bytes = 0usize;
    for producer in &foreign.producers {
        // Our own format repeats the name with each id, so check the size before building anything.
        bytes = bytes.saturating_add(producer.name.len().saturating_mul(producer.ids.len()));
        if bytes > RESTORE_PAYLOAD_BYTES_MAX {
            return Err(RdbError::TooLarge);
        }
        let name = copy(&producer.name);
        for (id, entry) in &producer.ids {
            let pair = PairItem { producer: name.clone(), id: copy(id), entry: *entry };
            restore.take_pair(&pair).map_err(malformed)?;
        }
    }
    Ok(())
}

fn copy(text: &[u8]) -> Bytes {
    Bytes::copy_from_slice(text)
}

fn malformed(error: RestoreError) -> RdbError {
    match error {
        RestoreError::Contradiction(what) => RdbError::Malformed(what),
        _ => RdbError::Malformed("a record"),
    }
}
