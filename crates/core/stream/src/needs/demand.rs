//! Adds up what the commands of a batch do to each stream, without looking at the streams.

use std::borrow::Cow;
use std::collections::BTreeMap;

use rivermark_commands::command::{
    GroupReadFrom, GroupStart, InboxMessage, Load, OutboxCommand, References, Transaction, Trim, XAdd,
    XClaim, XReadGroup,
};
use rivermark_commands::query::XRead;
use rivermark_commands::{Command, Fields};
use rivermark_types::{ConsumerName, EntryId, GroupName, StreamKey};

use crate::queries::View;

use crate::stream::entries::Span;
use crate::stream::listpack;

/// A longer queue in the inbox is not examined.
const QUEUED_BYTES_MAX: usize = 64 * 1024;

/// What a batch may do to one stream. All numbers are upper bounds.
#[derive(Default)]
pub(crate) struct Demand<'a> {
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

impl<'a> Demand<'a> {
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
        add.trim.iter().for_each(|trim| self.trim(trim));
    }

    pub fn load(&mut self, load: &Load) {
        (self.changes_tail, self.changes_groups, self.appended_bytes) = (true, true, u64::MAX);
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
pub(crate) struct Demands<'a> {
    pub by_key: BTreeMap<Cow<'a, StreamKey>, Demand<'a>>,
    /// The keys that get another key's stream.
    pub replaced: Vec<&'a StreamKey>,
    /// The batch does something whose demand cannot be foreseen.
    pub is_unknown: bool,
}

impl<'a> Demands<'a> {
    pub fn on(&mut self, key: &'a StreamKey) -> &mut Demand<'a> {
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
            let demand = self.on(key);
            match *from {
                GroupReadFrom::New => {
                    let delivered = demand.deliveries.entry(&read.group).or_default();
                    *delivered = delivered.saturating_add(count);
                    let idle = read.claim_min_idle_ms.map(|min_idle_ms| PendingRead::Idle { min_idle_ms });
                    demand.pending_reads.extend(idle.map(|idle| (&read.group, idle)));
                }
                GroupReadFrom::Pending(after) => {
                    let own = after.successor().map(|from| PendingRead::OfConsumer {
                        consumer: &read.consumer,
                        from,
                        count,
                    });
                    demand.pending_reads.extend(own.map(|own| (&read.group, own)));
                }
            }
        }
    }
}

/// The parts of transactions that the batch delivers, and those in the inbox that it may unblock. `None` if they are many.
pub(super) fn delivered_parts(view: &View<'_>, commands: &[Command]) -> Option<Vec<Transaction>> {
    let (mut packed, mut unblocks) = (Vec::new(), false);
    for command in commands {
        let Command::Outbox(command) = command else { continue };
        packed.extend(command.part());
        unblocks |= command.part().is_some()
            || matches!(**command, OutboxCommand::Deliver { .. } | OutboxCommand::ReceivePiece { .. });
    }
    let inbox = &view.cross_shard.inbox;
    if unblocks {
        (inbox.queued_bytes() <= QUEUED_BYTES_MAX).then_some(())?;
        packed.extend(inbox.queued().filter_map(|(_, message)| match message {
            InboxMessage::Part(part) => Some(part),
            _ => None,
        }));
    }
    Some(packed.into_iter().filter_map(|part| Transaction::unpack(part).ok()).collect())
}
