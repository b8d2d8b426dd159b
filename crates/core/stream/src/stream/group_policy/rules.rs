//! What a policy means for its group: how many entries a consumer may get, and what follows a failed delivery.

use bytes::Bytes;
use rivermark_commands::dead_letter::Origin;
use rivermark_types::limits::CONSUMER_IDLE_MS_MAX;
use rivermark_types::{EntryId, UnixMillis};

use super::GroupPolicyState;
use crate::alarms::{Alarm, Alarms};
use crate::stream::consumer::ConsumerId;
use crate::stream::group::Group;
use crate::stream::pending::NEVER;

impl Group {
    pub fn alarms(&self) -> Alarms {
        let Some(policy) = &self.policy else { return Alarms::NONE };
        let sweep = (self.consumers.len() > 0).then(|| policy.next_sweep());
        let wait = [self.next_wait_end(), policy.paused_until, sweep].into_iter().flatten().min();
        Alarms::NONE.with(Alarm::Lease, self.next_lease_end()).with(Alarm::Wait, wait)
    }

    pub fn dead_letter(&self) -> Option<&Bytes> {
        self.policy.as_ref()?.options.dead_letter.as_ref()
    }

    pub fn origins(&self) -> &[Origin] {
        self.account.as_ref().map_or(&[], |account| &account.origins)
    }

    /// The policy, even while an import suspends it.
    pub fn configured_policy(&self) -> Option<&GroupPolicyState> {
        self.policy.as_deref().or_else(|| self.account.as_ref()?.suspended_policy.as_deref())
    }

    /// Whether a pending entry with this delivery count must not be delivered again.
    pub fn is_exhausted(&self, id: EntryId, delivery_count: u64) -> bool {
        self.policy
            .as_ref()
            .is_some_and(|policy| policy.is_exhausted(delivery_count) || self.jobs.is_removed(id))
    }

    /// Whether the delivery with this number is an entry's last. It is made alone, so that a job which crashes its worker takes no
    /// other to the dead letters.
    #[inline]
    pub fn is_last_attempt(&self, delivery: u64) -> bool {
        self.account.is_some() && self.policy.as_ref().is_some_and(|policy| policy.is_exhausted(delivery))
    }

    /// Remembers the connection of a lease that ends without an answer, which may still come. A connection that has answered is not
    /// remembered, because a pool may use it for the next delivery's answer.
    pub fn note_unanswered(&mut self, id: EntryId) {
        if let Some(connection) = self.pending.get(id).and_then(|record| record.connection) {
            self.change_job(id, |job| job.expired = Some(connection.get()));
        }
    }

    /// Whether the delivery that a connection would answer has passed to another.
    pub fn is_superseded(&self, id: EntryId, connection: u64) -> bool {
        self.policy.is_some() && self.jobs.get(id).is_some_and(|job| job.superseded.contains(&connection))
    }

    pub fn next_lease_end(&self) -> Option<UnixMillis> {
        Some(self.pending.oldest_delivery()?.plus_ms(self.policy.as_ref()?.options.ack_wait_ms))
    }

    pub fn next_wait_end(&self) -> Option<UnixMillis> {
        self.pending.first_waiting().map(|(until, _)| until).filter(|until| *until != NEVER)
    }

    /// How many more entries may be leased to all consumers together.
    pub fn shared_capacity(&self) -> u64 {
        self.policy.as_ref().map_or(u64::MAX, |policy| {
            left_of(policy.options.max_pending, self.pending.owned() - self.jobs.removed_leases() as u64)
        })
    }

    /// How many more entries may be leased to a consumer; `None` stands for a new one.
    pub fn capacity(&self, consumer: Option<ConsumerId>) -> u64 {
        let held =
            consumer.map_or(0, |id| self.consumers.get(id).pending.len() - self.jobs.removed_leases_of(id));
        let own =
            self.policy.as_ref().map_or(u64::MAX, |policy| left_of(policy.options.prefetch, held as u64));
        own.min(self.shared_capacity())
    }

    /// Ends a delivery that has failed, or a wait that is over. The entry is ready after `wait_ms`. Returns false, and changes
    /// nothing, if it must be given up instead.
    pub fn retry(&mut self, id: EntryId, delivery_count: u64, wait_ms: u64, now: UnixMillis) -> bool {
        if self.is_exhausted(id, delivery_count) {
            return false;
        }
        match wait_ms {
            0 => self.release(id, delivery_count),
            _ => self.postpone(id, delivery_count, now.plus_ms(wait_ms)),
        }
        true
    }

    pub fn count_redelivered(&mut self, count: u64) {
        if let Some(policy) = &mut self.policy {
            policy.redelivered = policy.redelivered.saturating_add(count);
        }
    }

    pub fn is_paused(&self, now: UnixMillis) -> bool {
        self.policy.as_ref().and_then(|policy| policy.paused_until).is_some_and(|until| now < until)
    }

    pub fn backoff_after(&self, delivery_count: u64) -> u64 {
        self.policy.as_ref().map_or(0, |policy| policy.options.backoff_after(delivery_count))
    }

    /// Deletes the consumers that are gone, if it is time to look for them. Returns how many it has looked at.
    pub fn sweep_consumers(&mut self, now: UnixMillis) -> u64 {
        let Some(policy) = self.policy.as_mut().filter(|policy| policy.next_sweep() <= now) else { return 0 };
        policy.swept_at = now;
        let (seen, consumers) = (self.consumers.len() as u64, self.consumers.iter().map(|(_, one)| one));
        let idle = consumers
            .filter(|one| one.pending.is_empty() && now.since_ms(one.seen_time) >= CONSUMER_IDLE_MS_MAX);
        for name in idle.map(|one| one.name.clone()).collect::<Vec<_>>() {
            self.consumers.remove(&name);
        }
        seen
    }
}

fn left_of(limit: u64, used: u64) -> u64 {
    if limit == 0 { u64::MAX } else { limit.saturating_sub(used) }
}
