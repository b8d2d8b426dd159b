//! Adds up what the commands of a batch do to each stream, without looking at the streams.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use rivermark_commands::command::{
    GroupReadFrom, GroupRef, GroupStart, InboxMessage, Load, OutboxCommand, References, Transaction, Trim,
    XAdd, XClaim, XReadGroup,
};
use rivermark_commands::query::XRead;
use rivermark_commands::{Command, Fields};
use rivermark_types::limits::LIGHT_STEPS_MAX;
use rivermark_types::{ConsumerName, EntryId, GroupName, StreamKey};

use crate::queues::Due;
use crate::stream::entries::Span;
use crate::stream::{Stream, listpack};
use crate::view::View;

/// A longer queue in the inbox is not examined.
const QUEUED_BYTES_MAX: usize = 64 * 1024;
/// Up to this many open entries, a read that selects its entries fetches all of them.
const SELECTABLE_MAX: u64 = 4096;

/// What a batch may do to one stream. All numbers are upper bounds.
#[derive(Default)]
pub(crate) struct Access<'a> {
    pub changes_tail: bool,
    /// The lowest that XSETID sets.
    pub last_id: Option<EntryId>,
    pub appended: u64,
    /// See [`listpack::entry_bytes_max`].
    pub appended_bytes: u64,
    /// Entries that are deleted by their ids.
    pub deleted: u64,
    /// Entries that become pending, cease to be, or change their consumer, without being deleted. Those of `deliveries` are not included.
    pub reassigned: u64,
    /// Each with how often it is repeated.
    pub trims: Vec<(Trim, u64)>,
    /// Entries that are looked up.
    pub ids: Vec<&'a [EntryId]>,
    pub spans: Vec<Span>,
    /// How many entries each group gets by reads with `>`.
    pub deliveries: BTreeMap<&'a GroupName, u64>,
    pub pending_reads: Vec<(&'a GroupName, PendingRead<'a>)>,
    /// The ids of XACKs.
    pub acked: Vec<&'a [EntryId]>,
    /// The groups of XNACKs and XCLAIMs.
    pub failing: Vec<&'a GroupName>,
    /// A group or a consumer is created or removed, or a cursor is set.
    pub changes_groups: bool,
    pub reads_everything: bool,
}

pub(crate) enum PendingRead<'a> {
    OfGroup {
        from: EntryId,
        count: u64,
    },
    OfConsumer {
        consumer: &'a ConsumerName,
        from: EntryId,
        count: u64,
    },
    Idle {
        min_idle_ms: u64,
    },
    /// The ready entries of a group with a policy.
    Ready,
}

impl<'a> Access<'a> {
    pub fn depends_on_groups(&self) -> bool {
        !self.deliveries.is_empty()
            || !self.pending_reads.is_empty()
            || self.trims.iter().any(|(trim, _)| trim.references == References::Acknowledged)
    }

    pub fn append(&mut self, fields: &Fields) {
        self.changes_tail = true;
        self.appended += 1;
        self.appended_bytes = self.appended_bytes.saturating_add(listpack::entry_bytes_max(fields));
    }

    pub fn add(&mut self, add: &XAdd) {
        self.append(&add.fields);
        if let Some(trim) = &add.trim {
            self.trim(trim);
        }
    }

    pub fn load(&mut self, load: &Load) {
        self.changes_tail = true;
        self.changes_groups = true;
        self.appended_bytes = u64::MAX;
        self.appended += load.records.len() as u64;
    }

    pub fn trim(&mut self, trim: &Trim) {
        match self.trims.last_mut() {
            Some((last, times)) if last == trim => *times += 1,
            _ => self.trims.push((*trim, 1)),
        }
    }

    pub fn delete(&mut self, ids: &'a [EntryId]) {
        self.deleted += ids.len() as u64;
        self.ids.push(ids);
    }

    pub fn set_last_id(&mut self, id: EntryId) {
        self.last_id = Some(self.last_id.map_or(id, |lowest| lowest.min(id)));
    }

    /// The entries after the cursor are counted.
    pub fn set_cursor(&mut self, start: &'a GroupStart) {
        self.changes_groups = true;
        if let GroupStart::After(cursor) = start {
            self.ids.push(std::slice::from_ref(cursor));
        }
    }

    pub fn acknowledge(&mut self, ids: &'a [EntryId]) {
        self.reassign(ids.len() as u64).acked.push(ids);
    }

    pub fn fail(&mut self, group: &'a GroupName, ids: &'a [EntryId]) {
        self.reassign(ids.len() as u64).ids.push(ids);
        self.failing.push(group);
    }

    pub fn claim(&mut self, claim: &'a XClaim) {
        self.fail(&claim.target.group, &claim.ids);
        self.ids.push(claim.last_id.as_slice());
        self.changes_groups |= claim.last_id.is_some();
    }

    pub fn reassign(&mut self, count: u64) -> &mut Self {
        self.reassigned = self.reassigned.saturating_add(count);
        self
    }
}

#[derive(Default)]
pub(crate) struct Accesses<'a> {
    pub by_key: BTreeMap<Cow<'a, StreamKey>, Access<'a>>,
    /// The keys that get another key's stream.
    pub replaced: Vec<&'a StreamKey>,
    /// The batch does something whose access cannot be predicted.
    pub is_unknown: bool,
}

impl<'a> Accesses<'a> {
    pub fn on(&mut self, key: &'a StreamKey) -> &mut Access<'a> {
        self.by_key.entry(Cow::Borrowed(key)).or_default()
    }

    pub fn read(&mut self, read: &'a XRead) {
        for (key, from) in &read.streams {
            self.on(key).spans.extend(Span::of_read(*from, read.count));
        }
    }

    pub fn group_read(&mut self, read: &'a XReadGroup, quota: u64) {
        // A read that is out of budget has looked at one more entry.
        let budget = read.budget.entries.map(|entries| entries.saturating_add(1));
        let count = [read.count, budget].into_iter().flatten().fold(quota, u64::min);
        for (key, from) in &read.streams {
            let access = self.on(key);
            match *from {
                GroupReadFrom::New => {
                    let delivered = access.deliveries.entry(&read.group).or_default();
                    *delivered = delivered.saturating_add(count);
                    let idle = read.claim_min_idle_ms.map(|min_idle_ms| PendingRead::Idle { min_idle_ms });
                    access.pending_reads.extend(idle.map(|idle| (&read.group, idle)));
                }
                GroupReadFrom::Pending(after) => {
                    let own = after.successor().map(|from| PendingRead::OfConsumer {
                        consumer: &read.consumer,
                        from,
                        count,
                    });
                    access.pending_reads.extend(own.map(|own| (&read.group, own)));
                }
            }
        }
    }
}

/// Adds what policies make of a batch to its accesses: dead letters, retries, removals at an XACK, and the timers.
impl<'a> Accesses<'a> {
    /// `None` if the access is not known.
    pub fn with_policies(mut self, view: &View<'_>, due: Option<&'a Due>) -> Option<Self> {
        if let Some(due) = due {
            let may_give_up = |group: &GroupRef| {
                view.keyspace
                    .get(&group.key)
                    .is_some_and(|stream| dead_letter(stream, &group.group).is_some())
            };
            let is_cold = |key| view.keyspace.get(key).is_some_and(Stream::is_cold);
            if due.leases.iter().chain(&due.waits).any(may_give_up) || due.retention.iter().any(is_cold) {
                return None;
            }
            for key in &due.delays {
                self.on(key).changes_tail = true;
            }
            for key in &due.retention {
                self.on(key);
            }
        }
        self.add_policies(view);
        (!self.is_unknown && self.replaced.iter().all(|key| !self.by_key.contains_key(*key))).then_some(self)
    }

    fn add_policies(&mut self, view: &View<'_>) {
        let mut targets = Vec::new();
        for (key, access) in &mut self.by_key {
            let Some(stream) = view.keyspace.get(key).filter(|stream| stream.has_policies()) else {
                continue;
            };
            self.is_unknown |= add_selection(stream, access, view).is_none();
            add_own(stream, access, view);
            let groups = access.failing.iter().chain(access.pending_reads.iter().map(|(name, _)| name));
            let names = groups.filter_map(|name| dead_letter(stream, name));
            targets.extend(names.map(|name| StreamKey::new(key.database(), name.clone())));
        }
        for target in
            targets.into_iter().filter(|key| view.keyspace.get(key).is_some_and(|it| !it.is_suspended()))
        {
            let access = self.by_key.entry(Cow::Owned(target)).or_default();
            access.changes_tail = true;
            access.appended_bytes = u64::MAX;
            access.appended += LIGHT_STEPS_MAX;
        }
    }
}

/// The parts of transactions that the batch delivers, and those in the inbox that it may unblock. `None` if they are many.
pub(super) fn delivered_parts(view: &View<'_>, commands: &[Command]) -> Option<Vec<Transaction>> {
    let mut packed = Vec::new();
    let mut unblocks = false;
    for command in commands {
        let Command::Outbox(command) = command else { continue };
        packed.extend(command.part());
        unblocks |= command.part().is_some()
            || matches!(**command, OutboxCommand::Deliver { .. } | OutboxCommand::ReceivePiece { .. });
    }
    let inbox = &view.cross_shard.inbox;
    if unblocks {
        if inbox.queued_bytes() > QUEUED_BYTES_MAX {
            return None;
        }
        packed.extend(inbox.queued().filter_map(|(_, message)| match message {
            InboxMessage::Part(part) => Some(part),
            _ => None,
        }));
    }
    Some(packed.into_iter().filter_map(|part| Transaction::unpack(part).ok()).collect())
}

/// COUNT does not bound a read that passes entries, and any command before it can make a queued entry ready. `None` if the
/// candidates are too many.
fn add_selection(stream: &Stream, access: &mut Access<'_>, view: &View<'_>) -> Option<()> {
    for (name, count) in &mut access.deliveries {
        let Some(group) = stream.group(name).filter(|group| group.selection().is_some()) else { continue };
        let mut candidates = stream.entries.count_after(group.last_id, SELECTABLE_MAX + 1, view.blobs);
        *count = u64::MAX;
        if group.order_field().is_some() {
            candidates += group.pending.len() as u64;
            access.pending_reads.push((*name, PendingRead::OfGroup { from: EntryId::MIN, count: u64::MAX }));
        }
        if candidates > SELECTABLE_MAX && stream.is_cold() {
            return None;
        }
    }
    Some(())
}

fn add_own(stream: &Stream, access: &mut Access<'_>, view: &View<'_>) {
    if access.changes_tail {
        for (_, fields) in stream.due_entries(view.now).take(LIGHT_STEPS_MAX as usize) {
            access.append(fields);
        }
    }
    let group = |name: &GroupName| stream.group(name).filter(|group| group.policy.is_some());
    for (name, read) in &mut access.pending_reads {
        // Entries that are gone or given up do not count towards COUNT.
        if let (PendingRead::OfConsumer { count, .. }, Some(_)) = (read, group(name)) {
            *count = u64::MAX;
        }
    }
    for (name, count) in &mut access.deliveries {
        let Some(group) = group(name) else { continue };
        if group.pending.edges().is_some_and(|(_, last)| last > group.last_id) {
            *count = count.saturating_add(group.pending.len() as u64);
        }
        if group.pending.ready() > 0 {
            access.pending_reads.push((*name, PendingRead::Ready));
        }
    }
    if stream.removes_acked() && !stream.is_suspended() {
        for ids in std::mem::take(&mut access.acked) {
            access.delete(ids);
        }
        // An entry that is given up is removed as well.
        if !access.failing.is_empty() || !access.pending_reads.is_empty() {
            access.deleted += stream.groups.values().map(|group| group.pending.len() as u64).sum::<u64>();
        }
    }
}

fn dead_letter<'a>(stream: &'a Stream, group: &GroupName) -> Option<&'a Bytes> {
    stream.group(group)?.dead_letter()
}
