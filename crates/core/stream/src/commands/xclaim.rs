//! XCLAIM, and the parts of claiming that it shares with XAUTOCLAIM.

use rivermark_commands::command::{
    Acknowledgement, ClaimReply, ConsumerRef, DeliveryTime, Force, GroupRef, XClaim,
};
use rivermark_commands::fields::EntriesBuilder;
use rivermark_commands::outcome::{Claimed, Outcome, Rejection};
use rivermark_commands::{BlobResult, Blobs, Effect};
use rivermark_types::{ConsumerName, EntryId, UnixMillis};

use super::Change;
use super::queue::dead_letters::make_dead_letter;
use crate::keyspace::StreamMut;
use crate::stream::Stream;
use crate::stream::consumer::{ConsumerId, Created};
use crate::stream::entries::Finder;
use crate::stream::group::{Group, Holder};
use crate::stream::groups::GroupMut;
use crate::stream::jobs::Presence;
use crate::stream::pending::{DELIVERY_COUNT_MAX, PendingRecord};

/// Assigns pending entries to the claiming consumer.
pub(super) fn apply(change: &mut Change<'_>, command: &XClaim) -> BlobResult<Outcome> {
    let watchers = change.metadata_watchers();
    let now = change.stamp;
    let blobs = change.context.blobs;
    let is_guarded = change.guards_imports();
    // The import of 0.4.0 does not mark its writes, but it has no entry delivered.
    let force = if is_guarded && command.reply == ClaimReply::Entries { Force::No } else { command.force };
    let mut stream = match stream_to_claim(change, &command.target, force) {
        Ok(stream) => stream,
        Err(rejection) => return Ok(Outcome::Rejected(rejection)),
    };
    let moved = command.last_id.filter(|id| *id > stream.groups[&command.target.group].last_id);
    if let Some(id) = moved {
        stream.set_cursor(&command.target.group, id, blobs)?;
        stream.schedule_sweep(now);
    }
    let mut claim = Claim::new(&mut stream, &command.target, command.connection, now, command.reply, blobs);
    claim.delivery_time = delivery_time(command.delivery_time, now);
    claim.retry_count = command.retry_count;
    for id in &command.ids {
        let record = claim.group.pending.get(*id).copied();
        if claim.group.policy.is_some() {
            claim.apply_policy(*id, record, command)?;
        } else if is_guarded && record.is_some_and(|record| record.is_queued()) {
            continue;
        } else if !claim.drop_if_deleted(*id)?
            && record
                .map_or(command.force == Force::Yes, |record| record.is_idle_for(command.min_idle_ms, now))
        {
            claim.take(*id, record)?;
        }
    }
    let changed = claim.changed || moved.is_some();
    let earlier = claim.delivery_time < now;
    let finished = claim.finish();
    if changed {
        stream.count_change(watchers);
    }
    drop(stream);
    let claimed = finished.conclude(change, &command.target)?;
    // Readers that wait for entries to have been idle for long enough may now find some earlier.
    if changed && earlier {
        let ConsumerRef { key, group, .. } = command.target.clone();
        change.effects.push(Effect::GroupMoved(key, group));
    }
    Ok(match claimed {
        Claimed::Entries(entries) => Outcome::Entries(entries),
        Claimed::Ids(ids) => Outcome::EntryIds(ids),
    })
}

/// What is left to do once a claim no longer borrows its stream.
pub(super) struct FinishedClaim {
    claimed: Claimed,
    redelivered: u64,
    exhausted: Vec<EntryId>,
}

impl FinishedClaim {
    pub fn conclude(self, change: &mut Change<'_>, target: &ConsumerRef) -> BlobResult<Claimed> {
        change.tally.redelivered += self.redelivered;
        for id in self.exhausted {
            make_dead_letter(
                change,
                &GroupRef { key: target.key.clone(), group: target.group.clone() },
                id,
                None,
            )?;
        }
        Ok(self.claimed)
    }
}

/// The stream of a claim. Rejected if the key or the group is missing, or the group refuses readers. An import claims with FORCE.
pub(super) fn stream_to_claim<'a>(
    change: &'a mut Change<'_>,
    target: &ConsumerRef,
    force: Force,
) -> Result<StreamMut<'a>, Rejection> {
    let missing = || Rejection::NoKeyOrGroup(target.key.detached(), target.group.detached());
    let stream = change.look_up(&target.key).ok_or_else(missing)?;
    let refusal = stream.group(&target.group).ok_or_else(missing)?.refusal(Acknowledgement::Explicit);
    refusal.filter(|_| force == Force::No).map_or(Ok(stream), Err)
}

/// Times before 1970 and in the future are replaced by the current time.
fn delivery_time(wanted: DeliveryTime, now: UnixMillis) -> UnixMillis {
    let now_ms = i64::try_from(now.get()).unwrap_or(i64::MAX);
    let ms = match wanted {
        DeliveryTime::Now => now_ms,
        DeliveryTime::IdleMs(idle) => now_ms.saturating_sub(idle),
        DeliveryTime::AtUnixMs(ms) => ms,
    };
    u64::try_from(ms).map_or(now, |ms| UnixMillis::new(ms).min(now))
}

/// A claim in progress.
pub(super) struct Claim<'a> {
    entries: Finder<'a>,
    pub group: GroupMut<'a>,
    holder: Holder,
    now: UnixMillis,
    pub delivery_time: UnixMillis,
    /// If set, this becomes the delivery count.
    pub retry_count: Option<u64>,
    reply: ClaimReply,
    claimed_entries: EntriesBuilder,
    claimed_ids: Vec<EntryId>,
    redelivered: u64,
    /// Ready entries that must be given up instead.
    exhausted: Vec<EntryId>,
    /// Whether the key has changed so far.
    pub changed: bool,
    /// Set once an entry on its last attempt has been delivered, or has been left for a reply of its own.
    pub is_closed: bool,
}

impl<'a> Claim<'a> {
    /// Creates the consumer if it is new, and records that it was seen, even if it gets nothing.
    pub fn new(
        stream: &'a mut Stream,
        target: &ConsumerRef,
        connection: Option<u64>,
        now: UnixMillis,
        reply: ClaimReply,
        blobs: &'a dyn Blobs,
    ) -> Self {
        let Stream { entries, groups, .. } = stream;
        let mut group = groups.get_mut(&target.group).expect("the caller found the group");
        let (consumer, created) = seen(&mut group, &target.consumer, now);
        Self {
            entries: Finder::new(entries, blobs),
            holder: Holder { consumer, connection: group.connection_to_record(connection) },
            group,
            now,
            delivery_time: now,
            retry_count: None,
            reply,
            claimed_entries: EntriesBuilder::default(),
            claimed_ids: Vec::new(),
            redelivered: 0,
            exhausted: Vec::new(),
            changed: created == Created::Yes,
            is_closed: false,
        }
    }

    /// Whether the entry no longer exists. If so, it is also removed from the pending entries.
    pub fn drop_if_deleted(&mut self, id: EntryId) -> BlobResult<bool> {
        if self.group.jobs.fields(id).is_some() || self.entries.locate(id)?.is_some() {
            return Ok(false);
        }
        self.changed |= self.group.lose(id);
        Ok(true)
    }

    /// Gives an existing entry to the consumer. `before` is its pending record, if it has one.
    pub fn take(&mut self, id: EntryId, before: Option<PendingRecord>) -> BlobResult<()> {
        self.group.pass(before.is_none().into());
        self.group.count_started(before.is_some_and(|record| record.is_unstarted()).into());
        let count = before.map_or(1, |record| record.delivery_count);
        let count = match (self.retry_count, self.reply) {
            (Some(count), _) => count,
            (None, ClaimReply::Entries) => count.saturating_add(1).min(DELIVERY_COUNT_MAX),
            (None, ClaimReply::Ids) => count,
        };
        // A claim with JUSTID delivers nothing.
        self.redelivered += u64::from(self.reply == ClaimReply::Entries);
        self.assign(id, self.holder, count)?;
        if before.is_none()
            && let Some(order_key) = self.group.find_order_key(id, &mut self.entries)?
        {
            self.group.pending.join(id, order_key);
        }
        Ok(())
    }

    /// Whether the limits of the group's policy let the consumer have one more entry.
    pub fn has_capacity(&self) -> bool {
        self.group.capacity(Some(self.holder.consumer)) > 0
    }

    /// Takes an existing entry as a reader would: under a policy, only if it is ready. Returns whether it did.
    pub fn take_if_abandoned(
        &mut self,
        id: EntryId,
        record: PendingRecord,
        min_idle_ms: u64,
    ) -> BlobResult<bool> {
        let takes = match &self.group.policy {
            None => record.is_idle_for(min_idle_ms, self.now),
            Some(_) if record.is_ready() && self.group.is_exhausted(id, record.delivery_count) => {
                self.exhausted.push(id);
                self.changed = true;
                false
            }
            Some(_) => record.is_ready() && self.has_capacity() && self.admits(record),
        };
        takes.then(|| self.take(id, Some(record))).transpose().map(|_| takes)
    }

    /// An entry on its last attempt gets a reply to itself.
    fn admits(&mut self, record: PendingRecord) -> bool {
        self.is_closed |= self.reply == ClaimReply::Entries
            && self.group.is_last_attempt(record.delivery_count.saturating_add(1));
        !self.is_closed || self.claimed_entries.is_empty()
    }

    /// XCLAIM of one id under a policy. A minimum idle time asks whether the entry is abandoned, which the policy knows. Without
    /// one, it renews the consumer's own lease, or takes an entry that nobody has.
    fn apply_policy(
        &mut self,
        id: EntryId,
        record: Option<PendingRecord>,
        command: &XClaim,
    ) -> BlobResult<()> {
        let is_candidate = match record {
            None => command.force == Force::Yes,
            Some(record) if command.min_idle_ms > 0 => record.is_ready(),
            Some(record) if let Some(owner) = record.consumer() => owner == self.holder.consumer,
            // A trimmed job of a key queue may have been queued, and only waits to become a dead letter.
            Some(record) => {
                !(record.is_queued()
                    || self.group.jobs.is_removed(id) && self.group.pending.order_key_of(id).is_some())
            }
        };
        // A worker may finish a job that was trimmed during its lease.
        let is_heartbeat = self.reply == ClaimReply::Ids && self.group.jobs.presence(id) == Presence::Trimmed;
        if !is_candidate || (!is_heartbeat && self.drop_if_deleted(id)?) {
            return Ok(());
        }
        match record {
            Some(record) if command.min_idle_ms > 0 => {
                self.take_if_abandoned(id, record, command.min_idle_ms).map(drop)
            }
            Some(record) if record.consumer().is_some() => {
                self.group.change_job(id, |job| job.deliver_on(command.connection));
                // Heartbeats may come on short-lived connections, whose end says nothing about the worker.
                let holder =
                    Holder { connection: record.connection.or(self.holder.connection), ..self.holder };
                self.assign(id, holder, self.retry_count.unwrap_or(record.delivery_count))
            }
            _ if self.has_capacity() && record.is_none_or(|record| self.admits(record)) => {
                self.take(id, record)
            }
            _ => Ok(()),
        }
    }

    fn assign(&mut self, id: EntryId, holder: Holder, count: u64) -> BlobResult<()> {
        self.group.assign(id, holder, self.delivery_time, count);
        self.group.consumers.get_mut(holder.consumer).active_time = Some(self.now);
        self.changed = true;
        match self.reply {
            ClaimReply::Ids => self.claimed_ids.push(id),
            ClaimReply::Entries => {
                let entry = self.group.jobs.entry(id, &mut self.entries)?;
                entry.expect("the caller found the entry").copy_to(&mut self.claimed_entries);
            }
        }
        Ok(())
    }

    pub fn finish(mut self) -> FinishedClaim {
        self.group.count_redelivered(self.redelivered);
        let claimed = match self.reply {
            ClaimReply::Ids => Claimed::Ids(self.claimed_ids),
            ClaimReply::Entries => Claimed::Entries(self.claimed_entries.finish()),
        };
        FinishedClaim { claimed, redelivered: self.redelivered, exhausted: self.exhausted }
    }
}

fn seen(group: &mut Group, name: &ConsumerName, now: UnixMillis) -> (ConsumerId, Created) {
    let (id, created) = group.consumers.find_or_create(name, now);
    group.consumers.get_mut(id).seen_time = now;
    (id, created)
}
