//! What blocked readers see of a shard: its machine, and the XADDs and pushes that are on their way to it.

use std::cell::OnceCell;

use rivermark_commands::codec::Reader;
use rivermark_commands::command::{ListWrite, NewEntryId, ValueWrite, XAdd};
use rivermark_commands::value::ValueType;
use rivermark_commands::{Blobs, Command, Part};
use rivermark_raft::mutants::{self, Mutant};
use rivermark_raft::{EncodedPart, Replica};
use rivermark_stream::Machine;
use rivermark_stream::readiness::{self, Readiness};
use rivermark_stream::reply_size;
use rivermark_types::{EntryId, GroupName, StreamKey, UnixMillis};

use super::waiters::MachineView;
use crate::endpoint::GroupWait;

/// With more than this on its way, a shard is busy: decoding it would cost more than readers gain.
const UPCOMING_COMMANDS_MAX: u32 = 16;
const UPCOMING_BYTES_MAX: usize = 128 * 1024;

/// What a command that has been submitted, and has no outcome yet, will probably add.
pub(super) struct Addition {
    pub key: StreamKey,
    is_for_list: bool,
    count: u64,
}

/// A shard at one moment.
pub(super) struct View<'a> {
    replica: &'a Replica,
    machine: &'a Machine,
    pub now: UnixMillis,
    blobs: &'a dyn Blobs,
    upcoming: OnceCell<Vec<Addition>>,
}

/// The additions of a part, unless that is large.
pub(super) fn added_to(part: &EncodedPart) -> Vec<Addition> {
    let is_small = part.count <= UPCOMING_COMMANDS_MAX && part.bytes.len() <= UPCOMING_BYTES_MAX;
    let Some(Ok(part)) = is_small.then(|| Part::decode(&mut Reader::new(&part.bytes))) else {
        return Vec::new();
    };
    let mut additions = Vec::new();
    for command in part.iter().flatten() {
        if let Command::Transaction(transaction) = &command
            && transaction.watches.is_empty()
        {
            additions.extend(transaction.commands().filter_map(addition_of));
        } else {
            additions.extend(addition_of(&command));
        }
    }
    additions
}

/// An XADD that may be refused for its id, or be a duplicate, must wake nobody.
fn addition_of(command: &Command) -> Option<Addition> {
    match command {
        Command::XAdd(XAdd { key, id: NewEntryId::Auto, .. }) => {
            Some(Addition { key: key.clone(), is_for_list: false, count: 1 })
        }
        Command::Value(command)
            if let ValueWrite::List(ListWrite::PushFront(items) | ListWrite::PushBack(items)) =
                &command.write =>
        {
            Some(Addition { key: command.key.clone(), is_for_list: true, count: items.len() as u64 })
        }
        _ => None,
    }
}

impl<'a> View<'a> {
    pub fn new(replica: &'a Replica, machine: &'a Machine, now: UnixMillis) -> Self {
        Self { replica, machine, now, blobs: replica.blobs(), upcoming: OnceCell::new() }
    }

    /// Whether submitted commands were counted.
    pub fn has_upcoming(&self) -> bool {
        self.upcoming.get().is_some_and(|keys| !keys.is_empty())
    }

    pub fn reply_bytes(&self, GroupWait { keys, group, consumer, count, .. }: &GroupWait) -> usize {
        keys.iter().map(|key| reply_size::delivery_bytes(self.machine, (key, group), consumer, *count)).sum()
    }

    fn upcoming(&self, key: &StreamKey, is_for_list: bool) -> u64 {
        let additions = self.upcoming.get_or_init(|| {
            let mut parts = self.replica.unanswered_parts(UPCOMING_COMMANDS_MAX, UPCOMING_BYTES_MAX);
            // A read behind a write that cannot commit would time out, and leave the entry with a consumer that never got it.
            if !parts.is_empty() && !self.replica.has_answered_heartbeat() {
                parts.clear();
            }
            parts.iter().flat_map(added_to).collect()
        });
        additions.iter().filter(|it| it.key == *key && it.is_for_list == is_for_list).map(|it| it.count).sum()
    }
}

impl MachineView for View<'_> {
    fn has_entries_after(&self, key: &StreamKey, after: EntryId) -> bool {
        let condition = readiness::WaitCondition::Entries { key: key.clone(), after };
        readiness::readiness(self.machine, self.now, &condition, self.blobs) != Readiness::Wait
    }

    fn deliverable(
        &self,
        key: &StreamKey,
        group: &GroupName,
        claim_min_idle_ms: Option<u64>,
        counts_submitted: bool,
    ) -> Option<u64> {
        let adds = if counts_submitted || mutants::is_on(Mutant::WakeNoackEarly) {
            self.upcoming(key, false)
        } else {
            0
        };
        let condition = condition_of(key, group, claim_min_idle_ms);
        match readiness::readiness_after(self.machine, adds, self.now, &condition, self.blobs) {
            Readiness::Wait => Some(0),
            // Ready without any entries means that the key or the group is gone.
            Readiness::Ready { available: 0 } => None,
            Readiness::Ready { available } => Some(available),
        }
    }

    fn poppable(&self, key: &StreamKey, kind: ValueType, counts_submitted: bool) -> Option<u64> {
        let counts_submitted =
            kind == ValueType::List && (counts_submitted || mutants::is_on(Mutant::WakePopsEarly));
        let pushed = if counts_submitted { self.upcoming(key, true) } else { 0 };
        readiness::poppable(self.machine, self.now, key, kind, pushed)
    }

    fn quota(&self, key: &StreamKey, reader: &GroupWait) -> u64 {
        readiness::reader_quota(
            self.machine,
            (key, &reader.group),
            &reader.consumer,
            reader.acknowledgement,
            self.blobs,
        )
    }

    fn recheck_at(&self, key: &StreamKey, group: &GroupName, claim_min_idle_ms: u64) -> Option<UnixMillis> {
        readiness::recheck_at(
            self.machine,
            self.now,
            &condition_of(key, group, Some(claim_min_idle_ms)),
            self.blobs,
        )
    }
}

fn condition_of(
    key: &StreamKey,
    group: &GroupName,
    claim_min_idle_ms: Option<u64>,
) -> readiness::WaitCondition {
    use readiness::WaitCondition::{Claim, Group};
    let key = key.clone();
    let group = group.clone();
    match claim_min_idle_ms {
        None => Group { key, group },
        Some(min_idle_ms) => Claim { key, group, min_idle_ms },
    }
}
