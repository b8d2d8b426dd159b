//! What a shard refuses for its slot epoch or for a fence, and when it is drained.

use rivermark_commands::command::{
    Bound, DeliveryPath, IfExists, InboxMessage, MemoryCheck, MessageId, Move, MoveKind, OutboxCommand,
    QueueCommand, Route, Scope, ShardPair, Slice, Step, Transaction,
};
use rivermark_commands::{Batch, Command, NoBlobs, Outcome, PartBuilder, Query, Rejection};
use rivermark_stream::readiness::{self, Readiness, WaitCondition};
use rivermark_types::limits::MOVE_LEASE_MS;
use rivermark_types::{DatabaseIndex, EntryId, KeyPosition, SessionId, ShardId, UnixMillis};

use crate::migrations::cluster::{Cluster, HIGH, batch, slot};
use crate::text::{command, key};

const RESHARDED: Outcome = Outcome::Rejected(Rejection::Resharded);
const FENCED: Outcome = Outcome::Rejected(Rejection::Fenced);
const EMPTY: Transaction = Transaction { watches: Vec::new(), steps: Vec::new() };

fn pair(from: u32, to: u32) -> ShardPair {
    ShardPair { from: ShardId::new(from), to: ShardId::new(to) }
}

fn post(from: u32, to: u32) -> OutboxCommand {
    OutboxCommand::Post {
        from: ShardId::new(from),
        own: EMPTY,
        others: vec![(ShardId::new(to), EMPTY.pack())],
    }
}

fn begin_move() -> OutboxCommand {
    let moved = Move { from: key("j"), to: key("dead"), kind: MoveKind::Rename, if_exists: IfExists::Keep };
    OutboxCommand::BeginMove { shard_pair: pair(1, 2), moved, memory: MemoryCheck::Skip }
}

fn lease(shard: u32) -> OutboxCommand {
    OutboxCommand::Lease { shard: ShardId::new(shard), id: 9, scope: Scope::All }
}

fn flush_slice() -> Command {
    Command::Slice(Box::new(Slice::Flush { database: DatabaseIndex::default(), from: KeyPosition::START }))
}

#[test]
fn a_command_for_another_slot_epoch_is_refused_even_without_keys() {
    let mut cluster = Cluster::of_two();
    cluster.run("XADD j 1 n 1");
    let count = Transaction { watches: Vec::new(), steps: vec![Step::Query(Query::KeyCount(None))] };
    let commands = ["XADD j * n 1", "XADD dead * n 1"].map(command).into_iter().chain([
        Command::FlushAll,
        Command::FlushDatabase(DatabaseIndex::default()),
        flush_slice(),
        Command::Transaction(count),
        post(1, 2).into(),
        begin_move().into(),
        lease(1).into(),
        QueueCommand::Suspend { key: key("dead"), is_suspended: true }.into(),
    ]);
    let digest = cluster.machine(1).digest();
    let epoch = cluster.route(1).slot_epoch;
    for command in commands {
        for slot_epoch in [0, epoch - 1, epoch + 1] {
            let route = Route { slot_epoch, ..cluster.route(1) };
            assert_eq!(cluster.apply(1, &route, command.clone()), RESHARDED, "{command:?}");
        }
    }
    assert_eq!(cluster.machine(1).digest(), digest);
    assert_eq!(
        cluster.housekeep(1, QueueCommand::Suspend { key: key("j"), is_suspended: true }),
        Outcome::Done
    );
    assert_eq!(
        cluster.housekeep(1, Command::Bound(Bound::Slots(vec![(slot(0), slot(16_383))]))),
        Outcome::Done
    );
    assert!(!cluster.machine(1).owns(&key("dead")), "only migrations change the slots now");
}

#[test]
fn a_retired_shard_repeats_its_outcomes_and_refuses_the_rest() {
    let mut cluster = Cluster::of_two();
    let old = cluster.route(2);
    let now = UnixMillis::new(cluster.now);
    let of_session = |count| {
        let mut part = PartBuilder::new(SessionId::new(7), 1, 0);
        for ms in 1..=count {
            part.push_routed(&old, &command(&format!("XADD dead {ms} n 1")));
        }
        Batch { stamp: now.into(), parts: vec![part.finish()] }
    };
    let added = cluster.apply_batch(2, &of_session(1)).remove(0);
    cluster.migrate(2, 1, HIGH);
    assert_eq!(cluster.apply_batch(2, &of_session(3)), [added, RESHARDED, RESHARDED]);
    let foreign = Outcome::Rejected(Rejection::ForeignSlot);
    assert_eq!(cluster.apply(2, &cluster.route(2), command("XADD dead * n 1")), foreign);
    assert_eq!(cluster.run("XLEN dead"), Outcome::Integer(1));
}

#[test]
fn a_blocked_reader_is_ready_once_its_slot_has_left() {
    let mut cluster = Cluster::new();
    let readiness = |cluster: &Cluster, name| {
        let condition = WaitCondition::Entries { key: key(name), after: EntryId::MIN };
        readiness::readiness(cluster.machine(1), UnixMillis::default(), &condition, &NoBlobs)
    };
    assert_eq!(readiness(&cluster, "dead"), Readiness::Wait);
    cluster.migrate(1, 2, HIGH);
    assert_eq!(readiness(&cluster, "dead"), Readiness::Ready { available: 0 });
    assert_eq!(readiness(&cluster, "j"), Readiness::Wait);
}

#[test]
fn a_fence_refuses_new_work_and_waits_for_what_has_begun() {
    let mut cluster = Cluster::of_two();
    cluster.run("XADD j 1 n 1");
    assert!(matches!(cluster.apply(1, &cluster.route(1), post(1, 2)), Outcome::Posted { .. }));
    let stale = cluster.route(1);
    let migration = cluster.fence(2, 3, 16_000..=16_383);
    for (shard, command) in [(1, post(1, 2)), (2, post(2, 1)), (1, begin_move()), (2, lease(2))] {
        assert_eq!(cluster.apply(shard, &cluster.route(shard), command.clone()), FENCED, "{command:?}");
    }
    let admission = Query::Admission { shard: ShardId::new(2), keys: Vec::new(), memory: MemoryCheck::Skip };
    assert_eq!([1, 2].map(|shard| cluster.ask(shard, &admission)), [Outcome::Done, FENCED]);
    assert_eq!(cluster.busy(migration.id), [1]);
    assert_eq!(cluster.busy(u64::MAX), [1, 2, 3], "no shard has such a map");
    cluster.finish(&migration);
    assert_eq!(cluster.apply(1, &stale, post(1, 2)), FENCED, "the receiver has other slots now");
    assert!(matches!(cluster.apply(1, &cluster.route(1), post(1, 2)), Outcome::Posted { .. }));
    assert_eq!(cluster.apply(1, &cluster.route(1), post(1, 4)), FENCED, "that shard was removed");
}

#[test]
fn an_older_map_is_ignored() {
    let mut cluster = Cluster::of_two();
    let migration = cluster.fence(2, 3, HIGH);
    let late = cluster.map(1, Some(&migration), Some(&migration));
    cluster.set_maps(None, None);
    assert_eq!(cluster.housekeep(1, late), Outcome::Done);
    assert!(matches!(cluster.apply(1, &cluster.route(1), post(1, 2)), Outcome::Posted { .. }));
}

#[test]
fn a_queued_message_from_or_at_a_fenced_shard_is_waited_for() {
    for (from, to) in [(2, 1), (1, 2)] {
        let mut cluster = Cluster::of_two();
        let migration = cluster.fence(2, 3, HIGH);
        for (number, busy) in [(1, vec![to]), (0, Vec::new())] {
            let message_id = MessageId { shard_pair: pair(from, to), number };
            let message = InboxMessage::Part(EMPTY.pack());
            cluster.housekeep(to, OutboxCommand::Deliver { message_id, message, via: DeliveryPath::Router });
            assert_eq!(cluster.busy(migration.id), busy);
        }
    }
}

#[test]
fn a_flush_keeps_its_lease_and_a_migration_ends_an_expired_one() {
    let mut cluster = Cluster::of_two();
    assert_eq!(cluster.apply(2, &cluster.route(2), lease(2)), Outcome::Done);
    let migration = cluster.fence(2, 3, 16_000..=16_383);
    cluster.apply_batch(2, &batch(cluster.now + 1000, &cluster.route(2), &[flush_slice()]));
    cluster.now += MOVE_LEASE_MS;
    assert_eq!(cluster.busy(migration.id), [2]);
    cluster.now += 1000;
    cluster.finish(&migration);
    assert_eq!(cluster.housekeep(2, OutboxCommand::Release { shard: ShardId::new(2), id: 9 }), Outcome::Nil);
}
