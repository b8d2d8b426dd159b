//! XREADGROUP, which delivers claimable and new entries to a consumer, or returns the entries that it already
//! has pending.

use rivermark_commands::allowance::{
    Allowance, ReplySize, delivery_bytes, entry_reply_bytes, stream_head_bytes,
};
use rivermark_commands::command::{Acknowledgement, GroupReadFrom, ReadProgress, Slice, XReadGroup};
use rivermark_commands::fields::{Entries, EntriesBuilder};
use rivermark_commands::outcome::{Delivery, Outcome, Rejection, StreamClaims, StreamEntries, StreamsRead};
use rivermark_commands::{BlobResult, Blobs};
use rivermark_types::limits::SLICE_ENTRIES;
use rivermark_types::{EntryId, UnixMillis, versions};

use super::Change;
use crate::stream::Stream;
use crate::stream::consumer::{ConsumerId, Created};
use crate::stream::entries::{Finder, Span};
use crate::stream::group::{Group, Progress};
use crate::stream::pending::DELIVERY_COUNT_MAX;

pub(super) fn apply(change: &mut Change<'_>, command: &XReadGroup) -> BlobResult<Outcome> {
    read_streams(change, command, ReadProgress::START, u64::MAX)
}

pub(super) fn apply_slice(
    change: &mut Change<'_>,
    command: &XReadGroup,
    progress: ReadProgress,
) -> BlobResult<Outcome> {
    read_streams(change, command, progress, SLICE_ENTRIES)
}

/// Reads every stream of the command, or none if any of them lacks the group. After `quota` entries, the rest is left
/// to a slice.
fn read_streams(
    change: &mut Change<'_>,
    command: &XReadGroup,
    mut progress: ReadProgress,
    mut quota: u64,
) -> BlobResult<Outcome> {
    for (key, _) in &command.streams {
        let stream = change.keyspace.get(key);
        if progress.began.is_none() {
            change.tally.count_lookup(stream.is_some());
        }
        if stream.and_then(|stream| stream.group(&command.group)).is_none() {
            let rejection = Rejection::NoKeyOrGroupToRead(key.detached(), command.group.detached());
            return Ok(Outcome::Rejected(rejection));
        }
    }
    let mut allowance = Allowance::resume(&command.budget, progress.kept_bytes);
    let mut claims = Vec::new();
    while let Some((_, from)) = command.streams.get(progress.stream as usize)
        && !allowance.is_over()
    {
        let one = read_stream(change, command, progress, quota, &mut allowance)?;
        quota -= one.read.entries.len() as u64;
        // The allowance only has an estimate of this, which is up to twice as much.
        progress.kept_bytes = progress.kept_bytes.saturating_sub(one.read.entries.packed().len() as u64);
        let next = (quota == 0 && !allowance.is_over())
            .then(|| next_slice(command, progress, &one.read.entries, &allowance, change.stamp));
        // A read of the consumer's pending entries always returns the stream, even without entries.
        if !one.read.entries.is_empty() || matches!(from, GroupReadFrom::Pending(_)) {
            claims.push(one);
        }
        if let Some(next) = next {
            return Ok(Outcome::Unfinished { removed: 0, read: claims, next: Box::new(next) });
        }
        progress = ReadProgress { stream: progress.stream + 1, taken: 0, ..progress };
    }
    if claims.iter().any(|claims| !claims.deliveries.is_empty()) {
        return Ok(Outcome::StreamsClaimed(claims));
    }
    let streams = claims.into_iter().map(|claims| claims.read).collect();
    Ok(Outcome::Streams(StreamsRead { streams, resolved: Vec::new() }))
}

fn read_stream(
    change: &mut Change<'_>,
    command: &XReadGroup,
    progress: ReadProgress,
    quota: u64,
    allowance: &mut Allowance,
) -> BlobResult<StreamClaims> {
    let (watchers, version) = (change.metadata_watchers(), change.version());
    let (key, from) = &command.streams[progress.stream as usize];
    let mut stream = change.keyspace.get_mut(key).expect("every key was found above");
    let mut read = Read::new(&mut stream, command, progress, quota, allowance, change.stamp);
    let created = read.created;
    match from {
        GroupReadFrom::New => read.deliver(progress.began, change.context.blobs)?,
        GroupReadFrom::Pending(after) => read.read_pending(*after, change.context.blobs)?,
    }
    let (entries, deliveries) = read.finish();
    change.tally.redelivered += match from {
        GroupReadFrom::New => deliveries.iter().filter(|earlier| earlier.delivery_count > 0).count(),
        GroupReadFrom::Pending(_) => entries.iter().filter(|entry| entry.fields.is_some()).count(),
    } as u64;
    // Reading pending entries again is no change. It is one in the first release, and replicas must agree.
    let is_change = *from == GroupReadFrom::New || version < versions::BOUNDS;
    if created == Created::Yes || (is_change && !entries.is_empty()) {
        stream.count_change(watchers);
    }
    Ok(StreamClaims {
        read: StreamEntries { index: progress.stream, key: key.detached(), entries },
        deliveries,
    })
}

/// The slice that continues after `entries`, which were read from the stream that `progress` names.
fn next_slice(
    command: &XReadGroup,
    progress: ReadProgress,
    entries: &Entries,
    allowance: &Allowance,
    now: UnixMillis,
) -> Slice {
    let mut read = XReadGroup { budget: allowance.budget(), ..command.clone() };
    if let (_, GroupReadFrom::Pending(after)) = &mut read.streams[progress.stream as usize] {
        *after = entries.iter().last().map_or(*after, |entry| entry.id);
    }
    let progress = ReadProgress {
        taken: progress.taken.saturating_add(entries.len() as u64),
        began: progress.began.or(Some(now)),
        ..progress
    };
    Slice::Read { read, progress }
}

/// The read of one stream.
struct Read<'a> {
    stream: &'a mut Stream,
    command: &'a XReadGroup,
    /// The bytes that the stream's name adds to the reply, unless an earlier slice has counted them.
    head: u64,
    allowance: &'a mut Allowance,
    consumer: ConsumerId,
    created: Created,
    now: UnixMillis,
    /// The remainder of COUNT.
    count: usize,
    entries: EntriesBuilder,
    /// With CLAIM, one per entry.
    deliveries: Vec<Delivery>,
}

impl<'a> Read<'a> {
    /// Creates the consumer if it is new, and records that it was seen, even if there is nothing to read.
    fn new(
        stream: &'a mut Stream,
        command: &'a XReadGroup,
        progress: ReadProgress,
        quota: u64,
        allowance: &'a mut Allowance,
        now: UnixMillis,
    ) -> Self {
        let mut group = stream.group_mut(&command.group).expect("every group was found above");
        let (consumer, created) = group.consumers.find_or_create(&command.consumer, now);
        group.consumers.get_mut(consumer).seen_time = now;
        drop(group);
        let count = command.count.map_or(quota, |count| quota.min(count.saturating_sub(progress.taken)));
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let (key, _) = &command.streams[progress.stream as usize];
        let head = if progress.taken == 0 { stream_head_bytes(key) } else { 0 };
        let (entries, deliveries) = (EntriesBuilder::default(), Vec::new());
        Self { stream, command, head, allowance, consumer, created, now, count, entries, deliveries }
    }

    fn finish(self) -> (Entries, Vec<Delivery>) {
        (self.entries.finish(), self.deliveries)
    }

    /// Delivers entries that may be claimed, then new ones.
    fn deliver(&mut self, began: Option<UnixMillis>, blobs: &dyn Blobs) -> BlobResult<()> {
        if let Some(min_idle_ms) = self.command.claim_min_idle_ms {
            // Later slices claim only what the first one could have, and nothing that it has delivered.
            let since = |began| min_idle_ms.max(1).saturating_add(self.now.since_ms(began));
            self.claim(began.map_or(min_idle_ms, since), blobs)?;
        }
        self.deliver_new(blobs)
    }

    /// Claims pending entries of the whole group, longest idle first. Entries that no longer exist are
    /// skipped and stay pending.
    fn claim(&mut self, min_idle_ms: u64, blobs: &dyn Blobs) -> BlobResult<()> {
        let group = &self.stream.groups[&self.command.group];
        let (mut claimed, mut finder) = (Vec::new(), Finder::new(&self.stream.entries, blobs));
        let idle_enough = |(_, record): &(EntryId, &crate::stream::pending::PendingRecord)| {
            record.is_idle_for(min_idle_ms, self.now)
        };
        for (id, record) in group.pending.by_claim_order().take_while(idle_enough) {
            if self.count == 0 {
                break;
            }
            let Some(entry) = finder.get(id)? else { continue };
            let delivery =
                Delivery { idle_ms: record.idle_ms(self.now), delivery_count: record.delivery_count };
            let head = head_bytes(&self.entries, self.head) + delivery_size(&delivery);
            if !self.allowance.take(&entry, head) {
                break;
            }
            self.count -= 1;
            entry.copy_to(&mut self.entries);
            self.deliveries.push(delivery);
            claimed.push((id, record.delivery_count.saturating_add(1).min(DELIVERY_COUNT_MAX)));
        }
        if claimed.is_empty() {
            return Ok(());
        }
        let mut group = self.stream.group_mut(&self.command.group).expect("every group was found above");
        for (id, delivery_count) in claimed {
            group.assign(id, self.consumer, self.now, delivery_count);
        }
        group.consumers.get_mut(self.consumer).active_time = Some(self.now);
        Ok(())
    }

    fn deliver_new(&mut self, blobs: &dyn Blobs) -> BlobResult<()> {
        let progress = Progress::of(self.stream);
        let Stream { entries, groups, .. } = &mut *self.stream;
        let mut group = groups.get_mut(&self.command.group).expect("every group was found above");
        let explicit = self.command.acknowledgement == Acknowledgement::Explicit;
        let claims = self.command.claim_min_idle_ms.is_some();
        let Some(start) = group.last_id.successor() else { return Ok(()) };
        let mut delivered = false;
        entries.visit(Span::starting_at(start, self.count as u64), blobs, |entry| {
            let delivery = if claims { delivery_size(&Delivery::default()) } else { 0 };
            if !self.allowance.take(entry, head_bytes(&self.entries, self.head) + delivery) {
                return false;
            }
            entry.copy_to(&mut self.entries);
            if claims {
                self.deliveries.push(Delivery::default());
            }
            group.deliver(entry.id, &progress);
            if explicit {
                // If the entry was already pending, because the cursor was moved back, it moves to this
                // consumer and its delivery count starts again.
                group.assign(entry.id, self.consumer, self.now, 1);
            }
            delivered = true;
            true
        })?;
        if delivered && explicit {
            group.consumers.get_mut(self.consumer).active_time = Some(self.now);
        }
        Ok(())
    }

    fn read_pending(&mut self, after: EntryId, blobs: &dyn Blobs) -> BlobResult<()> {
        let Stream { entries, groups, .. } = &mut *self.stream;
        let mut group = groups.get_mut(&self.command.group).expect("every group was found above");
        let Group { pending, consumers, .. } = &mut *group;
        let Some(start) = after.successor() else { return Ok(()) };
        let mut entries = Finder::new(entries, blobs);
        for (id, ()) in consumers.get(self.consumer).pending.range_from(&start).take(self.count) {
            let head = head_bytes(&self.entries, self.head);
            match entries.get(*id)? {
                Some(entry) if self.allowance.take(&entry, head) => {
                    entry.copy_to(&mut self.entries);
                    pending.update(*id, |record| {
                        record.delivery_time = self.now;
                        record.delivery_count =
                            record.delivery_count.saturating_add(1).min(DELIVERY_COUNT_MAX);
                    });
                }
                None if self.allowance.take(&DeletedEntry(*id), head) => self.entries.deleted(*id),
                Some(_) | None => break,
            }
        }
        Ok(())
    }
}

/// A pending entry that no longer exists.
struct DeletedEntry(EntryId);

impl ReplySize for DeletedEntry {
    fn reply_bytes(&self) -> u64 {
        entry_reply_bytes(self.0, None, std::iter::empty())
    }

    fn kept_bytes(&self) -> u64 {
        size_of::<EntryId>() as u64
    }
}

fn head_bytes(entries: &EntriesBuilder, head: u64) -> u64 {
    if entries.is_empty() { head } else { 0 }
}

fn delivery_size(delivery: &Delivery) -> u64 {
    delivery_bytes(delivery.idle_ms, delivery.delivery_count)
}
