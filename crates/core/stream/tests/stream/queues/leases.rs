//! Who gets an entry, and when it comes back.

use rivermark_commands::command::{Acknowledgement, ConsumerRef, QueueCommand, XReadGroup};
use rivermark_commands::{Command, NoBlobs};
use rivermark_stream::readiness::{self, Readiness, WaitCondition};
use rivermark_types::limits::{CONSUMER_IDLE_MS_MAX, LEASE_HOLD_MS};
use rivermark_types::{ConsumerName, GroupName, UnixMillis};

use crate::queues::shards::Shards;
use crate::text::{command, key};

const NONE: [u64; 0] = [];

#[test]
fn an_entry_comes_back_after_its_lease_and_each_step_of_the_backoff_and_never_earlier() {
    let mut shards = Shards::with_queue("ACKWAIT 100 BACKOFF 10,20", 1);
    for backoff in [10, 20, 20] {
        assert_eq!(shards.read("a", 9), [1]);
        shards.wait(99);
        assert_eq!(shards.states(), [1, 0, 0]);
        shards.wait(backoff);
        assert_eq!((shards.states(), shards.read("b", 9)), ([0, 1, 0], vec![]));
        shards.wait(1);
        assert_eq!(shards.states(), [0, 0, 1]);
    }
    assert_eq!((shards.integer("XACK j g 1"), shards.group("j g").redelivered), (1, 2));
}

#[test]
fn ready_entries_come_first_in_the_order_in_which_they_became_ready() {
    let mut shards = Shards::with_queue("ACKWAIT 100 BACKOFF 0", 5);
    shards.read("a", 3);
    shards.run("XNACK j g FAIL IDS 2 3 1");
    assert_eq!(shards.ms("XREADGROUP GROUP g n NOACK COUNT 1 STREAMS j >"), [4]);
    assert_eq!(shards.read("b", 9), [3, 1, 5]);
}

#[test]
fn claims_take_only_what_the_policy_has_given_up_on() {
    // Entry 1 is leased to `a` and 2 to `b`. Entry 3 is waiting, and 4 is ready.
    for (claim, expected) in [
        ("XCLAIM j g a 0 1 2 3 4", vec![1, 3, 4]),
        ("XCLAIM j g a 1 1 2 3 4", vec![4]),
        ("XAUTOCLAIM j g a 0 0", vec![4]),
        ("XREADGROUP GROUP g a CLAIM 0 STREAMS j >", vec![4]),
        ("XREADGROUP GROUP g a STREAMS j 0", vec![1]),
    ] {
        let mut shards = Shards::with_queue("ACKWAIT 1000", 4);
        shards.read("a", 1);
        shards.read("b", 3);
        shards.run("XNACK j g FAIL IDS 1 3");
        shards.run("XNACK j g SILENT IDS 1 4");
        shards.wait(500);
        assert_eq!(shards.ms(claim), expected, "{claim}");
    }
}

#[test]
fn a_heartbeat_renews_a_lease_without_counting_and_idle_shortens_it() {
    let mut shards = Shards::with_queue("ACKWAIT 100 BACKOFF 0 MAXDELIVER 2 DEADLETTER dead", 1);
    shards.read("a", 1);
    for heartbeat in ["XCLAIM j g a 0 1", "XCLAIM j g a 0 1 JUSTID", "XCLAIM j g a 0 1 IDLE 70 JUSTID"] {
        shards.wait(99);
        assert_eq!(shards.ms(heartbeat), [1]);
    }
    shards.wait(29);
    assert_eq!(shards.states(), [1, 0, 0]);
    shards.wait(1);
    assert_eq!((shards.read("b", 1), shards.ms("XCLAIM j g a 0 1")), (vec![1], vec![]));
}

#[test]
fn an_ack_wins_over_the_end_of_a_lease_in_the_same_batch() {
    let mut shards = Shards::with_queue("ACKWAIT 100 MAXDELIVER 1 DEADLETTER dead", 1);
    shards.read("a", 1);
    shards.now += 5000;
    assert_eq!((shards.integer("XACK j g 1"), shards.integer("XLEN dead")), (1, 0));
}

#[test]
fn a_new_leader_holds_leases_but_not_waits() {
    let mut shards = Shards::with_queue("ACKWAIT 100 BACKOFF 50", 2);
    shards.read("a", 2);
    shards.run("XNACK j g FAIL IDS 1 2");
    shards.now += 60_000;
    shards.elect();
    shards.wait(LEASE_HOLD_MS - 1);
    assert_eq!(shards.states(), [1, 0, 1]);
    shards.wait(1);
    assert_eq!(shards.states(), [0, 1, 1]);
    // There is no lease to hold now.
    shards.elect();
    shards.read("a", 1);
    shards.wait(100);
    assert_eq!(shards.states()[0], 0);
}

#[test]
fn limits_count_only_leases_and_a_pause_ends_by_itself() {
    let mut shards = Shards::with_queue("ACKWAIT 9000 MAXPENDING 3 PREFETCH 2", 9);
    assert_eq!(
        [shards.read("a", 9), shards.read("b", 9), shards.read("c", 9)],
        [vec![1, 2], vec![3], vec![]]
    );
    shards.run("XNACK j g FAIL IDS 1 3");
    assert_eq!(
        [shards.read("a", 9), shards.ms("XCLAIM j g a 0 3"), shards.read("c", 9)],
        [vec![], vec![], vec![4]]
    );
    shards.ok("XGROUP SETPOLICY j g PAUSE 2000 MAXPENDING 0");
    shards.wait(1999);
    assert_eq!([shards.read("c", 9), shards.ms("XAUTOCLAIM j g c 0 0")], [NONE, NONE]);
    assert_eq!(shards.ms("XCLAIM j g a 0 1"), [1]);
    shards.wait(1);
    assert_eq!(shards.read("c", 9), [3]);
}

#[test]
fn a_blocked_reader_is_ready_only_if_its_read_would_get_something() {
    let mut shards = Shards::with_queue("ACKWAIT 9000 MAXPENDING 2 PREFETCH 1", 2);
    let available = |shards: &Shards, consumer: &'static str, acknowledgement| {
        let machine = &shards.both[0].fresh;
        let group = GroupName::new("g".into());
        let quota = readiness::reader_quota(
            machine,
            (&key("j"), &group),
            &ConsumerName::new(consumer.into()),
            acknowledgement,
            &NoBlobs,
        );
        match readiness::readiness(
            machine,
            UnixMillis::new(shards.now),
            &WaitCondition::Group { key: key("j"), group },
            &NoBlobs,
        ) {
            Readiness::Wait => 0,
            Readiness::Ready { available } => available.min(quota),
        }
    };
    shards.read("a", 9);
    assert_eq!(["a", "b"].map(|consumer| available(&shards, consumer, Acknowledgement::Explicit)), [0, 1]);
    shards.read("b", 9);
    shards.run("XNACK j g SILENT IDS 1 2");
    assert_eq!(
        [Acknowledgement::Explicit, Acknowledgement::Implicit].map(|mode| available(&shards, "b", mode)),
        [1, 0]
    );
    shards.ok("XGROUP SETPOLICY j g PAUSE 10");
    assert_eq!(available(&shards, "b", Acknowledgement::Explicit), 0);
}

#[test]
fn closing_a_connection_shortens_only_the_leases_that_it_got() {
    let mut shards = Shards::with_queue("ACKWAIT 9000 BACKOFF 0 CLOSEWAIT 50", 3);
    let Command::XReadGroup(read) = command("XREADGROUP GROUP g a COUNT 1 STREAMS j >") else {
        unreachable!()
    };
    for connection in [7, 7, 8] {
        shards.apply(&Command::XReadGroup(XReadGroup { connection: Some(connection), ..read.clone() }));
    }
    let target = ConsumerRef { key: key("j"), group: read.group, consumer: read.consumer };
    shards.apply(&QueueCommand::ConnectionClosed { target, connection: 7 }.into());
    shards.wait(49);
    assert_eq!((shards.ms("XCLAIM j g a 0 2"), shards.states()), (vec![2], [3, 0, 0]));
    shards.wait(1);
    assert_eq!(shards.read("b", 9), [1]);
}

#[test]
fn deleting_a_consumer_or_moving_the_cursor_back_loses_and_doubles_nothing() {
    let mut shards = Shards::with_queue("ACKWAIT 9000", 4);
    shards.read("a", 3);
    shards.run("XACK j g 2");
    shards.ok("XGROUP SETID j g 0");
    assert_eq!(shards.read("b", 2), [2, 4]);
    assert_eq!((shards.integer("XGROUP DELCONSUMER j g a"), shards.read("b", 9)), (2, vec![1, 3]));
}

#[test]
fn a_removed_entry_is_lost_when_its_lease_ends_or_somebody_would_get_it() {
    let mut shards = Shards::with_queue("ACKWAIT 100 BACKOFF 0", 4);
    shards.read("a", 4);
    shards.run("XDEL j 1 3");
    assert_eq!((shards.ms("XAUTOCLAIM j g b 0 0"), shards.states()), (vec![], [4, 0, 0]));
    shards.wait(100);
    assert_eq!((shards.group("j g").lost, shards.read("b", 9), shards.group("j g").lost), (1, vec![2, 4], 2));
}

#[test]
fn without_its_policy_a_group_is_as_xnack_leaves_it() {
    let mut shards = Shards::with_queue("ACKWAIT 100", 2);
    shards.read("a", 2);
    shards.run("XNACK j g FAIL IDS 1 2");
    shards.ok("XGROUP SETPOLICY j g ACKWAIT 0");
    assert_eq!(shards.both[0].fresh.next_deadline(), None);
    assert_eq!((shards.read("b", 9), shards.ms("XAUTOCLAIM j g b 5000 0")), (vec![], vec![2]));
}

#[test]
fn a_consumer_without_entries_is_deleted_after_a_day() {
    let mut shards = Shards::with_queue("ACKWAIT 2592000000", 1);
    shards.read("busy", 1);
    shards.read("idle", 1);
    let is_new =
        |shards: &mut Shards, name| shards.integer(&format!("XGROUP CREATECONSUMER j g {name}")) == 1;
    shards.wait(CONSUMER_IDLE_MS_MAX - 1);
    assert!(!is_new(&mut shards, "idle"));
    shards.wait(1);
    assert!(is_new(&mut shards, "idle") && !is_new(&mut shards, "busy"));
}
