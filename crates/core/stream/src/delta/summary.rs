//! The fingerprints by which a source finds out how a standby's keys differ from its own.

use rivermark_commands::codec::WireValue;
use rivermark_commands::point::KeySummary;
use rivermark_commands::{BlobResult, Blobs};
use rivermark_types::{EntryId, StreamKey};

use super::edit::Edit;
use super::members::{self, SPANS_MAX};
use super::state::stream_edits;
use crate::digest::Digest;
use crate::keyspace::identity_of;
use crate::keyspace::object::ObjectRef;
use crate::stream::Stream;
use crate::stream::row::Row;
use crate::value::edit::ValueEdit;

pub(super) fn summarize(
    key: &StreamKey,
    object: ObjectRef<'_>,
    has_member_spans: bool,
    blobs: &dyn Blobs,
) -> BlobResult<KeySummary> {
    let stream = object.stream();
    Ok(KeySummary {
        key: key.clone(),
        uid: stream.map(|stream| identity_of(key, stream).uid),
        state: state_fingerprint(key, object),
        spans: match object {
            ObjectRef::Stream(stream) => spans(stream, blobs)?,
            ObjectRef::Value(value) if has_member_spans => members::list_spans(value),
            ObjectRef::Value(_) => Vec::new(),
        },
    })
}

/// A hash of the edits that create the key, without a stream's blocks.
pub(super) fn state_fingerprint(key: &StreamKey, object: ObjectRef<'_>) -> u64 {
    let mut digest = Digest::default();
    let mut encoded = Vec::new();
    let mut hash = |edit: Edit| {
        encoded.clear();
        edit.encode(&mut encoded);
        digest.update(&encoded);
    };
    match object {
        ObjectRef::Stream(stream) => stream_edits(key, None, stream, &mut hash),
        ObjectRef::Value(value) => {
            hash(Edit::NewValue(value.value_type()));
            hash(Edit::Deadline(value.deadline()));
            for member in value.members_from(0) {
                hash(Edit::Value(ValueEdit::append(member)));
                if let Some(edit) = ValueEdit::deadline_of(member) {
                    hash(Edit::Value(edit));
                }
            }
            value.dead_letter_edits_since(None, &mut |edit| hash(Edit::Value(edit)));
        }
    }
    digest.value()
}

fn spans(stream: &Stream, blobs: &dyn Blobs) -> BlobResult<Vec<(EntryId, u64)>> {
    let blocks = stream.entries.block_count();
    let blocks_per_span = blocks.div_ceil(SPANS_MAX);
    let mut spans: Vec<(EntryId, Digest)> = Vec::new();
    for (number, row) in stream.entries.all_rows(blobs).enumerate() {
        let row = row?;
        // Trimming changes the first block, and adding the last one.
        if number.is_multiple_of(blocks_per_span) || number == 1 || number == blocks - 1 {
            spans.push((row.first, Digest::default()));
        }
        add_to_span(&mut spans.last_mut().expect("the first block begins one").1, &row);
    }
    Ok(spans.into_iter().map(|(first, digest)| (first, digest.value())).collect())
}

pub(super) fn add_to_span(span: &mut Digest, row: &Row) {
    span.update(&row.block.reference().fingerprint.to_le_bytes());
}
