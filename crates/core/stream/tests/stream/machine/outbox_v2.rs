//! Outbox messages between two shards, as version 2 sends them. Both are restored from a snapshot after every step.

use rivermark_commands::{Query, Rejection};
use rivermark_stream::{OutboxMessage, SnapshotRestore};
use rivermark_types::ShardId;
use rivermark_types::limits::{RECEIPT_MS_MAX, SHARD_PAIR_BYTES_MAX};

use super::*;

pub const PAIR: ShardPair = ShardPair { from: ShardId::new(1), to: ShardId::new(2) };
const A_YEAR_MS: u64 = 365 * 24 * 3600 * 1000;

pub struct Shard {
    pub machine: Machine,
    pub stamp: u64,
}

impl Shard {
    pub fn new() -> Self {
        Self { machine: Machine::new(Settings::default()), stamp: 1 }
    }

    pub fn run(&mut self, command: impl Into<Command>) -> Outcome {
        let outcome = outcomes(apply(&mut self.machine, self.stamp, &[command.into()])).remove(0);
        let snapshot = self.machine.snapshot();
        let mut restore = SnapshotRestore::new();
        for chunk in snapshot.chunks() {
            restore.push(&chunk).expect("an intact chunk");
        }
        self.machine = restore.finish().expect("a whole snapshot");
        assert_eq!(self.machine.digest(), snapshot.digest());
        outcome
    }

    pub fn ask(&self, query: Query) -> Outcome {
        self.machine.query(at(self.stamp), &query)
    }

    pub fn length(&self, key: StreamKey) -> i64 {
        let Outcome::Integer(length) = self.ask(Query::XLen(key)) else { panic!("XLEN is a number") };
        length
    }

    /// The pieces of the only stream in the outbox.
    pub fn pieces(&self) -> Vec<OutboxCommand> {
        let [(message_id, OutboxMessage::Stream(stream))] = &self.machine.pending_messages(9)[..] else {
            panic!("expected one stream in the outbox")
        };
        let message_id = *message_id;
        let if_exists = stream.if_exists();
        let pieces = (0..).zip(pieces_of(stream));
        pieces
            .map(|(index, piece)| OutboxCommand::ReceivePiece { message_id, index, piece, if_exists })
            .collect()
    }
}

pub fn message_id(number: u64) -> MessageId {
    MessageId { shard_pair: PAIR, number }
}

pub fn adding(name: &'static str) -> Transaction {
    Transaction { watches: Vec::new(), steps: vec![Step::Command(xadd(name))] }
}

pub fn post(part: Bytes) -> OutboxCommand {
    OutboxCommand::Post { from: PAIR.from, own: adding("a"), others: vec![(PAIR.to, part)] }
}

fn receive(number: u64, via: DeliveryPath) -> OutboxCommand {
    OutboxCommand::Receive { message_id: message_id(number), part: adding("b").pack(), via }
}

pub fn acknowledge(rejection: Option<Rejection>) -> OutboxCommand {
    OutboxCommand::Acknowledge { message_id: message_id(0), rejection }
}

fn rename(if_exists: IfExists) -> OutboxCommand {
    OutboxCommand::PostStream(PAIR, Move { from: key("a"), to: key("b"), kind: MoveKind::Rename, if_exists })
}

#[test]
fn a_part_is_pending_until_acknowledged_and_its_number_is_not_reused() {
    let mut sender = Shard::new();
    let posted = sender.run(post(adding("b").pack()));
    assert_eq!(posted, Outcome::Posted { numbers: vec![0], own: vec![Outcome::EntryId(id(1))] });
    assert!(
        matches!(&sender.machine.pending_messages(9)[..], [(_, OutboxMessage::Part(part))] if *part == adding("b").pack())
    );
    sender.run(acknowledge(None));
    assert!(sender.machine.pending_messages(9).is_empty());
    assert!(matches!(sender.run(post(Bytes::new())), Outcome::Posted { numbers, .. } if numbers == [1]));
}

#[test]
fn a_part_is_applied_once_in_any_order_and_after_any_time() {
    let mut receiver = Shard::new();
    for (number, length) in [(2, 1), (2, 1), (0, 2), (0, 2), (1, 3), (2, 3), (1, 3), (3, 4)] {
        receiver.run(receive(number, DeliveryPath::Router));
        assert_eq!(receiver.length(key("b")), length);
        receiver.stamp += A_YEAR_MS;
    }
}

#[test]
fn a_late_router_gets_the_outcome_for_a_while() {
    let mut receiver = Shard::new();
    for number in [0, 0, 1] {
        receiver.run(receive(number, DeliveryPath::OutboxRelay));
    }
    receiver.stamp = RECEIPT_MS_MAX;
    assert_eq!(
        receiver.run(receive(0, DeliveryPath::Router)),
        Outcome::Transaction(vec![Outcome::EntryId(id(1))])
    );
    receiver.stamp = 2 * RECEIPT_MS_MAX;
    assert_eq!(receiver.run(receive(1, DeliveryPath::Router)), Outcome::Nil);
    assert_eq!(receiver.length(key("b")), 2);
}

#[test]
fn a_full_outbox_refuses_the_whole_transaction() {
    let mut sender = Shard::new();
    let large = post(vec![0; SHARD_PAIR_BYTES_MAX / 32].into());
    let mut run = |command: &OutboxCommand| {
        outcomes(apply(&mut sender.machine, 1, &[command.clone().into()])).remove(0)
    };
    assert!((0..32).all(|_| matches!(run(&large), Outcome::Posted { .. })));
    assert_eq!(run(&large), Outcome::Rejected(Rejection::OutboxFull(PAIR.to)));
    run(&acknowledge(None));
    assert!(matches!(run(&large), Outcome::Posted { .. }));
    assert_eq!(sender.length(key("a")), 33);
}

#[test]
fn a_stream_arrives_whole_and_appears_with_its_last_piece() {
    let mut sender = Shard::new();
    let mut receiver = Shard::new();
    // One piece ends within the large entry, and the next one among the pending entries.
    let Command::XAdd(small) = xadd("a") else { unreachable!() };
    let fields = Fields::from_pairs([(&b"f"[..], &vec![7; (2 << 20) - 10_000][..])]);
    let mut commands = vec![xadd("a"); 1000];
    commands.extend([Command::XAdd(XAdd { fields, ..small }), xgroup_create("a", GroupStart::After(id(0)))]);
    commands.extend([xreadgroup("a", 1000), expire_in("a", 500)]);
    apply(&mut sender.machine, 1, &commands);
    let dumped = sender.ask(Query::Dump(key("a")));
    sender.run(rename(IfExists::Replace));
    assert_eq!((sender.length(key("a")), sender.ask(Query::Receipt(message_id(0)))), (0, Outcome::Nil));
    let pieces = sender.pieces();
    let early = receiver.machine.move_balance();
    for (index, arrived) in [(0, 1), (2, 1), (0, 1), (1, 2)] {
        assert_eq!(receiver.run(pieces[index].clone()), Outcome::Integer(arrived));
        assert_eq!(receiver.length(key("b")), 0);
    }
    assert_eq!([2, 0].map(|index| receiver.run(pieces[index].clone())), [Outcome::Done, Outcome::Done]);
    assert!(receiver.ask(Query::Dump(key("b"))) == dumped);
    assert_eq!(receiver.machine.next_deadline(), Some(at(501)));
    assert_eq!(sender.machine.move_balance(), None);
    sender.run(acknowledge(None));
    assert_eq!(sender.ask(Query::Receipt(message_id(0))), Outcome::Done);
    assert_eq!(sender.machine.move_balance(), receiver.machine.move_balance());
    assert_ne!(sender.machine.move_balance(), early);
}

#[test]
fn a_stream_may_expire_on_its_way() {
    let mut sender = Shard::new();
    let mut receiver = Shard::new();
    apply(&mut sender.machine, 1, &[xadd("a"), expire_in("a", 5), rename(IfExists::Replace).into()]);
    receiver.stamp = 6;
    assert_eq!(receiver.run(sender.pieces().remove(0)), Outcome::Done);
    assert_eq!(receiver.machine.key_count(), 0);
}

#[test]
fn a_stream_whose_new_key_was_taken_meanwhile_is_not_lost() {
    for is_old_key_taken in [false, true] {
        let mut sender = Shard::new();
        let mut receiver = Shard::new();
        apply(&mut sender.machine, 1, &[xadd("a"), xadd("a"), rename(IfExists::Keep).into()]);
        receiver.run(xadd("b"));
        for _ in 0..2 {
            assert_eq!(receiver.run(sender.pieces().remove(0)), Outcome::Rejected(Rejection::KeyExists));
            receiver.run(Command::FlushAll);
            receiver.stamp += A_YEAR_MS;
        }
        if is_old_key_taken {
            sender.run(xadd("a"));
        }
        sender.run(acknowledge(Some(Rejection::KeyExists)));
        let kept = match sender.ask(Query::Receipt(message_id(0))) {
            Outcome::Rejected(Rejection::KeyExists) if !is_old_key_taken => key("a"),
            Outcome::Rejected(Rejection::Displaced(other)) if sender.length(key("a")) == 1 => other,
            other => panic!("{other:?}"),
        };
        assert_eq!((kept.slot(), sender.length(kept)), (key("a").slot(), 2));
    }
}
