//! Read-only views of the machine's streams and groups, for the crate `inspect`.
//!
//! If a blob is missing, entries end early and counts are too high. The caller learns of that from its [`Blobs`].

pub(crate) mod group;
pub(crate) mod keys;
pub mod libraries;
mod queues;
mod usage;

use std::sync::Arc;

use rivermark_commands::policy::StreamPolicy;
use rivermark_commands::query::Direction;
use rivermark_commands::{Blobs, Fields};
use rivermark_types::{EntryId, GroupName, StreamKey, UnixMillis};

pub use self::group::{ConsumerView, GroupTotals, GroupView, PendingView};
pub use self::keys::{KeyView, MemberView};
pub use self::queues::{FollowedKey, ListTotals};
pub use self::usage::PrefixUsage;
pub use crate::keyspace::flows::{FOLLOWED_KEYS_MAX, Flow, LONG_LIST_ITEMS};
use crate::stream::Stream;
use crate::stream::block::Block;
use crate::stream::entries::Finder;
pub use crate::stream::field_index::InvalidTimes;
pub use crate::stream::pending::Backlog;

#[derive(Clone, Copy)]
pub struct StreamView<'a> {
    pub key: &'a StreamKey,
    pub length: u64,
    pub added: u64,
    /// 0-0 if the stream is empty.
    pub first_id: EntryId,
    pub last_id: EntryId,
    pub deadline: Option<UnixMillis>,
    stream: &'a Stream,
    is_on_standby: bool,
    blobs: &'a dyn Blobs,
}

pub struct EntryView {
    pub id: EntryId,
    place: Place,
}

enum Place {
    Block(Arc<Block>, usize),
    Apart(Fields),
}

impl<'a> StreamView<'a> {
    pub(crate) fn of(
        key: &'a StreamKey,
        stream: &'a Stream,
        is_on_standby: bool,
        blobs: &'a dyn Blobs,
    ) -> Self {
        let Stream { entries_added: added, last_id, deadline, .. } = *stream;
        Self {
            is_on_standby,
            key,
            length: stream.length(),
            added,
            first_id: stream.first_id(),
            last_id,
            deadline,
            stream,
            blobs,
        }
    }

    pub fn exists_at(&self, now: UnixMillis) -> bool {
        self.deadline.is_none_or(|deadline| deadline > now)
    }

    pub fn bytes(&self) -> u64 {
        self.stream.memory_bytes() as u64
    }

    pub fn policy(&self) -> Option<&'a StreamPolicy> {
        self.stream.options().filter(|options| **options != StreamPolicy::default())
    }

    pub fn delayed(&self) -> u64 {
        self.stream.policy.as_ref().map_or(0, |state| state.delayed().len() as u64)
    }

    /// The delayed entries with `from <= id <= to`, each with its due time.
    pub fn delayed_between(
        self,
        from: EntryId,
        to: EntryId,
    ) -> impl Iterator<Item = (EntryView, UnixMillis)> {
        self.stream.policy.iter().flat_map(move |state| {
            state.delayed().range_from(&from).take_while(move |(id, _)| *id <= to).map(|(id, fields)| {
                let due = UnixMillis::new(id.ms).minus_ms(state.head.delay_offset_ms);
                (EntryView { id: *id, place: Place::Apart(fields.clone()) }, due)
            })
        })
    }

    /// See [`rivermark_commands::outcome::StreamPolicyInfo::lost`].
    pub fn lost(&self) -> u64 {
        self.stream.policy.as_ref().map_or(0, |state| state.head.lost)
    }

    /// Whether its policies do not act, because an import has suspended them or because it is on a standby.
    pub fn is_suspended(&self) -> bool {
        self.stream.is_importing() || (self.is_on_standby && self.stream.has_policies())
    }

    /// Whether a client has added this entry with the fields of a dead letter, which it is not.
    pub fn is_forged(&self, id: EntryId) -> bool {
        self.stream.is_forged(id)
    }

    /// `None` unless this replica has recently answered XRANGEBYSCORE for the stream.
    pub fn invalid_times(&self) -> Option<InvalidTimes> {
        self.stream.entries.invalid_times()
    }

    /// In the order of names.
    pub fn groups(self) -> impl ExactSizeIterator<Item = GroupView<'a>> {
        self.stream.groups.iter().map(move |(name, group)| GroupView::of(self, name, group))
    }

    pub fn group(self, name: &'a GroupName) -> Option<GroupView<'a>> {
        self.stream.group(name).map(|group| GroupView::of(self, name, group))
    }

    /// The number of live entries above `id`.
    pub fn count_after(&self, id: EntryId) -> u64 {
        self.stream.entries.count_after(id, u64::MAX, self.blobs)
    }

    pub fn entry(self, id: EntryId) -> Option<EntryView> {
        let mut finder = Finder::new(&self.stream.entries, self.blobs);
        finder
            .locate(id)
            .ok()?
            .map(|(block, offset)| EntryView { id, place: Place::Block(Arc::clone(block), offset) })
    }

    /// The entries with `from <= id <= to`.
    pub fn entries(
        self,
        from: EntryId,
        to: EntryId,
        direction: Direction,
    ) -> impl Iterator<Item = EntryView> + 'a {
        let rows = self.stream.entries.blocks.rows(from, to, direction, self.blobs);
        rows.map_while(move |row| row.ok()?.block.get(self.blobs).ok()).flat_map(move |block| {
            let mut offsets: Vec<_> = block.offsets().filter(|(id, _)| (from..=to).contains(id)).collect();
            if direction == Direction::Backward {
                offsets.reverse();
            }
            offsets
                .into_iter()
                .map(move |(id, offset)| EntryView { id, place: Place::Block(Arc::clone(&block), offset) })
        })
    }
}

impl EntryView {
    pub fn fields(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let (entry, kept) = match &self.place {
            Place::Block(block, offset) => (block.entry_at(*offset), None),
            Place::Apart(fields) => (None, Some(fields)),
        };
        entry.into_iter().flat_map(|entry| entry.fields()).chain(kept.into_iter().flat_map(Fields::iter))
    }
}
