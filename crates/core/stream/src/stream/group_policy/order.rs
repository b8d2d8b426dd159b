//! When the entries of a [key queue](crate::stream::pending::key_queues) get their turn.
//!
//! An entry is *queued* until the others of its key are gone. After XGROUP SETID backwards, it also waits until the cursor has passed it
//! again, or it would overtake the earlier entries that are offered again. It stays pending meanwhile, so the group still owns it.
//!
//! Invariant: the first member of a key queue is not queued, unless it [waits for the cursor](Group::awaits_cursor), or an import has
//! [suspended the order](Group::suspend_order).

use rivermark_types::EntryId;

use crate::stream::group::Group;
use crate::stream::jobs::Presence;
use crate::stream::pending::PendingRecord;
use crate::stream::pending::key_queues::OrderKey;

impl Group {
    /// Whether a pending entry lies after the cursor. A redriven one may not be in the stream, where the cursor would find it.
    pub fn awaits_cursor(&self, id: EntryId) -> bool {
        id > self.last_id && self.jobs.presence(id) == Presence::InStream
    }

    /// Makes an entry wait for its turn, which [`Self::advance`] must then check. It goes before a later one that has not been delivered.
    pub fn enqueue(&mut self, id: EntryId, key: OrderKey) {
        if let Some((later, false)) = self.pending.head(key)
            && id < later
            && self.pending.get(later).is_some_and(PendingRecord::is_unstarted)
        {
            self.mark_queued(later);
        }
        self.pending.insert(id, PendingRecord::QUEUED);
        self.pending.join(id, key);
    }

    /// The queued entry of a key that has nothing to wait for.
    pub fn next_in_order(&self, key: OrderKey) -> Option<EntryId> {
        self.pending
            .head(key)
            .filter(|(id, is_queued)| *is_queued && !self.awaits_cursor(*id) && self.policy.is_some())
            .map(|(id, _)| id)
    }

    pub fn advance(&mut self, key: OrderKey) {
        if let Some(id) = self.next_in_order(key) {
            self.pending.insert_unowned(id, 0);
        }
    }

    /// Must follow each move of the cursor that may pass pending entries.
    pub fn follow_cursor(&mut self, before: EntryId) {
        let cursor = self.last_id;
        if cursor < before && self.is_ordered() {
            let ready = self.pending.by_claim_order().take_while(|(_, record)| record.is_ready());
            let early = ready.filter(|(id, record)| record.is_unstarted() && self.awaits_cursor(*id));
            for id in early.map(|(id, _)| id).collect::<Vec<_>>() {
                let key = self.pending.order_key_of(id);
                // An import has suspended the key queues. Its end releases the entries that have no key.
                if key.is_some() || self.policy.is_none() {
                    self.mark_queued(id);
                }
                key.into_iter().for_each(|key| self.advance(key));
            }
        } else if let Some(first) = before.successor().filter(|first| *first <= cursor) {
            let passed: Vec<_> = self.pending.order_keys(&first, &cursor).collect();
            passed.into_iter().for_each(|key| self.advance(key));
        }
    }

    /// The key of a job whose entry was removed. Only its key queue still has it.
    pub fn removed_order_key(&self, id: EntryId) -> Option<OrderKey> {
        self.pending.order_key_of(id).filter(|_| self.jobs.is_removed(id))
    }

    /// During an import, only removed jobs are in key queues. Its end reads the keys of the others.
    pub fn suspend_order(&mut self) {
        let jobs = self.jobs.all().iter();
        let removed: Vec<_> = jobs.filter_map(|(id, _)| Some((*id, self.removed_order_key(*id)?))).collect();
        self.pending.clear_order_keys();
        removed.into_iter().for_each(|(id, key)| self.pending.join(id, key));
    }

    /// Replaces all key queues. The queued entries that then have nothing to wait for become ready, by id.
    pub fn set_order_keys(&mut self, members: Vec<(EntryId, OrderKey)>) {
        self.pending.clear_order_keys();
        members.into_iter().for_each(|(id, key)| self.pending.join(id, key));
        for id in self.pending.queued_ids().collect::<Vec<_>>() {
            match self.pending.order_key_of(id) {
                Some(key) => self.advance(key),
                None => _ = self.pending.insert_unowned(id, 0),
            }
        }
    }
}
