//! A shard goes back to an earlier state, and comes to agree with another one again.

use rivermark_commands::{Answer, Query};
use rivermark_stream::{OutboxMessage, streams_with_sections_of};
use rivermark_types::{ShardId, versions};

use super::*;
use crate::host::Host;
use crate::machine::outbox_v2::{PAIR, adding, message_id, post};

/// A shard that restarts from a snapshot after each command.
#[derive(Clone)]
struct Shard {
    host: Host,
    stamp: u64,
}

impl Shard {
    fn run(&mut self, command: impl Into<Command>) -> Outcome {
        let batch = Batch { stamp: at(self.stamp).into(), parts: vec![part(0, 0, 0, &[command.into()])] };
        let Answer::Parts(parts) = self.host.apply(&batch).0.answer else { panic!("the batch has a part") };
        self.host.restart();
        check(&self.host.machine, &self.host.files).expect("the invariants hold");
        outcomes(Applied { parts, effects: Vec::new(), tally: Default::default() }).remove(0)
    }

    fn length(&self, key: StreamKey) -> i64 {
        match self.host.machine.try_query(at(self.stamp), &Query::XLen(key), &self.host.files) {
            Ok(Outcome::Integer(length)) => length,
            other => panic!("XLEN returned {other:?}"),
        }
    }
}

fn shard() -> Shard {
    let mut shard = Shard { host: Host::new(streams_with_sections_of::<4>()), stamp: 1 };
    shard.run(Command::Version(versions::ACCOUNTS));
    shard
}

fn recovered(survivor: &Shard, shard: ShardId, peers: &[ShardId]) -> Shard {
    let mut survivor = Shard { stamp: 1, ..survivor.clone() };
    let resume =
        Resume { shard, recovery: 1, now: at(100), peers: peers.to_vec(), slot_epoch: 0, slots: Vec::new() };
    survivor.run(OutboxCommand::Resume(resume));
    survivor
}

/// Does what the outbox relays would, but takes no move beyond its reservation.
fn relay(one: &mut Shard, other: &mut Shard) {
    for round in 0..6 {
        let (sender, receiver) =
            if round % 2 == 0 { (&mut *one, &mut *other) } else { (&mut *other, &mut *one) };
        for (message_id, message) in sender.host.machine.pending_messages(99).into_iter().rev() {
            let message = match message {
                OutboxMessage::Part(part) => InboxMessage::Part(part),
                OutboxMessage::Move(pending) => InboxMessage::Reserve(pending.reservation.clone()),
                OutboxMessage::Cancel => InboxMessage::Cancel,
                OutboxMessage::Barrier { is_answer } => InboxMessage::Barrier { is_answer },
                OutboxMessage::Stream(_) => unreachable!("no move is decided"),
            };
            let is_done = !matches!(message, InboxMessage::Reserve(_));
            receiver.run(OutboxCommand::Deliver { message_id, message, via: DeliveryPath::OutboxRelay });
            is_done.then(|| sender.run(OutboxCommand::Acknowledge { message_id, rejection: None }));
        }
    }
}

fn begin_rename() -> OutboxCommand {
    let moved = Move { from: key("a"), to: key("c"), kind: MoveKind::Rename, if_exists: IfExists::Replace };
    OutboxCommand::BeginMove { shard_pair: PAIR, moved, memory: MemoryCheck::Skip }
}

fn assert_settled(sender: &Shard, receiver: &Shard, length: i64) {
    assert_eq!([key("b"), key("c")].map(|key| receiver.length(key)), [length, 0], "no key is reserved");
    assert!(
        sender.host.machine.pending_messages(9).is_empty()
            && receiver.host.machine.pending_messages(9).is_empty()
    );
    let [mut sent, received] = [sender, receiver].map(|shard| shard.host.machine.move_watermarks());
    // Each lists its outbox first.
    sent.reverse();
    assert_eq!(sent, received);
}

#[test]
fn a_recovered_sender_repeats_no_message_and_its_new_ones_arrive() {
    let mut sender = shard();
    let mut receiver = shard();
    sender.run(post(adding("b").pack()));
    let survivor = sender.clone();
    sender.run(post(adding("b").pack()));
    sender.run(begin_rename());
    relay(&mut sender, &mut receiver);

    let mut sender = recovered(&survivor, PAIR.from, &[PAIR.to]);
    sender.run(post(adding("b").pack()));
    relay(&mut sender, &mut receiver);
    assert_settled(&sender, &receiver, 3);
}

#[test]
fn a_recovered_receiver_does_not_wait_for_what_it_has_lost() {
    let mut sender = shard();
    let mut receiver = shard();
    let survivor = receiver.clone();
    sender.run(post(adding("b").pack()));
    relay(&mut sender, &mut receiver);
    sender.run(post(adding("b").pack()));
    sender.run(begin_rename());

    let mut receiver = recovered(&survivor, PAIR.to, &[PAIR.from]);
    sender.run(post(adding("b").pack()));
    relay(&mut sender, &mut receiver);
    assert_settled(&sender, &receiver, 2);
    assert_eq!(sender.length(key("a")), 3, "the RENAME is cancelled");
}

#[test]
fn a_recovered_receiver_does_not_wait_for_a_shard_that_was_removed() {
    let mut receiver = shard();
    let reservation = Reservation { key: key("b"), bytes: 0, memory: MemoryCheck::Skip };
    for (number, message) in
        [(0, InboxMessage::Reserve(reservation)), (2, InboxMessage::Part(adding("b").pack()))]
    {
        receiver.run(OutboxCommand::Deliver {
            message_id: message_id(number),
            message,
            via: DeliveryPath::Router,
        });
    }
    assert_eq!(recovered(&receiver, PAIR.to, &[]).length(key("b")), 1);
}

#[test]
fn a_stream_that_is_ahead_of_the_clock_reuses_no_id() {
    let add = || xadd("a");
    let mut shard = Shard { stamp: 500, ..shard() };
    shard.run(add());
    let survivor = shard.clone();
    let (Outcome::EntryId(lost), Outcome::EntryId(next)) =
        (shard.run(add()), recovered(&survivor, PAIR.from, &[]).run(add()))
    else {
        panic!("both are added")
    };
    assert!(next > lost, "{next} follows {lost}");
}
