//! What keeps a limit or a misread value from deleting entries.

use rivermark_commands::command::ClusterInfo;
use rivermark_commands::policy::{DefaultPolicy, StreamPolicy};
use rivermark_commands::{Command, Outcome, Rejection};

use crate::queues::shards::{START, Shards, cluster_info};

/// Repeats an XADD until it is refused, which must change nothing.
fn fill(shards: &mut Shards, add: &str) -> usize {
    let is_refused = |_| {
        shards.wait(0);
        let before = shards.run("DUMP j");
        let is_full = shards.run(add) == Outcome::Rejected(Rejection::QueueFull);
        assert_eq!(shards.run("DUMP j") == before, is_full);
        is_full
    };
    (0..50).position(is_refused).expect("the stream fills up")
}

#[test]
fn a_full_queue_refuses_until_its_jobs_are_finished() {
    for (option, add, capacity) in [
        ("", "MAXLEN 7 * n 1", 7..=7),
        ("", "DELREF MAXLEN 7 * n 1", 7..=7),
        ("", "MAXLEN ~ 7 * n 1", 9..=9),
        ("", "MAXLEN 7 * at +1s", 7..=7),
        ("RETAIN-BYTES 600", "* n 1", 9..=15),
        ("RETAIN-BYTES 600", "* at +1s", 6..=8),
    ] {
        let mut shards = Shards::with_account("ACKWAIT 60000", 0);
        let add = format!("XADD j {add}");
        shards.ok(format!("XCFGSET j FULL-ERROR 1 DELAY-FIELD at {option}").trim());
        let added = fill(&mut shards, &add);
        assert!(capacity.contains(&added), "{add}: {added}");
        shards.wait(2000);
        assert_eq!(shards.read("a", 99).len(), added);
        assert!(fill(&mut shards, &add) == 0 || !option.is_empty(), "{add}: pending jobs are unfinished");
        let Outcome::PendingRange(pending) = shards.run("XPENDING j g - + 99") else { panic!("no range") };
        for entry in &pending {
            shards.run(&format!("XACK j g {}", entry.id));
        }
        assert!(fill(&mut shards, &add) > 0, "{add}");
        shards.wait(2000);
        assert_eq!(shards.account("j g").1[2..], [0; 3], "{add}");
    }
}

#[test]
fn retention_takes_no_number_for_a_time() {
    let mut shards = Shards::with_account("ACKWAIT 0", 5);
    shards.ok("XCFGSET j RETAIN-AGE 10");
    shards.run("XADD j 1800000000 n seconds");
    shards.wait(60_000);
    assert_eq!((shards.integer("XLEN j"), shards.both[0].fresh.next_deadline()), (6, None));
    shards.run("XADD j * n time");
    shards.wait(9000);
    assert_eq!(shards.integer("XLEN j"), 7);
    shards.wait(2000);
    assert_eq!(shards.integer("XLEN j"), 0, "they are older than the entry after them");
}

#[test]
fn a_due_time_is_relative_or_plausible() {
    let mut shards = Shards::with_account("ACKWAIT 0", 0);
    shards.ok("XCFGSET j DELAY-FIELD at");
    for (value, due) in [
        ("+5m", START + 300_000),
        ("+1.5s", START + 1500),
        ("+0s", START),
        ("1000000000000", START),
        ("9999999999999", 9_999_999_999_999),
    ] {
        assert_eq!(shards.ms(&format!("XADD j * at {value}")), [due], "{value}");
    }
    for value in ["+5", "5m", "+6M", "+", "+9999999d", "999999999999", "10000000000000", "20270101120000"] {
        let refusal = Outcome::Rejected(Rejection::InvalidDueTime("at".into()));
        assert_eq!(shards.run(&format!("XADD j * at {value}")), refusal, "{value}");
    }
    assert_eq!(shards.run("XADD j 20270101120000 n 1"), Outcome::Rejected(Rejection::AmbiguousDueId));
    shards.run(&format!("XADD j {START}000 n microseconds"));
    assert_eq!(shards.integer("XLEN j"), 3);
}

#[test]
fn the_default_for_an_exact_name_beats_longer_patterns() {
    let mut shards = Shards::with_account("ACKWAIT 0", 0);
    let default = |(pattern, retain_age_s): (&'static str, _)| DefaultPolicy {
        pattern: pattern.into(),
        stream: StreamPolicy { retain_age_s, ..StreamPolicy::default() },
        group: None,
    };
    let defaults = [("ord", 1), ("ord*", 2), ("o[r]d", 3)].map(default).to_vec();
    shards.everywhere(&Command::ClusterInfo(Box::new(ClusterInfo { defaults, ..cluster_info() })));
    for (name, age_s) in [("ord", 1), ("orders", 2)] {
        shards.run(&format!("XADD {name} * n 1"));
        assert_eq!(shards.stream(name).policy.retain_age_s, age_s);
    }
}
