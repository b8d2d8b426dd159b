//! What ORDERFIELD, MAXQUEUED and FILTER mean for a group.

use bytes::Bytes;
use rivermark_commands::outcome::PassedEntries;
use rivermark_commands::policy::{Filter, GroupPolicy, Selection};
use rivermark_commands::{BlobResult, Blobs, Rejection};
use rivermark_types::limits::PENDING_TO_ORDER_MAX;
use rivermark_types::{EntryId, GroupName};

use crate::stream::Stream;
use crate::stream::account::End;
use crate::stream::block::BlockEntry;
use crate::stream::entries::Finder;
use crate::stream::group::Group;
use crate::stream::jobs::Presence;
use crate::stream::pending::Pending;
use crate::stream::pending::lanes::Lane;

/// What a read does with the entry after the cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Deliver(Option<Lane>),
    Queue(Lane),
    Filter,
    /// The cursor stays before it, because of MAXQUEUED.
    Stop,
}

/// A group's [`Selection`], prepared for a read.
pub(crate) struct Selector<'a> {
    selection: &'a Selection,
    filter: Option<Filter<'a>>,
}

impl<'a> Selector<'a> {
    pub fn new(selection: &'a Selection) -> Self {
        Self { selection, filter: selection.parsed_filter() }
    }

    pub fn decide(&self, entry: &BlockEntry<'_>, pending: &Pending) -> Verdict {
        if pending.queued() >= self.selection.max_queued {
            return Verdict::Stop;
        }
        if self.filter.as_ref().is_some_and(|filter| !filter.matches(value_of(entry.fields(), filter.field)))
        {
            return Verdict::Filter;
        }
        match self.selection.order_field.as_ref().and_then(|field| lane_of(entry.fields(), field)) {
            Some(lane) if pending.is_occupied(lane) => Verdict::Queue(lane),
            lane => Verdict::Deliver(lane),
        }
    }
}

fn value_of<'a>(mut fields: impl Iterator<Item = (&'a [u8], &'a [u8])>, field: &[u8]) -> Option<&'a [u8]> {
    fields.find(|(name, _)| *name == field).map(|(_, value)| value)
}

pub(crate) fn lane_of<'a>(fields: impl Iterator<Item = (&'a [u8], &'a [u8])>, field: &[u8]) -> Option<Lane> {
    value_of(fields, field).map(Lane::of)
}

impl Group {
    /// `None` if reads deliver every entry that they reach.
    #[inline]
    pub fn selection(&self) -> Option<&Selection> {
        self.policy.as_ref().map(|policy| &policy.options.selection).filter(|selection| selection.is_on())
    }

    #[inline]
    pub fn order_field(&self) -> Option<&Bytes> {
        self.policy.as_ref()?.options.selection.order_field.as_ref()
    }

    /// Whether MAXQUEUED stops the cursor.
    pub fn is_queue_full(&self) -> bool {
        self.selection().is_some_and(|selection| self.pending.queued() >= selection.max_queued)
    }

    pub fn filtered(&self) -> u64 {
        self.account.as_ref().map_or(0, |account| account.filtered)
    }

    /// The lane in which a pending entry, or one that is about to be, belongs.
    pub fn find_lane(&self, id: EntryId, entries: &mut Finder<'_>) -> BlobResult<Option<Lane>> {
        let Some(field) = self.order_field() else { return Ok(None) };
        Ok(self.jobs.entry(id, entries)?.and_then(|entry| lane_of(entry.pairs().into_iter(), field)))
    }

    /// Queues or filters the entry after the cursor, and counts it. False if the verdict is another.
    pub fn set_aside(&mut self, id: EntryId, verdict: Verdict, passed: &mut PassedEntries) -> bool {
        match verdict {
            Verdict::Queue(lane) => {
                self.pending.enqueue(id, lane);
                passed.queued += 1;
            }
            Verdict::Filter => passed.filtered += 1,
            Verdict::Stop | Verdict::Deliver(_) => return false,
        }
        true
    }

    /// Gives the entries after an id that wait in their lanes back to the cursor, which has moved there. Otherwise they would
    /// overtake the earlier entries that it offers again.
    pub fn unqueue_after(&mut self, cursor: EntryId) {
        let Some(first) = cursor.successor().filter(|_| self.order_field().is_some()) else { return };
        let after = self.pending.range(&first, &EntryId::MAX).filter(|(_, record)| record.is_unstarted());
        let ids = after.map(|(id, _)| *id).filter(|id| self.pending.lane_of(*id).is_some());
        let ids: Vec<_> = ids.filter(|id| self.jobs.presence(*id) == Presence::InStream).collect();
        // From the last one, so that none of them becomes ready.
        ids.into_iter().rev().for_each(|id| _ = self.remove_pending(id, End::Discarded));
    }

    /// Whether the policy may become `new`. Returns whether that changes the lanes.
    pub fn check_reordering(&self, new: Option<&GroupPolicy>) -> Result<bool, Rejection> {
        let field = new.and_then(|policy| policy.selection.order_field.as_ref());
        let (queued, pending) = (self.pending.queued(), self.pending.len() as u64);
        if field == self.order_field() {
            Ok(false)
        } else if queued > 0 && (field.is_some() || new.is_none()) {
            Err(Rejection::EntriesQueued(queued))
        } else if field.is_some() && pending > PENDING_TO_ORDER_MAX {
            Err(Rejection::TooManyToOrder(pending))
        } else {
            Ok(true)
        }
    }
}

impl Stream {
    /// Puts the pending entries of a group into the lanes of its present ORDERFIELD, or into none.
    pub fn assign_lanes(&mut self, name: &GroupName, blobs: &dyn Blobs) -> BlobResult<()> {
        let Some(group) = self.group(name).filter(|group| group.pending.len() > 0) else { return Ok(()) };
        let (mut entries, mut members) = (Finder::new(&self.entries, blobs), Vec::new());
        for (id, _) in group.pending.iter() {
            members.extend(group.find_lane(*id, &mut entries)?.map(|lane| (*id, lane)));
        }
        self.group_mut(name).expect("it was found above").pending.set_lanes(members);
        Ok(())
    }
}
