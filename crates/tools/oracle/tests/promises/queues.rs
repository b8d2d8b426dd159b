//! The promises of queues. Each violation stands beside the most similar histories that are correct.

use std::collections::BTreeSet;

use rivermark_oracle::Invariant::{self, *};
use rivermark_oracle::queues::{Policy, Queue, Request, Retention, check};

use crate::queue_script::{final_state, queue};

/// The entries 1 and 2 exist, and `a` gets the first at 1000.
const LEASED: &str = "1 p add 1; 2 p add 2; 1000 a read => 1";

fn policy() -> Policy {
    Policy { ack_wait_ms: 1_000, backoff_ms: vec![100, 500], ..Policy::default() }
}

fn with_dead_letters() -> Policy {
    Policy { max_deliver: 2, dead_letter: Some("dead".to_owned()), ..policy() }
}

#[track_caller]
fn assert_finds(queue: &Queue, expected: &[Invariant], script: &str) {
    let violations = check(queue).violations;
    let found: BTreeSet<Invariant> = violations.iter().map(|violation| violation.invariant).collect();
    assert_eq!(found, expected.iter().copied().collect(), "{script}: {violations:#?}");
}

/// Each script continues [`LEASED`].
#[track_caller]
fn assert_all(policy: &Policy, cases: &[(&str, &[Invariant])]) {
    for (script, expected) in cases {
        assert_finds(&queue(policy, &format!("{LEASED}; {script}")), expected, script);
    }
}

#[test]
fn a_lease_has_one_holder() {
    assert_all(
        &policy(),
        &[
            ("1999 b read => 1", &[LeaseExclusive]),
            ("1999 b claim => 1", &[LeaseExclusive]),
            ("1999 b renew 1 => 1", &[LeaseExclusive]),
            ("1999 a read => 1", &[LeaseExclusive]),
            ("&1000 b read => 1", &[LeaseExclusive]),
            ("1999 a history => 1; 1999 a renew 1 => 1", &[]),
            ("2100 b read => 1", &[]),
            ("2000 b renew 1 => 1", &[]),
            ("1500 a renew 1 => 1; 2100 b read => 1", &[LeaseExclusive]),
            ("1500 a renew 1 => ?; 2100 b read => 1", &[]),
            ("1500 a renew 1 =>", &[LeaseExclusive]),
            ("2000 a renew 1 =>", &[]),
            ("1100 a silent 1; 1100 b read => 1", &[]),
            ("1100 a silent 1 => ?; 1100 b read => 1", &[]),
            ("1100 a silent 1 => 0; 1100 b read => 1", &[LeaseExclusive]),
            ("1100 b read => 1; 1100 a silent 1 => ?", &[LeaseExclusive]),
            ("1100 a delconsumer; 1100 b read => 1", &[]),
            ("1100 c delconsumer; 1100 b read => 1", &[LeaseExclusive]),
            ("1100 a ack 1; 5000 b read => 1", &[AckedStaysAcked]),
            ("1100 a ack 1; 1100 b ack 1", &[AckedStaysAcked]),
            ("1100 a ack 1 => ?; 5000 b read => 1", &[]),
        ],
    );
}

#[test]
fn entries_of_one_key_come_one_after_the_other() {
    let cases: [(&str, &[Invariant]); 9] = [
        ("1100 b read => 2", &[KeyOrder]),
        ("1100 b read => 2; 1200 a ack 1", &[KeyOrder]),
        ("1100 a fail 1; 1100 b read => 2", &[KeyOrder]),
        ("1100 a ack 1; 1100 b read => 2", &[]),
        ("1100 a ack 1 => ?; 1100 b read => 2", &[]),
        ("1100 a fatal 1; 1100 b read => 2", &[]),
        ("1100 p delete 1; 1100 b read => 2", &[]),
        ("2100 b read => 1; 5000 c read => 2", &[]),
        ("1100 p add 3; 1100 b read => 3; 1200 a ack 1; 1200 a read => 2", &[]),
    ];
    for (script, expected) in cases {
        let queue =
            queue(&Policy { is_ordered: true, ..with_dead_letters() }, &format!("{LEASED}; {script}"));
        assert_finds(&Queue { keys: 2, ..queue }, expected, script);
    }
}

#[test]
fn a_filtered_entry_is_counted_and_not_delivered() {
    let filtering = |script: &str, account: &str| Queue {
        keys: 2,
        last: Some(final_state(&format!("entries 1 3, added 2, account {account}"))),
        ..queue(
            &Policy { filter: vec![0], ..policy() },
            &format!("1 p add 1; 3 p add 3; 1000 a read => 1; 1000 a ack 1{script}"),
        )
    };
    assert_finds(&filtering("", "2 1 0 0 0 0 1"), &[], "filtered");
    assert_finds(&filtering("", "2 1 0 0 1 0 0"), &[AccountExact, LossesCounted], "counted as discarded");
    assert_finds(
        &filtering("; 1100 a read => 3; 1100 a ack 3", "2 2 0 0 0 0 0"),
        &[FilterExact, AccountExact],
        "delivered",
    );
}

#[test]
fn a_lease_may_end_early_once_its_connection_may_be_closed() {
    assert_all(
        &Policy { close_wait_ms: 200, ..policy() },
        &[
            ("1300 b read => 1", &[]),
            ("1199 b read => 1", &[LeaseExclusive]),
            ("1300 b read => 1; 1400 a read => 2", &[LeaseExclusive]),
            ("1300 b read => 1; 1400 a2 read => 2", &[]),
        ],
    );
}

#[test]
fn a_new_leader_holds_the_leases() {
    assert_all(
        &policy(),
        &[
            ("1500 - failover; 16499 b read => 1", &[LeasesHeld]),
            ("1500 - failover; 16600 b read => 1", &[]),
            ("1500 - failover; 1600 b read => 2; 5000 a read => 2", &[LeasesHeld]),
            ("1500 - failover; 1600 a fail 1; 1700 b read => 1", &[]),
            // The shard may have had no lease at that time.
            ("2000 - failover; 3000 b read => 1", &[]),
            ("1100 a ack 1 => ?; 1500 - failover; 1600 b read => 2; 5000 a read => 2", &[]),
        ],
    );
}

#[test]
fn a_retry_waits_for_its_step_of_the_backoff() {
    assert_all(
        &policy(),
        &[
            ("2099 b read => 1", &[NeverEarly]),
            ("1100 a fail 1; 1199 b read => 1", &[NeverEarly]),
            ("1100 a fail 1 => ?; 1199 b claim => 1", &[NeverEarly]),
            ("1100 a fail 1; 1200 b read => 1", &[]),
            ("1100 a fail 1; 1100 b renew 1 => 1", &[]),
            ("1100 a fail 1; 1200 b read => 1; 1200 b fail 1; 1699 a read => 1", &[NeverEarly]),
            ("1100 a fail 1; 1200 b read => 1; 1200 b fail 1; 1700 a read => 1", &[]),
            ("1100 a silent 1; 1200 b read => 1; 1200 b fail 1; 1300 a read => 1", &[]),
        ],
    );
}

#[test]
fn only_the_clock_of_the_shard_counts() {
    let script = format!("{LEASED}; 1500 b read => 1");
    let mut unread = queue(&policy(), &script);
    assert_finds(&unread, &[LeaseExclusive], &script);
    // Without a later reading, the clock may have jumped.
    assert_eq!(unread.calls.pop().map(|call| call.request), Some(Request::ReadClock));
    assert_finds(&unread, &[], &script);
}

#[test]
fn a_delayed_entry_appears_at_its_time() {
    for (script, expected) in [
        ("499 a read => 500", &[NeverEarly][..]),
        ("499 a range => 500", &[NeverEarly]),
        ("499 a range; 500 a range => 500; 500 a read => 500", &[]),
        ("500 a range", &[AcknowledgedPresent]),
        ("2 p delete 500; 500 a range", &[]),
        ("2 p delete 500; 500 a read => 500", &[DeletedStaysDeleted]),
        ("2 p delete 500 => ?; 500 a read => 500", &[]),
        ("2 p add 500 500", &[]),
        ("2 p add 500 500 => 501", &[AppliedOnce]),
        ("500 a read => 400", &[OnlyAttempted]),
    ] {
        assert_finds(&queue(&policy(), &format!("1 p add 500 500; {script}")), expected, script);
    }
}

#[test]
fn ready_entries_come_first() {
    assert_all(
        &policy(),
        &[
            ("1100 a silent 1; 1100 b read => 1 2", &[]),
            ("1100 a silent 1; 1100 b read => 2 1", &[ReadyFirst]),
            ("1100 a silent 1; 1100 b read => 2; 1100 b read => 1", &[ReadyFirst]),
            ("1100 a silent 1; 1100 b read; 1100 b read => 1", &[ReadyFirst]),
            ("1100 a silent 1; &1100 b read => 2; 1100 b read => 1", &[]),
            ("1100 a fail 1; 1150 b read => 2; 1700 b read => 1", &[]),
            ("1100 a fail 1; 1600 b read => 2; 1700 b read => 1", &[ReadyFirst]),
            (
                "1100 a fatal 1; 1100 a renew 1 => 1; 1100 a fail 1; 1600 b read => 2; 1700 a renew 1 => 1",
                &[],
            ),
            ("1100 a silent 1; 1100 c read => ?; 1100 b read => 2; 1200 c history => 1", &[]),
            // The read without a reply may have had the entry in between.
            ("1100 a silent 1; 1100 c read => ?; 1100 b read => 2; 2200 b read => 1", &[]),
            ("1100 a silent 1; 1100 c read => ?; 1100 b read; 1200 b read => 1", &[ReadyFirst]),
            ("1000 a read => 2; 1100 a silent 2; 1100 a silent 1; 1100 b read => 2 1", &[]),
            ("1000 a read => 2; 1100 a silent 2; 1100 a silent 1; 1100 b read => 1 2", &[ReadyFirst]),
            ("1000 p add 3; 1000 b read => 3; 1000 b read => 2", &[ReadyFirst]),
            ("1000 p add 3; 1000 c read => ?; 1000 b read => 3; 2100 b read => 2", &[]),
        ],
    );
    let strict = Policy { max_pending: 1, backoff_ms: vec![0], ..with_dead_letters() };
    assert_all(
        &strict,
        &[("2000 b read => 1; 3000 b read => 2", &[]), ("2000 b read => 2; 3000 b read => 1", &[ReadyFirst])],
    );
}

#[test]
fn readers_stay_within_the_limits() {
    assert_all(
        &Policy { prefetch: 1, ..policy() },
        &[
            ("1100 a read => 2", &[WithinLimits]),
            ("1100 b read => 2", &[]),
            ("1100 a ack 1 => ?; 1100 a read => 2", &[]),
            ("2000 a read => 2", &[]),
            ("1100 p pause 500; 1599 b read => 2", &[WithinLimits]),
            ("1100 p pause 500; 1200 a renew 1 => 1; 1600 b read => 2", &[]),
            ("1000 p pause 0 => ?; 1100 p pause 500; 1200 b read => 2", &[]),
        ],
    );
    assert_all(
        &Policy { max_pending: 1, ..policy() },
        &[("1100 b read => 2", &[WithinLimits]), ("1100 a fail 1; 1100 b read => 2", &[])],
    );
}

#[test]
fn an_entry_is_given_up_in_time() {
    assert_all(
        &with_dead_letters(),
        &[
            ("1500 a history => 1; 2000 a history => 1", &[OneLetter]),
            ("1050 a history => 1; 1100 a history => 1", &[]),
            ("1100 a fail 1; 1200 b read => 1 2", &[WithinLimits]),
            ("1100 a silent 1; 1200 b read => 1 2", &[]),
            ("1100 a silent 1; 1100 a read => 1; 1100 a history => 1", &[]),
            ("1100 a fatal 1; 5000 b read => 1", &[OneLetter]),
            ("1100 a fatal 1 => ?; 5000 b read => 1", &[]),
            ("1100 a fatal 1; 1100 p redrive; 1100 b read => 1", &[]),
        ],
    );
}

#[test]
fn every_entry_is_acked_or_becomes_one_letter() {
    for (script, last, expected) in [
        ("1100 a ack 1", "", &[][..]),
        ("1100 a ack 1 => ?", "", &[]),
        ("1100 a fail 1", "", &[DeliveredAtLeastOnce, LossesCounted]),
        ("1100 a fail 1", "pending 1", &[DeliveredAtLeastOnce]),
        ("1100 a fatal 1", "fatal 1, dead-lettered 1", &[]),
        ("1100 a fatal 1", "fatal 1 1, dead-lettered 1", &[OneLetter]),
        ("1100 a fatal 1", "dead-lettered 1", &[OneLetter, DeliveredAtLeastOnce]),
        ("1100 a fatal 1", "fatal 1, dead-lettered 1, owed 1", &[OneLetter]),
        ("1100 a fatal 1 => ?; 1100 a ack 1", "fatal 1, dead-lettered 1", &[OneLetter, LossesCounted]),
        ("1100 a fail 1", "fatal 1, dead-lettered 1", &[OneLetter]),
        ("1100 a fail 1", "max-deliver 1, dead-lettered 1", &[OneLetter]),
        ("1100 a fail 1; 1200 b read => ?", "max-deliver 1, dead-lettered 1", &[]),
        ("2100 b read => 1", "max-deliver 1, dead-lettered 1", &[]),
        ("1100 a fatal 1; 1100 p redrive; 1100 b read => 1; 1100 b ack 1", "dead-lettered 1", &[]),
        ("1100 a fatal 1; 1100 p redrive", "dead-lettered 1", &[DeliveredAtLeastOnce]),
    ] {
        let mut queue = queue(&with_dead_letters(), &format!("1 p add 1; 1000 a read => 1; {script}"));
        queue.last = Some(final_state(&format!("entries 1, added 1, {last}")));
        assert_finds(&queue, expected, &format!("{script} with {last}"));
    }
}

#[test]
fn a_trimmed_job_becomes_a_dead_letter() {
    let age = Retention::AgeSeconds(2);
    for (retention, last, expected) in [
        (age, "trimmed 1, dead-lettered 1, account 1 0 0 1 0 0", &[][..]),
        (age, "trimmed 1, dead-lettered 1, account 1 1 0 0 0 0", &[AccountExact]),
        (age, "trimmed 1, dead-lettered 1, account 0 0 0 0 0 0", &[AccountExact]),
        (age, "lost 1, account 1 0 0 0 0 1", &[DeliveredAtLeastOnce, AccountExact]),
        (Retention::UntilAcked, "trimmed 1, dead-lettered 1", &[OneLetter]),
    ] {
        let calls = queue(&with_dead_letters(), "1 p add 1; 1000 a read => 1; 4000 p range");
        let queue = Queue { retention, last: Some(final_state(&format!("added 1, {last}"))), ..calls };
        assert_finds(&queue, expected, last);
    }
}

#[test]
fn retention_removes_what_it_should_and_counts_it() {
    let age = Retention::AgeSeconds(2);
    let bytes = Retention::Bytes(100);
    let acked = Retention::UntilAcked;
    for (retention, script, last, expected) in [
        (age, "2000 p range => 2 1; 2001 p range => 2; 4000 p range", "lost 1, missed 1", &[][..]),
        (age, "2000 p range => 2; 4000 p range", "lost 1, missed 1", &[RetentionExact]),
        (age, "3002 p range => 2 1; 4000 p range", "lost 1, missed 1", &[RetentionExact]),
        (age, "4000 p range", "lost 1", &[LossesCounted]),
        (age, "4000 p range", "missed 1", &[LossesCounted]),
        (age, "4000 p range", "missed 2", &[LossesCounted]),
        (age, "4000 p range", "lost 2", &[LossesCounted]),
        (age, "1000 b read => ?; 4000 p range", "lost 2", &[]),
        (bytes, "1000 a read => 2; 1000 a ack 2", "entries 2, lost 1", &[]),
        (bytes, "1000 a ack 1", "entries 1, missed 1", &[RetentionExact]),
        (acked, "1000 a read => 2; 1000 a ack 2; 1000 p range => 1; 1000 a ack 1", "", &[]),
        (acked, "1000 a read => 2; 1000 a ack 2; 1000 p range; 1000 a ack 1", "", &[RetentionExact]),
        (acked, "1000 a read => 2; 1000 a ack 1 2 => 2", "entries 2", &[RetentionExact]),
        (Retention::Forever, "1000 a read => 2; 1000 a ack 1 2 => 2", "entries 2", &[AcknowledgedPresent]),
    ] {
        let last_state = Some(final_state(&format!("added 2, {last}")));
        let queue = Queue { retention, last: last_state, ..queue(&policy(), &format!("{LEASED}; {script}")) };
        assert_finds(&queue, expected, &format!("{script} with {last}"));
    }
}
