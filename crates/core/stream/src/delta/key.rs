//! The edits of one key, in steps. The key is valid after each step, so a snapshot can store it.

use rivermark_commands::point::KeySummary;
use rivermark_commands::{BlobResult, Blobs};
use rivermark_types::{StreamKey, StreamUid};

use super::edit::{Edit, EditWriter, StreamEdit};
use super::entries::BlockEdits;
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
    /// Set while a whole value is being written.
    next_member: Option<usize>,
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
        if self.next_member.is_none() {
            match old {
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
                _ => out.push(Edit::NewValue(new.value_type())),
            }
        }
        let next = self.next_member.get_or_insert(0);
        for member in new.members_from(*next) {
            out.push(Edit::Value(ValueEdit::append(member)));
            *next += 1;
            if out.bytes.len() >= bytes && *next < new.length() {
                return false;
            }
        }
        finish_value(None, new, out);
        true
    }
}

fn finish_value(old: Option<&Value>, new: &Value, out: &mut EditWriter) {
    new.dead_letter_edits_since(old, &mut |edit| out.push(Edit::Value(edit)));
    if old.and_then(Value::deadline) != new.deadline() {
        out.push(Edit::Deadline(new.deadline()));
    }
}
