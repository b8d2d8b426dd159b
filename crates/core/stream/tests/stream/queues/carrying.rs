//! DUMP, COPY, RENAME and backups carry the state of policies.

use bytes::Bytes;
use rivermark_commands::command::{IfExists, Load, QueueCommand, Restore};
use rivermark_commands::{Command, NoBlobs, Outcome, Rejection};
use rivermark_stream::backup::prefix_dead_letters;
use rivermark_stream::{dead_letters_in_dump, dump_version};
use rivermark_types::versions;

use crate::queues::order::keyed;
use crate::queues::shards::{START, Shards};
use crate::text::key;

/// The stream has a leased, a waiting, a ready and a delayed entry.
fn busy() -> Shards {
    let mut shards = Shards::with_queue("ACKWAIT 100 BACKOFF 50 DEADLETTER dead", 5);
    shards.ok("XCFGSET j DELAY-FIELD at GAP-ERROR 1");
    shards.run(&format!("XADD j IDMP p 1 * at {}", START + 70));
    shards.read("a", 3);
    shards.run("XNACK j g FAIL IDS 1 2");
    shards.run("XNACK j g SILENT IDS 1 3");
    shards.run("XDEL j 4");
    shards
}

fn restore(shards: &mut Shards, name: &str, payload: &Bytes) -> Outcome {
    let restore =
        Restore { key: key(name), deadline: None, payload: payload.clone(), if_exists: IfExists::Keep };
    shards.apply(&Command::Restore(restore))
}

#[test]
fn copies_go_on_like_the_original() {
    let mut shards = busy();
    let Outcome::Bytes(payload) = shards.run("DUMP j") else { panic!("no dump") };
    assert_eq!(restore(&mut shards, "{j}restored", &payload), Outcome::Done);
    shards.run("COPY j {j}copied");
    shards.ok("RENAME {j}copied {j}renamed");
    for _ in 0..20 {
        for name in ["{j}restored", "{j}renamed"] {
            assert_eq!(
                (shards.stream(name), shards.group(&format!("{name} g"))),
                (shards.stream("j"), shards.group("j g"))
            );
        }
        shards.wait(10);
    }
    assert_eq!((shards.states(), shards.integer("XLEN {j}renamed")), ([0, 0, 3], 5));
    assert_eq!(dead_letters_in_dump(&payload), ["dead"]);
}

#[test]
fn a_shard_of_an_earlier_version_refuses_what_its_other_replicas_could_not_read() {
    let Outcome::Bytes(payload) = busy().run("DUMP j") else { panic!("no dump") };
    let mut shards = Shards::at_version(versions::HISTORY);
    assert_eq!(dump_version(&payload), versions::QUEUES);
    assert_eq!(restore(&mut shards, "j", &payload), Outcome::Rejected(Rejection::PayloadInvalid));
    shards.ok("XGROUP CREATE j g 0 MKSTREAM");
    assert!(
        matches!(shards.run("DUMP j"), Outcome::Bytes(payload) if dump_version(&payload) == versions::FIRST)
    );
}

#[test]
fn a_prefixed_copy_has_a_dead_letter_stream_of_its_own() {
    let mut shards = busy();
    let snapshot = shards.both[0].fresh.snapshot();
    let image = snapshot.stream_images().next().expect("one stream");
    let mut records = Vec::new();
    for record in image.records(&NoBlobs) {
        record.and_then(|record| record.write(&mut records, &mut Vec::new())).expect("nothing is cold");
    }
    shards.apply(&Command::Load(Load {
        value_type: None,
        key: key("old:{j}"),
        counters: image.outline().counters,
        position: 0,
        records: prefix_dead_letters(&records.into(), b"old:").expect("they are valid"),
        deadline: None,
        totals: Some(image.outline().totals),
    }));
    let mut expected = shards.group("j g");
    expected.policy.dead_letter = Some("old:dead".into());
    assert_eq!(shards.group("old:{j} g").policy, expected.policy);
}

/// Loads the first stream of a backup as `j`, one record at a time.
fn load_slowly(source: &Shards, target: &mut Shards) {
    let snapshot = source.both[0].fresh.snapshot();
    let image = snapshot.stream_images().next().expect("one stream");
    let outline = image.outline();
    let count = image.records(&NoBlobs).count() as u64;
    for (position, record) in (0..).zip(image.records(&NoBlobs)) {
        let mut records = Vec::new();
        record.and_then(|record| record.write(&mut records, &mut Vec::new())).expect("nothing is cold");
        let totals = (position + 1 == count).then_some(outline.totals);
        let load = Load {
            value_type: None,
            key: key("j"),
            counters: outline.counters,
            position,
            records: records.into(),
            deadline: None,
            totals,
        };
        assert_eq!(target.apply(&Command::Load(load)), Outcome::Integer(position.cast_signed() + 1));
        target.wait(1000);
    }
}

#[test]
fn a_backup_has_the_key_queues() {
    let mut source = keyed("ORDERFIELD k FILTER k=a,b", "abcaba");
    let mut target = Shards::at_version(versions::SELECTION);
    source.read("a", 9);
    load_slowly(&source, &mut target);
    assert_eq!(target.group("j g").passed, source.group("j g").passed);
    target.run("XACK j g 1");
    assert_eq!(target.read("a", 9), [4]);
}

#[test]
fn a_stream_from_a_backup_is_left_alone_until_it_is_resumed() {
    let mut source = busy();
    let mut target = Shards::new();
    load_slowly(&source, &mut target);
    assert_eq!((target.states(), target.stream("j").delayed), ([1, 1, 1], 1));
    target.apply(&QueueCommand::Suspend { key: key("j"), is_suspended: false }.into());
    for shards in [&mut source, &mut target] {
        shards.wait(1000);
    }
    assert_eq!((target.stream("j"), target.group("j g")), (source.stream("j"), source.group("j g")));
}
