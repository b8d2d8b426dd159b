//! Brings a recovered shard back into agreement with its clients and the other shards, which may have seen log entries that it has
//! lost. `chaos/model/recovery` checks the rules for messages.

use rivermark_commands::command::{DeliveryPath, InboxMessage, MessageId, MoveTarget, Resume, ShardPair};
use rivermark_commands::{BlobResult, Effect, Outcome, Rejection};
use rivermark_types::EntryId;

use super::{receiver, sender};
use crate::commands::{Change, migration};
use crate::outbox::outgoing::OutboxMessage;

/// More numbers than any lost log entries can have used.
const SKIPPED: u64 = 1 << 40;

pub(super) fn resume(change: &mut Change<'_>, resume: &Resume) -> BlobResult<Outcome> {
    if resume.slot_epoch > change.bounds.slot_epoch {
        migration::skip_to(change, resume.slot_epoch, &resume.slots)?;
    }
    // A command that a router sends again may have been applied, and have posted its parts, in a lost log entry.
    change.forgets_sessions = true;
    // A WATCH may have recorded a lost version.
    change.keyspace.restore_version(change.keyspace.version().saturating_add(SKIPPED));
    // The ids of all other streams go by the clock, which has passed the lost ones.
    change.keyspace.change_where(
        |stream| stream.last_id.ms >= resume.now.get(),
        |stream| stream.last_id = EntryId::new(stream.last_id.ms, stream.last_id.seq.saturating_add(SKIPPED)),
    );
    for &to in &resume.peers {
        let shard_pair = ShardPair { from: resume.shard, to };
        // Unlike an increment, this also passes the numbers of an earlier recovery that the survivor has missed.
        change.cross_shard.outbox.skip_to(shard_pair, resume.recovery.saturating_mul(SKIPPED));
        post_barrier(change, shard_pair, false);
    }
    let reserving = change.cross_shard.reservations.iter().map(|(id, _)| id.shard_pair);
    let mut senders = change.cross_shard.inbox.queued_pairs();
    senders.extend(reserving);
    // A shard that was removed has sent all its messages, and cannot answer.
    for shard_pair in senders.into_iter().filter(|pair| !resume.peers.contains(&pair.from)) {
        let (last, barrier) =
            (MessageId { shard_pair, number: u64::MAX - 1 }, InboxMessage::Barrier { is_answer: true });
        receiver::deliver(change, last, &barrier, DeliveryPath::OutboxRelay)?;
    }
    Ok(Outcome::Done)
}

/// A barrier is delivered after all earlier messages, and the reservation of an undecided move would wait for the barrier.
pub(super) fn post_barrier(change: &mut Change<'_>, shard_pair: ShardPair, is_answer: bool) {
    while let Some(number) = change.cross_shard.outbox.first_undecided(shard_pair) {
        sender::decide(
            change,
            MessageId { shard_pair, number },
            &MoveTarget::Refused(Rejection::MoveContended),
        );
    }
    let number = change.cross_shard.outbox.post(shard_pair, OutboxMessage::Barrier { is_answer });
    // Reads over several shards compare how far the moves have come at both ends.
    change.cross_shard.record_move(MessageId { shard_pair, number });
    change.effects.push(Effect::StreamPosted);
}
