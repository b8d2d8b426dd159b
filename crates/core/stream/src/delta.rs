//! The difference between a shard's keys and a standby's copy of them, as edits of their records.
//!
//! If the copy equals an earlier clone of the machine, the cost follows the changes, because all that the two clones share is skipped.
//! Otherwise the standby [lists](list) fingerprints, and all keys are compared with those. Edits name no shard and no blob, so the
//! standby may have any layout. `patch.rs` applies them.

mod edit;
mod entries;
mod key;
mod members;
mod partial;
mod patch;
mod state;
mod summary;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use rivermark_commands::Blobs;
use rivermark_commands::command::{Fragment, MessageId};
use rivermark_commands::outcome::Losses;
use rivermark_commands::point::{KeyRange, KeySummary, Page, PointError, Selection};
use rivermark_types::limits::{BATCH_BYTES_TARGET, COMPLETION_BYTES_MAX};
use rivermark_types::{KeyPosition, StreamKey, versions};

use self::edit::EditWriter;
use self::key::{KeyEdits, Old};
pub use self::partial::PartialKey;
pub(crate) use self::patch::patch;
use crate::keyspace::object::ObjectRef;
use crate::keyspace::{Keyspace, identity_of};
use crate::machine::Machine;
use crate::outbox::outgoing::OutboxMessage;

/// A page has at most about twice as many bytes.
const PAGE_BYTES: usize = BATCH_BYTES_TARGET;
/// Sending a stream with less in its entries is cheaper than finding out whether it was renamed.
const DEFERRED_BYTES_MIN: usize = 16 * 1024;
const KEYS_VISITED_AT_ONCE: usize = 1024;
/// About what a summary takes besides its name, and what each of its spans takes.
const SUMMARY_BYTES: usize = 24;

/// The edits that have not been read yet.
pub struct Delta {
    new: Keyspace,
    old: OldKeys,
    selection: Selection,
    defers_arrivals: bool,
    /// The keys to look at. The first may have some edits already.
    keys: VecDeque<StreamKey>,
    begun: Option<KeyEdits>,
    /// The positions whose keys are not in `keys` yet, unless they are listed.
    unvisited: Option<(KeyPosition, KeyPosition)>,
    ready: VecDeque<Fragment>,
    page_bytes: usize,
}

enum OldKeys {
    Keys(Box<Keyspace>),
    Listed(BTreeMap<StreamKey, KeySummary>),
}

impl Delta {
    /// Begins the delta for a copy that equals `old`.
    pub fn since(old: &Machine, new: &Machine, selection: Selection) -> Self {
        let keys = new.keyspace.keys_changed_since(&old.keyspace).into();
        let old = OldKeys::Keys(Box::new(old.keyspace.clone()));
        Self { keys, defers_arrivals: true, ..Self::of(old, new, selection) }
    }

    /// Begins the delta for a copy that has the listed keys in this range, and no others.
    pub fn compared(listed: Vec<KeySummary>, range: KeyRange, new: &Machine, selection: Selection) -> Self {
        let listed: BTreeMap<_, _> =
            listed.into_iter().map(|summary| (summary.key.clone(), summary)).collect();
        let (keys, unvisited) = match range {
            KeyRange::One(key) => ([key].into(), None),
            KeyRange::Between(first, last) => (listed.keys().cloned().collect(), Some((first, last))),
        };
        Self { keys, unvisited, ..Self::of(OldKeys::Listed(listed), new, selection) }
    }

    fn of(old: OldKeys, new: &Machine, selection: Selection) -> Self {
        Self {
            new: new.keyspace.clone(),
            old,
            selection,
            defers_arrivals: false,
            keys: VecDeque::new(),
            begun: None,
            unvisited: None,
            ready: VecDeque::new(),
            page_bytes: PAGE_BYTES,
        }
    }

    /// Whether a long stream that is new at its key is only named in [`Page::arrived`].
    pub fn deferring_arrivals(self, defers_arrivals: bool) -> Self {
        Self { defers_arrivals, ..self }
    }

    /// Sets the size of a page, for tests, whose keys are too small to need several steps.
    pub fn with_page_bytes(self, page_bytes: usize) -> Self {
        Self { page_bytes, ..self }
    }

    /// Returns the next page, and whether it is the last.
    ///
    /// # Errors
    /// Some entries cannot be read.
    pub fn next_page(&mut self, blobs: &dyn Blobs) -> Result<(Page, bool), PointError> {
        let mut page = Page::default();
        let mut bytes = 0;
        while bytes < self.page_bytes {
            if let Some(fragment) = self.ready.pop_front() {
                bytes += fragment.bytes();
                page.fragments.push(fragment);
            } else if let Some(key) = self.keys.front().cloned() {
                let named = page.departed.len() + page.arrived.len();
                self.write_step(&key, &mut page, blobs)?;
                bytes +=
                    (page.departed.len() + page.arrived.len() - named) * (key.name().len() + SUMMARY_BYTES);
            } else if let Some((first, last)) = self.unvisited {
                let (keys, up_to) = keys_between(&self.new, first, last, KEYS_VISITED_AT_ONCE);
                self.unvisited = up_to.and_then(KeyPosition::next).map(|next| (next, last));
                self.keys.extend(keys.into_iter().filter(|key| matches!(self.old.get(key), Old::Missing)));
            } else {
                return Ok((page, true));
            }
        }
        Ok((page, false))
    }

    /// Takes the first key out of `keys` after its last step.
    fn write_step(&mut self, key: &StreamKey, page: &mut Page, blobs: &dyn Blobs) -> Result<(), PointError> {
        let old = self.old.get(key);
        let new = self.new.object(key);
        if self.begun.is_none() {
            let is_skipped = !self.selection.contains(key) || self.note_rename(key, old, new, page);
            if is_skipped {
                self.keys.pop_front();
                return Ok(());
            }
        }
        let mut edits = self.begun.take().unwrap_or_default();
        let mut out = EditWriter::default();
        let is_last = edits.write_step((key, old, new), &mut out, self.page_bytes, blobs);
        if is_last.map_err(|_| PointError::Unreadable(key.clone()))? {
            self.keys.pop_front();
        } else {
            self.begun = Some(edits);
        }
        let mut rest = Bytes::from(out.bytes);
        while !rest.is_empty() {
            let edits = rest.split_to(rest.len().min(self.page_bytes));
            self.ready.push_back(Fragment { key: key.clone(), edits, ends_step: rest.is_empty() });
        }
        Ok(())
    }

    /// Names the streams that may have been renamed from or to a key. Returns whether the key's edits are deferred.
    fn note_rename(
        &self,
        key: &StreamKey,
        old: Old<'_>,
        new: Option<ObjectRef<'_>>,
        page: &mut Page,
    ) -> bool {
        let stream = new.and_then(ObjectRef::stream);
        let old_uid = old.uid(key);
        let new_uid = stream.map(|stream| identity_of(key, stream).uid);
        if !self.defers_arrivals || old_uid == new_uid {
            return false;
        }
        page.departed.extend(old_uid.map(|uid| (key.clone(), uid)));
        let is_long = stream.is_some_and(|stream| stream.entries.memory_bytes() >= DEFERRED_BYTES_MIN);
        page.arrived.extend(new_uid.filter(|_| is_long).map(|uid| (key.clone(), uid)));
        is_long
    }
}

impl OldKeys {
    fn get(&self, key: &StreamKey) -> Old<'_> {
        match self {
            Self::Keys(keys) => keys.object(key).map_or(Old::Missing, Old::Object),
            Self::Listed(listed) => listed.get(key).map_or(Old::Missing, Old::Listed),
        }
    }
}

/// Summarizes the first keys of a range. The page says how far it has got.
///
/// # Errors
/// Some entries cannot be read.
pub fn list(
    machine: &Machine,
    range: &KeyRange,
    selection: &Selection,
    count_max: usize,
    blobs: &dyn Blobs,
) -> Result<Page, PointError> {
    let (keys, listed_up_to) = match range {
        KeyRange::One(key) => (vec![key.clone()], None),
        KeyRange::Between(first, last) => keys_between(&machine.keyspace, *first, *last, count_max),
    };
    let mut page = Page { listed_up_to, ..Page::default() };
    let has_member_spans = machine.version() >= versions::MEMBER_SPANS;
    let mut bytes = 0;
    for key in keys.into_iter().filter(|key| selection.contains(key)) {
        let previous = page.listed.last().map(|summary| summary.key.position());
        if bytes >= PAGE_BYTES && previous != Some(key.position()) {
            page.listed_up_to = previous;
            break;
        }
        let Some(object) = machine.keyspace.object(&key) else { continue };
        let summary = summary::summarize(&key, object, has_member_spans, blobs)
            .map_err(|_| PointError::Unreadable(key.clone()))?;
        bytes += key.name().len() + (1 + summary.spans.len()) * SUMMARY_BYTES;
        page.listed.push(summary);
    }
    Ok(page)
}

/// Like [`list`], for a standby's keys as they are once a point's staged changes are swapped in.
///
/// # Errors
/// Some entries cannot be read, or another point is staged.
pub fn list_staged(
    machine: &Machine,
    point: u64,
    (first, mut last): (KeyPosition, KeyPosition),
    selection: &Selection,
    count_max: usize,
    blobs: &dyn Blobs,
) -> Result<Page, PointError> {
    let mut swapped = machine.clone();
    swapped.keyspace.is_scratch = true;
    if let Some(staged) = &machine.cross_shard.staged {
        if staged.point != point {
            return Err(PointError::Mismatch);
        }
        for (count, (key, object)) in (1..).zip(staged.keys_from(first)) {
            if key.position() > last {
                break;
            }
            swapped.keyspace.replace(key, object.cloned());
            if count >= count_max {
                last = key.position();
            }
        }
    }
    let page = list(&swapped, &KeyRange::Between(first, last), selection, count_max, blobs)?;
    Ok(Page { listed_up_to: page.listed_up_to.or(Some(last)), ..page })
}

/// Returns about so many keys. If more follow, also returns the position up to which these are all.
fn keys_between(
    keyspace: &Keyspace,
    first: KeyPosition,
    last: KeyPosition,
    count: usize,
) -> (Vec<StreamKey>, Option<KeyPosition>) {
    let mut keys: Vec<StreamKey> = Vec::new();
    let mut up_to = None;
    keyspace.visit_from(first, |key, _| {
        if key.position() > last {
            return false;
        }
        // Keys may share a position.
        up_to =
            keys.last().map(StreamKey::position).filter(|at| keys.len() >= count && *at != key.position());
        if up_to.is_none() {
            keys.push(key.clone());
        }
        up_to.is_none()
    });
    (keys, up_to)
}

impl Machine {
    /// Whether no key has changed since `earlier` was cloned from this machine.
    pub fn has_keys_of(&self, earlier: &Self) -> bool {
        self.keyspace.is_clone_of(&earlier.keyspace)
    }

    pub fn losses(&self) -> &Losses {
        &self.keyspace.losses
    }

    /// Whether parts of transactions wait here for earlier messages.
    pub fn has_queued_parts(&self) -> bool {
        self.cross_shard.inbox.has_queued()
    }

    /// The edits that these parts of transactions make, together with those that are queued here.
    ///
    /// # Errors
    /// Some entries cannot be read, or the edits are too large.
    pub fn completion(
        &self,
        incoming: Vec<(MessageId, Bytes)>,
        selection: Selection,
        blobs: &dyn Blobs,
    ) -> Result<Vec<Fragment>, PointError> {
        let incoming = incoming.into_iter().map(|(id, part)| (id, OutboxMessage::Part(part))).collect();
        let mut completed = self.clone();
        completed.keyspace.is_scratch = true;
        // The shard itself cannot apply them either until it has repaired the entries.
        completed
            .receive_all(self.last_stamp, incoming, blobs)
            .map_err(|_| PointError::CompletionUnreadable)?;
        let mut delta = Delta::since(self, &completed, selection).deferring_arrivals(false);
        let mut fragments = Vec::new();
        loop {
            let (mut page, is_last) = delta.next_page(blobs)?;
            fragments.append(&mut page.fragments);
            if fragments.iter().map(Fragment::bytes).sum::<usize>() > COMPLETION_BYTES_MAX {
                return Err(PointError::CompletionTooLarge);
            }
            if is_last {
                return Ok(fragments);
            }
        }
    }
}
