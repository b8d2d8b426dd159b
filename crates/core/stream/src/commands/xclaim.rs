//! XCLAIM, and the parts of claiming that it shares with XAUTOCLAIM.

use rivermark_commands::command::{ClaimReply, ConsumerRef, DeliveryTime, Force, XClaim};
use rivermark_commands::fields::EntriesBuilder;
use rivermark_commands::outcome::{Claimed, Outcome, Rejection};
use rivermark_commands::{BlobResult, Blobs, Effect};
use rivermark_types::{ConsumerName, EntryId, UnixMillis};

use super::Change;
use crate::keyspace::StreamMut;
use crate::stream::Stream;
use crate::stream::consumer::{ConsumerId, Created};
use crate::stream::entries::Finder;
use crate::stream::group::Group;
use crate::stream::groups::GroupMut;
use crate::stream::pending::{DELIVERY_COUNT_MAX, PendingRecord};

/// Assigns pending entries to the claiming consumer.
pub(super) fn apply(change: &mut Change<'_>, command: &XClaim) -> BlobResult<Outcome> {
    let watchers = change.metadata_watchers();
    let (now, blobs) = (change.stamp, change.context.blobs);
    let mut stream = match stream_to_claim(change, &command.target) {
        Ok(stream) => stream,
        Err(rejection) => return Ok(Outcome::Rejected(rejection)),
    };
    let mut claim = Claim::new(&mut stream, &command.target, now, command.reply, blobs);
    claim.delivery_time = delivery_time(command.delivery_time, now);
    claim.retry_count = command.retry_count;
    if let Some(id) = command.last_id
        && id > claim.group.last_id
    {
        claim.group.last_id = id;
        claim.changed = true;
    }
    for id in &command.ids {
        if claim.drop_if_deleted(*id)? {
            continue;
        }
        match claim.group.pending.get(*id).copied() {
            Some(record) if !record.is_idle_for(command.min_idle_ms, now) => {}
            Some(record) => claim.take(*id, Some(record))?,
            None if command.force == Force::Yes => claim.take(*id, None)?,
            None => {}
        }
    }
    let (changed, earlier) = (claim.changed, claim.delivery_time < now);
    let claimed = claim.finish();
    if changed {
        stream.count_change(watchers);
    }
    drop(stream);
    count_deliveries(change, &claimed);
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

/// A claim with JUSTID delivers nothing.
pub(super) fn count_deliveries(change: &mut Change<'_>, claimed: &Claimed) {
    if let Claimed::Entries(entries) = claimed {
        change.tally.redelivered += entries.len() as u64;
    }
}

/// The stream of a claim. Rejected if the key or the group is missing.
pub(super) fn stream_to_claim<'a>(
    change: &'a mut Change<'_>,
    target: &ConsumerRef,
) -> Result<StreamMut<'a>, Rejection> {
    change
        .look_up(&target.key)
        .filter(|stream| stream.group(&target.group).is_some())
        .ok_or_else(|| Rejection::NoKeyOrGroup(target.key.detached(), target.group.detached()))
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
    consumer: ConsumerId,
    now: UnixMillis,
    pub delivery_time: UnixMillis,
    /// If set, this becomes the delivery count.
    pub retry_count: Option<u64>,
    reply: ClaimReply,
    claimed_entries: EntriesBuilder,
    claimed_ids: Vec<EntryId>,
    /// Whether the key has changed so far.
    pub changed: bool,
}

impl<'a> Claim<'a> {
    /// Creates the consumer if it is new, and records that it was seen, even if it gets nothing.
    pub fn new(
        stream: &'a mut Stream,
        target: &ConsumerRef,
        now: UnixMillis,
        reply: ClaimReply,
        blobs: &'a dyn Blobs,
    ) -> Self {
        let Stream { entries, groups, .. } = stream;
        let mut group = groups.get_mut(&target.group).expect("the caller found the group");
        let (consumer, created) = seen(&mut group, &target.consumer, now);
        Self {
            entries: Finder::new(entries, blobs),
            group,
            consumer,
            now,
            delivery_time: now,
            retry_count: None,
            reply,
            claimed_entries: EntriesBuilder::default(),
            claimed_ids: Vec::new(),
            changed: created == Created::Yes,
        }
    }

    /// Whether the entry no longer exists. If so, it is also removed from the pending entries.
    pub fn drop_if_deleted(&mut self, id: EntryId) -> BlobResult<bool> {
        if self.entries.locate(id)?.is_some() {
            return Ok(false);
        }
        self.changed |= self.group.acknowledge(id);
        Ok(true)
    }

    /// Gives an existing entry to the consumer. `before` is its pending record, if it has one.
    pub fn take(&mut self, id: EntryId, before: Option<PendingRecord>) -> BlobResult<()> {
        let count = before.map_or(1, |record| record.delivery_count);
        let count = match (self.retry_count, self.reply) {
            (Some(count), _) => count,
            (None, ClaimReply::Entries) => count.saturating_add(1).min(DELIVERY_COUNT_MAX),
            (None, ClaimReply::Ids) => count,
        };
        self.group.assign(id, self.consumer, self.delivery_time, count);
        self.group.consumers.get_mut(self.consumer).active_time = Some(self.now);
        self.changed = true;
        match self.reply {
            ClaimReply::Ids => self.claimed_ids.push(id),
            ClaimReply::Entries => {
                self.entries.get(id)?.expect("the caller found the entry").copy_to(&mut self.claimed_entries);
            }
        }
        Ok(())
    }

    pub fn finish(self) -> Claimed {
        match self.reply {
            ClaimReply::Ids => Claimed::Ids(self.claimed_ids),
            ClaimReply::Entries => Claimed::Entries(self.claimed_entries.finish()),
        }
    }
}

fn seen(group: &mut Group, name: &ConsumerName, now: UnixMillis) -> (ConsumerId, Created) {
    let (id, created) = group.consumers.find_or_create(name, now);
    group.consumers.get_mut(id).seen_time = now;
    (id, created)
}
