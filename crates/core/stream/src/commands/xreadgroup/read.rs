//! The read of one stream by XREADGROUP.

use std::num::NonZeroU64;

use rivermark_commands::allowance::{
    Allowance, ReplySize, delivery_bytes, entry_reply_bytes, stream_head_bytes,
};
use rivermark_commands::command::{Acknowledgement, ReadProgress, XReadGroup};
use rivermark_commands::fields::{Entries, EntriesBuilder};
use rivermark_commands::outcome::{Delivery, PassedEntries};
use rivermark_commands::policy::FieldCounts;
use rivermark_commands::{BlobResult, Blobs};
use rivermark_types::limits::{SLICE_ENTRIES, UNDELIVERED_SCAN_BYTES_MAX, UNDELIVERED_SCAN_MAX};
use rivermark_types::{EntryId, UnixMillis};

use super::attempt::Attempt;
use crate::stream::Stream;
use crate::stream::account::End;
use crate::stream::consumer::Created;
use crate::stream::entries::{Finder, Span};
use crate::stream::group::{Group, Holder};
use crate::stream::group_policy::selection::{Selector, Verdict};
use crate::stream::pending::{DELIVERY_COUNT_MAX, PendingRecord};
use crate::stream::progress::Progress;

/// Under a policy, a read ends after it has found this many entries that are gone or must be given up.
const SKIPPED_MAX: usize = SLICE_ENTRIES as usize;

/// Whether a read may queue or filter another entry. An empty reply tells a client that there is no work, so it is worth a longer
/// search.
fn goes_on(passed: PassedEntries, bytes: u64, is_empty: bool) -> bool {
    bytes < UNDELIVERED_SCAN_BYTES_MAX as u64
        && passed.total() < if is_empty { UNDELIVERED_SCAN_MAX } else { SLICE_ENTRIES }
}

pub(super) struct FinishedRead {
    pub entries: Entries,
    pub deliveries: Vec<Delivery>,
    pub redelivered: u64,
    /// Entries that must be given up instead of being delivered again.
    pub exhausted: Vec<EntryId>,
    pub passed: PassedEntries,
    /// `None` if the read has neither ordered nor filtered entries.
    pub fields: Option<FieldCounts>,
}

pub(super) struct Read<'a> {
    stream: &'a mut Stream,
    command: &'a XReadGroup,
    /// The bytes that the stream's name adds to the reply, unless an earlier slice has counted them.
    head: u64,
    allowance: &'a mut Allowance,
    holder: Holder,
    pub created: Created,
    has_policy: bool,
    /// Whether an earlier slice has put entries of the stream into the reply.
    is_continued: bool,
    now: UnixMillis,
    /// The remainder of COUNT.
    count: usize,
    entries: EntriesBuilder,
    /// With CLAIM, one per entry.
    deliveries: Vec<Delivery>,
    redelivered: u64,
    exhausted: Vec<EntryId>,
    passed: PassedEntries,
    fields: Option<FieldCounts>,
}

impl<'a> Read<'a> {
    /// Creates the consumer if it is new, and records that it was seen, even if there is nothing to read.
    pub fn new(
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
        let holder = Holder { consumer, connection: group.connection_to_record(command.connection) };
        let has_policy = group.policy.is_some();
        drop(group);
        let count = command.count.map_or(quota, |count| quota.min(count.saturating_sub(progress.taken)));
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let (key, _) = &command.streams[progress.stream as usize];
        let head = if progress.taken == 0 { stream_head_bytes(key) } else { 0 };
        Self {
            stream,
            command,
            head,
            allowance,
            holder,
            created,
            has_policy,
            is_continued: progress.taken > 0,
            now,
            count,
            entries: EntriesBuilder::default(),
            deliveries: Vec::new(),
            redelivered: 0,
            exhausted: Vec::new(),
            passed: PassedEntries::default(),
            fields: None,
        }
    }

    pub fn finish(self) -> FinishedRead {
        let Self { entries, deliveries, redelivered, exhausted, passed, fields, .. } = self;
        FinishedRead { entries: entries.finish(), deliveries, redelivered, exhausted, passed, fields }
    }

    /// Delivers entries that are ready or may be claimed, then new ones.
    pub fn deliver(&mut self, began: Option<UnixMillis>, blobs: &dyn Blobs) -> BlobResult<()> {
        if self.has_policy {
            let group = &self.stream.groups[&self.command.group];

            let capacity =
                if group.is_paused(self.now) { 0 } else { group.capacity(Some(self.holder.consumer)) };
            let is_single =
                self.command.acknowledgement == Acknowledgement::Explicit && group.is_last_attempt(1);
            let capacity = if is_single { capacity.min((!self.is_continued).into()) } else { capacity };
            self.count = self.count.min(usize::try_from(capacity).unwrap_or(usize::MAX));
            if self.command.acknowledgement == Acknowledgement::Explicit && group.pending.ready() > 0 {
                self.redeliver(PendingRecord::is_ready, blobs)?;
            }
        } else if let Some(min_idle_ms) = self.command.claim_min_idle_ms {
            // Later slices claim only what the first one could have, and nothing that it has delivered.
            let since = |began| min_idle_ms.max(1).saturating_add(self.now.since_ms(began));
            let min_idle_ms = began.map_or(min_idle_ms, since);
            let now = self.now;
            self.redeliver(|record| record.is_idle_for(min_idle_ms, now), blobs)?;
        }
        self.deliver_new(blobs)?;
        while self.stream.take_jump(&self.command.group, blobs)? {
            self.stream.schedule_sweep(self.now);
            self.deliver_new(blobs)?;
        }
        Ok(())
    }

    /// Delivers pending entries of the whole group in the order of claiming, for as long as they are `available`. Without a
    /// policy, entries that no longer exist are skipped and stay pending.
    fn redeliver(&mut self, available: impl Fn(&PendingRecord) -> bool, blobs: &dyn Blobs) -> BlobResult<()> {
        let group = &self.stream.groups[&self.command.group];
        let mut claimed = Vec::new();
        let mut gone = Vec::new();
        let mut finder = Finder::new(&self.stream.entries, blobs);
        let claims = self.command.claim_min_idle_ms.is_some();
        for (id, record) in group.pending.by_claim_order().take_while(|(_, record)| available(record)) {
            if self.count == 0 || gone.len() + self.exhausted.len() >= SKIPPED_MAX {
                // New entries must not overtake those that are left.
                self.count = 0;
                break;
            }
            let Some(entry) = group.jobs.entry(id, &mut finder)? else {
                if self.has_policy {
                    gone.push(id);
                }
                continue;
            };
            if group.is_exhausted(id, record.delivery_count) {
                self.exhausted.push(id);
                continue;
            }
            if group.is_last_attempt(record.delivery_count.saturating_add(1)) {
                self.count = usize::from(self.entries.is_empty() && !self.is_continued);
                if self.count == 0 {
                    break;
                }
            }
            let delivery =
                Delivery { idle_ms: record.idle_ms(self.now), delivery_count: record.delivery_count };
            let head =
                head_bytes(&self.entries, self.head) + if claims { delivery_size(&delivery) } else { 0 };
            if !self.allowance.take(&entry, head) {
                break;
            }
            self.count -= 1;
            self.redelivered += u64::from(record.delivery_count > 0);
            entry.copy_to(&mut self.entries);
            if claims {
                self.deliveries.push(delivery);
            }
            claimed.push((id, record.delivery_count.saturating_add(1).min(DELIVERY_COUNT_MAX)));
        }
        if claimed.is_empty() && gone.is_empty() {
            return Ok(());
        }
        let mut group = self.stream.group_mut(&self.command.group).expect("every group was found above");
        for id in gone {
            group.lose(id);
        }
        group.count_redelivered(self.redelivered);
        group.count_started(claimed.len() as u64 - self.redelivered);
        if !claimed.is_empty() {
            group.consumers.get_mut(self.holder.consumer).active_time = Some(self.now);
        }
        for (id, delivery_count) in claimed {
            group.assign(id, self.holder, self.now, delivery_count);
        }
        Ok(())
    }

    fn deliver_new(&mut self, blobs: &dyn Blobs) -> BlobResult<()> {
        let progress = Progress::of(self.stream);
        let Stream { entries, groups, .. } = &mut *self.stream;
        let mut group = groups.get_mut(&self.command.group).expect("every group was found above");
        let explicit = self.command.acknowledgement == Acknowledgement::Explicit;
        let claims = self.command.claim_min_idle_ms.is_some();
        let jump = group.jumps.first().map(|jump| jump.from);
        let end = jump.unwrap_or(EntryId::MAX);
        let Some(start) = group.last_id.successor().filter(|start| self.count > 0 && *start <= end) else {
            return Ok(());
        };
        // After the cursor was moved back, a policy brings pending entries back by their own leases. A merge delivers none again.
        let skips_pending = (self.has_policy || jump.is_some())
            && group.pending.edges().is_some_and(|(_, last)| last >= start);
        let wanted = self.entries.len().saturating_add(self.count);
        let before = self.entries.len();
        let mut skipped = 0;
        let selection = group.selection().cloned();
        let selector = selection.as_ref().map(|selection| Selector::new(selection, &group));
        let count = if skips_pending || selector.is_some() { u64::MAX } else { self.count as u64 };
        let cursor = group.last_id;
        let pending_before = group.pending.len();
        let mut passed_bytes = 0;
        let passed_before = self.passed;
        self.fields = self.fields.or(group.field_counts());
        let visited = entries.visit(Span { to: end, ..Span::starting_at(start, count) }, blobs, |entry| {
            if skips_pending && skip_started(&mut group, entry.id, &progress) {
                skipped += 1;
                return true;
            }
            let verdict =
                selector.as_ref().map_or(Verdict::Deliver(None), |it| it.decide(entry, &group.pending));
            let Verdict::Deliver(order_key) = verdict else {
                count_fields(selector.as_ref(), verdict, &mut self.fields);
                passed_bytes += entry.kept_bytes();
                return set_aside(&mut group, entry.id, verdict, &progress, &mut self.passed)
                    && goes_on(self.passed, passed_bytes, self.entries.is_empty() && !self.is_continued);
            };
            let delivery = if claims { delivery_size(&Delivery::default()) } else { 0 };
            if !self.allowance.take(entry, head_bytes(&self.entries, self.head) + delivery) {
                return false;
            }
            count_fields(selector.as_ref(), verdict, &mut self.fields);
            entry.copy_to(&mut self.entries);
            if claims {
                self.deliveries.push(Delivery::default());
            }
            group.deliver(entry.id, &progress);
            if explicit {
                // If the entry was already pending, because the cursor was moved back, it moves to this
                // consumer and its delivery count starts again.
                group.assign(entry.id, self.holder, self.now, 1);
                if let Some(order_key) = order_key {
                    group.pending.join(entry.id, order_key);
                }
            }
            self.entries.len() < wanted
        });
        let delivered = (self.entries.len() - before) as u64;
        self.count -= delivered as usize;
        let queued = self.passed.queued - passed_before.queued;
        let filtered = self.passed.filtered - passed_before.filtered;
        // An entry that was still pending has been offered twice, and the move of the cursor has discarded one offer.
        let added = (group.pending.len() - pending_before) as u64;
        let replaced = if explicit { delivered + queued - added } else { 0 };
        if skips_pending {
            group.follow_cursor(cursor);
        }
        let reached = delivered + skipped + queued + filtered;
        group.pass(reached);
        group.book(End::Filtered, filtered);
        group.book(End::Discarded, replaced);
        group.book(End::Acknowledged, if explicit { 0 } else { delivered });
        visited?;
        if delivered > 0 && explicit {
            group.consumers.get_mut(self.holder.consumer).active_time = Some(self.now);
        }
        if reached > 0 && group.count_delivered(reached, &progress) {
            drop(group);
            self.stream.recount(&self.command.group, End::Discarded, blobs)?;
        }
        Ok(())
    }

    pub fn read_pending(&mut self, after: EntryId, blobs: &dyn Blobs) -> BlobResult<()> {
        let Stream { entries, groups, .. } = &mut *self.stream;
        let mut group = groups.get_mut(&self.command.group).expect("every group was found above");

        let Some(start) = after.successor() else { return Ok(()) };
        let mut entries = Finder::new(entries, blobs);
        let mut gone = Vec::new();
        let mut renewed = Vec::new();
        for &(id, ()) in group.consumers.get(self.holder.consumer).pending.range_from(&start) {
            if self.entries.len() >= self.count || gone.len() + self.exhausted.len() >= SKIPPED_MAX {
                break;
            }
            let head = head_bytes(&self.entries, self.head);
            let attempt =
                if self.has_policy { Attempt::of(&group, id, self.now) } else { Attempt::default() };
            match group.jobs.entry(id, &mut entries)? {
                None if self.has_policy => gone.push(id),
                Some(_) if attempt.is_exhausted => self.exhausted.push(id),
                Some(_) if attempt.is_last && (self.is_continued || !self.entries.is_empty()) => break,
                Some(entry) if self.allowance.take(&entry, head) => {
                    entry.copy_to(&mut self.entries);
                    renewed.push((id, attempt.began));
                    if attempt.is_last {
                        break;
                    }
                }
                None if self.allowance.take(&DeletedEntry(id), head) => self.entries.deleted(id),
                Some(_) | None => break,
            }
        }
        for (id, began) in renewed {
            self.redelivered += 1;
            group.pending.update(id, |record| {
                record.delivery_time = self.now;
                record.connection = self.holder.connection;
                record.delivery_count =
                    record.delivery_count.saturating_add(began.is_none().into()).min(DELIVERY_COUNT_MAX);
            });
            if self.has_policy {
                group.change_job(id, |job| {
                    job.counted_at = began;
                    job.deliver_on(self.holder.connection.map(NonZeroU64::get));
                });
            }
        }
        for id in gone {
            group.lose(id);
        }
        group.count_redelivered(self.redelivered);
        Ok(())
    }
}

fn count_fields(selector: Option<&Selector<'_>>, verdict: Verdict, counts: &mut Option<FieldCounts>) {
    if let Some((selector, counts)) = selector.zip(counts.as_mut()) {
        selector.count(verdict, counts);
    }
}

/// Moves the cursor past an entry that is pending, unless it is queued and has waited for the cursor. Returns whether it has.
fn skip_started(group: &mut Group, id: EntryId, progress: &Progress) -> bool {
    if group.pending.get(id).is_none_or(|record| record.is_queued() && group.awaits_cursor(id)) {
        return false;
    }
    group.deliver(id, progress);
    // After XSETID, another entry may have the id of a removed job.
    let end = if group.jobs.is_removed(id) { End::Lost } else { End::Discarded };
    group.book(end, 1);
    true
}

/// Queues or filters the entry after the cursor, and counts it. False if the verdict is another.
fn set_aside(
    group: &mut Group,
    id: EntryId,
    verdict: Verdict,
    progress: &Progress,
    passed: &mut PassedEntries,
) -> bool {
    match verdict {
        Verdict::Queue(key) => {
            group.deliver(id, progress);
            group.enqueue(id, key);
            group.advance(key);
            passed.queued += 1;
        }
        Verdict::Filter(_) => {
            group.deliver(id, progress);
            passed.filtered += 1;
        }
        Verdict::Stop | Verdict::Deliver(_) => return false,
    }
    true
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
