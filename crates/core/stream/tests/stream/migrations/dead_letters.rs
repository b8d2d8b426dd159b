//! Dead letters during a migration. `j` and `{j}` are in the low slots, and `dead` is in the high ones.

use rivermark_commands::command::{
    DeliveryPath, GroupRef, InboxMessage, MemoryCheck, MessageId, OutboxCommand, QueueCommand, Reservation,
    ShardPair,
};
use rivermark_commands::dead_letter::original_id;
use rivermark_commands::{Command, Outcome, Rejection};
use rivermark_types::{EntryId, GroupName, ShardId, versions};

use crate::migrations::cluster::{Cluster, HIGH, LOW};
use crate::text::key;

fn source() -> GroupRef {
    GroupRef { key: key("j"), group: GroupName::new("g".into()) }
}

/// The entries 1 to 4 of `j` are pending.
fn with_queue() -> Cluster {
    let mut cluster = Cluster::of_two();
    cluster.run("XGROUP CREATE j g 0 MKSTREAM");
    assert_eq!(cluster.run("XGROUP SETPOLICY j g ACKWAIT 100000 DEADLETTER dead"), Outcome::Done);
    for ms in 1..=4 {
        cluster.run(&format!("XADD j {ms} n 1"));
    }
    cluster.run("XREADGROUP GROUP g c STREAMS j >");
    cluster
}

fn make_dead_letter(cluster: &mut Cluster, ms: u64) {
    assert_eq!(cluster.run(&format!("XNACK j g FATAL IDS 1 {ms}")), Outcome::Integer(1));
}

/// The entries whose dead letters have arrived, and how many are in transit.
fn letters(cluster: &mut Cluster) -> (Vec<u64>, u64) {
    let (Outcome::Entries(entries), Outcome::GroupPolicy(info)) =
        (cluster.run("XRANGE dead - +"), cluster.run("XINFO POLICY j g"))
    else {
        panic!("no group")
    };
    let ids = entries
        .iter()
        .map(|entry| original_id(entry.fields.expect("a live entry"), &source()).expect("a letter").ms);
    (ids.collect(), info.in_transit)
}

#[test]
fn letters_keep_their_order_whichever_end_moves() {
    for (source, target, slots) in [(2, 3, HIGH), (2, 1, HIGH), (1, 3, LOW), (1, 2, LOW)] {
        let mut cluster = with_queue();
        make_dead_letter(&mut cluster, 1);
        let migration = cluster.fence(source, target, slots);
        make_dead_letter(&mut cluster, 2);
        cluster.relay();
        assert_eq!(letters(&mut cluster), (vec![1], 1));
        assert_eq!(cluster.machine(1).held_dead_letters().len(), 1);
        assert_eq!(cluster.busy(migration.id), [0; 0]);
        cluster.detach(&migration);
        cluster.attach(&migration);
        cluster.switch(&migration);
        make_dead_letter(&mut cluster, 3);
        assert_eq!(letters(&mut cluster), (vec![1], 2));
        cluster.set_maps(Some(&migration), None);
        make_dead_letter(&mut cluster, 4);
        cluster.relay();
        assert_eq!(letters(&mut cluster), (vec![1, 2, 3, 4], 0), "from {source} to {target}");
    }
}

#[test]
fn a_letter_for_a_slot_that_has_just_left_is_held() {
    let mut cluster = with_queue();
    cluster.migrate(2, 1, HIGH);
    let migration = cluster.fence(1, 3, HIGH);
    make_dead_letter(&mut cluster, 1);
    cluster.detach(&migration);
    cluster.attach(&migration);
    cluster.switch(&migration);
    make_dead_letter(&mut cluster, 2);
    assert_eq!(letters(&mut cluster), (vec![1], 1));
    cluster.set_maps(Some(&migration), None);
    cluster.relay();
    assert_eq!(letters(&mut cluster), (vec![1, 2], 0));
}

#[test]
fn an_aborted_migration_releases_letters_and_redrives() {
    let mut cluster = with_queue();
    cluster.fence(2, 3, HIGH);
    make_dead_letter(&mut cluster, 1);
    let take = QueueCommand::TakeDeadLetters {
        key: key("dead"),
        source: source(),
        ids: vec![EntryId::new(cluster.now, 0)],
    };
    assert_eq!(cluster.propose(take.clone()), Outcome::Rejected(Rejection::Fenced));
    cluster.set_maps(None, None);
    cluster.relay();
    assert_eq!(letters(&mut cluster), (vec![1], 0));
    assert_eq!(cluster.propose(take), Outcome::Posted { numbers: vec![0], own: vec![Outcome::Integer(1)] });
}

#[test]
fn a_held_letter_waits_for_the_reservation_of_its_stream() {
    let mut cluster = with_queue();
    let migration = cluster.fence(2, 1, HIGH);
    make_dead_letter(&mut cluster, 1);
    cluster.detach(&migration);
    cluster.attach(&migration);
    cluster.switch(&migration);
    let message_id =
        MessageId { shard_pair: ShardPair { from: ShardId::new(3), to: ShardId::new(1) }, number: 0 };
    let deliver = |message| OutboxCommand::Deliver { message_id, message, via: DeliveryPath::Router };
    cluster.housekeep(
        1,
        deliver(InboxMessage::Reserve(Reservation { key: key("dead"), bytes: 0, memory: MemoryCheck::Skip })),
    );
    cluster.set_maps(None, None);
    assert_eq!(cluster.machine(1).held_dead_letters().len(), 1);
    cluster.housekeep(1, deliver(InboxMessage::Cancel));
    assert_eq!(letters(&mut cluster), (vec![1], 0));
}

#[test]
fn letters_that_wait_for_a_value_move_with_it() {
    let mut cluster = with_queue();
    for shard in 1..=2 {
        cluster.housekeep(shard, Command::Version(versions::VALUES));
    }
    cluster.run("HSET dead in the-way");
    make_dead_letter(&mut cluster, 1);
    cluster.relay();
    cluster.migrate(2, 3, HIGH);
    make_dead_letter(&mut cluster, 2);
    cluster.relay();
    assert_eq!(cluster.run("HDEL dead in"), Outcome::Integer(1));
    assert_eq!(letters(&mut cluster), (vec![1, 2], 0));
}
