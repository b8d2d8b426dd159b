//! The outbox from version 3 on: order, reservations, leases and memory. Shards are restored from a snapshot after every step.

use rivermark_commands::command::{AssignedRole, Role};
use rivermark_commands::query::Keys;
use rivermark_commands::{Query, Rejection};
use rivermark_stream::OutboxMessage;
use rivermark_types::limits::MOVE_LEASE_MS;
use rivermark_types::versions;

use super::*;
use crate::machine::outbox_v2::{PAIR, Shard, acknowledge, adding, message_id, post};

const WAITING: Outcome = Outcome::Waiting { progress: 0 };
const CONTENDED: Outcome = Outcome::Rejected(Rejection::MoveContended);

fn shard() -> Shard {
    let mut shard = Shard::new();
    shard.run(Command::Version(versions::ORDERED_OUTBOX));
    shard
}

fn deliver(number: u64, message: InboxMessage) -> OutboxCommand {
    OutboxCommand::Deliver { message_id: message_id(number), message, via: DeliveryPath::Router }
}

fn part_adding(name: &'static str) -> InboxMessage {
    InboxMessage::Part(adding(name).pack())
}

fn reserve(name: &'static str, bytes: u64) -> InboxMessage {
    InboxMessage::Reserve(Reservation { key: key(name), bytes, memory: MemoryCheck::Enforce })
}

fn begin(if_exists: IfExists) -> OutboxCommand {
    let moved = Move { from: key("a"), to: key("b"), kind: MoveKind::Rename, if_exists };
    OutboxCommand::BeginMove { shard_pair: PAIR, moved, memory: MemoryCheck::Skip }
}

fn decide(number: u64, target: MoveTarget) -> OutboxCommand {
    OutboxCommand::Decide { message_id: message_id(number), target }
}

fn collect(number: u64) -> OutboxCommand {
    OutboxCommand::Collect { shard: PAIR.to, message_id: message_id(number) }
}

fn lease(scope: Scope) -> OutboxCommand {
    OutboxCommand::Lease { shard: PAIR.from, id: 7, scope }
}

fn reserved(number: u64) -> Outcome {
    Outcome::Rejected(Rejection::Reserved(message_id(number)))
}

fn added(sequence: u64) -> Outcome {
    Outcome::Transaction(vec![Outcome::EntryId(EntryId::new(1, sequence))])
}

#[test]
fn parts_are_applied_in_the_order_of_their_numbers() {
    let mut receiver = shard();
    for number in [2, 1, 2] {
        assert_eq!(receiver.run(deliver(number, part_adding("b"))), WAITING);
    }
    assert_eq!((receiver.run(collect(1)), receiver.length(key("b"))), (WAITING, 0));
    assert_eq!(receiver.run(deliver(0, part_adding("b"))), added(0));
    assert_eq!([2, 1, 1].map(|number| receiver.run(collect(number))), [added(2), added(1), Outcome::Nil]);
    assert_eq!((receiver.run(deliver(1, part_adding("b"))), receiver.length(key("b"))), (Outcome::Nil, 3));
}

#[test]
fn a_part_from_a_router_of_version_2_fills_its_place_in_the_order() {
    let mut receiver = shard();
    receiver.run(deliver(1, part_adding("b")));
    receiver.run(OutboxCommand::Receive {
        message_id: message_id(0),
        part: adding("b").pack(),
        via: DeliveryPath::Router,
    });
    assert_eq!(receiver.run(collect(1)), added(1));
}

#[test]
fn requests_for_the_new_key_wait_for_the_stream() {
    let mut sender = shard();
    let mut receiver = shard();
    sender.run(xadd("a"));
    sender.run(begin(IfExists::Replace));
    assert_eq!(receiver.run(deliver(0, reserve("b", 1))), Outcome::Integer(0));
    // The source serves until the decision.
    sender.run(xadd("a"));
    assert_eq!((sender.run(decide(0, MoveTarget::Missing)), sender.length(key("a"))), (Outcome::Done, 0));
    let database = key("b").database();
    let watching = Transaction { watches: vec![(key("b"), 0)], steps: Vec::new() };
    for command in [
        xadd("b"),
        Command::Delete(vec![key("c"), key("b")]),
        Command::FlushAll,
        Command::FlushDatabase(database),
        Command::Transaction(adding("b")),
        Command::Transaction(watching),
        lease(Scope::All).into(),
    ] {
        assert_eq!(receiver.run(command.clone()), reserved(0), "{command:?}");
    }
    let keys = |pattern: &'static str| Query::Keys(Keys { database, pattern: pattern.into() });
    for query in [Query::XLen(key("b")), Query::KeyCount(Some(database)), keys("b*"), Query::Importing] {
        assert_eq!(receiver.ask(query.clone()), reserved(0), "{query:?}");
    }
    assert_eq!(receiver.ask(keys("c*")), Outcome::Keys(Vec::new()));
    assert_eq!(
        receiver.run(Command::FlushDatabase(DatabaseIndex::new(1).expect("it exists"))),
        Outcome::Done
    );
    assert_eq!(receiver.run(deliver(1, part_adding("c"))), added(0));
    assert_eq!(receiver.run(deliver(2, part_adding("b"))), WAITING);
    assert_eq!(receiver.ask(Query::Reservation(message_id(0))), WAITING);
    assert_eq!(receiver.run(sender.pieces().remove(0)), Outcome::Done);
    assert_eq!(
        (receiver.run(collect(2)), receiver.ask(Query::Reservation(message_id(0)))),
        (added(2), Outcome::Done)
    );
    assert_eq!(sender.run(collect(0)), WAITING);
    sender.run(acknowledge(None));
    assert_eq!(sender.run(collect(0)), Outcome::Done);
    assert_eq!(sender.machine.move_balance(), receiver.machine.move_balance());
}

#[test]
fn an_empty_piece_aborts_a_move_unless_its_stream_has_arrived() {
    let piece = |index, piece| OutboxCommand::ReceivePiece {
        message_id: message_id(0),
        index,
        piece,
        if_exists: IfExists::Replace,
    };
    for halves in 0..=2 {
        let mut sender = shard();
        let mut receiver = shard();
        apply(&mut sender.machine, 1, &[xadd("a"), begin(IfExists::Replace).into()]);
        receiver.run(deliver(0, reserve("b", 1)));
        sender.run(decide(0, MoveTarget::Missing));
        assert_eq!(receiver.run(deliver(1, part_adding("b"))), WAITING);
        let OutboxCommand::ReceivePiece { piece: whole, .. } = sender.pieces().remove(0) else {
            unreachable!("these are pieces")
        };
        for (index, half) in (0..halves).zip(whole.chunks(whole.len().div_ceil(2))) {
            receiver.run(piece(index, Bytes::copy_from_slice(half)));
        }
        let rejection = (halves < 2).then_some(Rejection::PayloadInvalid);
        let outcome = rejection.clone().map_or(Outcome::Done, Outcome::Rejected);
        // A former leader's piece may come late.
        for late in [Bytes::new(), Bytes::new(), whole] {
            assert_eq!(receiver.run(piece(0, late)), outcome);
        }
        sender.run(acknowledge(rejection));
        let lengths = (sender.length(key("a")), receiver.length(key("b")));
        assert_eq!(lengths, if halves < 2 { (1, 1) } else { (0, 2) });
        assert_eq!(sender.machine.move_balance(), receiver.machine.move_balance());
    }
}

#[test]
fn only_the_first_decision_counts() {
    let refused = || MoveTarget::Refused(Rejection::MoveContended);
    for (first, second, outcome, left) in [
        (MoveTarget::Missing, refused(), Outcome::Done, 0),
        (refused(), MoveTarget::Missing, CONTENDED, 1),
        (MoveTarget::Exists, MoveTarget::Missing, Outcome::Rejected(Rejection::KeyExists), 1),
    ] {
        let mut sender = shard();
        apply(&mut sender.machine, 1, &[xadd("a"), begin(IfExists::Keep).into()]);
        assert_eq!([first, second].map(|target| sender.run(decide(0, target))), [outcome.clone(), outcome]);
        assert_eq!(sender.length(key("a")), left);
        assert_eq!(
            matches!(sender.machine.outbox_message(message_id(0)), Some(OutboxMessage::Cancel)),
            left == 1
        );
    }
}

#[test]
fn a_move_is_cancelled_if_its_source_is_gone_or_reserved() {
    let opposite = MessageId { shard_pair: ShardPair { from: PAIR.to, to: PAIR.from }, number: 0 };
    let reservation = OutboxCommand::Deliver {
        message_id: opposite,
        message: reserve("a", 1),
        via: DeliveryPath::OutboxRelay,
    };
    for (meanwhile, outcome) in
        [(Command::FlushAll, Outcome::Rejected(Rejection::NoSuchKey)), (reservation.into(), CONTENDED)]
    {
        let mut sender = shard();
        apply(&mut sender.machine, 1, &[xadd("a"), begin(IfExists::Replace).into(), meanwhile]);
        assert_eq!(sender.run(decide(0, MoveTarget::Missing)), outcome);
    }
}

#[test]
fn a_cancellation_frees_the_key_whenever_it_arrives() {
    let steps = [deliver(0, part_adding("c")), deliver(1, reserve("b", 1)), deliver(1, InboxMessage::Cancel)];
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let mut receiver = shard();
        receiver.run(deliver(2, part_adding("b")));
        for step in &order {
            receiver.run(steps[*step].clone());
        }
        assert_eq!(receiver.length(key("b")), 1, "{order:?}");
        assert_eq!(receiver.run(deliver(3, reserve("b", 1))), Outcome::Integer(1));
        assert_eq!(receiver.run(deliver(4, reserve("b", 1))), CONTENDED);
    }
}

#[test]
fn a_lease_blocks_moves_and_its_release_reports_if_one_happened() {
    let release = OutboxCommand::Release { shard: PAIR.from, id: 7 };
    for (waited_ms, is_held) in [(MOVE_LEASE_MS - 1, true), (MOVE_LEASE_MS, false)] {
        let mut shard = shard();
        apply(&mut shard.machine, 1, &[xadd("a"), begin(IfExists::Replace).into()]);
        assert_eq!(shard.run(lease(Scope::Keys(vec![key("a"), key("c")]))), Outcome::Done);
        assert_eq!(
            (shard.run(begin(IfExists::Replace)), shard.run(deliver(0, reserve("c", 1)))),
            (CONTENDED, CONTENDED)
        );
        assert_eq!(shard.run(deliver(1, reserve("d", 1))), Outcome::Integer(0));
        shard.stamp += waited_ms;
        assert_eq!(shard.run(decide(0, MoveTarget::Missing)) == CONTENDED, is_held);
        shard.stamp += MOVE_LEASE_MS;
        assert_eq!(shard.run(release.clone()) == Outcome::Done, is_held);
    }
}

#[test]
fn watermarks_detect_inconsistent_states_of_two_shards() {
    let mut sender = shard();
    let mut receiver = shard();
    apply(&mut sender.machine, 1, &[xadd("a"), begin(IfExists::Replace).into()]);
    let has_source = sender.machine.move_watermarks();
    let lacks_target = receiver.machine.move_watermarks();
    receiver.run(deliver(0, reserve("b", 1)));
    sender.run(decide(0, MoveTarget::Missing));
    let lacks_source = sender.machine.move_watermarks();
    let is_reserved = receiver.machine.move_watermarks();
    receiver.run(sender.pieces().remove(0));
    let has_target = receiver.machine.move_watermarks();
    let changing = MoveWatermarks::between(&has_source, lacks_source.clone());
    for (from, to, fits) in [
        (&has_source, &lacks_target, true),
        (&has_source, &is_reserved, true),
        (&lacks_source, &is_reserved, true),
        (&lacks_source, &has_target, true),
        (&has_source, &has_target, false),
        (&lacks_source, &lacks_target, false),
        (&changing, &has_target, false),
        (&changing, &lacks_target, false),
    ] {
        let shards = [(PAIR.from, from.clone()), (PAIR.to, to.clone())];
        assert_eq!(MoveWatermarks::are_consistent(&shards), fits, "{shards:?}");
    }
}

#[test]
fn data_in_transit_counts_against_the_limit() {
    let full = Outcome::Rejected(Rejection::OutOfMemory);
    let large = || Bytes::from(vec![0; 10_000]);
    for fill in [post(large()), deliver(1, InboxMessage::Part(large()))] {
        let mut shard = shard();
        shard.run(Command::Bound(Bound::Bytes(Some(10_000))));
        let admission = |memory| Query::Admission { shard: PAIR.to, keys: vec![key("a")], memory };
        assert_eq!(shard.ask(admission(MemoryCheck::Enforce)), Outcome::Done);
        shard.run(fill);
        assert_eq!(shard.run(xadd("a")), full);
        assert_eq!(
            [MemoryCheck::Enforce, MemoryCheck::Skip].map(|it| shard.ask(admission(it))),
            [full.clone(), Outcome::Done]
        );
    }
    let mut receiver = shard();
    receiver.run(Command::Bound(Bound::Bytes(Some(10_000))));
    for (number, name, bytes, fits) in
        [(0, "a", 10_001, false), (1, "a", 6_000, true), (2, "b", 4_001, false), (3, "b", 4_000, true)]
    {
        assert_eq!(receiver.run(deliver(number, reserve(name, bytes))) != full, fits, "{number}");
    }
}

#[test]
fn replicas_of_version_2_do_not_count_the_outbox() {
    let mut sender = Shard::new();
    sender.run(Command::Bound(Bound::Bytes(Some(10_000))));
    sender.run(post(vec![0; 10_000].into()));
    assert_eq!(
        (sender.machine.version(), sender.run(xadd("c"))),
        (versions::BOUNDS, Outcome::EntryId(id(1)))
    );
}

#[test]
fn a_session_is_suspended_until_its_refusal_is_acknowledged() {
    let mut receiver = shard();
    receiver.run(deliver(0, reserve("b", 1)));
    let mut run = |session, first, acknowledged, commands: &[Command]| {
        outcomes(apply_parts(&mut receiver.machine, 1, vec![part(session, first, acknowledged, commands)]))
    };
    let skipped = Outcome::Rejected(Rejection::Skipped);
    let entry = |n| Outcome::EntryId(EntryId::new(1, n));
    assert_eq!(run(1, 1, 1, &[xadd("c"), xadd("b"), xadd("c")]), [entry(0), reserved(0), skipped.clone()]);
    assert_eq!(run(1, 4, 3, &[xadd("c")]), [skipped]);
    assert_eq!(run(2, 1, 1, &[xadd("c")]), [entry(1)]);
    assert_eq!(run(1, 5, 5, &[xadd("c")]), [entry(2)]);
}

#[test]
fn watch_ignores_a_group_only_once_the_machine_knows_the_version() {
    for (mut shard, is_noticed) in [(Shard::new(), true), (shard(), false)] {
        apply(&mut shard.machine, 1, &[xadd("a"), xgroup_create("a", GroupStart::After(id(0)))]);
        let watched = shard.ask(Query::KeyVersions(vec![key("a")]));
        shard.run(xreadgroup("a", 1));
        assert_eq!(shard.ask(Query::KeyVersions(vec![key("a")])) != watched, is_noticed);
    }
}

#[test]
fn a_promotion_cancels_the_undecided_move_of_a_follower_and_refuses_the_next() {
    let mut sender = shard();
    sender.run(Command::Version(versions::STANDBY));
    // In this version an entry would go to a history file, and these shards have none.
    sender.run(crate::text::command("XGROUP CREATE a g 0 MKSTREAM"));
    sender.run(Command::SetRole(AssignedRole { role: Role::Standby { follower: 7 }, epoch: 1 }));
    let moved = Move { from: key("a"), to: key("b"), kind: MoveKind::Rename, if_exists: IfExists::Replace };
    let begin =
        OutboxCommand::BeginFollowerMove { shard_pair: PAIR, moved, memory: MemoryCheck::Skip, follower: 7 };
    assert!(matches!(sender.run(begin.clone()), Outcome::Posted { .. }));
    sender.run(Command::SetRole(AssignedRole { role: Role::Promoting, epoch: 2 }));
    assert_eq!(sender.run(decide(0, MoveTarget::Missing)), CONTENDED);
    assert_eq!(sender.ask(Query::Exists(vec![key("a")])), Outcome::Integer(1));
    assert_eq!(sender.run(begin), Outcome::Rejected(Rejection::NotFollower));
}
