//! The records of one stream, in order.

use std::borrow::Cow;

use rivermark_commands::{BlobResult, Blobs, NoBlobs};
use rivermark_types::StreamKey;

use super::record::{PairItem, Record, tag};
use super::value_records::value_records;
use crate::keyspace::object::ObjectRef;
use crate::stream::Stream;
use crate::stream::policy::{HeadExtension, PolicyHead};
use crate::version::Version;

/// The records of a stream with all its entries.
pub(crate) fn whole_records<'a>(
    key: &'a StreamKey,
    stream: &'a Stream,
    blobs: &'a dyn Blobs,
) -> impl Iterator<Item = BlobResult<Record<'a>>> {
    let blocks = stream.entries.all_rows(blobs).map(|row| row?.block.get(blobs).map(Record::Block));
    head_records(key, stream).map(Ok).chain(blocks).chain(group_records(stream).map(Ok))
}

/// The records of a key in a snapshot. With history, those of a stream only refer to its entries.
pub(crate) fn snapshot_records<'a>(
    key: Cow<'a, StreamKey>,
    object: ObjectRef<'a>,
    version: Version,
) -> Box<dyn Iterator<Item = Record<'a>> + 'a> {
    let (key, stream) = match (key, object) {
        (key, ObjectRef::Value(value)) => return Box::new(value_records(key, value)),
        (Cow::Borrowed(key), ObjectRef::Stream(stream)) => (key, stream),
        (Cow::Owned(_), ObjectRef::Stream(_)) => unreachable!("the key of a stream is stored as it is"),
    };
    let suspended_since = stream.policy.as_ref().and_then(|state| state.suspended_since);
    let suspension = suspended_since.map(|since| Record::of(tag::SUSPENDED, &since));
    let damaged = stream.policy.iter().filter(|state| !state.damaged.is_empty());
    let suspension =
        suspension.into_iter().chain(damaged.map(|state| Record::of(tag::DAMAGED, &state.damaged)));
    if !version.has_history() {
        let records = whole_records(key, stream, &NoBlobs);
        return Box::new(
            records.map(|record| record.expect("nothing is cold without history")).chain(suspension),
        );
    }
    Box::new(
        head_records(key, stream)
            .chain(reference_records(stream))
            .chain(group_records(stream))
            .chain(suspension),
    )
}

/// The records that refer to the blobs of a stream.
pub(crate) fn reference_records(stream: &Stream) -> impl Iterator<Item = Record<'_>> {
    let blocks = &stream.entries.blocks;
    blocks
        .summaries()
        .map(|(key, summary)| Record::Section(*key, summary))
        .chain(blocks.tail().map(Record::Tail))
}

/// The records before the entries.
pub(crate) fn head_records<'a>(key: &'a StreamKey, stream: &'a Stream) -> impl Iterator<Item = Record<'a>> {
    let identity = stream.identity.map(|identity| Record::of(tag::IDENTITY, &identity));
    std::iter::once(Record::Stream(key, stream)).chain(identity).chain(option_records(stream))
}

/// The [`head_records`] that a backup has too: idempotent ids, the policy, and what it holds.
pub(crate) fn option_records(stream: &Stream) -> impl Iterator<Item = Record<'_>> {
    let idempotence = stream.idempotence.iter().flat_map(|idempotence| {
        let pairs = idempotence.pairs().map(|(producer, id, entry)| {
            let pair = PairItem { producer: producer.clone(), id: id.clone(), entry };
            Record::Pair(pair, idempotence.delayed_entry(producer, id))
        });
        std::iter::once(Record::Idempotence(idempotence)).chain(pairs)
    });
    let policy = stream.policy.iter().flat_map(|state| {
        let is_extended = state.head.options.full_error || state.head.extension != HeadExtension::default();
        let kind = if state.head.delay_offset_ms > 0 {
            tag::STREAM_POLICY_WITH_OFFSET
        } else if is_extended {
            tag::STREAM_POLICY_EXTENDED
        } else {
            tag::STREAM_POLICY
        };
        let head = (state.head != PolicyHead::default()).then(|| Record::of(kind, &state.head));
        let forged = state.forged.iter().map(|(id, ())| Record::of(tag::FORGED, id));
        head.into_iter()
            .chain(state.delayed().iter().map(|entry| Record::of(tag::DELAYED, entry)))
            .chain(forged)
    });
    idempotence.chain(policy)
}

/// The records after the entries.
pub(crate) fn group_records(stream: &Stream) -> impl Iterator<Item = Record<'_>> {
    stream.groups.iter().flat_map(|(name, group)| {
        let consumers = group.consumers.iter().map(|(id, consumer)| Record::Consumer(id, consumer));
        let pending = group.pending.iter().filter_map(|(id, record)| {
            record.consumer().map(|consumer| Record::Pending(*id, consumer, record))
        });
        let unowned = group.pending.by_claim_order().take_while(|(_, record)| record.consumer().is_none());
        let unowned = unowned.map(|(id, record)| Record::Unowned(id, record));
        // In this order, every piece of a backup leaves valid key queues.
        let heads = group.pending.queue_heads().map(|head| Record::of(tag::QUEUE_HEAD, &head));
        let queued = group
            .pending
            .queued_ids()
            .map(|id| Record::of(tag::QUEUED_JOB, &(id, group.pending.order_key_of(id))));
        let jobs = group.jobs.all().iter().map(|job| Record::of(tag::JOB, job));
        std::iter::once(Record::Group(name, group))
            .chain(consumers)
            .chain(pending)
            .chain(unowned)
            .chain(heads)
            .chain(queued)
            .chain(jobs)
    })
}
