//! What ORDERFIELD, MAXQUEUED and FILTER mean for a group.

use bytes::Bytes;
use rivermark_commands::allowance::ReplySize;
use rivermark_commands::command::Acknowledgement;
use rivermark_commands::policy::{FieldCounts, Filter, GroupPolicy, Locator, Miss, Selection};
use rivermark_commands::{BlobResult, Blobs, Rejection};
use rivermark_types::limits::PENDING_TO_ORDER_MAX;
use rivermark_types::{EntryId, GroupName};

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
    Filter(Miss),
    /// The cursor stays before it, because of MAXQUEUED.
    Stop,
}

/// A group's [`Selection`], prepared for a read.
pub(crate) struct Selector<'a> {
    selection: &'a Selection,
    filter: Option<Filter<'a>>,
    order: Option<Locator<'a>>,
    /// How many entries were pending after the cursor. They do not count towards MAXQUEUED, since they may wait for the cursor.
    ahead: u64,
}

impl<'a> Selector<'a> {
    pub fn new(selection: &'a Selection, group: &Group) -> Self {
        Self {
            selection,
            filter: selection.parsed_filter(),
            order: selection.order(),
            ahead: group.pending.count_after(group.last_id),
        }
    }

    pub fn decide(&self, entry: &BlockEntry<'_>, pending: &Pending) -> Verdict {
        if is_full(self.selection, pending, self.ahead) {
            return Verdict::Stop;
        }
        // A job stays one, whatever the filter says by now.
        let joined = (self.ahead > 0).then(|| pending.order_key_of(entry.id)).flatten();
        if joined.is_none()
            && let Some(filter) = &self.filter
            && let Some(miss) = filter.miss(entry.fields())
        {
            return Verdict::Filter(miss);
        }
        match joined.or_else(|| order_key_of(entry.fields(), self.order.as_ref()?)) {
            Some(key) if pending.is_behind(entry.id, key) => Verdict::Queue(key),
            key => Verdict::Deliver(key),
        }
    }

    /// Counts an entry that the cursor has passed.
    pub fn count(&self, verdict: Verdict, counts: &mut FieldCounts) {
        match verdict {
            Verdict::Stop => {}
            Verdict::Filter(miss) => counts.count_filtered(Some(miss)),
            Verdict::Deliver(_) | Verdict::Queue(_) => {
                if self.filter.is_some() {
                    counts.count_filtered(None);
                }
                if self.order.is_some() {
                    counts.order.count(verdict != Verdict::Deliver(None));
                }
            }
        }
    }
}

fn is_full(selection: &Selection, pending: &Pending, ahead: u64) -> bool {
    pending.queued().saturating_sub(ahead) >= selection.max_queued
}

pub(crate) fn order_key_of<'a>(
    fields: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    order: &Locator<'_>,
) -> Option<OrderKey> {
    order.key_of(fields).map(|key| OrderKey::of(&key))
}

impl Group {
    /// `None` unless the group orders or filters.
    #[inline]
    pub fn field_counts(&self) -> Option<FieldCounts> {
        self.selection()?;
        self.policy.as_ref().map(|policy| policy.fields)
    }

    /// `None` if reads deliver every entry that they reach.
    #[inline]
    pub fn selection(&self) -> Option<&Selection> {
        self.policy.as_ref().map(|policy| &policy.options.selection).filter(|selection| selection.is_on())
    }

    #[inline]
    pub fn order_field(&self) -> Option<&Bytes> {
        self.policy.as_ref()?.options.selection.order_field.as_ref()
    }

    pub fn order(&self) -> Option<Locator<'_>> {
        self.policy.as_ref()?.options.selection.order()
    }

    /// Stores the counts after a read that has queued so many entries.
    pub fn keep_counts(&mut self, fields: FieldCounts, queued: u64) {
        if let Some((policy, counts)) = self.policy.as_mut().zip(self.counts.as_mut()) {
            policy.fields = fields;
            counts.unstarted = counts.unstarted.saturating_add(queued);
        }
    }

    /// Records that consumers have got so many pending entries whose delivery count was zero.
    pub fn count_started(&mut self, count: u64) {
        if let Some(counts) = &mut self.counts {
            counts.unstarted = counts.unstarted.saturating_sub(count);
        }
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
        let Some(field) = &self.order() else { return Ok(None) };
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
        let field = new.and_then(|policy| policy.selection.order());
        let (queued, pending) = (self.pending.queued(), self.pending.len() as u64);
        if field == self.order() {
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
    /// Reads the key of each pending entry of a group.
    pub fn rebuild_key_queues(&mut self, name: &GroupName, blobs: &dyn Blobs) -> BlobResult<()> {
        let group = &self.groups[name];
        let keys = self.find_order_keys(group, group.order(), u64::MAX, blobs)?;
        self.group_mut(name).expect("the group was found above").set_order_keys(keys.unwrap_or_default());
        Ok(())
    }

    /// The key queues in which a field puts the pending entries of a group. `None` if that would read more than `bytes_max`.
    pub fn find_order_keys(
        &self,
        group: &Group,
        field: Option<Locator<'_>>,
        mut bytes_max: u64,
        blobs: &dyn Blobs,
    ) -> BlobResult<Option<Vec<(EntryId, OrderKey)>>> {
        let (mut entries, mut members) = (Finder::new(&self.entries, blobs), Vec::new());
        let is_same_field = group.order() == field;
        let Some(field) = &field else { return Ok(Some(members)) };
        for (id, _) in group.pending.iter() {
            let Some(entry) = group.jobs.entry(*id, &mut entries)? else {
                let kept = group.pending.order_key_of(*id).filter(|_| is_same_field);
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
