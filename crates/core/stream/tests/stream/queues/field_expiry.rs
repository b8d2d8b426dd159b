//! The fields of hashes expire by the shard's time.

use std::collections::BTreeMap;

use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};
use rivermark_commands::command::{ResetTime, Settings};
use rivermark_commands::{Command, NoBlobs, Outcome};
use rivermark_types::limits::EXPIRED_FIELDS_PER_BATCH;
use rivermark_types::versions;

use crate::queues::shards::{Shards, batch};
use crate::standby_copy::StandbyCopy;

fn with_field_expiry() -> Shards {
    let mut shards = Shards::new();
    shards.everywhere(&Command::Version(versions::FIELD_DEADLINES));
    shards
}

/// `Shards` compares a replica with one that restarts from a snapshot after each command.
#[test]
fn fields_expire_on_time_on_all_replicas_and_on_a_standby() {
    let mut shards = with_field_expiry();
    let mut copy = StandbyCopy::at_version(Settings::default(), versions::FIELD_DEADLINES);
    let mut random = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    // The deadline of each field.
    let mut model = BTreeMap::<u32, u64>::new();
    for round in 0..1500 {
        let field = random.next_u32() % if round % 500 < 250 { 200 } else { 3 };
        let ms = u64::from(1 + random.next_u32() % 2000);
        let exists = model.contains_key(&field);
        let (line, deadline) = match random.next_u32() % 7 {
            0 if round % 500 < 100 => (format!("HSET j {field} 1"), Some(u64::MAX)),
            0..=2 => (format!("HSETEX j PX {ms} FIELDS 1 {field} 1"), Some(shards.now + ms)),
            3 => (format!("HPEXPIRE j {ms} FIELDS 1 {field}"), exists.then_some(shards.now + ms)),
            4 => (format!("HINCRBY j {field} 1"), Some(model.get(&field).copied().unwrap_or(u64::MAX))),
            5 => (format!("HPERSIST j FIELDS 1 {field}"), exists.then_some(u64::MAX)),
            _ => (format!("HGETDEL j FIELDS 1 {field}"), None),
        };
        assert!(!matches!(shards.run(&line), Outcome::Rejected(_)), "{line}");
        model.insert(field, deadline.unwrap_or(0));
        if round % 500 == 250 {
            shards.run("DEL j");
            model.clear();
        }
        if round % 5 == 0 {
            copy.follow(&shards.both[0].fresh, shards.now);
        }
        // Without a batch, the fields are still stored, and only hidden.
        if round % 2 == 0 {
            shards.wait(ms % 40)
        } else {
            shards.now += ms % 400
        }
        model.retain(|_, deadline| *deadline > shards.now);
        assert_eq!(shards.integer("HLEN j"), model.len() as i64, "round {round}");
        assert_eq!(shards.integer("EXISTS j"), i64::from(!model.is_empty()), "round {round}");
        assert_eq!(shards.integer(&format!("HEXISTS j {field}")), i64::from(model.contains_key(&field)));
    }
}

#[test]
fn a_batch_removes_a_bounded_number_of_fields_and_the_others_are_hidden() {
    let mut shards = with_field_expiry();
    let count = 3 * EXPIRED_FIELDS_PER_BATCH;
    shards.run("HSET j stays 1");
    let empty_bytes = shards.both[0].fresh.memory_bytes();
    shards.run(&format!(
        "HSETEX j PX 10 FIELDS {count}{}",
        (0..count).map(|n| format!(" {n} v")).collect::<String>()
    ));
    shards.now += 10;
    assert_eq!(shards.integer("HLEN j"), 1);
    assert!(matches!(shards.run("DUMP j"), Outcome::Bytes(dump) if dump.len() < 100));
    let machine = &mut shards.both[0].fresh;
    let mut batches = 0;
    while machine.next_deadline().is_some() {
        machine.try_apply(&batch(shards.now, &[]), &NoBlobs).expect("nothing is cold");
        batches += 1;
    }
    assert_eq!((batches, machine.memory_bytes()), (3, empty_bytes));
}

#[test]
fn a_field_keeps_its_remaining_time_when_the_shards_time_is_set_back() {
    let mut shards = with_field_expiry();
    shards.run("HSETEX j PX 1000 FIELDS 1 lock token");
    shards.wait(400);
    shards.everywhere(&Command::ResetTime(ResetTime { epoch: 0, back_ms: 1_000_000 }));
    shards.now -= 1_000_000;
    shards.time_epoch = 1;
    for (wait_ms, length) in [(599, 1), (1, 0)] {
        shards.wait(wait_ms);
        assert_eq!(shards.integer("HLEN j"), length);
    }
}
