//! The values of removed entries leave the state, and never leave the cluster.

use rivermark_commands::{Query, StateMachine};
use rivermark_stream::erasure;
use rivermark_types::versions;

use super::history::{add, ask, batch, cold_stream, run};
use super::*;
use crate::host::Host;
use crate::text::command;

const REMOVED: [u64; 3] = [1, 8, 22];

fn value(ms: u64) -> Vec<u8> {
    format!("<secret {ms}>").into_bytes()
}

/// Each removed entry has neighbours in its block, and one block is the tail.
fn with_removals(version: u32) -> Host {
    let mut host = cold_stream(0);
    host.apply(&batch(&Vec::from_iter(
        [Command::Version(version)].into_iter().chain((1..=24).map(|ms| add(ms, &value(ms), None))),
    )));
    host.evict_all();
    host.apply(&batch(&["XTRIM s MINID 2", "XDEL s 8 22"].map(command)));
    host
}

fn absent_from(bytes: &[u8]) -> Vec<u64> {
    (1..=24).filter(|ms| !bytes.windows(value(*ms).len()).any(|window| window == value(*ms))).collect()
}

fn absent_from_state(host: &mut Host) -> Vec<u64> {
    host.evict_all();
    let blobs = host.reachable().into_iter().map(|blob| host.files.written[&blob].clone());
    absent_from(&host.machine.image().pieces().chain(blobs).flatten().collect::<Vec<u8>>())
}

#[test]
fn a_deletion_overwrites_the_values() {
    assert_eq!(absent_from_state(&mut with_removals(versions::ACCOUNTS)), REMOVED);
}

#[test]
fn what_an_earlier_version_has_deleted_is_in_no_dump_and_can_be_erased() {
    let mut host = with_removals(versions::QUEUES);
    assert_eq!(absent_from_state(&mut host), [0; 0]);
    let Ok(Outcome::Bytes(dump)) = ask(&host, &Query::Dump(key("s"))) else { panic!("no dump") };
    assert_eq!(absent_from(&dump), REMOVED);
    let mut from = None;
    let mut blocks = Vec::new();
    loop {
        let found = erasure::scan_for_erasure(&host.machine, from.as_ref(), 2, &host.files).expect("intact");
        blocks.extend(found.blocks);
        from = found.next;
        if from.is_none() {
            break;
        }
    }
    assert_eq!(blocks.len(), REMOVED.len());
    assert_eq!(run(&mut host, Command::Erase(Erase { blocks, ..Erase::default() }.into())), Outcome::Done);
    assert_eq!(absent_from_state(&mut host), REMOVED);
    assert_eq!(check(&host.machine, &host.files), Ok(()));
}

#[test]
fn a_reply_that_a_session_remembers_can_be_erased() {
    let mut host = with_removals(versions::ACCOUNTS);
    host.apply(&Batch { stamp: at(1).into(), parts: vec![part(7, 1, 0, &[xreadgroup("s", 2)])] });
    run(&mut host, command("XDEL s 2"));
    assert_eq!(absent_from_state(&mut host), REMOVED);
    let outcomes = erasure::remains(&host.machine).outcomes;
    run(&mut host, Command::Erase(outcomes.into()));
    assert_eq!(absent_from_state(&mut host), [1, 2, 8, 22]);
    let repeated = host.machine.try_apply(
        &Batch { stamp: at(1).into(), parts: vec![part(7, 1, 0, &[xreadgroup("s", 2)])] },
        &host.files,
    );
    assert_eq!(repeated.expect("intact").parts, [PartOutcome::SessionUnknown], "it is not applied twice");
}
