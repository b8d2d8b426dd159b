//! What blocked readers see of a shard: its machine, and the XADDs that are on their way to it.

use std::cell::OnceCell;
use std::time::Duration;

use rivermark_commands::codec::Reader;
use rivermark_commands::command::{NewEntryId, XAdd};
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
/// A read behind an XADD that cannot commit would time out, and leave the entry pending with a consumer that never got it. So XADDs
/// count only while the followers respond.
const QUORUM_AGE_MAX: Duration = Duration::from_millis(20);

/// A shard at one moment.
pub(super) struct View<'a> {
    replica: &'a Replica,
    machine: &'a Machine,
    pub now: UnixMillis,
    blobs: &'a dyn Blobs,
    /// The key of each XADD that has been submitted and has no outcome yet.
    upcoming: OnceCell<Vec<StreamKey>>,
}

/// The key of each XADD in a part, unless that is large. One that may be refused for its id, or be a duplicate, must wake nobody.
pub(super) fn added_to(part: &EncodedPart) -> Vec<StreamKey> {
    let is_small = part.count <= UPCOMING_COMMANDS_MAX && part.bytes.len() <= UPCOMING_BYTES_MAX;
    let Some(Ok(part)) = is_small.then(|| Part::decode(&mut Reader::new(&part.bytes))) else {
        return Vec::new();
    };
    let mut keys = Vec::new();
    for command in part.iter().flatten() {
        if let Command::Transaction(transaction) = &command
            && transaction.watches.is_empty()
        {
            keys.extend(transaction.commands().filter_map(key_of_add));
        } else {
            keys.extend(key_of_add(&command));
        }
    }
    keys
}

fn key_of_add(command: &Command) -> Option<StreamKey> {
    if let Command::XAdd(XAdd { key, id: NewEntryId::Auto, .. }) = command { Some(key.clone()) } else { None }
}

impl<'a> View<'a> {
    pub fn new(replica: &'a Replica, machine: &'a Machine, now: UnixMillis) -> Self {
        Self { replica, machine, now, blobs: replica.blobs(), upcoming: OnceCell::new() }
    }

    /// Whether submitted XADDs were counted.
    pub fn has_upcoming(&self) -> bool {
        self.upcoming.get().is_some_and(|keys| !keys.is_empty())
    }

    pub fn reply_bytes(&self, GroupWait { keys, group, consumer, count, .. }: &GroupWait) -> usize {
        keys.iter().map(|key| reply_size::delivery_bytes(self.machine, (key, group), consumer, *count)).sum()
    }

    fn upcoming(&self, key: &StreamKey) -> u64 {
        let keys = self.upcoming.get_or_init(|| {
            let mut parts = self.replica.unanswered_parts(UPCOMING_COMMANDS_MAX, UPCOMING_BYTES_MAX);
            if !parts.is_empty() && !self.replica.had_quorum_within(QUORUM_AGE_MAX) {
                parts.clear();
            }
            parts.iter().flat_map(added_to).collect()
        });
        keys.iter().filter(|added| *added == key).count() as u64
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
        let adds =
            if counts_submitted || mutants::is_on(Mutant::WakeNoackEarly) { self.upcoming(key) } else { 0 };
        let condition = condition_of(key, group, claim_min_idle_ms);
        match readiness::readiness_after(self.machine, adds, self.now, &condition, self.blobs) {
            Readiness::Wait => Some(0),
            // Ready without any entries means that the key or the group is gone.
            Readiness::Ready { available: 0 } => None,
            Readiness::Ready { available } => Some(available),
        }
    }

    fn poppable(&self, key: &StreamKey, kind: ValueType) -> Option<u64> {
        readiness::poppable(self.machine, self.now, key, kind)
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
