//! How a backup treats transactions and moves that are in flight.

use std::collections::BTreeSet;

use rivermark_stream::OutboxMessage;
use rivermark_stream::backup::{CompletedShard, Ledger, PrunedShard, Pruner};
use rivermark_types::ShardId;

use super::*;

const PAIR: ShardPair = ShardPair { from: ShardId::new(1), to: ShardId::new(2) };

/// A machine with its log. All batches have the same stamp, so ids depend on the entries before them.
#[derive(Clone)]
struct Shard {
    machine: Machine,
    log: Vec<Batch>,
}

impl Shard {
    fn new() -> Self {
        Self { machine: Machine::new(Settings::default()), log: Vec::new() }
    }

    fn run(&mut self, command: impl Into<Command>) -> Outcome {
        let batch = Batch { stamp: at(10).into(), parts: vec![part(0, 0, 0, &[command.into()])] };
        let applied = self.machine.apply(&batch);
        self.log.push(batch);
        outcomes(applied).remove(0)
    }

    /// Adds an entry to `own`, and posts `other`.
    fn post(&mut self, other: Command) {
        let others = vec![(PAIR.to, transaction(other).pack())];
        self.run(OutboxCommand::Post { from: PAIR.from, own: transaction(xadd("own")), others });
    }

    fn begin_rename(&mut self) {
        let moved =
            Move { from: key("old"), to: key("new"), kind: MoveKind::Rename, if_exists: IfExists::Replace };
        self.run(xadd("old"));
        self.run(OutboxCommand::BeginMove { shard_pair: PAIR, moved, memory: MemoryCheck::Skip });
    }

    fn decide(&mut self, number: u64) {
        self.run(OutboxCommand::Decide { message_id: message_id(number), target: MoveTarget::Missing });
    }

    fn acknowledge(&mut self, number: u64) {
        self.run(OutboxCommand::Acknowledge { message_id: message_id(number), rejection: None });
    }

    fn receive(&mut self, sender: &Self, number: u64) {
        let message_id = message_id(number);
        let via = DeliveryPath::Router;
        let message = match sender.machine.outbox_message(message_id).expect("it is in the outbox") {
            OutboxMessage::Part(part) => InboxMessage::Part(part),
            OutboxMessage::Move(pending) => InboxMessage::Reserve(pending.reservation.clone()),
            OutboxMessage::Cancel => InboxMessage::Cancel,
            OutboxMessage::Barrier { is_answer } => InboxMessage::Barrier { is_answer },
            OutboxMessage::Stream(stream) => {
                for (index, piece) in (0..).zip(pieces_of(&stream)) {
                    let if_exists = stream.if_exists();
                    self.run(OutboxCommand::ReceivePiece { message_id, index, piece, if_exists });
                }
                return;
            }
        };
        self.run(OutboxCommand::Deliver { message_id, message, via });
    }

    /// Replays the log from an entry on, as if the earlier ones were in a snapshot.
    fn pruned(&self, ledger: &Ledger, snapshot_entries: usize) -> PrunedShard {
        let mut machine = Self::new().machine;
        let mut pruner = Pruner::new(ledger, PAIR.to);
        for batch in &self.log[..snapshot_entries] {
            machine.apply(batch);
        }
        for batch in &self.log[snapshot_entries..] {
            pruner.apply(&mut machine, batch, &NoBlobs).expect("nothing is cold");
        }
        pruner.finish(machine)
    }
}

fn message_id(number: u64) -> MessageId {
    MessageId { shard_pair: PAIR, number }
}

fn transaction(command: Command) -> Transaction {
    Transaction { watches: Vec::new(), steps: vec![Step::Command(command)] }
}

fn xadd_at(name: &'static str, ms: u64) -> Command {
    let Command::XAdd(add) = xadd(name) else { unreachable!("xadd makes one") };
    Command::XAdd(XAdd { id: NewEntryId::Exact(id(ms)), ..add })
}

fn ledger(sender: &Shard, receiver: &Shard) -> Ledger {
    let mut ledger = Ledger::default();
    ledger.add(PAIR.from, &sender.machine);
    ledger.add(PAIR.to, &receiver.machine);
    ledger
}

fn complete(machine: &Machine, ledger: &Ledger) -> CompletedShard {
    machine.clone().complete(at(10), ledger.incoming(PAIR.to), &NoBlobs).expect("nothing is cold")
}

/// Each stream with its length.
fn lengths(completed: &CompletedShard) -> String {
    let streams = completed.snapshot.stream_images().map(|stream| {
        format!("{} {}", String::from_utf8_lossy(stream.key.name()), stream.outline().totals.entries)
    });
    streams.collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>().join(", ")
}

#[test]
fn applied_queued_and_unsent_parts_count_once_and_in_order() {
    let mut sender = Shard::new();
    let mut receiver = Shard::new();
    sender.post(xadd("s"));
    for ms in 21..24 {
        sender.post(xadd_at("s", ms));
    }
    receiver.receive(&sender, 0);
    receiver.receive(&sender, 2);
    sender.acknowledge(2);
    let ledger = ledger(&sender, &receiver);
    assert_eq!(lengths(&complete(&receiver.machine, &ledger)), "s 4");
    assert!(ledger.pairs_with_gaps().is_empty());
}

#[test]
fn a_reserved_key_gets_its_stream_only_if_the_move_is_decided() {
    let mut sender = Shard::new();
    let mut receiver = Shard::new();
    for _ in 0..5 {
        receiver.run(xadd("new"));
    }
    sender.begin_rename();
    sender.post(xadd("new"));
    for number in 0..2 {
        receiver.receive(&sender, number);
    }
    assert_eq!(lengths(&complete(&receiver.machine, &ledger(&sender, &receiver))), "new 6");
    sender.decide(0);
    let completed = complete(&receiver.machine, &ledger(&sender, &receiver));
    assert_eq!((lengths(&completed).as_str(), completed.displaced.len()), ("new 2", 0));
}

#[test]
fn a_stream_never_replaces_a_key_that_is_not_reserved() {
    let mut sender = Shard::new();
    let mut receiver = Shard::new();
    sender.begin_rename();
    sender.decide(0);
    assert_eq!(lengths(&complete(&receiver.machine, &ledger(&sender, &receiver))), "new 1");
    for _ in 0..5 {
        receiver.run(xadd("new"));
    }
    let completed = complete(&receiver.machine, &ledger(&sender, &receiver));
    assert_eq!((lengths(&completed).as_str(), completed.displaced.len()), ("new 5", 1));
}

#[test]
fn acknowledged_messages_are_recovered_from_the_senders_log() {
    let mut sender = Shard::new();
    let stale = Shard::new();
    sender.post(xadd("s"));
    sender.begin_rename();
    sender.decide(1);
    for number in 0..2 {
        sender.acknowledge(number);
    }
    let mut ledger = ledger(&sender, &stale);
    assert_eq!(ledger.pairs_with_gaps(), BTreeSet::from([PAIR]));
    let mut machine = Shard::new().machine;
    for batch in &sender.log {
        ledger.recover(&machine, batch);
        machine.apply(batch);
    }
    assert!(ledger.pairs_with_gaps().is_empty());
    assert_eq!(lengths(&complete(&stale.machine, &ledger)), "new 1, s 1");
}

#[test]
fn orphans_are_left_out_and_later_writes_keep_their_outcomes() {
    let mut sender = Shard::new();
    let mut receiver = Shard::new();
    sender.begin_rename();
    let stale = sender.clone();
    receiver.receive(&sender, 0);
    sender.decide(0);
    sender.post(xadd("s"));
    for number in 0..2 {
        receiver.receive(&sender, number);
    }
    let Outcome::KeyVersions(versions) =
        receiver.machine.query(at(10), &rivermark_commands::Query::KeyVersions(vec![key("s")]))
    else {
        panic!("no versions")
    };
    let watches = vec![(key("s"), versions[0])];
    receiver.run(Command::Transaction(Transaction { watches, ..transaction(xadd("s")) }));
    let ledger = ledger(&stale, &receiver);
    let PrunedShard { mut machine, removed, kept } = receiver.pruned(&ledger, 1);
    assert_eq!((removed, kept), (BTreeSet::from([PAIR]), BTreeSet::new()));
    assert_eq!(lengths(&complete(&machine, &ledger)), "s 1");
    let delete = Command::XDel(XDel { key: key("s"), ids: vec![EntryId::new(10, 1)] });
    assert_eq!(outcomes(apply(&mut machine, 10, &[delete])), [Outcome::Integer(1)], "the id is the same");
    for snapshot_entries in [2, receiver.log.len()] {
        assert_eq!(receiver.pruned(&ledger, snapshot_entries).kept, BTreeSet::from([PAIR]));
    }
}

#[test]
fn orphans_stay_if_a_later_write_needs_them() {
    let stale = Shard::new();
    let mut sender = Shard::new();
    let mut receiver = Shard::new();
    sender.post(xgroup_create("s", GroupStart::After(EntryId::MIN)));
    receiver.receive(&sender, 0);
    receiver.run(xadd("s"));
    receiver.run(xreadgroup("s", 1));
    let PrunedShard { machine, removed, kept } = receiver.pruned(&ledger(&stale, &receiver), 0);
    assert_eq!((removed, kept), (BTreeSet::new(), BTreeSet::from([PAIR])));
    assert_eq!(machine.digest(), receiver.machine.digest());
}

#[test]
fn a_missing_shard_affects_only_the_shard_pairs_that_were_used() {
    let mut sender = Shard::new();
    let mut ledger = Ledger::default();
    ledger.add(PAIR.from, &sender.machine);
    assert!(ledger.pairs_of_missing_shards().is_empty());
    sender.post(xadd("s"));
    ledger.add(PAIR.from, &sender.machine);
    assert_eq!(ledger.pairs_of_missing_shards(), BTreeSet::from([PAIR]));
}
