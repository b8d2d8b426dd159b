//! Adds up what the commands of a batch do to each stream, without looking at the streams.

use std::borrow::Cow;
use std::collections::BTreeMap;

use rivermark_commands::command::{
    GroupReadFrom, GroupRef, GroupStart, InboxMessage, Load, OutboxCommand, QueueCommand, References, Slice,
    Step, Transaction, Trim, XAdd, XReadGroup,
};
use rivermark_commands::query::ReadFrom;
use rivermark_commands::{Command, Fields, Query};
use rivermark_types::limits::SLICE_ENTRIES;
use rivermark_types::{ConsumerName, EntryId, GroupName, StreamKey};

use crate::commands::xautoclaim::SCANNED_PER_COUNT;
use crate::queries::View;
use crate::stream::entries::Span;
use crate::stream::listpack;

/// A longer queue in the inbox is not examined.
const QUEUED_BYTES_MAX: usize = 64 * 1024;

/// What a batch may do to one stream. All numbers are upper bounds.
#[derive(Default)]
pub(super) struct Demand<'a> {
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

pub(super) enum PendingRead<'a> {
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

    fn add(&mut self, add: &XAdd) {
        self.append(&add.fields);
        add.trim.iter().for_each(|trim| self.trim(trim));
    }

    fn load(&mut self, load: &Load) {
        (self.changes_tail, self.changes_groups, self.appended_bytes) = (true, true, u64::MAX);
        self.appended += load.records.len() as u64;
    }

    fn trim(&mut self, trim: &Trim) {
        match self.trims.last_mut() {
            Some((last, times)) if last == trim => *times += 1,
            _ => self.trims.push((*trim, 1)),
        }
    }

    pub fn delete(&mut self, ids: &'a [EntryId]) {
        self.deleted += ids.len() as u64;
        self.ids.push(ids);
    }

    fn reassign(&mut self, count: u64) -> &mut Self {
        self.reassigned = self.reassigned.saturating_add(count);
        self
    }
}

pub(super) struct Demands<'a> {
    pub by_key: BTreeMap<Cow<'a, StreamKey>, Demand<'a>>,
    /// The keys that get another key's stream.
    pub replaced: Vec<&'a StreamKey>,
}

impl<'a> Demands<'a> {
    /// `None` if the batch does something whose demand is not known. `parts` are from [`delivered_parts`].
    pub fn of(view: &View<'_>, commands: &'a [Command], parts: &'a [Transaction]) -> Option<Self> {
        let mut demands = Self { by_key: BTreeMap::new(), replaced: Vec::new() };
        commands.iter().try_for_each(|command| demands.command(view, command))?;
        parts.iter().try_for_each(|part| demands.transaction(view, part))?;
        Some(demands)
    }

    /// Those of one step by itself.
    pub fn of_step(view: &View<'_>, step: &'a Step) -> Self {
        let mut demands = Self { by_key: BTreeMap::new(), replaced: Vec::new() };
        match step {
            Step::Command(command) => _ = demands.command(view, command),
            Step::Query(query) => demands.query(query),
        }
        demands.add_policies(view);
        demands
    }

    pub fn on(&mut self, key: &'a StreamKey) -> &mut Demand<'a> {
        self.by_key.entry(Cow::Borrowed(key)).or_default()
    }

    fn command(&mut self, view: &View<'_>, command: &'a Command) -> Option<()> {
        match command {
            Command::XAdd(add) => self.on(&add.key).add(add),
            Command::Load(load) => self.on(&load.key).load(load),
            Command::XSetId(set) => {
                let last_id = &mut self.on(&set.key).last_id;
                *last_id = Some(last_id.map_or(set.last_id, |id| id.min(set.last_id)));
            }
            Command::XTrim(trim) => self.on(&trim.key).trim(&trim.trim),
            Command::XDel(delete) => self.on(&delete.key).delete(&delete.ids),
            Command::XDelEx(delete) => self.on(&delete.key).delete(&delete.ids),
            Command::XAckDel(delete) => self.on(&delete.target.key).delete(&delete.ids),
            Command::XIdmpRecord(record) => {
                self.on(&record.key).ids.push(std::slice::from_ref(&record.entry))
            }
            Command::XReadGroup(read) => self.group_read(read, u64::MAX),
            Command::XAck(ack) => {
                self.on(&ack.target.key).reassign(ack.ids.len() as u64).acked.push(&ack.ids)
            }
            Command::XNack(nack) => _ = self.claim(&nack.target.key, &nack.target.group, &nack.ids),
            Command::XClaim(claim) => {
                let demand = self.claim(&claim.target.key, &claim.target.group, &claim.ids);
                demand.ids.push(claim.last_id.as_slice());
                demand.changes_groups |= claim.last_id.is_some();
            }
            Command::XAutoClaim(claim) => {
                let read = PendingRead::OfGroup {
                    from: claim.start,
                    count: claim.count.saturating_mul(SCANNED_PER_COUNT),
                };
                self.on(&claim.target.key)
                    .reassign(claim.count)
                    .pending_reads
                    .push((&claim.target.group, read));
            }
            Command::XGroupCreate(create) => self.set_cursor(&create.target, &create.start),
            Command::XGroupSetId(set) => self.set_cursor(&set.target, &set.start),
            Command::XGroupDestroy(target) => self.on(&target.key).changes_groups = true,
            Command::XGroupDelConsumer(target) => self.on(&target.key).changes_groups = true,
            Command::Slice(slice) => match &**slice {
                Slice::DeleteConsumer(target) => self.on(&target.key).changes_groups = true,
                Slice::Trim { trim, .. } => self.on(&trim.key).reads_everything = true,
                Slice::Read { read, .. } => self.group_read(read, SLICE_ENTRIES),
                Slice::Flush { .. } => {}
            },
            Command::Rename(rename) => self.replaced.push(&rename.to),
            Command::Copy(copy) => self.replaced.push(&copy.to),
            Command::Transaction(transaction) => self.transaction(view, transaction)?,
            Command::Outbox(command) => self.outbox(view, command)?,
            Command::Queue(command) => self.queue(command)?,
            // The sizes of blocks may change.
            Command::Configure(_) => return None,
            // Keys may arrive, and held letters may be appended.
            Command::Migration(_) => return None,
            Command::XGroupCreateConsumer(_)
            | Command::XCfgSet(_)
            | Command::Delete(_)
            | Command::Expire(_)
            | Command::Persist(_)
            | Command::Restore(_)
            | Command::FlushDatabase(_)
            | Command::FlushAll
            | Command::Bound(_)
            | Command::ClusterInfo(_)
            | Command::Refused(..)
            | Command::Version(_) => {}
        }
        Some(())
    }

    fn claim(&mut self, key: &'a StreamKey, group: &'a GroupName, ids: &'a [EntryId]) -> &mut Demand<'a> {
        let demand = self.on(key).reassign(ids.len() as u64);
        demand.ids.push(ids);
        demand.failing.push(group);
        demand
    }

    /// The entries after the cursor are counted.
    fn set_cursor(&mut self, target: &'a GroupRef, start: &'a GroupStart) {
        let demand = self.on(&target.key);
        demand.changes_groups = true;
        if let GroupStart::After(cursor) = start {
            demand.ids.push(std::slice::from_ref(cursor));
        }
    }

    fn queue(&mut self, command: &'a QueueCommand) -> Option<()> {
        match command {
            QueueCommand::AddLetter { key, letter, .. } => self.on(key).append(letter),
            QueueCommand::ConnectionClosed { .. } => {}
            QueueCommand::TakeLetters { key, ids, .. } => {
                self.on(key).delete(ids);
                return None;
            }
            _ => return None,
        }
        Some(())
    }

    fn group_read(&mut self, read: &'a XReadGroup, quota: u64) {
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

    fn outbox(&mut self, view: &View<'_>, command: &'a OutboxCommand) -> Option<()> {
        match command {
            OutboxCommand::Post { own, .. } => self.transaction(view, own),
            // These continue a stream that may be cold, or store it under a key.
            OutboxCommand::ReceivePiece { message_id, .. }
                if view.cross_shard.inbox.arriving.contains_key(message_id) =>
            {
                None
            }
            OutboxCommand::Acknowledge { rejection: Some(_), .. } => None,
            // Held letters may wait for the reservation that these end.
            OutboxCommand::Deliver { message: InboxMessage::Cancel, .. }
            | OutboxCommand::ReceivePiece { .. }
                if !view.cross_shard.held.is_empty() =>
            {
                None
            }
            _ => Some(()),
        }
    }

    fn transaction(&mut self, view: &View<'_>, transaction: &'a Transaction) -> Option<()> {
        for step in &transaction.steps {
            match step {
                Step::Command(command) => self.command(view, command)?,
                Step::Query(query) => self.query(query),
            }
        }
        Some(())
    }

    fn query(&mut self, query: &'a Query) {
        match query {
            Query::XRange(range) => self.on(&range.key).spans.push(range.into()),
            Query::XInfoStream(key) => self.on(key).spans.extend([Span::FIRST, Span::LAST]),
            Query::XInfoStreamFull(info) => self.on(&info.key).spans.push(info.into()),
            Query::XRead(read) => {
                for (key, from) in &read.streams {
                    self.on(key).spans.extend(match from {
                        ReadFrom::After(id) => {
                            id.successor().map(|from| Span::starting_at(from, read.count.unwrap_or(u64::MAX)))
                        }
                        ReadFrom::LastEntry => Some(Span::LAST),
                        ReadFrom::Last => None,
                    });
                }
            }
            Query::XRangeByScore(range) => self.on(&range.key).reads_everything = true,
            Query::Dump(key) => self.on(key).reads_everything = true,
            _ => {}
        }
    }
}

/// The parts of transactions that the batch delivers, and those in the inbox that it may unblock. `None` if they are many.
pub(super) fn delivered_parts(view: &View<'_>, commands: &[Command]) -> Option<Vec<Transaction>> {
    let (mut packed, mut unblocks) = (Vec::new(), false);
    for command in commands {
        let Command::Outbox(command) = command else { continue };
        match &**command {
            OutboxCommand::Receive { part, .. }
            | OutboxCommand::Deliver { message: InboxMessage::Part(part), .. } => packed.push(part),
            OutboxCommand::Deliver { .. } | OutboxCommand::ReceivePiece { .. } => {}
            _ => continue,
        }
        unblocks = true;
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
