//! Sets a shard's time back, after most clocks were ahead.
//!
//! Every time that the machine has stored moves by the same amount. So what has expired stays expired, and everything else keeps
//! its remaining time. Ids do not move, because clients know them.

use std::sync::Arc;

use rivermark_commands::Outcome;
use rivermark_commands::command::ResetTime;
use rivermark_types::{StreamKey, UnixMillis};

use crate::commands::Change;
use crate::stream::Stream;
use crate::stream::group::Group;
use crate::stream::pending::{NEVER, Owner};

pub(crate) fn apply(change: &mut Change<'_>, ResetTime { epoch, back_ms }: ResetTime) -> Outcome {
    if epoch != *change.time_epoch {
        return Outcome::Done;
    }
    if has_keys_in_transit(change) {
        return Outcome::Nil;
    }
    let shift = Shift { from: change.stamp, back_ms };
    // The times in a standby's keys are those of its source.
    if !change.queues.keeps_expired_keys(change.version.0) {
        shift.keys(change);
    }
    shift.time(&mut change.queues.leases_held_until);
    shift.time(&mut change.bounds.held_until);
    shift.time(&mut change.bounds.disk_held_until);
    for lease in change.cross_shard.leases.0.values_mut() {
        shift.time(&mut lease.since);
    }
    for receipt in change.cross_shard.receipts.values_mut() {
        shift.optional(&mut receipt.until);
    }
    shift.time(&mut change.stamp);
    *change.time_epoch += 1;
    *change.script_time_us = 0;
    Outcome::Done
}

/// Another shard may have a part of such a key already, so its times cannot change.
fn has_keys_in_transit(change: &Change<'_>) -> bool {
    change.migration.image.is_some()
        || change.cross_shard.outbox.streams().next().is_some()
        || !change.cross_shard.inbox.arriving.is_empty()
}

#[derive(Clone, Copy)]
struct Shift {
    /// The shard's time before the reset.
    from: UnixMillis,
    back_ms: u64,
}

impl Shift {
    /// Zero and [`NEVER`] are markers, which no time may become or stop being.
    fn time(self, time: &mut UnixMillis) {
        if *time != UnixMillis::default() && *time != NEVER {
            *time = time.minus_ms(self.back_ms).max(UnixMillis::new(1));
        }
    }

    fn optional(self, time: &mut Option<UnixMillis>) {
        if let Some(time) = time {
            self.time(time);
        }
    }

    fn keys(self, change: &mut Change<'_>) {
        let deadlines: Vec<_> = change.keyspace.deadlines().cloned().collect();
        for (mut deadline, key) in deadlines {
            self.time(&mut deadline);
            change.keyspace.set_deadline(&key, Some(deadline));
        }
        let hashes: Vec<_> = change.keyspace.values().field_deadlines().map(|(_, key)| key.clone()).collect();
        for key in hashes {
            change
                .keyspace
                .change_value(&key, |hash| (hash.change_field_deadlines(|time| self.time(time)), true));
        }
        let streams: Vec<StreamKey> = change.keyspace.iter().map(|(key, _)| key.clone()).collect();
        for key in streams {
            let mut stream = change.keyspace.get_mut(&key).expect("it was just listed");
            self.stream(&mut stream);
            // Blocked readers with CLAIM have timers for the old time, and must look again.
            if !stream.groups.is_empty() {
                change.effects.entry_added(&key);
            }
        }
    }

    fn stream(self, stream: &mut Stream) {
        if let Some(idempotence) = &mut stream.idempotence {
            Arc::make_mut(idempotence).set_back(self.back_ms);
        }
        stream.groups.change_where(|_| true, |group| self.group(group));
        let Some(state) = stream.policy.as_mut().map(Arc::make_mut) else { return };
        self.optional(&mut state.suspended_since);
        if let Some(sweep) = &mut state.head.sweep {
            self.time(&mut sweep.due);
        }
        if state.head.options.delay_field.is_some() || !state.delayed().is_empty() {
            state.head.delay_offset_ms = state.head.delay_offset_ms.saturating_add(self.back_ms);
        }
        let since_ms = &mut state.head.extension.delays_since_ms;
        *since_ms = self.from.minus_ms(self.back_ms).get().max(1).min(*since_ms);
    }

    fn group(self, group: &mut Group) {
        if let Some(policy) = &mut group.policy {
            self.optional(&mut policy.paused_until);
            self.time(&mut policy.swept_at);
        }
        let consumers: Vec<_> = group.consumers.iter().map(|(id, _)| id).collect();
        for id in consumers {
            let consumer = group.consumers.get_mut(id);
            self.time(&mut consumer.seen_time);
            self.optional(&mut consumer.active_time);
        }
        let pending: Vec<_> = group.pending.iter().copied().collect();
        for (id, mut record) in pending {
            self.time(&mut record.delivery_time);
            if let Owner::Waiting { until } = &mut record.owner {
                self.time(until);
            }
            group.pending.insert(id, record);
            if let Some(mut job) = group.jobs.take(id, record.consumer()) {
                self.optional(&mut job.counted_at);
                group.jobs.put(id, record.consumer(), job);
            }
        }
    }
}
