//! No job pays for another, for a late worker or for a client's habits.

use rivermark_commands::{Command, Outcome, Rejection};

use crate::queues::dead_letters::values;
use crate::queues::shards::Shards;
use crate::text::command;

fn on(shards: &mut Shards, connection: u64, text: &str) -> Outcome {
    let mut command = command(text);
    match &mut command {
        Command::XReadGroup(read) => read.connection = Some(connection),
        Command::XClaim(claim) => claim.connection = Some(connection),
        Command::XNack(nack) => nack.details.connection = Some(connection),
        other => panic!("{other:?} has no connection"),
    }
    shards.apply(&command)
}

#[test]
fn a_job_that_crashes_its_worker_is_the_only_dead_letter() {
    for (read, deliveries) in [
        ("XREADGROUP GROUP g a STREAMS j >", 1),
        ("XREADGROUP GROUP g a STREAMS j >", 3),
        ("XREADGROUP GROUP g a STREAMS j 0", 3),
        ("XAUTOCLAIM j g a 1 0", 3),
        ("XCLAIM j g a 1 1 2 3 4 5", 3),
        ("XCLAIM j g a 0 1 2 3 4 5", 3),
    ] {
        let mut shards = Shards::with_account(
            &format!("ACKWAIT 100 BACKOFF 0 MAXDELIVER {deliveries} DEADLETTER dead"),
            5,
        );
        let mut delivered = shards.read("a", 9);
        for _ in 0..9 {
            for ms in delivered.iter().take_while(|ms| **ms != 2) {
                shards.run(&format!("XACK j g {ms}"));
            }
            shards.wait(if read.ends_with("j 0") { 1 } else { 100 });
            delivered = shards.ms(read);
        }
        assert_eq!((shards.integer("XLEN dead"), shards.states()), (1, [0; 3]), "{read}");
    }
}

#[test]
fn a_late_xnack_is_ignored_and_that_of_a_pool_is_not() {
    let mut shards = Shards::with_account("ACKWAIT 100 BACKOFF 0", 1);
    let read = |shards: &mut Shards, connection| on(shards, connection, "XREADGROUP GROUP g a STREAMS j >");
    let counts = |shards: &mut Shards, connection| {
        on(shards, connection, "XNACK j g FAIL IDS 1 1") == Outcome::Integer(1)
    };
    read(&mut shards, 1);
    shards.wait(100);
    read(&mut shards, 2);
    assert!(!counts(&mut shards, 1));
    assert!(counts(&mut shards, 3), "it has never had the job");
    read(&mut shards, 3);
    assert!(counts(&mut shards, 2), "its delivery was answered");
    read(&mut shards, 1);
    shards.wait(100);
    assert!(counts(&mut shards, 1), "it has had the last delivery");
    read(&mut shards, 2);
    on(&mut shards, 1, "XCLAIM j g a 0 1 JUSTID");
    assert!(counts(&mut shards, 1), "it has renewed the lease");
}

#[test]
fn a_late_xnack_is_ignored_after_a_redrive() {
    let mut shards = Shards::with_account("ACKWAIT 100 BACKOFF 0 MAXDELIVER 1 DEADLETTER dead", 1);
    on(&mut shards, 1, "XREADGROUP GROUP g a STREAMS j >");
    shards.wait(100);
    assert_eq!(shards.redrive("j", "dead"), 1);
    on(&mut shards, 2, "XREADGROUP GROUP g b STREAMS j >");
    let nack = |connection| on(&mut shards, connection, "XNACK j g FAIL IDS 1 1");
    assert_eq!([1, 2].map(nack), [0, 1].map(Outcome::Integer));
}

#[test]
fn reading_pending_entries_counts_one_delivery_for_each_backoff() {
    let mut shards = Shards::with_account("ACKWAIT 200 BACKOFF 500,1000 MAXDELIVER 3 DEADLETTER dead", 1);
    shards.read("a", 1);
    for _ in 0..25 {
        assert_eq!(shards.ms("XREADGROUP GROUP g a STREAMS j 0"), [1]);
        shards.wait(100);
    }
    assert_eq!(shards.ms("XREADGROUP GROUP g a STREAMS j 0"), [0; 0]);
    assert_eq!(values(&mut shards, "dead"), ["1 j g 1-0 max-deliver 3 a"]);
}

#[test]
fn xpending_shows_as_idle_what_xclaim_hands_over() {
    for (limit, expected) in [("PREFETCH 0", &[3][..]), ("MAXPENDING 1", &[]), ("PREFETCH 1", &[])] {
        let mut shards = Shards::with_account("ACKWAIT 9000 BACKOFF 9000", 4);
        shards.read("a", 4);
        for failure in ["FAIL IDS 1 2", "SILENT IDS 1 3", "FATAL IDS 1 4"] {
            shards.run(&format!("XNACK j g {failure}"));
        }
        shards.ok(&format!("XGROUP SETPOLICY j g ACKWAIT 9000 {limit}"));
        shards.wait(3000);
        for (query, least) in [("XPENDING j g IDLE 2000 - + 9", None), ("XPENDING j g - + 9", Some(2000))] {
            let Outcome::PendingRange(all) = shards.run(query) else { panic!("no range") };
            let idle: Vec<_> = all.iter().filter(|it| it.idle_ms >= least).map(|it| it.id.ms).collect();
            assert_eq!(idle, expected, "{limit}: {query}");
        }
        assert_eq!(shards.ms("XCLAIM j g a 2000 1 2 3 4"), expected, "{limit}");
    }
}

#[test]
fn xnack_names_a_delay_and_a_reason() {
    let mut shards = Shards::with_account("ACKWAIT 100 BACKOFF 9000 MAXDELIVER 2 DEADLETTER dead", 1);
    shards.read("a", 1);
    shards.run("XNACK j g FAIL IDS 1 1 DELAY 2s REASON timeout");
    shards.wait(1999);
    assert_eq!(shards.read("a", 1), [0; 0]);
    shards.wait(1);
    assert_eq!(shards.read("a", 1), [1]);
    shards.wait(100);
    assert_eq!(values(&mut shards, "dead"), ["1 j g 1-0 max-deliver 2 a timeout"]);
    assert_eq!(shards.redrive("j", "dead"), 1);
    shards.ok("XGROUP SETPOLICY j g ACKWAIT 0");
    assert_eq!(shards.run("XNACK j g FAIL IDS 1 1 DELAY 1"), Outcome::Rejected(Rejection::NackNeedsPolicy));
}

#[test]
fn the_cursor_of_xautoclaim_passes_a_last_attempt() {
    let mut shards = Shards::with_account("ACKWAIT 100 BACKOFF 0 MAXDELIVER 2 DEADLETTER dead", 2);
    shards.read("a", 2);
    shards.wait(100);
    for next in [2, 0] {
        assert!(
            matches!(shards.run("XAUTOCLAIM j g b 1 0"), Outcome::AutoClaimed(it) if it.cursor.ms == next)
        );
    }
}
