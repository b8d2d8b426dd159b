//! The calls of a queue, sorted by entry and by group, and what follows from them for certain.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_types::EntryId;

use super::clock::ShardClock;
use super::queue::{Call, FinalGroup, Policy, Queue, Request, Retention, Source};
use crate::operation::Reply;
use crate::violation::{Invariant, Violation};

pub struct StreamEvidence<'a> {
    pub queue: &'a Queue,
    pub clock: ShardClock,
    /// The attempts to add each payload.
    pub adds: BTreeMap<&'a str, Vec<&'a Call>>,
    /// The ids under which each payload was acknowledged or seen.
    pub ids: BTreeMap<&'a str, BTreeSet<EntryId>>,
    pub deletes: BTreeMap<EntryId, Vec<&'a Call>>,
}

impl<'a> StreamEvidence<'a> {
    pub fn of(queue: &'a Queue) -> Self {
        let mut stream = Self {
            queue,
            clock: ShardClock::of(&queue.calls),
            adds: Default::default(),
            ids: Default::default(),
            deletes: Default::default(),
        };
        for call in &queue.calls {
            match &call.request {
                Request::Add { payload, .. } => {
                    stream.adds.entry(payload).or_default().push(call);
                    if let Some(Reply::Added { id }) = call.reply {
                        stream.ids.entry(payload).or_default().insert(id);
                    }
                }
                Request::Delete { id } => stream.deletes.entry(*id).or_default().push(call),
                _ => {}
            }
        }
        let last = queue.last.iter().flat_map(|last| &last.entries).map(|entry| (entry.id, &*entry.payload));
        for (id, payload) in queue.calls.iter().flat_map(shown).chain(last) {
            stream.ids.entry(payload).or_default().insert(id);
        }
        stream
    }

    /// Whether something may have removed the entry before it was finished.
    pub fn may_lose(&self, id: EntryId) -> bool {
        self.trims_unfinished() || self.deletes.contains_key(&id)
    }

    pub fn trims_unfinished(&self) -> bool {
        matches!(self.queue.retention, Retention::AgeSeconds(_) | Retention::Bytes(_))
    }
}

/// The entries in a reply, with their payloads.
pub fn shown(call: &Call) -> Vec<(EntryId, &str)> {
    match &call.reply {
        Some(Reply::Entries { entries }) => entries.iter().map(|entry| (entry.id, &*entry.payload)).collect(),
        _ => {
            call.deliveries().iter().filter_map(|entry| Some((entry.id, entry.payload.as_deref()?))).collect()
        }
    }
}

/// What happened to one entry in one group. Acks and nacks that are known to have done nothing are left out.
#[derive(Default)]
pub struct EntryCalls<'a> {
    /// The replies that began or renewed a lease.
    pub assignments: Vec<&'a Call>,
    pub acks: Vec<&'a Call>,
    pub nacks: Vec<&'a Call>,
    /// Heartbeats that succeeded, or got no reply. They also take a waiting entry.
    pub renewals: Vec<&'a Call>,
    /// The assignments that have certainly raised its delivery count.
    pub deliveries: Vec<&'a Call>,
}

impl EntryCalls<'_> {
    /// A history read counts only once BACKOFF has passed.
    fn is_counted(&self, assignment: &Call, clock: &ShardClock, wait_ms: u64) -> bool {
        let others = self.assignments.iter().chain(&self.renewals);
        let mut earlier =
            others.filter(|call| call.number != assignment.number && !assignment.precedes(call));
        assignment.takes_free_entries()
            || (assignment.source().is_some()
                && (wait_ms == 0
                    || earlier
                        .all(|call| clock.ceiling(call).saturating_add(wait_ms) <= clock.floor(assignment))))
    }
}

#[derive(Default)]
struct ConsumerCalls<'a> {
    deletions: Vec<&'a Call>,
    history_reads: Vec<&'a Call>,
    first_connection: Option<u64>,
}

pub struct GroupEvidence<'a> {
    pub stream: &'a StreamEvidence<'a>,
    pub name: &'a str,
    pub policy: &'a Policy,
    pub calls: Vec<&'a Call>,
    pub entries: BTreeMap<EntryId, EntryCalls<'a>>,
    /// The redrives that may have sent a dead letter back.
    pub redrives: Vec<&'a Call>,
    /// Reads without a reply, which may have got any entry.
    pub unknown_takes: Vec<&'a Call>,
    consumers: BTreeMap<&'a str, ConsumerCalls<'a>>,
    /// When the last call that got a reply on each connection was sent.
    open_until_ns: BTreeMap<u64, u64>,
}

impl<'a> GroupEvidence<'a> {
    pub fn of(stream: &'a StreamEvidence<'a>, name: &'a str, policy: &'a Policy) -> Self {
        let mut group = Self {
            stream,
            name,
            policy,
            calls: Default::default(),
            entries: Default::default(),
            redrives: Default::default(),
            unknown_takes: Default::default(),
            consumers: Default::default(),
            open_until_ns: Default::default(),
        };
        for call in stream.queue.calls.iter().filter(|call| call.group == name) {
            group.add(call);
        }
        let wait_ms = policy.backoff_ms.iter().copied().max().unwrap_or_default();
        for entry in group.entries.values_mut() {
            let counted = entry
                .assignments
                .iter()
                .filter(|assignment| entry.is_counted(assignment, &stream.clock, wait_ms));
            entry.deliveries = counted.copied().collect();
        }
        group
    }

    fn add(&mut self, call: &'a Call) {
        self.calls.push(call);
        for id in call.assigned() {
            self.entries.entry(id).or_default().assignments.push(call);
        }
        let consumer = self.consumers.entry(&call.consumer).or_default();
        let is_unknown = call.reply.is_none();
        consumer.first_connection.get_or_insert(call.connection);
        if !is_unknown {
            self.open_until_ns.insert(call.connection, call.invoked_ns);
        }
        match &call.request {
            Request::Take { source, .. } => {
                if *source == Source::History {
                    consumer.history_reads.push(call);
                }
                if is_unknown {
                    self.unknown_takes.push(call);
                }
            }
            Request::Renew { ids, .. } => {
                for id in
                    ids.iter().filter(|id| is_unknown || call.assigned().any(|assigned| assigned == **id))
                {
                    self.entries.entry(*id).or_default().renewals.push(call);
                }
            }
            Request::DeleteConsumer => consumer.deletions.push(call),
            _ if call.affected().1 == 0 => {}
            Request::Ack { ids } => {
                for id in ids {
                    self.entries.entry(*id).or_default().acks.push(call);
                }
            }
            Request::Nack { ids, .. } => {
                for id in ids {
                    self.entries.entry(*id).or_default().nacks.push(call);
                }
            }
            Request::Redrive { .. } => self.redrives.push(call),
            _ => {}
        }
    }

    pub fn violation(&self, invariant: Invariant, calls: &[&Call], what: &str) -> Violation {
        self.stream.queue.violation(invariant, calls, &format!("in group {:?}, {what}", self.name))
    }

    pub fn last(&self) -> Option<&'a FinalGroup> {
        self.stream.queue.last.as_ref()?.groups.get(self.name)
    }

    /// Whether an entry may have ended without an ack and without a dead letter.
    pub fn may_lose(&self, id: EntryId) -> bool {
        let is_owned =
            self.keeps_trimmed() && self.entries.get(&id).is_some_and(|entry| !entry.assignments.is_empty());
        if is_owned { self.stream.deletes.contains_key(&id) } else { self.stream.may_lose(id) }
    }

    pub fn filters_out(&self, payload: &str) -> bool {
        let filter = &self.policy.filter;
        !filter.is_empty() && self.stream.queue.key_of(payload).is_none_or(|key| !filter.contains(&key))
    }

    pub fn keeps_trimmed(&self) -> bool {
        self.policy.dead_letter.is_some()
    }

    /// The XGROUP DELCONSUMER calls for a consumer.
    pub fn deletions(&self, consumer: &str) -> &[&'a Call] {
        self.consumers.get(consumer).map(|calls| &calls.deletions[..]).unwrap_or_default()
    }

    pub fn shortest_lease_ms(&self) -> u64 {
        let Policy { ack_wait_ms, close_wait_ms, .. } = *self.policy;
        if close_wait_ms == 0 { ack_wait_ms } else { ack_wait_ms.min(close_wait_ms) }
    }

    /// The earliest time on the shard's clock at which the lease of an assignment can run out.
    pub fn lease_end_ms(&self, assignment: &Call) -> u64 {
        let clock = &self.stream.clock;
        let policy = self.policy;
        // After a reconnect, the lease may belong to a connection that is closed already.
        let is_first = self.consumers[&*assignment.consumer].first_connection == Some(assignment.connection);
        let open_until_ns =
            if is_first { self.open_until_ns[&assignment.connection] } else { assignment.invoked_ns };
        (clock.floor(assignment) + policy.ack_wait_ms)
            .min(clock.floor_at(open_until_ns) + self.shortest_lease_ms())
    }

    /// Whether anything but the clock can have ended the lease of an assignment by this time.
    pub fn may_be_released(&self, id: EntryId, assignment: &Call, by_ns: u64) -> bool {
        let entry = &self.entries[&id];
        let consumer = &self.consumers[&*assignment.consumer];
        // A history read gives up an entry that has reached MAXDELIVER.
        let history_reads = consumer.history_reads.iter().filter(|_| self.policy.max_deliver > 0);
        let mut releases =
            entry.acks.iter().chain(&entry.nacks).chain(&consumer.deletions).chain(history_reads);
        self.stream.may_lose(id)
            || releases.any(|call| {
                call.number != assignment.number && !call.precedes(assignment) && call.invoked_ns <= by_ns
            })
    }

    /// Whether the lease of an assignment ran during all of a later call.
    pub fn is_leased_during(&self, id: EntryId, assignment: &Call, call: &Call) -> bool {
        assignment.precedes(call)
            && self.stream.clock.ceiling(call) < self.lease_end_ms(assignment)
            && !self.may_be_released(id, assignment, call.ended_ns)
    }
}
