//! Delayed entries, and default policies.

use rivermark_commands::command::ClusterInfo;
use rivermark_commands::{Command, Outcome, Rejection};
use rivermark_protocol::Parsed;
use rivermark_protocol::commands::parsed::{NodeCommand, QueueRequest};
use rivermark_types::{EntryId, versions};

use crate::queues::shards::{START, Shards, cluster_info, ids};
use crate::text::parse;

fn delaying() -> Shards {
    let mut shards = Shards::new();
    shards.ok("XGROUP CREATE j g 0 MKSTREAM");
    shards.ok("XCFGSET j DELAY-FIELD at");
    shards
}

/// Each id as its distance from the start, and its sequence number.
fn offsets(shards: &mut Shards, text: &str) -> Vec<(u64, u64)> {
    ids(&shards.run(text)).iter().map(|id| (id.ms - START, id.seq)).collect()
}

#[test]
fn an_entry_is_appended_under_its_id_at_its_time() {
    let mut shards = delaying();
    let soon = START + 10;
    let later = START + 20;
    for (add, id) in [
        (format!("* at {later}"), (20, 0)),
        (format!("{soon}-* at {later}"), (10, 0)),
        (format!("{later}-5 n 1"), (20, 5)),
        (format!("* at {}.2", later - 1), (20, 6)),
        ("* at 2027-01-15T08:00:00.010Z".to_owned(), (10, 1)),
        ("* at 1970-01-01".to_owned(), (0, 0)),
        ("* n 1".to_owned(), (0, 1)),
    ] {
        assert_eq!(offsets(&mut shards, &format!("XADD j {add}")), [id], "{add}");
    }
    assert_eq!(shards.run(&format!("XADD j {later}-5 n 1")), Outcome::Rejected(Rejection::DelayedIdTaken));
    assert_eq!(shards.integer(&format!("XDEL j {later}-5")), 1);
    assert_eq!(offsets(&mut shards, "XREVRANGE j + - COUNT 3 DELAYED"), [(20, 6), (20, 0), (10, 1)]);
    shards.wait(9);
    assert_eq!(shards.integer("XLEN j"), 2);
    // The batch of this XADD is the first at that time.
    shards.now = later;
    shards.run("XADD j * n 2");
    assert_eq!(offsets(&mut shards, "XRANGE j - +")[2..], [(10, 0), (10, 1), (20, 0), (20, 6), (20, 7)]);
}

#[test]
fn the_id_of_a_cancelled_entry_is_not_reused() {
    let mut shards = delaying();
    let due = START + 10;
    shards.run(&format!("XADD j {due}-{} n 1", u64::MAX));
    assert_eq!(shards.integer(&format!("XDEL j {due}-{}", u64::MAX)), 1);
    for seq in 0..2 {
        assert_eq!(offsets(&mut shards, &format!("XADD j * at {due}")), [(10, seq)]);
        assert_eq!(shards.integer(&format!("XDEL j {due}-{seq}")), 1);
    }
    shards.now = due;
    assert_eq!(offsets(&mut shards, "XADD j * n 1"), [(10, 2)]);
    shards.now += 1;
    assert_eq!(offsets(&mut shards, "XADD j * n 1"), [(11, 0)]);
}

#[test]
fn an_id_that_is_not_in_the_future_does_not_cancel_a_delay() {
    let mut shards = delaying();
    for id in ["5-1".to_owned(), format!("{START}-*")] {
        let refusal = Outcome::Rejected(Rejection::DelayWithPastId);
        assert_eq!(shards.run(&format!("XADD j {id} at {}", START + 1)), refusal);
        assert_eq!(shards.ms(&format!("XADD j {id} at {START}")).len(), 1);
    }
}

#[test]
fn a_value_that_is_no_time_in_milliseconds_is_refused() {
    let mut shards = delaying();
    for value in ["", "soon", "0", "99999999999", "253402300800000", "inf"] {
        let refusal = Outcome::Rejected(Rejection::InvalidDueTime("at".into()));
        assert_eq!(shards.run(&format!("XADD j * at {value}")), refusal, "{value}");
    }
    assert_eq!(
        [shards.ms("XADD j * at 100000000000"), shards.ms("XADD j * at 253402300799999")],
        [[START], [253_402_300_799_999]]
    );
}

#[test]
fn an_entry_gets_the_next_free_id_if_the_last_id_is_ahead() {
    let mut shards = delaying();
    shards.run(&format!("XADD j * at {}", START + 10));
    shards.ok(&format!("XSETID j {}", START + 500));
    shards.wait(10);
    assert_eq!(offsets(&mut shards, "XRANGE j - +"), [(500, 1)]);
    shards.run(&format!("XADD j * at {}", START + 20));
    shards.ok(&format!("XSETID j {}", EntryId::MAX));
    shards.wait(1000);
    assert_eq!(shards.stream("j").delayed, 1);
}

#[test]
fn idempotent_ids_are_forgotten_in_the_order_in_which_they_were_added() {
    let mut shards = delaying();
    shards.ok("XCFGSET j IDMP-MAXSIZE 2");
    let add = |shards: &mut Shards, id: &str, due: u64| {
        shards.now += 1;
        shards.run(&format!("XADD j IDMP p {id} * at {}", START + due))
    };
    let adds = [("a", 9000), ("b", 8000), ("c", 0), ("d", 7000)];
    for (id, due) in adds {
        let first = add(&mut shards, id, due);
        assert_eq!(add(&mut shards, id, due), first, "{id}");
    }
    assert_eq!((shards.stream("j").delayed, shards.integer("XLEN j")), (3, 1));
}

#[test]
fn a_default_policy_keeps_its_own_dead_letters_but_older_logs_replay_as_they_did() {
    for (version, kept) in [(versions::KEPT_DEAD_LETTERS - 1, 0), (versions::KEPT_DEAD_LETTERS, 1)] {
        let mut shards = Shards::at_version(version);
        let Parsed::Node(NodeCommand::Queue(QueueRequest::SetDefault(default))) =
            parse("XDEFAULT SET j* ACKWAIT 500 MAXDELIVER 1 DEADLETTER *:dead RETAIN-AGE 60")
        else {
            panic!("no default")
        };
        shards.everywhere(&Command::ClusterInfo(Box::new(ClusterInfo {
            defaults: vec![*default],
            ..cluster_info()
        })));
        shards.ok("XGROUP CREATE j g 0 MKSTREAM");
        shards.run("XADD j * n 1");
        shards.read("a", 1);
        shards.wait(10_000);
        assert_eq!(shards.integer("XLEN j:dead"), 1);
        shards.wait(100_000);
        assert_eq!((shards.integer("XLEN j"), shards.integer("XLEN j:dead")), (0, kept), "version {version}");
    }
}

#[test]
fn new_streams_and_groups_get_the_default_policy() {
    let mut shards = Shards::new();
    shards.ok("XGROUP CREATE j old 0 MKSTREAM");
    let Parsed::Node(NodeCommand::Queue(QueueRequest::SetDefault(default))) =
        parse("XDEFAULT SET *j* ACKWAIT 500 DEADLETTER *:dead DELAY-FIELD at")
    else {
        panic!("no default")
    };
    shards.everywhere(&Command::ClusterInfo(Box::new(ClusterInfo {
        epoch: 2,
        defaults: vec![*default],
        ..cluster_info()
    })));
    // A leader with an older topology does not undo it.
    shards.everywhere(&Command::ClusterInfo(Box::new(cluster_info())));
    shards.ok("XGROUP CREATE j new 0");
    assert_eq!(
        [shards.group("j old").policy.dead_letter, shards.group("j new").policy.dead_letter],
        [None, Some("j:dead".into())]
    );
    assert!(
        matches!(shards.run("XADD {j}2 * at never"), Outcome::Rejected(_))
            && shards.integer("EXISTS {j}2") == 0
    );
    shards.run(&format!("XADD {{j}}2 * at {}", START + 10));
    shards.run("XADD j * n 1");
    shards.run("XREADGROUP GROUP new c STREAMS j >");
    shards.run(&format!("XNACK j new FATAL IDS 1 {START}"));
    assert_eq!(shards.stream("j:dead").policy.delay_field, Some("at".into()));
    assert_eq!((shards.stream("{j}2").delayed, shards.stream("j").policy.delay_field), (1, None));
}
