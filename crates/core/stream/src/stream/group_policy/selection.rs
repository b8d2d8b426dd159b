//! What ORDERFIELD, MAXQUEUED and FILTER mean for a group.

use bytes::Bytes;
use rivermark_commands::allowance::ReplySize;
use rivermark_commands::command::Acknowledgement;
use rivermark_commands::policy::{Filter, GroupPolicy, Selection};
use rivermark_commands::{BlobResult, Blobs, Rejection};
use rivermark_types::EntryId;
use rivermark_types::limits::PENDING_TO_ORDER_MAX;

use crate::stream::Stream;
use crate::stream::block::BlockEntry;
use crate::stream::entries::Finder;
use crate::stream::group::Group;
use crate::stream::pending::Pending;
use crate::stream::pending::key_queues::OrderKey;

/// What a read does with the entry after the cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Deliver(Option<OrderKey>),
    Queue(OrderKey),
    Filter,
    /// The cursor stays before it, because of MAXQUEUED.
    Stop,
}

/// A group's [`Selection`], prepared for a read.
pub(crate) struct Selector<'a> {
    selection: &'a Selection,
    filter: Option<Filter<'a>>,
    /// How many entries were pending after the cursor. They do not count towards MAXQUEUED, since they may wait for the cursor.
    ahead: u64,
}

impl<'a> Selector<'a> {
    pub fn new(selection: &'a Selection, group: &Group) -> Self {
        Self { selection, filter: selection.parsed_filter(), ahead: group.pending.count_after(group.last_id) }
    }

    pub fn decide(&self, entry: &BlockEntry<'_>, pending: &Pending) -> Verdict {
        if is_full(self.selection, pending, self.ahead) {
            return Verdict::Stop;
        }
        // A job stays one, whatever the filter says by now.
        let joined = (self.ahead > 0).then(|| pending.order_key_of(entry.id)).flatten();
        if joined.is_none()
            && self
                .filter
                .as_ref()
                .is_some_and(|filter| !filter.matches(value_of(entry.fields(), filter.field)))
        {
            return Verdict::Filter;
        }
        match joined.or_else(|| order_key_of(entry.fields(), self.selection.order_field.as_ref()?)) {
            Some(key) if pending.is_behind(entry.id, key) => Verdict::Queue(key),
            key => Verdict::Deliver(key),
        }
    }
}

fn is_full(selection: &Selection, pending: &Pending, ahead: u64) -> bool {
    pending.queued().saturating_sub(ahead) >= selection.max_queued
}

fn value_of<'a>(mut fields: impl Iterator<Item = (&'a [u8], &'a [u8])>, field: &[u8]) -> Option<&'a [u8]> {
    fields.find(|(name, _)| *name == field).map(|(_, value)| value)
}

pub(crate) fn order_key_of<'a>(
    fields: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    field: &[u8],
) -> Option<OrderKey> {
    value_of(fields, field).map(OrderKey::of)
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
        self.selection().is_some_and(|selection| {
            is_full(selection, &self.pending, self.pending.count_after(self.last_id))
        })
    }

    pub fn filtered(&self) -> u64 {
        self.account.as_ref().map_or(0, |account| account.filtered)
    }

    /// The key queue in which a pending entry, or one that is about to be, belongs.
    pub fn find_order_key(&self, id: EntryId, entries: &mut Finder<'_>) -> BlobResult<Option<OrderKey>> {
        let Some(field) = self.order_field() else { return Ok(None) };
        Ok(self.jobs.entry(id, entries)?.and_then(|entry| order_key_of(entry.pairs().into_iter(), field)))
    }

    /// The selection, even while an import suspends it.
    fn configured_selection(&self) -> Option<&Selection> {
        self.configured_policy().map(|policy| &policy.options.selection)
    }

    /// Whether it has an ORDERFIELD, even while an import suspends that.
    pub fn is_ordered(&self) -> bool {
        self.configured_selection().is_some_and(|selection| selection.order_field.is_some())
    }

    /// Why the group must not deliver entries to a reader. Without its policy, it would neither order nor filter them.
    #[inline]
    pub fn refusal(&self, acknowledgement: Acknowledgement) -> Option<Rejection> {
        let selection = self.configured_selection().filter(|selection| selection.is_on())?;
        if self.policy.is_none() {
            return Some(Rejection::SelectionSuspended);
        }
        (acknowledgement == Acknowledgement::Implicit && selection.order_field.is_some())
            .then_some(Rejection::OrderNeedsAck)
    }

    /// Whether the policy may become `new`. Returns whether that changes the key queues.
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
    /// The key queues in which a field puts the pending entries of a group. `None` if that would read more than `bytes_max`.
    pub fn find_order_keys(
        &self,
        group: &Group,
        field: Option<&Bytes>,
        mut bytes_max: u64,
        blobs: &dyn Blobs,
    ) -> BlobResult<Option<Vec<(EntryId, OrderKey)>>> {
        let (mut entries, mut members) = (Finder::new(&self.entries, blobs), Vec::new());
        let Some(field) = field else { return Ok(Some(members)) };
        for (id, _) in group.pending.iter() {
            let Some(entry) = group.jobs.entry(*id, &mut entries)? else {
                let kept = group.pending.order_key_of(*id).filter(|_| group.order_field() == Some(field));
                members.extend(kept.map(|key| (*id, key)));
                continue;
            };
            let Some(left) = bytes_max.checked_sub(entry.kept_bytes()) else { return Ok(None) };
            bytes_max = left;
            members.extend(order_key_of(entry.pairs().into_iter(), field).map(|key| (*id, key)));
        }
        Ok(Some(members))
    }
}
