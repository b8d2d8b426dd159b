//! Estimates the replies of commands. No outcome depends on that.

use rivermark_commands::command::{GroupReadFrom, SortedSetWrite, ValueWrite, XReadGroup};
use rivermark_commands::query::{Direction, XRange};
use rivermark_commands::{Command, NoBlobs, Query};
use rivermark_types::limits::READ_BYTES_MAX;
use rivermark_types::{ConsumerName, EntryId, GroupName, StreamKey};

use super::Machine;
use crate::stream::group::Group;

impl Machine {
    /// About how many bytes a command that [returns data](Command::returns_data) would return from this shard now.
    pub fn reply_bytes(&self, command: &Command) -> usize {
        if let Command::XReadGroup(read) = command {
            let of_streams = read.streams.iter().map(|(key, from)| self.read_bytes(read, key, *from));
            return of_streams.sum::<usize>().min(READ_BYTES_MAX);
        }
        let count = if let Command::XClaim(claim) = command {
            claim.ids.len() as u64
        } else if let Command::XAutoClaim(claim) = command {
            self.group_of(&claim.target.key, &claim.target.group)
                .map_or(0, |group| claim.count.min(group.pending.len() as u64))
        } else if let Command::Value(command) = command
            && let ValueWrite::SortedSet(SortedSetWrite::PopMin(Some(count))) = command.write
        {
            count
        } else {
            1
        };
        command.keys().map(|key| self.average_bytes(key, count)).sum()
    }

    /// The same for a read with `>`, without CLAIM.
    pub fn delivery_bytes(
        &self,
        (key, name): (&StreamKey, &GroupName),
        consumer: &ConsumerName,
        count: Option<u64>,
    ) -> usize {
        let Some(group) = self.group_of(key, name) else { return 0 };
        let (mut count, mut retried) = (count.unwrap_or(u64::MAX), 0);
        if group.policy.is_some() {
            count = count.min(group.capacity(group.consumers.id(consumer)));
            retried = self.average_bytes(key, count.min(group.pending.ready()));
        }
        let start = group.last_id.successor().unwrap_or(EntryId::MAX);
        let new = XRange {
            key: key.clone(),
            start,
            end: EntryId::MAX,
            count: Some(count),
            direction: Direction::Forward,
        };
        (retried + self.estimate_bytes(self.last_stamp, &Query::XRange(new), &NoBlobs)).min(READ_BYTES_MAX)
    }

    fn read_bytes(&self, read: &XReadGroup, key: &StreamKey, from: GroupReadFrom) -> usize {
        let Some(group) = self.group_of(key, &read.group) else { return 0 };
        let count = [read.count, read.budget.entries].into_iter().flatten().min();
        let of_pending =
            |pending: usize| self.average_bytes(key, count.unwrap_or(u64::MAX).min(pending as u64));
        if from != GroupReadFrom::New {
            return group
                .consumers
                .id(&read.consumer)
                .map_or(0, |id| of_pending(group.consumers.get(id).pending.len()));
        }
        let claimed = read.claim_min_idle_ms.map_or(0, |_| of_pending(group.pending.len()));
        claimed + self.delivery_bytes((key, &read.group), &read.consumer, count)
    }

    fn group_of(&self, key: &StreamKey, name: &GroupName) -> Option<&Group> {
        self.keyspace.get(key)?.group(name)
    }

    /// The size of so many average entries or members.
    fn average_bytes(&self, key: &StreamKey, count: u64) -> usize {
        let of_stream = self.keyspace.get(key).map(|stream| (stream.entries.memory_bytes(), stream.length()));
        let of_value = || self.keyspace.value(key).map(|value| (value.memory_bytes(), value.length() as u64));
        let (bytes, length) = of_stream.or_else(of_value).unwrap_or_default();
        bytes / length.max(1) as usize * count.min(length) as usize
    }
}
