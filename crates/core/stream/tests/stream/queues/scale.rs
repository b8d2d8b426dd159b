//! Timers and reads do a bounded amount of work in a batch, and timers none while nothing is due.

use rivermark_commands::command::Settings;
use rivermark_commands::{
    Batch, Command, NoBlobs, Outcome, PartBuilder, PartOutcome, Rejection, StateMachine,
};
use rivermark_protocol::Parsed;
use rivermark_stream::Machine;
use rivermark_types::limits::{
    LIGHT_STEPS_MAX, MAX_QUEUED_DEFAULT, PENDING_TO_ORDER_BYTES_MAX, PENDING_TO_ORDER_MAX, SLICE_ENTRIES,
    TIMER_STEPS_PER_BATCH, UNDELIVERED_SCAN_BYTES_MAX, UNDELIVERED_SCAN_MAX,
};
use rivermark_types::{SessionId, UnixMillis, versions};

use crate::queues::shards::{START, batch, cluster_info, ids};
use crate::text::{command, parse};

const MANY: u64 = 20 * TIMER_STEPS_PER_BATCH;

fn machine(texts: impl IntoIterator<Item = String>) -> Machine {
    let setup = [Command::Version(versions::QUEUES), Command::ClusterInfo(Box::new(cluster_info()))];
    let commands: Vec<_> = setup.into_iter().chain(texts.into_iter().map(|text| command(&text))).collect();
    let mut machine = Machine::new(Settings::default());
    machine.try_apply(&batch(START, &commands), &NoBlobs).expect("nothing is cold");
    machine
}

fn queue(settings: &[&str], add: &str, last: &str) -> Machine {
    let settings = ["XGROUP CREATE j g 0 MKSTREAM"].iter().chain(settings).map(ToString::to_string);
    machine(settings.chain((0..MANY).map(|_| add.to_owned())).chain([last.to_owned()]))
}

/// How many batches it takes until nothing is due at a time.
fn batches_to_catch_up(machine: &mut Machine, now: u64) -> u64 {
    let mut count = 0;
    while machine.next_deadline().is_some_and(|deadline| deadline.get() <= now) {
        machine.try_apply(&batch(now, &[]), &NoBlobs).expect("nothing is cold");
        count += 1;
        assert!(count < 1000, "an alarm stays due");
    }
    count
}

fn length(machine: &Machine, name: &str) -> Outcome {
    let Parsed::Query(query) = parse(&format!("XLEN {name}")) else { unreachable!() };
    machine.try_query(UnixMillis::default(), &query, &NoBlobs).expect("nothing is cold")
}

#[test]
fn what_is_due_at_once_is_spread_over_batches() {
    let read = "XREADGROUP GROUP g a STREAMS j >";
    let delayed = format!("XADD j * at {}", START + 5);
    for (setting, add, name, entries, batches) in [
        ("XGROUP SETPOLICY j g ACKWAIT 100 BACKOFF 0", "XADD j * n 1", "j", MANY, 20),
        (
            "XGROUP SETPOLICY j g ACKWAIT 100 MAXDELIVER 1 DEADLETTER {j}dead",
            "XADD j * n 1",
            "{j}dead",
            MANY,
            40,
        ),
        ("XCFGSET j DELAY-FIELD at", &delayed, "j", MANY, 20),
        ("XCFGSET j RETAIN-AGE 1", "XADD j * n 1", "j", 0, 21),
    ] {
        let mut machine = queue(&[setting], add, read);
        assert_eq!(batches_to_catch_up(&mut machine, START + 2000), batches, "{setting}");
        assert_eq!(length(&machine, name), Outcome::Integer(entries.cast_signed()), "{setting}");
    }
}

#[test]
fn an_xadd_does_not_overtake_entries_that_are_due() {
    let mut machine = queue(&["XCFGSET j DELAY-FIELD at"], &format!("XADD j * at {}", START + 5), "XDEL j 1");
    machine.try_apply(&batch(START + 9, &[command("XADD j * n 1")]), &NoBlobs).expect("nothing is cold");
    assert_eq!(length(&machine, "j"), Outcome::Integer(MANY.cast_signed() + 1));
}

#[test]
fn ten_thousand_idle_groups_need_no_batch_until_the_next_hour() {
    let of_group = |number| {
        [
            format!("XGROUP CREATE j g{number} 0 MKSTREAM"),
            format!("XGROUP SETPOLICY j g{number} ACKWAIT 100"),
            format!("XREADGROUP GROUP g{number} a STREAMS j >"),
        ]
    };
    let mut machine = machine((0..10_000).flat_map(of_group));
    assert_eq!(machine.next_deadline(), Some(UnixMillis::new(START + 3_600_000)));
    assert_eq!(batches_to_catch_up(&mut machine, START + 3_600_000), 40);
}

/// A group with these options, and so many entries with each value in the field `k`.
fn backlog(options: &str, runs: &[(&str, u64)]) -> Machine {
    let mut machine = machine([
        "XGROUP CREATE j g 0 MKSTREAM".to_owned(),
        format!("XGROUP SETPOLICY j g ACKWAIT 1h {options}"),
    ]);
    let adds =
        runs.iter().flat_map(|(key, count)| vec![command(&format!("XADD j * k {key}")); *count as usize]);
    let commands: Vec<_> = [Command::Version(versions::SELECTION)].into_iter().chain(adds).collect();
    machine.try_apply(&batch(START, &commands), &NoBlobs).expect("nothing is cold");
    machine
}

fn run(machine: &mut Machine, text: &str) -> Outcome {
    match machine.try_apply(&batch(START, &[command(text)]), &NoBlobs).expect("nothing is cold").parts.pop() {
        Some(PartOutcome::Applied(mut outcomes)) => outcomes.remove(0),
        other => panic!("{other:?}"),
    }
}

/// How many entries a read delivers, and how many the group has queued or filtered after it.
fn read_and_count(machine: &mut Machine) -> (usize, u64) {
    let delivered = ids(&run(machine, READ)).len();
    let Parsed::Query(query) = parse("XINFO POLICY j g") else { unreachable!() };
    let Ok(Outcome::GroupPolicy(info)) = machine.try_query(UnixMillis::new(START), &query, &NoBlobs) else {
        panic!("no group")
    };
    (delivered, info.passed.total())
}

const READ: &str = "XREADGROUP GROUP g a COUNT 10 STREAMS j >";

#[test]
fn a_read_passes_one_slice_of_entries_or_more_if_it_has_found_nothing() {
    let mut machine =
        backlog("FILTER k=a", &[("a", 1), ("b", SLICE_ENTRIES + 2 * UNDELIVERED_SCAN_MAX - 1), ("a", 1)]);
    assert_eq!(read_and_count(&mut machine), (1, SLICE_ENTRIES));
    assert!(machine.is_heavy(&command(READ)));
    assert_eq!(read_and_count(&mut machine), (0, SLICE_ENTRIES + UNDELIVERED_SCAN_MAX));
    assert_eq!(read_and_count(&mut machine).0, 1);
}

#[test]
fn a_read_passes_a_bounded_number_of_bytes() {
    let large = "b".repeat(UNDELIVERED_SCAN_BYTES_MAX / 16);
    let mut machine = backlog("FILTER k=a", &[(&large, 31), ("a", 1)]);
    assert_eq!([(); 2].map(|()| read_and_count(&mut machine)), [(0, 16), (1, 31)]);
}

#[test]
fn other_keys_go_on_until_one_fills_the_default_of_maxqueued() {
    let mut machine = backlog("ORDERFIELD k", &[("a", MAX_QUEUED_DEFAULT), ("b", 1), ("a", 1), ("c", 1)]);
    assert_eq!(read_and_count(&mut machine), (1, SLICE_ENTRIES));
    assert_eq!(read_and_count(&mut machine), (1, MAX_QUEUED_DEFAULT));
    assert_eq!(read_and_count(&mut machine), (0, MAX_QUEUED_DEFAULT));
    assert!(!machine.is_heavy(&command(READ)));
}

#[test]
fn an_order_field_is_refused_for_too_many_pending_entries() {
    let mut machine = backlog("PREFETCH 0", &[("a", PENDING_TO_ORDER_MAX + 1)]);
    let first = ids(&run(&mut machine, "XREADGROUP GROUP g a STREAMS j >"))[0];
    let set = "XGROUP SETPOLICY j g ORDERFIELD k";
    assert_eq!(
        run(&mut machine, set),
        Outcome::Rejected(Rejection::TooManyToOrder(PENDING_TO_ORDER_MAX + 1))
    );
    run(&mut machine, &format!("XACK j g {first}"));
    assert_eq!(run(&mut machine, set), Outcome::Done);
}

/// Applies a part of a new session, and a PERSIST behind it. Returns how many entries are left, and whether the PERSIST had to wait.
fn trim_in_a_session(start: &Machine, texts: &[&str]) -> (u64, bool) {
    let mut machine = start.clone();
    let mut part = PartBuilder::new(SessionId::new(1), 1, 1);
    for text in texts.iter().chain(&["PERSIST j"]) {
        part.push(&command(text));
    }
    let batch = Batch { stamp: UnixMillis::new(START).into(), parts: vec![part.finish()] };
    let applied = machine.try_apply(&batch, &NoBlobs).expect("nothing is cold").parts.pop();
    let (Some(PartOutcome::Applied(outcomes)), Outcome::Integer(left)) = (applied, length(&machine, "j"))
    else {
        panic!("the part was not applied")
    };
    let has_waited = outcomes.last() == Some(&Outcome::Rejected(Rejection::Skipped));
    assert_eq!(outcomes.iter().any(|outcome| matches!(outcome, Outcome::PartialTrim(_))), has_waited);
    (left.unsigned_abs(), has_waited)
}

#[test]
fn the_trims_of_a_batch_stop_after_a_bounded_number_of_jobs() {
    let mut machine = backlog("ORDERFIELD k DEADLETTER dead", &[("a", 40_000)]);
    assert_eq!(trim_in_a_session(&machine, &["XTRIM j MAXLEN 0"]), (0, false), "no entry is a job yet");
    for _ in 0..2 {
        drop(run(&mut machine, READ));
    }
    let left = 40_000 - LIGHT_STEPS_MAX.next_multiple_of(100);
    for (texts, expected) in [
        (&["XTRIM j MAXLEN 0"][..], (left, true)),
        (&["XTRIM j MAXLEN 23600"], (left, false)),
        (&["XTRIM j MAXLEN 23599"], (left, true)),
        (&["XADD j MAXLEN 0 * k a"], (left + 1, true)),
        (&["XADD j IDMP p 1 MAXLEN 0 DELREF * k a"], (left + 1, true)),
        (&["XADD j MAXLEN 0 ACKED * k a"], (40_001, true)),
        (&["XADD j MAXLEN ~ 0 * k a"], (30_001, false)),
        (&["XADD j MAXLEN ~ 0 * k a"; 3], (left + 2, true)),
        (&["XTRIM j MAXLEN ~ 0 LIMIT 100"; 400], (left, true)),
        (&["XADD j IDMP p 1 * k a", "XADD j IDMP p 1 MAXLEN 0 * k a"], (40_001, false)),
    ] {
        assert_eq!(trim_in_a_session(&machine, texts), expected, "{}", texts[0]);
    }
    for number in 0..3 {
        drop(run(&mut machine, &format!("XGROUP CREATE j {number} 0")));
    }
    assert_eq!(
        trim_in_a_session(&machine, &["XTRIM j MAXLEN 0 DELREF"]),
        (35_900, true),
        "four groups share the steps"
    );
}

#[test]
fn an_xadd_that_full_error_has_checked_trims_whole_blocks_at_once() {
    let mut machine = backlog("PREFETCH 0", &[("a", 20_000)]);
    for text in ["XGROUP SETID j g $", "XCFGSET j FULL-ERROR 1"] {
        assert_eq!(run(&mut machine, text), Outcome::Done);
    }
    let long = "XADD j MAXLEN 3000 DELREF * k a";
    let rest = "XTRIM j MAXLEN 10 DELREF";
    for (texts, expected) in [
        (&[long][..], (3000, false)),
        (&[long, rest], (10, false)),
        (&[rest], (3600, true)),
        (&["XADD j MAXLEN 10 ACKED * k a"], (3601, true)),
    ] {
        assert_eq!(trim_in_a_session(&machine, texts), expected, "{texts:?}");
    }
}

#[test]
fn a_read_passes_a_bounded_number_of_entries_that_waited_for_the_cursor() {
    let mut machine = backlog("ORDERFIELD k", &[("a", 3 * SLICE_ENTRIES), ("b", 1)]);
    for _ in 0..2 {
        drop(run(&mut machine, READ));
    }
    for text in
        &[format!("XACK j g {START}-0 {START}-{}", 3 * SLICE_ENTRIES), "XGROUP SETID j g 0".to_owned()]
    {
        drop(run(&mut machine, text));
    }
    assert_eq!([(); 2].map(|()| read_and_count(&mut machine)), [(1, 3 * SLICE_ENTRIES - 1); 2]);
}

#[test]
fn an_order_field_is_refused_for_too_many_pending_bytes() {
    let large = "a".repeat((PENDING_TO_ORDER_BYTES_MAX / 64) as usize - 100);
    let mut machine = backlog("PREFETCH 0", &[(&large, 65)]);
    let pending: Vec<_> = (0..65).flat_map(|_| ids(&run(&mut machine, READ))).collect();
    let set = "XGROUP SETPOLICY j g ORDERFIELD k";
    let before = machine.digest();
    assert_eq!(run(&mut machine, set), Outcome::Rejected(Rejection::TooManyToOrder(65)));
    assert_eq!(machine.digest(), before);
    run(&mut machine, &format!("XACK j g {}", pending[0]));
    assert_eq!(run(&mut machine, set), Outcome::Done);
}

#[test]
fn a_long_range_of_a_sorted_set_is_removed_at_once_and_freed_by_later_batches() {
    let members = (0..30_000).map(|number| format!("ZADD z {number} {number}"));
    let mut machine = machine(members.chain(["ZREMRANGEBYSCORE z 0 19999".to_owned()]));
    let Parsed::Query(count) = parse("ZCARD z") else { unreachable!() };
    let accounted = machine.memory_bytes();
    let mut batches = 0;
    while machine.next_change_at().is_some() && batches < 1000 {
        assert_eq!(machine.try_query(UnixMillis::default(), &count, &NoBlobs), Ok(Outcome::Integer(10_000)));
        machine.try_apply(&batch(START, &[]), &NoBlobs).expect("nothing is cold");
        batches += 1;
    }
    assert!((10..1000).contains(&batches), "{batches}");
    assert_eq!(machine.memory_bytes(), accounted);
}

/// The estimate decides whether a transaction refuses its later reads, so all replicas must have the same.
#[test]
fn the_estimate_of_a_read_depends_only_on_the_members_that_it_finds() {
    let filled = |first: u32| {
        let members = (first..30_000).map(|number| format!("ZADD z {number} {number}"));
        machine(
            members.chain(["ZREMRANGEBYSCORE z 0 19999".to_owned(), format!("RPUSH l{}", " a".repeat(100))]),
        )
    };
    let estimate = |machine: &Machine, line: &str| {
        let Parsed::Query(query) = parse(line) else { unreachable!() };
        machine.estimate_bytes(UnixMillis::default(), &query, &NoBlobs)
    };
    let unswept = filled(0);
    assert_eq!(
        [estimate(&unswept, "ZSCAN z 0"), estimate(&unswept, "LINDEX l 100")],
        [estimate(&filled(20_000), "ZSCAN z 0"), estimate(&unswept, "LRANGE l 100 100")]
    );
}
