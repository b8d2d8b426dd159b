//! Slices against a real state machine: they must have the same result as the whole command.

use std::cell::{Cell, RefCell};
use std::future::ready;

use futures_util::FutureExt;
use rivermark_commands::command::Settings;
use rivermark_commands::{Batch, NoBlobs, PartBuilder, PartOutcome, Query};
use rivermark_protocol::commands::resolve;
use rivermark_protocol::{Authentication, Parsed, RequestDecoder};
use rivermark_stream::Machine;
use rivermark_types::limits::READ_BYTES_MAX;
use rivermark_types::{DatabaseIndex, GroupName, SessionId, UnixMillis};
use rivermark_types::{EntryId, versions};

use super::*;

const NOW: UnixMillis = UnixMillis::new(100);

fn parse(line: &str) -> Command {
    parse_in(0, line)
}

fn parse_in(database: u8, line: &str) -> Command {
    let mut input = format!("{line}\r\n").as_str().into();
    let request = RequestDecoder::new(Authentication::Done).decode(&mut input).unwrap().unwrap();
    match resolve(&request).unwrap().parse(&request, DatabaseIndex::new(database).unwrap()).unwrap() {
        Parsed::Command(command) => command,
        Parsed::ReadGroup(read) => Command::XReadGroup(read.read),
        other => panic!("{other:?}"),
    }
}

fn apply(machine: &mut Machine, command: &Command) -> Outcome {
    apply_in(PartBuilder::new(SessionId::NONE, 0, 0), machine, command)
}

fn apply_in(mut part: PartBuilder, machine: &mut Machine, command: &Command) -> Outcome {
    part.push(command);
    match machine
        .try_apply(&Batch { stamp: NOW.into(), parts: vec![part.finish()] }, &NoBlobs)
        .unwrap()
        .parts
        .remove(0)
    {
        PartOutcome::Applied(mut outcomes) => outcomes.remove(0),
        other => panic!("{other:?}"),
    }
}

/// `s` has 2,500 entries delivered 10 ms ago, of which two are deleted and three acknowledged, and 2,048 new ones. `t` has one entry.
fn machine() -> Machine {
    let mut machine = Machine::new(Settings::default());
    let add = parse("XADD s * f v");
    for _ in 0..4548 {
        drop(apply(&mut machine, &add));
    }
    let lines = "XADD t * f v;XGROUP CREATE s g 0;XGROUP CREATE t g 0;XREADGROUP GROUP g a COUNT 2500 STREAMS s >;XDEL s 100-1023 100-1500;XACK s g 100-0 100-1250 100-2499";
    for line in lines.split(';') {
        drop(apply(&mut machine, &parse(line)));
    }
    machine
        .try_apply(&Batch { stamp: UnixMillis::new(NOW.get() + 10).into(), parts: Vec::new() }, &NoBlobs)
        .unwrap();
    machine
}

/// The shard fails after `served` slices. Also returns how many were proposed.
fn sliced(machine: &mut Machine, command: Command, served: u32) -> (Result<Outcome, SliceError<()>>, u32) {
    let machine = RefCell::new(machine);
    let slices = Cell::new(0);
    let propose = |slice| {
        slices.set(slices.get() + 1);
        ready((slices.get() <= served).then(|| apply(&mut machine.borrow_mut(), &slice)).ok_or(()))
    };
    (in_slices(command, propose).now_or_never().unwrap(), slices.get())
}

/// Compares the outcome and the effect of slices with those of the whole command, and returns how many there were.
fn compare(start: &Machine, line: &str) -> u32 {
    let mut whole = start.clone();
    let mut split = start.clone();
    let command = parse(line);
    let (outcome, count) = sliced(&mut split, command.clone(), u32::MAX);
    assert!(outcome == Ok(apply(&mut whole, &command)), "{line}");
    for dump in command.keys().cloned().map(Query::Dump) {
        assert!(whole.try_query(NOW, &dump, &NoBlobs) == split.try_query(NOW, &dump, &NoBlobs), "{line}");
    }
    assert_eq!(whole.memory_bytes(), split.memory_bytes(), "{line}");
    count
}

#[test]
fn slices_have_the_outcome_and_the_effect_of_the_whole() {
    let start = machine();
    for (line, slices) in [
        ("XAUTOCLAIM s g b 0 0 COUNT 1024", 1),
        ("XAUTOCLAIM s g b 0 0 COUNT 1025", 2),
        ("XAUTOCLAIM s g b 0 0 COUNT 1000000 JUSTID", 3),
        ("XAUTOCLAIM s g b 50 0 COUNT 1000000", 1),
        ("XAUTOCLAIM s none b 0 0 COUNT 1000000", 1),
        ("XREADGROUP GROUP g a STREAMS t s > 0", 3),
        ("XREADGROUP GROUP g a STREAMS s t > >", 3),
        ("XREADGROUP GROUP g a STREAMS s none > >", 1),
        ("XREADGROUP GROUP g a COUNT 1500 NOACK STREAMS s t > >", 2),
        ("XREADGROUP GROUP g a STREAMS s s > >", 1),
        ("XREADGROUP GROUP g b CLAIM 0 STREAMS s t > 0", 5),
        ("XREADGROUP GROUP g a COUNT 3000 CLAIM 10 STREAMS t s > >", 3),
        ("XREADGROUP GROUP g b CLAIM 11 STREAMS s >", 3),
        ("XREADGROUP GROUP g a MAXCOUNT 1024 STREAMS s t > >", 1),
        ("XREADGROUP GROUP g a MAXCOUNT 2048 STREAMS s t > >", 2),
        ("XREADGROUP GROUP g a MAXCOUNT 2049 STREAMS s t > >", 3),
        ("XGROUP DELCONSUMER s g a", 3),
        ("XGROUP DELCONSUMER s g nobody", 1),
        ("XGROUP DELCONSUMER s none a", 1),
        ("FLUSHDB", 1),
    ] {
        assert_eq!(compare(&start, line), slices, "{line}");
    }
}

#[test]
fn deletions_of_many_ids_are_sliced() {
    let start = machine();
    for (count, slices) in [(1024, 1), (1025, 2), (3000, 3)] {
        // Some ids repeat in another slice, and some are not pending.
        let ids: String = (0..count).map(|number| format!(" 100-{}", number * 7 % 2900)).collect();
        let listed = ["XDELEX s ACKED", "XDELEX none", "XACKDEL s g DELREF"]
            .map(|start| format!("{start} IDS {count}{ids}"));
        for line in listed.into_iter().chain([format!("XDEL s{ids}")]) {
            assert_eq!(compare(&start, &line), slices, "{line:.30}");
            let run = |served| sliced(&mut start.clone(), parse(&line), served).0;
            assert_eq!(run(0), Err(SliceError::FirstSlice(())));
            assert_eq!(run(1) == Err(SliceError::PartlyApplied), slices > 1);
        }
    }
}

#[test]
fn maxsize_is_counted_to_the_byte() {
    let start = machine();
    for size in 50_000..50_040 {
        let line = format!("XREADGROUP GROUP g a MAXSIZE {size} STREAMS t s > 0");
        assert_eq!(compare(&start, &line), 2);
    }
}

#[test]
fn a_long_read_ends_near_the_limit_on_every_read() {
    let mut machine = Machine::new(Settings::default());
    let add = parse(&format!("XADD s * f {}", "v".repeat(1000)));
    for _ in 0..READ_BYTES_MAX / 1000 {
        drop(apply(&mut machine, &add));
    }
    apply(&mut machine, &parse("XGROUP CREATE s g 0"));
    let read = parse("XREADGROUP GROUP g a NOACK STREAMS s >");
    let (Ok(Outcome::Streams(read)), _) = sliced(&mut machine, read, u32::MAX) else { panic!() };
    let bytes = read.streams[0].entries.packed().len();
    assert!((READ_BYTES_MAX * 9 / 10..=READ_BYTES_MAX).contains(&bytes), "{bytes}");
}

#[test]
fn a_slow_read_never_claims_its_own_deliveries() {
    let machine = RefCell::new(machine());
    let propose = |slice| {
        let mut machine = machine.borrow_mut();
        let stamp = UnixMillis::new(machine.last_stamp().get() + 100);
        machine.try_apply(&Batch { stamp: stamp.into(), parts: Vec::new() }, &NoBlobs).unwrap();
        ready(Ok::<_, ()>(apply(&mut machine, &slice)))
    };
    let read = parse("XREADGROUP GROUP g b COUNT 9999 CLAIM 5 STREAMS s >");
    let result = in_slices(read, propose).now_or_never();
    let Some(Ok(Outcome::StreamsClaimed(streams))) = result else { panic!("{result:?}") };
    assert_eq!(streams[0].read.entries.len(), 4548 - 5);
}

#[test]
fn flushing_a_database_keeps_the_others() {
    for (own, others, slices) in [(0, 10, 1), (1024, 10, 1), (1025, 10, 2), (100, 20_000, 2)] {
        let mut start = Machine::new(Settings::default());
        for (database, key) in (0..own).map(|key| (0, key)).chain((0..others).map(|key| (1, key))) {
            apply(&mut start, &parse_in(database, &format!("XADD {key} * f v")));
        }
        assert_eq!(compare(&start, "FLUSHDB"), slices, "{own} beside {others}");
    }
}

#[test]
fn a_failure_after_the_first_slice_is_never_reported_as_not_applied() {
    let start = machine();
    let run = |line, served| sliced(&mut start.clone(), parse(line), served).0;
    assert_eq!(run("XGROUP DELCONSUMER s g a", 0), Err(SliceError::FirstSlice(())));
    assert_eq!(run("XGROUP DELCONSUMER s g a", 1), Err(SliceError::PartlyApplied));
    assert!(run("XAUTOCLAIM s g b 0 0 COUNT 9999", 1) == run("XAUTOCLAIM s g b 0 0 COUNT 1024", 1));
    assert!(
        run("XREADGROUP GROUP g a STREAMS s >", 1) == run("XREADGROUP GROUP g a COUNT 1024 STREAMS s >", 1)
    );
}

/// `j` has 1,500 acknowledged entries, a leased one, and so many jobs in all that are queued behind it. All have a value of this size.
fn queue(dead_letter: &str, jobs: u32, value_bytes: usize) -> Machine {
    let mut machine = Machine::new(Settings::default());
    apply(&mut machine, &Command::Version(versions::SELECTION));
    let add = parse(&format!("XADD j * k {}", "v".repeat(value_bytes)));
    for _ in 0..1500 + jobs {
        drop(apply(&mut machine, &add));
    }
    let policy = format!("XGROUP SETPOLICY j g ACKWAIT 1h ORDERFIELD k {dead_letter}");
    let read = "XREADGROUP GROUP g a STREAMS j >";
    for line in ["XGROUP CREATE j g 100-1499", &policy, read, read] {
        drop(apply(&mut machine, &parse(line)));
    }
    machine
}

const DEAD_LETTER: &str = "DEADLETTER {j}dead";

fn ask(machine: &Machine, query: &Query) -> Outcome {
    machine.try_query(NOW, query, &NoBlobs).unwrap()
}

/// Executes a trim as a router does. `after` is called after each log entry, and returns whether the shard is still available.
fn trim(machine: &mut Machine, line: &str, after: impl FnMut(&mut Machine) -> bool) -> Option<Outcome> {
    let first = apply_in(PartBuilder::new(SessionId::new(1), 1, 1), machine, &parse(line));
    let state = RefCell::new((machine, after));
    let propose = |slice| {
        let (machine, after) = &mut *state.borrow_mut();
        ready(after(machine).then(|| apply(machine, &slice)).ok_or(()))
    };
    match first {
        Outcome::PartialTrim(partial) => finish_trim(*partial, propose).now_or_never().unwrap(),
        whole => Some(whole),
    }
}

fn length(machine: &Machine) -> Outcome {
    ask(machine, &Query::XLen(parse("DEL j").keys().next().unwrap().clone()))
}

/// Like [`compare`], once the timers have made all dead letters. Returns the length of the stream before each slice.
fn compare_trim(start: &Machine, line: &str) -> Vec<Outcome> {
    let mut whole = start.clone();
    let mut split = start.clone();
    let mut lengths = Vec::new();
    let outcome = trim(&mut split, line, |machine| {
        lengths.push(length(machine));
        true
    });
    assert_eq!(outcome, Some(apply(&mut whole, &parse(line))), "{line}");
    let [whole, split] = [whole, split].map(|mut machine| {
        while machine.next_deadline().is_some_and(|deadline| deadline <= NOW) {
            machine.try_apply(&Batch { stamp: NOW.into(), parts: Vec::new() }, &NoBlobs).unwrap();
        }
        let [key, dead] = ["DEL j", "DEL {j}dead"].map(|line| parse(line).keys().next().unwrap().clone());
        let account = Query::XInfoAccount(key.clone(), GroupName::new("g".into()));
        [Query::XInfoStream(key), Query::XLen(dead), account].map(|query| ask(&machine, &query))
    });
    assert_eq!(whole, split, "{line}");
    lengths
}

#[test]
fn a_partial_trim_ends_as_the_whole_command_would() {
    let start = queue(DEAD_LETTER, 19_000, 1);
    for (line, lengths) in [
        ("XTRIM j MAXLEN 0", &[2600, 1500, 400][..]),
        ("XTRIM j MAXLEN 3000", &[]),
        ("XTRIM j MINID 100-19242", &[2600, 1500]),
        ("XTRIM j MAXLEN ~ 0 LIMIT 18550", &[2600]),
        ("XTRIM j MAXLEN 1500 DELREF", &[4100, 3000, 1900]),
        ("XADD j MAXLEN 1 * k v", &[2601, 1501, 401]),
        ("XADD j IDMP p 1 MAXLEN 2000 * k v", &[2601]),
    ] {
        let expected: Vec<_> = lengths.iter().copied().map(Outcome::Integer).collect();
        assert_eq!(compare_trim(&start, line), expected, "{line}");
    }
}

#[test]
fn a_slice_of_a_trim_copies_a_bounded_number_of_bytes() {
    let slices = |dead_letter| compare_trim(&queue(dead_letter, 3000, 5000), "XTRIM j MAXLEN 0").len();
    assert_eq!([slices(""), slices(DEAD_LETTER)], [0, 42]);
}

#[test]
fn only_an_xadd_has_an_outcome_if_its_trim_fails_midway() {
    let start = queue(DEAD_LETTER, 19_000, 1);
    let failed = ["XTRIM j MAXLEN 0", "XADD j MAXLEN 0 200-1 k v"]
        .map(|line| trim(&mut start.clone(), line, |_| false));
    assert_eq!(failed, [None, Some(Outcome::EntryId(EntryId::new(200, 1)))]);
}

#[test]
fn a_trim_spares_what_is_added_or_put_in_its_place_meanwhile() {
    let start = queue(DEAD_LETTER, 19_000, 1);
    // Applies other commands before the slice with this number. Returns the outcome, and the length of `j`.
    let interrupted = |line: &str, before: u32, others: &[&str]| {
        let mut machine = start.clone();
        let mut slices = 0;
        let outcome = trim(&mut machine, line, |machine| {
            slices += 1;
            for other in others.iter().filter(|_| slices == before) {
                drop(apply(machine, &parse(other)));
            }
            true
        });
        (outcome.unwrap(), length(&machine))
    };
    let later = ["XADD j * k w"; 3];
    let older = ["XADD {j}old 1 k w", "XADD {j}old 2 k w", "XADD {j}old 3 k w", "RENAME {j}old j"];
    let newer = ["DEL j", "XADD j 200 k w", "XADD j 201 k w", "XADD j 202 k w"];
    for line in ["XTRIM j MAXLEN 0", "XTRIM j MINID 999", "XTRIM j MAXLEN 0 DELREF", "XADD j MAXLEN 0 * k v"]
    {
        for (others, before) in [&later[..], &older, &newer].into_iter().flat_map(|it| [(it, 1), (it, 2)]) {
            assert_eq!(
                interrupted(line, before, others).1,
                Outcome::Integer(3),
                "{line}, {before}: {others:?}"
            );
        }
    }
    let overlapping = ["XADD {j}old 1 k w", "XADD {j}old 200 k w", "RENAME {j}old j"];
    assert_eq!(interrupted("XTRIM j MAXLEN 0", 1, &overlapping).1, Outcome::Integer(2));
    assert_eq!(interrupted("XTRIM j MAXLEN 10", 1, &later), (Outcome::Integer(20_490), Outcome::Integer(13)));
    assert_eq!(interrupted("XTRIM j MAXLEN 0", 1, &["SET j v"]).0, Outcome::Integer(17_900));
}
