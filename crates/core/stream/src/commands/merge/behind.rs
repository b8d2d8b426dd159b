//! Finds the unfinished entries that a merge has put behind the cursors of live groups, and gives them to the groups on request.

use std::ops::RangeInclusive;

use rivermark_commands::command::{Behind, GroupsChoice};
use rivermark_commands::{BlobResult, Blobs};
use rivermark_types::{EntryId, GroupName};

use super::groups::REPORTED_MAX;
use crate::stream::Stream;
use crate::stream::entries::Finder;
use crate::stream::group::{Group, Holder};
use crate::stream::jumps::Unread;
use crate::stream::progress::Progress;

/// The entries that a live stream has just got.
pub(super) struct Restored<'a> {
    pub saved: &'a Stream,
    pub ids: RangeInclusive<EntryId>,
    /// Whether the live stream still had others of the saved entries.
    pub has_saved_entries: bool,
    /// Whether its last id had reached the saved one.
    pub has_passed_saved: bool,
}

/// The restored entries behind a live cursor that the saved group had not finished.
#[derive(Default)]
struct Unfinished {
    /// Where those are that the saved group had not read, and that the live one does not hold.
    ranges: Vec<Unread>,
    unread: u64,
    /// Those that were pending, and no longer are.
    pending: Vec<EntryId>,
}

impl Restored<'_> {
    pub fn settle(
        &self,
        live: &mut Stream,
        choice: Option<GroupsChoice>,
        blobs: &dyn Blobs,
    ) -> BlobResult<Behind> {
        let mut behind = Behind::new();
        for name in Vec::from_iter(live.groups.keys().cloned()) {
            let unfinished = self.unfinished(live, &name, blobs)?;
            let count = unfinished.unread + unfinished.pending.len() as u64;
            if count == 0 || self.has_finished_since(live, &name, unfinished.unread) {
                continue;
            }
            if choice == Some(GroupsChoice::Deliver) {
                self.deliver(live, &name, &unfinished, blobs)?;
            }
            behind.push((name, count));
        }
        behind.truncate(REPORTED_MAX);
        Ok(behind)
    }

    fn unfinished(&self, live: &Stream, name: &GroupName, blobs: &dyn Blobs) -> BlobResult<Unfinished> {
        let own = &live.groups[name];
        let saved = self.saved.group(name);
        let last = own.last_id.min(*self.ids.end());
        let mut unfinished = Unfinished::default();
        if last < *self.ids.start() {
            return Ok(unfinished);
        }
        let all = Unread { after: EntryId::MIN, last: EntryId::MAX };
        let unread = saved.map_or_else(|| vec![all], Group::unread);
        // A later merge of an earlier backup must find its entries behind the cursor.
        let before_first = self.ids.start().predecessor().unwrap_or(EntryId::MIN);
        for range in &unread {
            let restored = Unread { after: range.after.max(before_first), last: range.last.min(last) };
            for range in without_pending(restored, own) {
                let after = |id| live.entries.count_after_exactly(id, blobs);
                let count = after(range.after)? - after(range.last)?;
                if count > 0 {
                    unfinished.ranges.push(range);
                    unfinished.unread += count;
                }
            }
        }
        let was_read = |id: EntryId| id <= unread[unread.partition_point(|range| range.last < id)].after;
        let mut entries = Finder::new(&live.entries, blobs);
        for (id, _) in saved.iter().flat_map(|saved| saved.pending.range(self.ids.start(), &last)) {
            if was_read(*id) && own.pending.get(*id).is_none() && entries.locate(*id)?.is_some() {
                unfinished.pending.push(*id);
            }
        }
        Ok(unfinished)
    }

    /// Whether the live group is the saved one, and has read on without losing an entry, as it does if only a trim is undone. A
    /// backup has no identities, so a stream that has none of its entries may be another one.
    fn has_finished_since(&self, live: &Stream, name: &GroupName, unread: u64) -> bool {
        let own = &live.groups[name];
        let Some(saved) = self.saved.group(name) else { return false };
        let (Some(now), Some(then)) = (own.counts, saved.counts) else { return false };
        let discarded = |group: &Group| group.account.as_ref().map(|account| account.discarded);
        let is_same_stream =
            self.has_saved_entries || (self.has_passed_saved && self.ids.contains(&own.last_id));
        is_same_stream
            && now.delivered >= then.delivered.saturating_add(unread)
            && now.missed(&Progress::of(live)) <= then.missed
            && now.lost <= then.lost
            && discarded(own) <= discarded(saved)
    }

    /// Pending entries return to their consumers, as in a group that is restored whole.
    fn deliver(
        &self,
        live: &mut Stream,
        name: &GroupName,
        unfinished: &Unfinished,
        blobs: &dyn Blobs,
    ) -> BlobResult<()> {
        live.rewind_for(name, &unfinished.ranges, blobs)?;
        let Some(saved) = self.saved.group(name).filter(|_| !unfinished.pending.is_empty()) else {
            return Ok(());
        };
        let mut group = live.group_mut(name).expect("the caller has listed it");
        let is_ordered = group.order_field().is_some();
        for &id in &unfinished.pending {
            let record = saved.pending.get(id).expect("it was found there");
            group.pass(1);
            match record.consumer().map(|consumer| saved.consumers.get(consumer)) {
                Some(owner) => {
                    let (consumer, _) = group.consumers.find_or_create(&owner.name, owner.seen_time);
                    let holder = Holder { consumer, connection: None };
                    group.assign(id, holder, record.delivery_time, record.delivery_count);
                }
                None if is_ordered && record.is_queued() => group.mark_queued(id),
                None => group.release(id, record.delivery_count),
            }
        }
        drop(group);
        if is_ordered {
            live.rebuild_key_queues(name, blobs)?;
        }
        Ok(())
    }
}

/// Splits a range at the entries that a group holds. Workers may finish those before the cursor reaches them.
fn without_pending(range: Unread, group: &Group) -> Vec<Unread> {
    let Some(first) = range.after.successor().filter(|first| *first <= range.last) else { return Vec::new() };
    let mut parts = Vec::new();
    let mut after = range.after;
    for (id, _) in group.pending.range(&first, &range.last) {
        parts.push(Unread { after, last: id.predecessor().expect("it follows another id") });
        after = *id;
    }
    parts.push(Unread { after, last: range.last });
    parts
}
