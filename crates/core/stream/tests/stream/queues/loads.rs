//! The loads of `rivermark add --idempotent-id`.

use rivermark_commands::command::{LoadBatch, NewEntryId};
use rivermark_commands::{Command, Outcome, Rejection};
use rivermark_types::limits::LOADS_MAX;
use rivermark_types::versions;

use super::recording::Saved;
use super::shards::Shards;
use crate::standby_copy::StandbyCopy;
use crate::text::command;

const DURATION_MS: u64 = 100_000;

fn xadd(batch: LoadBatch, item: char) -> Command {
    let Command::XAdd(mut add) = command(&format!("XADD j IDMP {}-{item} 0 * item {item}", batch.load))
    else {
        panic!("not an XADD")
    };
    add.id = NewEntryId::Loaded(Box::new((add.id.idempotent_id().expect("it has one").clone(), batch)));
    Command::XAdd(add)
}

/// Sends one batch of load 1. Returns the items that were refused.
fn send(shards: &mut Shards, run: u64, accepted: u64, items: &str) -> String {
    let commands = Vec::from_iter(items.chars().map(|item| xadd(LoadBatch { load: 1, run, accepted }, item)));
    let outcomes = items.chars().zip(shards.apply_at(0, &commands));
    outcomes
        .filter(|(_, outcome)| *outcome == Outcome::Rejected(Rejection::LoadExpired))
        .map(|(item, _)| item)
        .collect()
}

fn loaded(items: &str) -> Shards {
    let mut shards = Shards::at_version(versions::LOADS);
    assert_eq!(send(&mut shards, 1, 0, items), "");
    shards
}

#[test]
fn a_load_is_recognised_until_its_ids_expire_and_is_refused_from_then_on() {
    let mut shards = loaded("abc");
    shards.wait(DURATION_MS - 1);
    assert_eq!(send(&mut shards, 2, 0, "xabc"), "");
    shards.wait(1);
    assert_eq!(send(&mut shards, 3, 0, "abcdefx"), "abcdef");
    assert_eq!(shards.integer("XLEN j"), 4);
}

#[test]
fn a_run_goes_on_beyond_the_duration_once_it_has_sent_all_entries_of_the_load() {
    let mut shards = loaded("ab");
    shards.wait(DURATION_MS);
    assert_eq!(send(&mut shards, 1, 2, "cd"), "");

    let mut shards = loaded("abc");
    assert_eq!(send(&mut shards, 2, 0, "ab") + &send(&mut shards, 2, 2, "cd"), "");
    shards.wait(DURATION_MS);
    assert_eq!(send(&mut shards, 2, 4, "ef"), "");
    // The first run has not sent the entries of the second, and they expire too.
    shards.wait(DURATION_MS);
    assert_eq!(send(&mut shards, 1, 3, "de"), "de");
    assert_eq!(shards.integer("XLEN j"), 6);
}

#[test]
fn a_batch_that_is_sent_again_after_its_ids_have_expired_is_refused() {
    let mut shards = loaded("ab");
    shards.wait(DURATION_MS);
    assert_eq!(send(&mut shards, 1, 2, "c"), "");
    shards.wait(DURATION_MS - 1);
    assert_eq!(send(&mut shards, 1, 0, "ab") + &send(&mut shards, 1, 2, "cd"), "ab");
    shards.wait(1);
    assert_eq!(send(&mut shards, 1, 2, "cd"), "c");
    assert_eq!(shards.integer("XLEN j"), 4);
}

#[test]
fn a_load_expires_with_its_ids_however_the_stream_loses_them() {
    let mut shards = loaded("a");
    shards.ok("XCFGSET j IDMP-DURATION 1000");
    assert_eq!(send(&mut shards, 2, 0, "a"), "a");

    let mut shards = loaded("a");
    let saved = Saved::of(&mut shards);
    shards.everywhere(&Command::FlushAll);
    shards.run("XADD j * item new");
    saved.merge(&mut shards, None);
    assert_eq!((send(&mut shards, 2, 0, "a"), shards.integer("XLEN j")), ("a".to_owned(), 2));
}

#[test]
fn a_stream_remembers_its_last_thousand_loads() {
    for (others, refused) in [(LOADS_MAX - 1, "a"), (LOADS_MAX, "")] {
        let mut shards = loaded("a");
        let batches = (2..).take(others).map(|load| LoadBatch { load, run: 1, accepted: 0 });
        shards.apply_at(0, &Vec::from_iter(batches.map(|batch| xadd(batch, 'a'))));
        shards.wait(DURATION_MS);
        assert_eq!(send(&mut shards, 2, 0, "a"), refused);
    }
}

#[test]
fn a_dump_with_loads_waits_for_their_version() {
    let Outcome::Bytes(dump) = loaded("a").run("DUMP j") else { panic!("no dump") };
    assert_eq!(rivermark_stream::dump_version(&dump), versions::LOADS);
    assert_eq!(xadd(LoadBatch { load: 1, run: 1, accepted: 0 }, 'a').version(), versions::LOADS);
}

#[test]
fn a_standby_takes_loads_only_from_their_version_on() {
    let shards = loaded("a");
    let takes = |version| StandbyCopy::takes(version, &shards.both[0].fresh);
    assert_eq!([versions::LOADS - 1, versions::LOADS].map(takes), [false, true]);
}
