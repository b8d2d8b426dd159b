//! Giving up, and taking back.

use rivermark_commands::command::{GroupRef, QueueCommand};
use rivermark_commands::{Command, Outcome};
use rivermark_types::{GroupName, versions};

use crate::queues::shards::{Shards, cluster_info, ids};
use crate::text::key;

/// On the stream's own shard, and on the other.
pub const TARGETS: [&str; 2] = ["{j}dead", "dead"];

/// The values of each entry of a stream.
pub fn values(shards: &mut Shards, name: &str) -> Vec<String> {
    let Outcome::Entries(entries) = shards.run(&format!("XRANGE {name} - +")) else { panic!("no entries") };
    let text = |(_, value): (_, &[u8])| String::from_utf8_lossy(value).into_owned();
    entries
        .iter()
        .map(|entry| entry.fields.into_iter().flatten().map(text).collect::<Vec<_>>().join(" "))
        .collect()
}

/// Tries every entry of the dead-letter stream, and returns how many were sent.
pub fn redrive(shards: &mut Shards, name: &str) -> i64 {
    let ids = ids(&shards.run(&format!("XRANGE {name} - +")));
    let source = GroupRef { key: key("j"), group: GroupName::new("g".into()) };
    match shards.apply(&QueueCommand::TakeDeadLetters { key: key(name), source, ids }.into()) {
        Outcome::Posted { own, .. } if let [Outcome::Integer(sent)] = own[..] => sent,
        other => panic!("{other:?}"),
    }
}

#[test]
fn each_way_to_fail_for_the_last_time_makes_one_letter() {
    for target in TARGETS {
        let mut shards =
            Shards::with_queue(&format!("ACKWAIT 100 BACKOFF 0 MAXDELIVER 2 DEADLETTER {target}"), 4);
        shards.read("a", 4);
        shards.run("XNACK j g FATAL IDS 2 1 1");
        shards.wait(100);
        assert_eq!(shards.read("b", 9), [2, 3, 4]);
        shards.run("XNACK j g FAIL IDS 1 2");
        assert_eq!(shards.ms("XREADGROUP GROUP g b STREAMS j 3"), [0; 0]);
        shards.wait(100);
        let letters = [
            "1 j g 1-0 fatal 1 a",
            "2 j g 2-0 max-deliver 2 b",
            "4 j g 4-0 max-deliver 2 b",
            "3 j g 3-0 max-deliver 2 b",
        ];
        assert_eq!(values(&mut shards, target), letters);
        assert_eq!((shards.states(), shards.group("j g").dead_lettered), ([0; 3], 4));
        assert_eq!((shards.integer("XACK j g 3"), shards.integer("XLEN j")), (0, 4));
    }
}

#[test]
fn a_lowered_limit_makes_letters_instead_of_deliveries() {
    for read in ["XREADGROUP GROUP g b STREAMS j >", "XAUTOCLAIM j g b 0 0", "XCLAIM j g b 1 1"] {
        let mut shards = Shards::with_queue("ACKWAIT 100 BACKOFF 0", 1);
        shards.read("a", 1);
        shards.wait(100);
        shards.ok("XGROUP SETPOLICY j g MAXDELIVER 1 DEADLETTER dead");
        assert_eq!((shards.ms(read), shards.integer("XLEN dead")), (vec![], 1), "{read}");
    }
}

#[test]
fn a_letter_is_owed_until_it_has_arrived_even_if_the_entry_is_trimmed() {
    let mut shards = Shards::with_queue("ACKWAIT 100 DEADLETTER dead", 1);
    shards.is_relay_down = true;
    shards.read("a", 1);
    shards.run("XNACK j g FATAL IDS 1 1");
    shards.run("XTRIM j MAXLEN 0");
    assert_eq!((shards.group("j g").in_transit, shards.integer("XLEN dead")), (1, 0));
    shards.is_relay_down = false;
    shards.relay();
    assert_eq!((shards.group("j g").in_transit, shards.integer("XLEN dead")), (0, 1));
}

#[test]
fn an_entry_stays_pending_until_the_shard_knows_where_letters_go() {
    let mut shards = Shards::at_version(versions::QUEUES);
    for text in
        ["XGROUP CREATE j g 0 MKSTREAM", "XGROUP SETPOLICY j g ACKWAIT 100 MAXDELIVER 1 DEADLETTER dead"]
    {
        shards.ok(text);
    }
    shards.run("XADD j 1 n 1");
    shards.read("a", 1);
    shards.wait(5000);
    assert_eq!((shards.states(), shards.read("a", 1)), ([0, 1, 0], vec![]));
    shards.everywhere(&Command::ClusterInfo(Box::new(cluster_info())));
    shards.wait(1000);
    assert_eq!((shards.states(), shards.integer("XLEN dead")), ([0; 3], 1));
}

#[test]
fn an_entry_is_parked_if_there_is_no_target_or_its_letter_would_go_back() {
    let mut shards = Shards::with_queue("ACKWAIT 100", 1);
    shards.read("a", 1);
    shards.run("XNACK j g FATAL IDS 1 1");
    shards.wait(3_600_000);
    assert_eq!(
        [shards.read("a", 1), shards.ms("XAUTOCLAIM j g a 0 0"), shards.ms("XCLAIM j g a 0 1")],
        [vec![], vec![], vec![1]]
    );
    shards.ok("XGROUP SETPOLICY j g DEADLETTER dead");
    shards.wait(100);
    shards.ok("XGROUP CREATE dead g 0");
    shards.ok("XGROUP SETPOLICY dead g ACKWAIT 100 MAXDELIVER 1 DEADLETTER j");
    assert_eq!(shards.ms("XREADGROUP GROUP g a STREAMS dead >").len(), 1);
    shards.wait(1000);
    assert_eq!((shards.integer("XLEN j"), shards.group("dead g").waiting), (1, 1));
}

#[test]
fn a_target_that_cannot_take_a_letter_keeps_it_as_a_delayed_entry() {
    let suspend = |is_suspended| QueueCommand::Suspend { key: key("dead"), is_suspended }.into();
    let mut shards = Shards::with_queue("ACKWAIT 100 MAXDELIVER 1 DEADLETTER dead", 2);
    shards.run("XADD dead 1 x y");
    shards.apply(&suspend(true));
    shards.read("a", 2);
    shards.wait(1000);
    assert_eq!((shards.integer("XLEN dead"), shards.stream("dead").delayed), (1, 2));
    shards.apply(&suspend(false));
    shards.wait(0);
    assert_eq!(shards.integer("XLEN dead"), 3);
}

#[test]
fn a_redrive_makes_the_original_ready_or_adds_it_again() {
    for target in TARGETS {
        let mut shards = Shards::with_queue(&format!("ACKWAIT 100 MAXDELIVER 1 DEADLETTER {target}"), 2);
        shards.ok("XGROUP CREATE j other $");
        shards.run(&format!(
            "XADD {target} 1 n 9 dead-letter-stream j dead-letter-group other dead-letter-id 1-0"
        ));
        shards.read("a", 2);
        shards.wait(100);
        shards.run("XDEL j 1");
        assert_eq!([redrive(&mut shards, target), redrive(&mut shards, target)], [2, 0]);
        assert_eq!(
            (values(&mut shards, "j"), shards.integer(&format!("XLEN {target}"))),
            (vec!["2".into(), "1".into()], 1)
        );
        assert_eq!(shards.read("a", 9), [2, shards.now]);
        assert_eq!(shards.ms("XREADGROUP GROUP other a STREAMS j >"), [shards.now]);
    }
}

#[test]
fn a_letter_goes_back_if_its_group_is_gone() {
    for target in TARGETS {
        let mut shards = Shards::with_queue(&format!("ACKWAIT 100 MAXDELIVER 1 DEADLETTER {target}"), 1);
        shards.read("a", 1);
        shards.wait(100);
        shards.run("DEL j");
        redrive(&mut shards, target);
        assert_eq!(
            (values(&mut shards, target), shards.integer("EXISTS j")),
            (vec!["1 j g 1-0 max-deliver 1 a".into()], 0)
        );
    }
}

#[test]
fn a_redrive_does_not_mistake_another_entry_for_the_original() {
    let mut shards = Shards::with_queue("ACKWAIT 100 MAXDELIVER 1 DEADLETTER dead", 1);
    shards.read("a", 1);
    shards.wait(100);
    for text in ["DEL j", "XADD j 1 n other", "XGROUP CREATE j g $"] {
        shards.run(text);
    }
    assert_eq!(
        (redrive(&mut shards, "dead"), values(&mut shards, "j")),
        (1, vec!["other".into(), "1".into()])
    );
    assert_eq!(shards.read("a", 9), [shards.now]);
}

#[test]
fn an_entry_may_have_fields_with_the_names_that_a_letter_adds() {
    let mut shards = Shards::with_queue("ACKWAIT 100 MAXDELIVER 1 DEADLETTER dead", 0);
    shards.run("XADD j 1 dead-letter-stream dead dead-letter-id 5-5");
    shards.read("a", 1);
    shards.wait(100);
    assert_eq!(values(&mut shards, "dead"), ["dead 5-5 j g 1-0 max-deliver 1 a"]);
    shards.run("XDEL j 1");
    assert_eq!((redrive(&mut shards, "dead"), values(&mut shards, "j")), (1, vec!["dead 5-5".into()]));
}
