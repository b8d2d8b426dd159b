//! The edits of one key, in steps. The key is valid after each step, so a snapshot can store it.

use std::collections::VecDeque;
use std::ops::Range;

use rivermark_commands::point::KeySummary;
use rivermark_commands::{BlobResult, Blobs};
use rivermark_types::{StreamKey, StreamUid};

use super::edit::{Edit, EditWriter, StreamEdit};
use super::entries::BlockEdits;
use super::members;
use super::state::stream_edits;
use super::summary::state_fingerprint;
use crate::backup::Outline;
use crate::keyspace::identity_of;
use crate::keyspace::object::ObjectRef;
use crate::stream::Stream;
use crate::value::Value;
use crate::value::edit::ValueEdit;

/// What the receiver has under a key.
#[derive(Clone, Copy)]
pub(super) enum Old<'a> {
    Missing,
    Object(ObjectRef<'a>),
    Listed(&'a KeySummary),
}

impl Old<'_> {
    /// `None` unless it is a stream with entries.
    pub fn uid(self, key: &StreamKey) -> Option<StreamUid> {
        match self {
            Self::Object(ObjectRef::Stream(stream)) if stream.length() > 0 => {
                Some(identity_of(key, stream).uid)
            }
            Self::Listed(summary) if !summary.spans.is_empty() => summary.uid,
            _ => None,
        }
    }
}

/// How far the edits of a key are written.
#[derive(Default)]
pub(super) struct KeyEdits {
    blocks: Option<BlockEdits>,
    /// The positions of a value's members that are yet to be written. `None` before its first step.
    missing: Option<VecDeque<Range<usize>>>,
    has_edits: bool,
}

impl KeyEdits {
    /// Writes a step, which ends soon after `out` has so many bytes if it can. Returns whether it is the last.
    pub fn write_step(
        &mut self,
        (key, old, new): (&StreamKey, Old<'_>, Option<ObjectRef<'_>>),
        out: &mut EditWriter,
        bytes: usize,
        blobs: &dyn Blobs,
    ) -> BlobResult<bool> {
        let Some(new) = new else {
            if !matches!(old, Old::Missing) {
                out.push(Edit::Remove);
            }
            return Ok(true);
        };
        let is_last = match new {
            ObjectRef::Stream(stream) => self.write_stream(key, old, stream, out, bytes, blobs)?,
            ObjectRef::Value(value) => self.write_value(key, old, value, out, bytes),
        };
        self.has_edits |= !out.bytes.is_empty();
        if is_last && self.has_edits {
            out.push(Edit::Check(Outline::of(new)));
        }
        Ok(is_last)
    }

    fn write_stream(
        &mut self,
        key: &StreamKey,
        old: Old<'_>,
        new: &Stream,
        out: &mut EditWriter,
        bytes: usize,
        blobs: &dyn Blobs,
    ) -> BlobResult<bool> {
        let blocks = self.blocks.get_or_insert_with(|| match old {
            Old::Object(ObjectRef::Stream(old)) => {
                BlockEdits::since(&old.entries.blocks, &new.entries.blocks)
            }
            Old::Listed(KeySummary { uid: Some(_), spans, .. }) => BlockEdits::from_spans(spans),
            _ => {
                out.push(Edit::NewStream);
                BlockEdits::from_spans(&[])
            }
        });
        if !blocks.write(&new.entries.blocks, out, bytes, blobs)? {
            return Ok(false);
        }
        match old {
            Old::Object(ObjectRef::Stream(old)) => {
                stream_edits(key, Some(old), new, &mut |edit| out.push(edit))
            }
            Old::Listed(KeySummary { uid: Some(_), state, .. }) => {
                if *state != state_fingerprint(key, ObjectRef::Stream(new)) {
                    out.push(Edit::Stream(StreamEdit::ClearState));
                    stream_edits(key, None, new, &mut |edit| out.push(edit));
                }
            }
            _ => stream_edits(key, None, new, &mut |edit| out.push(edit)),
        }
        Ok(true)
    }

    fn write_value(
        &mut self,
        key: &StreamKey,
        old: Old<'_>,
        new: &Value,
        out: &mut EditWriter,
        bytes: usize,
    ) -> bool {
        if self.missing.is_none() {
            let spans = match old {
                Old::Object(ObjectRef::Value(old))
                    if new.member_edits_since(old, &mut |edit| out.push(Edit::Value(edit))) =>
                {
                    finish_value(Some(old), new, out);
                    return true;
                }
                Old::Listed(KeySummary { uid: None, state, .. })
                    if *state == state_fingerprint(key, ObjectRef::Value(new)) =>
                {
                    return true;
                }
                Old::Listed(KeySummary { uid: None, spans, .. }) => &spans[..],
                _ => &[],
            };
            self.missing = Some(begin_value(spans, new, out));
        }
        let missing = self.missing.get_or_insert_default();
        while let Some(positions) = missing.pop_front() {
            let is_at_end = positions.end == new.length();
            for (position, member) in positions.clone().zip(new.members_from(positions.start)) {
                if out.bytes.len() >= bytes && position > 0 {
                    missing.push_front(position..positions.end);
                    return false;
                }
                out.push(Edit::Value(if is_at_end {
                    ValueEdit::append(member)
                } else {
                    ValueEdit::insert(new.value_type(), position, member)
                }));
                if let Some(edit) = ValueEdit::deadline_of(member) {
                    out.push(Edit::Value(edit));
                }
            }
        }
        finish_value(None, new, out);
        true
    }
}

/// Writes the edits that leave the copy only the members that it may keep. Returns the positions of the others.
fn begin_value(spans: &[members::Listed], new: &Value, out: &mut EditWriter) -> VecDeque<Range<usize>> {
    let Some(members::Difference { removed, missing }) = members::difference(spans, new) else {
        out.push(Edit::NewValue(new.value_type()));
        return std::iter::once(0..new.length()).collect();
    };
    out.push(Edit::Deadline(None));
    out.push(Edit::Value(ValueEdit::ClearDeadLetters));
    for (position, count) in removed {
        out.push(Edit::Value(ValueEdit::RemoveItems { position, count }));
    }
    missing
}

fn finish_value(old: Option<&Value>, new: &Value, out: &mut EditWriter) {
    new.dead_letter_edits_since(old, &mut |edit| out.push(Edit::Value(edit)));
    if old.and_then(Value::deadline) != new.deadline() {
        out.push(Edit::Deadline(new.deadline()));
    }
}
