//! Estimates the replies of commands from the average size of entries and members. No outcome depends on that.

use rivermark_commands::Command;
use rivermark_commands::command::{GroupReadFrom, SortedSetWrite, ValueWrite, XReadGroup};
use rivermark_types::StreamKey;
use rivermark_types::limits::READ_BYTES_MAX;

use super::Machine;
use crate::stream::progress::Progress;

impl Machine {
    /// About how many bytes a command that [returns data](Command::returns_data) would return from this shard now.
    pub fn reply_bytes(&self, command: &Command) -> usize {
        match command {
            Command::XReadGroup(read) => {
                let of_streams = read
                    .streams
                    .iter()
                    .map(|(key, from)| self.entry_bytes(key, self.readable(read, key, *from)));
                of_streams.sum::<usize>().min(READ_BYTES_MAX)
            }
            Command::XClaim(claim) => self.entry_bytes(&claim.target.key, claim.ids.len() as u64),
            Command::XAutoClaim(claim) => {
                let group =
                    self.keyspace.get(&claim.target.key).and_then(|stream| stream.group(&claim.target.group));
                self.entry_bytes(
                    &claim.target.key,
                    group.map_or(0, |group| claim.count.min(group.pending.len() as u64)),
                )
            }
            Command::Value(command) if let Some(value) = self.keyspace.value(&command.key) => {
                let count = if let ValueWrite::SortedSet(SortedSetWrite::PopMin(Some(count))) = command.write
                {
                    count
                } else {
                    1
                };
                part_of(value.memory_bytes(), value.length() as u64, count)
            }
            _ => 0,
        }
    }

    fn readable(&self, read: &XReadGroup, key: &StreamKey, from: GroupReadFrom) -> u64 {
        let Some((stream, group)) = self.keyspace.get(key).and_then(|it| Some((it, it.group(&read.group)?)))
        else {
            return 0;
        };
        let consumer = || group.consumers.id(&read.consumer);
        let new = group.lag(&Progress::of(stream)).unwrap_or(stream.length());
        let available = match from {
            GroupReadFrom::Pending(_) => {
                consumer().map_or(0, |id| group.consumers.get(id).pending.len() as u64)
            }
            GroupReadFrom::New if group.policy.is_some() => {
                new.saturating_add(group.pending.ready()).min(group.capacity(consumer()))
            }
            GroupReadFrom::New if read.claim_min_idle_ms.is_some() => {
                new.saturating_add(group.pending.len() as u64)
            }
            GroupReadFrom::New => new,
        };
        [read.count, read.budget.entries].into_iter().flatten().fold(available, u64::min)
    }

    fn entry_bytes(&self, key: &StreamKey, count: u64) -> usize {
        self.keyspace
            .get(key)
            .map_or(0, |stream| part_of(stream.entries.memory_bytes(), stream.length(), count))
    }
}

fn part_of(bytes: usize, length: u64, count: u64) -> usize {
    bytes / length.max(1) as usize * count.min(length) as usize
}
