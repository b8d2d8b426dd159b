//! Decides whether a log can be replayed without lost entries. Clients and other shards have acted on its first run, so whatever
//! comes out differently must stay within the damaged streams.
//!
//! Dead letters do not: they take the numbers of outbox messages, to which later log entries and the receivers refer. Nor do the
//! versions of keys, which one counter issues and which a later WATCH has recorded, nor the memory that a limit has gone by.

use bytes::Bytes;
use rivermark_commands::command::{Acknowledgement, Amend, Bound, QueueCommand, Step};
use rivermark_commands::{Batch, Command, Part};
use rivermark_types::StreamKey;

use crate::machine::Machine;
use crate::stream::Stream;

/// See [`rivermark_commands::Tiered::is_safe_to_replay`].
pub(crate) fn is_safe_to_replay(machine: &Machine, amendment: &Amend, payload: &Bytes) -> bool {
    let damaged: Vec<&StreamKey> = amendment.ranges.iter().map(|range| &range.key).collect();
    let arriving = machine.cross_shard.inbox.streams().filter(|(key, _)| damaged.contains(key));
    let mut streams =
        damaged.iter().filter_map(|key| machine.keyspace.get(key)).chain(arriving.map(|(_, stream)| stream));
    let Ok(Batch { parts, .. }) = Batch::decode(payload) else { return false };
    machine.bounds.bytes_max.is_none()
        && machine.bounds.databases.is_empty()
        && !machine.cross_shard.inbox.has_queued()
        && streams.all(is_self_contained)
        && parts
            .iter()
            .flat_map(Part::iter)
            .all(|command| command.is_ok_and(|it| is_command_safe_to_replay(machine, it, &damaged)))
}

fn is_command_safe_to_replay(machine: &Machine, mut command: Command, damaged: &[&StreamKey]) -> bool {
    let mut is_safe = true;
    let is_transaction = command.change_transaction(|transaction| {
        let is_step_safe_to_replay = |step: &Step| {
            if let Step::Command(step) = step {
                is_command_safe_to_replay(machine, step.clone(), damaged)
            } else {
                true
            }
        };
        is_safe = transaction.watches.is_empty() && transaction.steps.iter().all(is_step_safe_to_replay);
    });
    if is_transaction {
        return is_safe;
    }
    let concerns_all = matches!(
        command,
        Command::Migration(_) | Command::Bound(Bound::Bytes(Some(_)) | Bound::Databases(_))
    ) || matches!(&command, Command::ClusterInfo(info) if !info.defaults.is_empty());
    !concerns_all
        && command.keys().filter(|key| damaged.contains(key)).all(|key| affects_only(machine, &command, key))
}

/// Whether it affects only this stream, and loses no entry there if it comes out differently.
fn affects_only(machine: &Machine, command: &Command, key: &StreamKey) -> bool {
    let has_no_default = || machine.queues.default_for(key, machine.version()).is_none();
    matches!(
        command,
        Command::XAdd(_)
            | Command::XTrim(_)
            | Command::XDel(_)
            | Command::XDelEx(_)
            | Command::XDelDamaged(_)
            | Command::XIdmpRecord(_)
            | Command::XAck(_)
            | Command::XAckDel(_)
            | Command::XNack(_)
            | Command::XClaim(_)
            | Command::XAutoClaim(_)
            | Command::XGroupSetId(_)
            | Command::XGroupDestroy(_)
            | Command::XGroupCreateConsumer(_)
            | Command::XGroupDelConsumer(_)
            | Command::Delete(_)
            | Command::Expire(_)
            | Command::Persist(_)
    ) || matches!(command, Command::XGroupCreate(_) if has_no_default())
        || matches!(command, Command::XReadGroup(read) if read.streams.len() == 1 && read.acknowledgement == Acknowledgement::Explicit)
        || matches!(command, Command::Queue(it) if matches!(
            **it,
            QueueCommand::ConnectionClosed { .. } | QueueCommand::Suspend { .. } | QueueCommand::SetDamaged { .. }
        ))
}

/// FULL-ERROR could refuse an XADD that was acknowledged.
fn is_self_contained(stream: &Stream) -> bool {
    !stream.has_full_error() && stream.groups.values().all(|group| group.dead_letter().is_none())
}
