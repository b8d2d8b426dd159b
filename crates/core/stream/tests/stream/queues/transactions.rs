//! What refuses a transaction as a whole.

use rivermark_commands::command::{OutboxCommand, Step, Transaction};
use rivermark_commands::{Command, NoBlobs, Outcome, Query, Rejection};
use rivermark_types::{ShardId, UnixMillis, versions};

use crate::queues::shards::Shards;
use crate::text::{command, key};

const FULL: Outcome = Outcome::Rejected(Rejection::QueueFull);
const ADD: &str = "XADD j MAXLEN 8 * n 1";

fn transaction(lines: &[&str]) -> Transaction {
    Transaction {
        watches: Vec::new(),
        steps: lines.iter().map(|line| Step::Command(command(line))).collect(),
    }
}

fn exec(shards: &mut Shards, lines: &[&str]) -> Outcome {
    shards.apply(&Command::Transaction(transaction(lines)))
}

fn with_room_for_one(version: u32) -> Shards {
    let mut shards = Shards::with_account("ACKWAIT 60000", 7);
    shards.everywhere(&Command::Version(version));
    shards.ok("XCFGSET j FULL-ERROR 1");
    shards.read("a", 7);
    shards
}

#[test]
fn a_full_stream_refuses_all_steps() {
    let mut shards = with_room_for_one(versions::WHOLE_REFUSALS);
    let before = shards.both[0].fresh.digest();
    assert_eq!(exec(&mut shards, &["SET {j}done 1", ADD, ADD, "XACK j g 1"]), FULL);
    assert_eq!(shards.both[0].fresh.digest(), before);
    assert_ne!(exec(&mut shards, &[ADD, "XACK j g 1", ADD]), FULL, "the XACK makes room");
    assert_eq!(shards.account("j g"), (9, [1, 8, 0, 0, 0]));
    assert_eq!(exec(&mut shards, &["RENAME j {j}new", "XADD {j}new MAXLEN 8 * n 1"]), FULL);
    let repeated = shards.run("XADD j IDMP p 1 * n 1");
    assert_eq!(exec(&mut shards, &["XADD j IDMP p 1 MAXLEN 8 * n 1"]), Outcome::Transaction(vec![repeated]));
    assert_ne!(exec(&mut shards, &["DEL j", ADD]), FULL);
}

#[test]
fn an_earlier_log_replays_as_it_ran() {
    let outcome = exec(&mut with_room_for_one(versions::ACCOUNTS), &[ADD, ADD, "XACK j g 1"]);
    assert!(matches!(outcome, Outcome::Transaction(steps) if steps[1..] == [FULL, Outcome::Integer(1)]));
}

#[test]
fn a_part_that_was_admitted_exceeds_the_limit_and_trims_no_job() {
    let mut shards = with_room_for_one(versions::WHOLE_REFUSALS);
    let shard = ShardId::new(1);
    let part = transaction(&[ADD]).pack();
    let admission = Query::PartAdmission { shard, keys: vec![key("j")], part: part.clone() };
    let ask =
        |shards: &Shards| shards.both[0].fresh.try_query(UnixMillis::new(shards.now), &admission, &NoBlobs);
    assert_eq!(ask(&shards), Ok(Outcome::Done));
    shards.run(ADD);
    assert_eq!(ask(&shards), Ok(FULL));
    let own = transaction(&["SET dead 1"]);
    shards.apply(&OutboxCommand::Post { from: ShardId::new(2), own, others: vec![(shard, part)] }.into());
    assert_eq!((shards.integer("XLEN j"), shards.account("j g")), (9, (9, [0, 9, 0, 0, 0])));
    assert_eq!(shards.run(ADD), FULL);
}

#[test]
fn watch_notices_a_key_that_came_and_went() {
    for (lines, is_noticed) in [
        (["SET {j}lock a", "DELEX {j}lock IFEQ a"], true),
        (["SET {j}lock a PX 5", "SET {j}other a"], true),
        (["SADD {j}lock a", "SREM {j}lock a"], true),
        (["XADD {j}lock * a 1", "RENAME {j}lock {j}other"], true),
        (["SET {j}lock a", "FLUSHALL"], true),
        (["SET {j}other a", "FLUSHALL"], false),
        (["SET {j}other a", "DEL {j}other {j}lock"], false),
    ] {
        let mut shards = Shards::at_version(versions::REMOVED_KEYS);
        exec(&mut shards, &["SET {j}lock earlier", "DEL {j}lock"]);
        let watch = Query::KeyVersions(vec![key("{j}lock")]);
        let Ok(Outcome::KeyVersions(watched)) =
            shards.both[0].fresh.try_query(UnixMillis::new(shards.now), &watch, &NoBlobs)
        else {
            panic!("no versions")
        };
        shards.apply_at(0, &lines.map(command));
        shards.wait(10);
        let guarded = Transaction { watches: vec![(key("{j}lock"), watched[0])], steps: Vec::new() };
        assert_eq!(
            shards.apply(&Command::Transaction(guarded)) == Outcome::WatchFailed,
            is_noticed,
            "{lines:?}"
        );
    }
}
