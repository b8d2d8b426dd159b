//! Describes a key of which a copy has received only some steps, so that a comparison with a later point sends only the rest.

use bytes::Bytes;
use rivermark_commands::codec::{Reader, WireValue};
use rivermark_commands::command::Fragment;
use rivermark_commands::point::KeySummary;
use rivermark_types::{EntryId, StreamKey};

use super::edit::{Edit, StreamEdit};
use super::members::{Listed, Span};
use crate::snapshot::split_records;
use crate::stream::block::Block;
use crate::value::edit::ValueEdit;

/// A larger step is not kept in memory to be examined.
const STEP_BYTES_MAX: usize = 32 << 20;
/// The fingerprint of a part whose contents are not known. It matches nothing, so that part is sent again.
const UNKNOWN: u64 = 0;

/// Follows the fragments that a comparison returns for one key.
pub struct PartialKey {
    key: StreamKey,
    /// The spans that the copy had before, unless an edit has replaced the key.
    spans: Vec<(EntryId, u64)>,
    step: Vec<u8>,
    has_steps: bool,
    is_unknown: bool,
    last_of_blocks: Option<StreamEdit>,
    /// How many members the edits have added and removed.
    added: u64,
    removed: u64,
    /// Members are appended last, so from then on the copy is the beginning of the source's collection.
    is_appending: bool,
}

impl PartialKey {
    /// `before` is what the comparison has listed for the key.
    pub fn new(key: &StreamKey, before: Option<&KeySummary>) -> Self {
        Self {
            key: key.detached(),
            spans: before.map(|summary| summary.spans.clone()).unwrap_or_default(),
            step: Vec::new(),
            has_steps: false,
            is_unknown: false,
            last_of_blocks: None,
            added: 0,
            removed: 0,
            is_appending: false,
        }
    }

    pub fn key(&self) -> &StreamKey {
        &self.key
    }

    pub fn add(&mut self, fragment: &Fragment) {
        self.is_unknown |= self.step.len() + fragment.edits.len() > STEP_BYTES_MAX;
        if !self.is_unknown {
            self.step.extend_from_slice(&fragment.edits);
        }
        if fragment.ends_step {
            self.has_steps = true;
            let step = Bytes::from(std::mem::take(&mut self.step));
            for edit in split_records(&step) {
                match edit.and_then(|edit| Edit::decode(&mut Reader::new(&edit))) {
                    Ok(edit) => self.note(edit),
                    Err(_) => self.is_unknown = true,
                }
            }
        }
    }

    fn note(&mut self, edit: Edit) {
        match edit {
            Edit::Remove | Edit::NewStream | Edit::NewValue(_) => self.spans.clear(),
            Edit::Stream(edit @ (StreamEdit::Block(_) | StreamEdit::ClearBlocks(..))) => {
                self.last_of_blocks = Some(edit);
            }
            Edit::Value(ValueEdit::RemoveItems { count, .. }) => self.removed += count,
            Edit::Value(ValueEdit::Set { .. } | ValueEdit::InsertItem { .. }) => self.added += 1,
            Edit::Value(ValueEdit::Append { .. }) => {
                self.added += 1;
                self.is_appending = true;
            }
            _ => {}
        }
    }

    /// What to list for the key after its whole steps. `target` is its summary at the point that was read. `None` if no step has
    /// ended, so that the copy is as it was.
    pub fn summary(&self, target: Option<&KeySummary>) -> Option<KeySummary> {
        let unknown = KeySummary { key: self.key.clone(), uid: None, state: UNKNOWN, spans: Vec::new() };
        let known = target.filter(|_| !self.is_unknown).and_then(|target| {
            let spans = match target.uid {
                Some(_) => self.block_spans(&target.spans)?,
                None => self.member_spans(&target.spans)?,
            };
            Some(KeySummary { uid: target.uid, spans, ..unknown.clone() })
        });
        self.has_steps.then(|| known.unwrap_or(unknown))
    }

    /// Blocks are sent in order. So the copy equals the target up to the last edit, and is as it was behind that.
    fn block_spans(&self, target: &[(EntryId, u64)]) -> Option<Vec<(EntryId, u64)>> {
        let reached = match &self.last_of_blocks {
            Some(StreamEdit::Block(block)) => Block::decode(&mut Reader::new(block)).ok()?.last(),
            Some(StreamEdit::ClearBlocks(from, _)) => *from,
            _ => return Some(self.spans.clone()),
        };
        let mut spans: Vec<_> = target.iter().copied().take_while(|(first, _)| *first <= reached).collect();
        let unfinished = spans.pop().map_or(reached, |(first, _)| first);
        spans.push((unfinished, UNKNOWN));
        spans.extend(self.spans.iter().filter(|(first, _)| *first > reached));
        Some(spans)
    }

    fn member_spans(&self, target: &[Listed]) -> Option<Vec<Listed>> {
        if !self.is_appending {
            return None;
        }
        let before: u64 = self.spans.iter().map(|listed| Span::from(listed).members).sum();
        let mut left = (before + self.added).checked_sub(self.removed)?;
        let mut spans = Vec::new();
        for span in target.iter().map(Span::from) {
            if left == 0 {
                break;
            }
            let received = if span.members <= left {
                span
            } else {
                Span { members: left, fingerprint: UNKNOWN, ..span }
            };
            left -= received.members;
            spans.push(received.into());
        }
        Some(spans)
    }
}
