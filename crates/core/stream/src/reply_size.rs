//! Estimates the replies of commands, so that a router can reserve memory for them. No outcome depends on that.

use rivermark_commands::command::{GroupReadFrom, Step, XReadGroup};
use rivermark_commands::query::{Direction, XRange};
use rivermark_commands::{Command, NoBlobs, Query};
use rivermark_types::limits::READ_BYTES_MAX;
use rivermark_types::{ConsumerName, EntryId, GroupName, StreamKey};

use crate::machine::Machine;
use crate::stream::group::Group;

/// About how many bytes a command that [returns data](Command::returns_data) would return from this shard now.
pub fn reply_bytes(machine: &Machine, command: &Command) -> usize {
    let count = match command {
        Command::Transaction(transaction) => {
            let of_step = |step: &Step| match step {
                Step::Command(command) => reply_bytes(machine, command),
                Step::Query(query) => machine.estimate_bytes(machine.last_stamp, query, &NoBlobs),
            };
            return transaction.steps.iter().filter(|step| step.returns_data()).map(of_step).sum();
        }
        Command::XReadGroup(read) => {
            let of_streams = read.streams.iter().map(|(key, from)| read_bytes(machine, read, key, *from));
            return of_streams.sum::<usize>().min(READ_BYTES_MAX);
        }
        Command::XClaim(claim) => claim.ids.len() as u64,
        Command::XAutoClaim(claim) => group_of(machine, &claim.target.key, &claim.target.group)
            .map_or(0, |group| claim.count.min(group.pending.len() as u64)),
        Command::Value(command) => command.write.properties().returned,
        Command::MultiKey(write) => write.as_pop().and_then(|pop| pop.count).unwrap_or(1),
        _ => 1,
    };
    command.keys().map(|key| average_bytes(machine, key, count)).sum()
}

/// The size of the reply for a read with `>`, without CLAIM.
pub fn delivery_bytes(
    machine: &Machine,
    (key, name): (&StreamKey, &GroupName),
    consumer: &ConsumerName,
    count: Option<u64>,
) -> usize {
    let Some(group) = group_of(machine, key, name) else { return 0 };
    let mut count = count.unwrap_or(u64::MAX);
    let mut retried = 0;
    if group.policy.is_some() {
        count = count.min(group.capacity(group.consumers.id(consumer)));
        retried = average_bytes(machine, key, count.min(group.pending.ready()));
    }
    let start = group.last_id.successor().unwrap_or(EntryId::MAX);
    let new = XRange {
        key: key.clone(),
        start,
        end: EntryId::MAX,
        count: Some(count),
        direction: Direction::Forward,
    };
    (retried + machine.estimate_bytes(machine.last_stamp, &Query::XRange(new), &NoBlobs)).min(READ_BYTES_MAX)
}

fn read_bytes(machine: &Machine, read: &XReadGroup, key: &StreamKey, from: GroupReadFrom) -> usize {
    let Some(group) = group_of(machine, key, &read.group) else { return 0 };
    let count = [read.count, read.budget.entries].into_iter().flatten().min();
    let of_pending =
        |pending: usize| average_bytes(machine, key, count.unwrap_or(u64::MAX).min(pending as u64));
    if from != GroupReadFrom::New {
        return group
            .consumers
            .id(&read.consumer)
            .map_or(0, |id| of_pending(group.consumers.get(id).pending.len()));
    }
    let claimed = read.claim_min_idle_ms.map_or(0, |_| of_pending(group.pending.len()));
    claimed + delivery_bytes(machine, (key, &read.group), &read.consumer, count)
}

fn group_of<'a>(machine: &'a Machine, key: &StreamKey, name: &GroupName) -> Option<&'a Group> {
    machine.keyspace.get(key)?.group(name)
}

/// The size of so many average entries or members.
fn average_bytes(machine: &Machine, key: &StreamKey, count: u64) -> usize {
    let of_stream = machine.keyspace.get(key).map(|stream| (stream.entries.memory_bytes(), stream.length()));
    let of_value = || machine.keyspace.value(key).map(|value| (value.memory_bytes(), value.length() as u64));
    let (bytes, length) = of_stream.or_else(of_value).unwrap_or_default();
    bytes / length.max(1) as usize * count.min(length) as usize
}
