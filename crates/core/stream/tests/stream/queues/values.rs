//! Values beside streams. `tests/compat` compares their replies with those of Redis.

use std::collections::BTreeSet;

use bytes::Bytes;
use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};
use rivermark_commands::command::Settings;
use rivermark_commands::value::ValueOutcome;
use rivermark_commands::{NoBlobs, Outcome, Rejection};
use rivermark_protocol::Parsed;
use rivermark_stream::erasure;
use rivermark_types::{UnixMillis, versions};

use crate::fresh::AllFresh;
use crate::queues::dead_letters::{TARGETS, values};
use crate::queues::shards::Shards;
use crate::standby_copy::StandbyCopy;
use crate::text::{command, key, parse};

fn with_values() -> Shards {
    let mut shards = Shards::new();
    shards.everywhere(&rivermark_commands::Command::Version(versions::VALUES));
    shards
}

fn waiting(shards: &Shards) -> u64 {
    shards.both.iter().flat_map(|shard| shard.fresh.waiting_dead_letters()).map(|(_, count)| count).sum()
}

#[test]
fn dead_letters_wait_in_order_until_their_key_is_free_however_that_happens() {
    let ways: [(&str, &[&str]); 6] = [
        ("SET KEY v", &["DEL KEY"]),
        ("SET KEY v", &["SET KEY w", "GETDEL KEY"]),
        ("SADD KEY m", &["SREM KEY m"]),
        ("SET KEY v", &["PEXPIRE KEY 10"]),
        ("SET KEY v", &["COPY KEY {TAG}copy", "RENAME KEY {TAG}other"]),
        ("HSET KEY f v", &["SET {TAG}other v", "RENAME {TAG}other KEY", "DEL KEY"]),
    ];
    for (target, tag) in TARGETS.into_iter().zip(["j", "dead"]) {
        for (occupy, free) in ways {
            let mut shards = Shards::with_account(&format!("ACKWAIT 100000 DEADLETTER {target}"), 3);
            let named = |line: &str| line.replace("KEY", target).replace("TAG", tag);
            shards.run(&named(occupy));
            shards.read("a", 3);
            shards.run("XNACK j g FATAL IDS 2 2 1");
            let scans = shards.both.iter().map(|it| {
                erasure::scan_for_erasure(&it.fresh, None, 100, &NoBlobs).expect("nothing is cold")
            });
            assert_eq!(scans.flat_map(|scan| scan.letters).collect::<Vec<_>>(), [(key(target), 2)]);
            for line in free {
                assert_eq!(waiting(&shards), 2, "before {line}");
                assert!(!matches!(shards.run(&named(line)), Outcome::Rejected(_)), "{line}");
            }
            shards.wait(20);
            shards.run("XNACK j g FATAL IDS 1 3");
            let letters = ["2 j g 2-0 fatal 1 a", "1 j g 1-0 fatal 1 a", "3 j g 3-0 fatal 1 a"];
            assert_eq!(
                (values(&mut shards, target), waiting(&shards)),
                (letters.map(String::from).into(), 0),
                "{free:?}"
            );
        }
    }
}

#[test]
fn a_set_does_not_replace_the_dead_letters_that_have_waited_for_its_key() {
    let mut shards = Shards::with_account("ACKWAIT 100000 DEADLETTER {j}dead", 1);
    shards.ok("SET {j}dead v");
    shards.read("a", 1);
    shards.run("XNACK j g FATAL IDS 1 1");
    let refused = Outcome::Rejected(Rejection::HoldsDeadLetters);
    assert_eq!(shards.apply_at(0, &["DEL {j}dead", "SET {j}dead w"].map(command))[1], refused);
    assert_eq!(shards.run("SETEX {j}dead 9 w"), refused);
    assert_eq!(shards.run("SET {j}dead w NX"), Outcome::Nil);
    assert_eq!(values(&mut shards, "{j}dead"), ["1 j g 1-0 fatal 1 a"]);
    shards.ok("SET j w");
}

#[test]
fn a_long_pattern_shortens_the_page_of_a_scan() {
    let mut shards = with_values();
    shards.run(&format!("SADD s{}", (0..200).map(|n| format!(" {n:0>300}")).collect::<String>()));
    let mut cursor_after = |pattern: &str| match shards.run(&format!("SSCAN s 0 COUNT 1000 MATCH {pattern}"))
    {
        Outcome::Value(ValueOutcome::Page { cursor, .. }) => cursor,
        other => panic!("{other:?}"),
    };
    assert_eq!(cursor_after("*1?"), 0);
    assert!((1..200).contains(&cursor_after(&"?".repeat(4096))));
}

#[test]
fn commands_of_queues_refuse_a_value() {
    let mut shards = with_values();
    shards.run("SET j v");
    for line in [
        "XGROUP SETPOLICY j g ACKWAIT 100",
        "XCFGSET j RETAIN-AGE 1",
        "XINFO POLICY j",
        "XNACK j g FAIL IDS 1 1",
    ] {
        assert_eq!(shards.run(line), Outcome::Rejected(Rejection::WrongType(key("j"))), "{line}");
    }
}

/// `Shards` compares a replica with one that restarts from a snapshot after each command.
#[test]
fn collections_grow_and_shrink_past_their_packed_size_alike_on_all_replicas_and_on_a_standby() {
    let mut shards = with_values();
    let mut copies = [(); 2].map(|()| StandbyCopy::new(Settings::default()));
    let mut random = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    for round in 0..400 {
        let low = random.next_u32() % 90;
        let count = 1 + random.next_u32() % 24;
        let padding = "x".repeat(if round % 7 == 0 { 150 } else { 0 });
        let each =
            |text: &str| (low..low + count).map(|n| text.replace('#', &n.to_string())).collect::<String>();
        let lines = if random.next_u32() % 5 < 2 {
            [each(&format!(" f# v{padding}")), each(" m#"), each(" # m#"), each(&format!(" m#{padding}"))]
                .into_iter()
                .zip(["HSET h", "SADD s", "ZADD z", ["LPUSH l", "RPUSH l"][round % 2]])
        } else {
            [each(" f#"), each(" m#"), format!(" {low} {}", low + count), format!(" {} -{count}", low / 9)]
                .into_iter()
                .zip(["HDEL h", "SREM s", "ZREMRANGEBYSCORE z", "LTRIM l"])
        };
        for (arguments, name) in lines {
            assert!(!matches!(shards.run(&format!("{name}{arguments}")), Outcome::Rejected(_)), "{name}");
        }
        for (copy, shard) in copies.iter_mut().zip(&shards.both).filter(|_| round % 3 == 0) {
            copy.follow(&shard.fresh, shards.now);
            for text in ["LRANGE l 0 -1", "ZRANGE z 0 -1 WITHSCORES", "HLEN h", "SCARD s", "HGET h f50"] {
                let Parsed::Query(query) = parse(text) else { panic!("{text} is no query") };
                let at = UnixMillis::new(shards.now);
                assert_eq!(copy.machine.query(at, &query), shard.fresh.query(at, &query), "{text}");
            }
        }
    }
}

#[test]
fn a_scan_returns_each_member_that_stays_while_others_come_and_go() {
    let mut shards = with_values();
    shards.run(&format!("SADD s{}", (0..200).map(|n| format!(" stays{n} goes{n}")).collect::<String>()));
    let mut cursor = 0;
    let mut seen = BTreeSet::<Bytes>::new();
    for round in 0.. {
        let Outcome::Value(ValueOutcome::Page { cursor: next, items }) =
            shards.run(&format!("SSCAN s {cursor} COUNT 7"))
        else {
            panic!("no page")
        };
        assert!(items.len() <= 7 && round < 200);
        seen.extend(items);
        shards.run(&format!("SREM s goes{round} goes{} new{}", 199 - round, round - 2));
        shards.run(&format!("SADD s new{round} stays{round}"));
        cursor = next;
        if cursor == 0 {
            break;
        }
    }
    assert_eq!(seen.iter().filter(|member| member.starts_with(b"stays")).count(), 200);
}
