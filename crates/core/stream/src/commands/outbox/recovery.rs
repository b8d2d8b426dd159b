//! Brings a recovered shard back into agreement with its clients and the other shards, which may have seen log entries that it has
//! lost. `chaos/model/recovery` checks the rules for messages.

use rivermark_commands::command::{DeliveryPath, InboxMessage, MessageId, Resume, ShardPair};
use rivermark_commands::{BlobResult, Outcome};
use rivermark_types::EntryId;

use super::receiver;
use super::sender::post_barrier;
use crate::commands::{Change, migration};

/// More numbers than any lost log entries can have used.
const SKIPPED: u64 = 1 << 40;

pub(super) fn resume(change: &mut Change<'_>, resume: &Resume) -> BlobResult<Outcome> {
    if resume.slot_epoch > change.bounds.slot_epoch {
        migration::skip_to(change, resume.slot_epoch, &resume.slots)?;
    }
    change.record_loss(None);
    // A command that a router sends again may have been applied, and have posted its parts, in a lost log entry.
    change.forgets_sessions = true;
    // A WATCH may have recorded a lost version.
    change.keyspace.restore_version(change.keyspace.version().saturating_add(SKIPPED));
    change.keyspace.renew_identities();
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
        let last = MessageId { shard_pair, number: u64::MAX - 1 };
        let barrier = InboxMessage::Barrier { is_answer: true };
        receiver::deliver(change, last, &barrier, DeliveryPath::OutboxRelay)?;
    }
    Ok(Outcome::Done)
}
