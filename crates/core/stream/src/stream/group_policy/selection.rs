//! What ORDERFIELD, MAXQUEUED and FILTER mean for a group.

use rivermark_commands::policy::{FieldCounts, Filter, Locator, Miss, Selection};

use crate::stream::block::BlockEntry;
use crate::stream::group::Group;
use crate::stream::pending::{OrderKey, Pending};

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

pub(crate) fn is_full(selection: &Selection, pending: &Pending, ahead: u64) -> bool {
    pending.queued().saturating_sub(ahead) >= selection.max_queued
}

pub(crate) fn order_key_of<'a>(
    fields: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    order: &Locator<'_>,
) -> Option<OrderKey> {
    order.key_of(fields).map(|key| OrderKey::of(&key))
}
