//! Slices against a real machine: they must come to the same as the whole command.

use std::cell::{Cell, RefCell};
use std::future::ready;

use futures_util::FutureExt;
use rivermark_commands::command::Settings;
use rivermark_commands::{Batch, PartBuilder, PartOutcome, Query};
use rivermark_protocol::commands::resolve;
use rivermark_protocol::{Authentication, Parsed, RequestDecoder};
use rivermark_stream::Machine;
use rivermark_types::{DatabaseIndex, SessionId, UnixMillis};

use super::*;

const NOW: UnixMillis = UnixMillis::new(100);

fn parse(line: &str) -> Command {
    let mut input = format!("{line}\r\n").as_str().into();
    let request = RequestDecoder::new(Authentication::Done).decode(&mut input).unwrap().unwrap();
    match resolve(&request).unwrap().parse(&request, DatabaseIndex::default()).unwrap() {
        Parsed::Command(command) => command,
        Parsed::ReadGroup(read) => Command::XReadGroup(read.read),
        other => panic!("{other:?}"),
    }
}

fn apply(machine: &mut Machine, command: &Command) -> Outcome {
    let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
    part.push(command);
    match machine.apply(&Batch { stamp: NOW, parts: vec![part.finish()] }).parts.remove(0) {
        PartOutcome::Applied(mut outcomes) => outcomes.remove(0),
        other => panic!("{other:?}"),
    }
}

/// `s` has 2,500 delivered entries, of which two are deleted and three acknowledged, and 2,048 new ones. `t` has one entry.
fn machine() -> Machine {
    let mut machine = Machine::new(Settings::default());
    let add = parse("XADD s * f v");
    (0..4548).for_each(|_| drop(apply(&mut machine, &add)));
    let lines = "XADD t * f v;XGROUP CREATE s g 0;XGROUP CREATE t g 0;XREADGROUP GROUP g a COUNT 2500 STREAMS s >;XDEL s 100-1023 100-1500;XACK s g 100-0 100-1250 100-2499";
    lines.split(';').for_each(|line| drop(apply(&mut machine, &parse(line))));
    machine
}

/// The shard fails after `served` slices. Also returns how many were proposed.
fn sliced(machine: &mut Machine, command: Command, served: u32) -> (Result<Outcome, Interrupted<()>>, u32) {
    let (machine, slices) = (RefCell::new(machine), Cell::new(0));
    let propose = |slice| {
        slices.set(slices.get() + 1);
        ready((slices.get() <= served).then(|| apply(&mut machine.borrow_mut(), &slice)).ok_or(()))
    };
    (in_slices(command, versions::REMOVALS, propose).now_or_never().unwrap(), slices.get())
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
        ("XREADGROUP GROUP g a COUNT 1500 NOACK STREAMS s >", 2),
        ("XREADGROUP GROUP g a STREAMS s s > >", 1),
        ("XREADGROUP GROUP g b CLAIM 0 STREAMS s >", 1),
        ("XTRIM s MAXLEN 2275 DELREF", 4),
        ("XTRIM s MINID ~ 100-2075 LIMIT 0 DELREF", 4),
        ("XTRIM s MAXLEN 0 ACKED", 3),
        ("XTRIM s MINID 100-1275 ACKED", 2),
        ("XTRIM s MAXLEN ~ 0 ACKED", 1),
        ("XGROUP DELCONSUMER s g a", 3),
        ("XGROUP DELCONSUMER s g nobody", 1),
        ("XGROUP DELCONSUMER s none a", 1),
    ] {
        let (mut whole, mut pieces, command) = (start.clone(), start.clone(), parse(line));
        let (outcome, count) = sliced(&mut pieces, command.clone(), u32::MAX);
        assert!(outcome == Ok(apply(&mut whole, &command)), "{line}");
        assert_eq!(count, slices, "{line}");
        for dump in command.keys().cloned().map(Query::Dump) {
            assert!(whole.query(NOW, &dump) == pieces.query(NOW, &dump), "{line}");
        }
    }
}

#[test]
fn a_failure_after_the_first_slice_never_says_that_nothing_was_done() {
    let start = machine();
    let run = |line, served| sliced(&mut start.clone(), parse(line), served).0;
    assert_eq!(run("XTRIM s MAXLEN 0 DELREF", 0), Err(Interrupted::AtOnce(())));
    assert_eq!(run("XTRIM s MAXLEN 0 DELREF", 1), Err(Interrupted::Midway));
    assert_eq!(run("XGROUP DELCONSUMER s g a", 0), Err(Interrupted::AtOnce(())));
    assert_eq!(run("XGROUP DELCONSUMER s g a", 1), Err(Interrupted::Midway));
    assert!(run("XAUTOCLAIM s g b 0 0 COUNT 9999", 1) == run("XAUTOCLAIM s g b 0 0 COUNT 1024", 1));
    assert!(
        run("XREADGROUP GROUP g a STREAMS s >", 1) == run("XREADGROUP GROUP g a COUNT 1024 STREAMS s >", 1)
    );
}

#[test]
fn a_cluster_with_earlier_releases_gets_the_command_itself() {
    for command in ["XGROUP DELCONSUMER s g a", "XTRIM s MAXLEN 0 ACKED"].map(parse) {
        let refuse = |proposed| ready(Err(proposed));
        let ended = in_slices(command.clone(), versions::REMOVALS - 1, refuse).now_or_never();
        assert_eq!(ended, Some(Err(Interrupted::AtOnce(command))));
    }
}
