//! A stream from a backup is put in front of a live one.

use rivermark_commands::codec::{Reader, WireValue};
use rivermark_commands::command::{Load, Merge, MergeMode, MergeRefusal, MergeResult, Merged};
use rivermark_commands::{Command, NoBlobs, Outcome};
use rivermark_types::EntryId;

use crate::queues::order::keyed;
use crate::queues::shards::{START, Shards};
use crate::text::key;

/// 300 entries in several blocks. The group has acknowledged one, and holds two.
fn queue() -> Shards {
    let mut shards = Shards::with_account("ACKWAIT 100000 DEADLETTER dead", 300);
    shards.read("a", 3);
    shards.run("XACK j g 1");
    shards
}

pub(super) fn back_up(shards: &Shards) -> (Load, Merge) {
    let snapshot = shards.both[0].fresh.snapshot();
    let image = snapshot.stream_images().find(|image| image.key == key("j")).expect("the stream");
    let mut records = Vec::new();
    let counters = image.outline().counters;
    let from = key("{j}merging");
    let all: Vec<_> = image.records(&NoBlobs).collect::<Result<_, _>>().expect("nothing is cold");
    for record in &all {
        record.write(&mut records, &mut Vec::new()).expect("nothing is cold");
    }
    let load = Load {
        value_type: image.outline().value_type,
        key: from.clone(),
        counters,
        position: 0,
        records: records.into(),
        deadline: None,
        totals: None,
    };
    (
        load,
        Merge {
            from,
            counters,
            records: all.len() as u64,
            to: key("j"),
            first_id: None,
            deadline: None,
            mode: MergeMode::Whole,
        },
    )
}

fn merge(shards: &mut Shards, (load, merge): &(Load, Merge)) -> MergeResult {
    shards.apply(&Command::Load(load.clone()));
    let Outcome::Bytes(result) = shards.apply(&Command::Merge(Box::new(merge.clone()))) else {
        panic!("no result")
    };
    assert_eq!(shards.integer("EXISTS {j}merging"), 0);
    MergeResult::decode(&mut Reader::new(&result)).expect("a result")
}

fn merged(shards: &mut Shards, backup: &(Load, Merge)) -> Merged {
    match merge(shards, backup) {
        MergeResult::Merged(merged) => merged,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_join_adds_the_members_that_a_list_or_a_sorted_set_lacks_once() {
    for (saved, live, read, expected, added) in [
        ("RPUSH j 3 2 1", "RPUSH j 5 4 2", "LRANGE j 0 -1", "RPUSH j 5 4 2 3 1", 2),
        ("ZADD j 1 a 2 b", "ZADD j 9 b 3 c", "ZRANGE j 0 -1 WITHSCORES", "ZADD j 1 a 3 c 9 b", 1),
    ] {
        let mut shards = Shards::new();
        shards.run(expected);
        let expected = shards.run(read);
        shards.run("DEL j");
        shards.run(saved);
        let (load, whole) = back_up(&shards);
        shards.run("DEL j");
        shards.run(live);
        shards.run("PEXPIRE j 5000");
        let kept = merge(&mut shards, &(load.clone(), whole.clone()));
        assert_eq!(kept, MergeResult::Kept { is_equal: false });
        let backup = (load, Merge { mode: MergeMode::Join, ..whole });
        for entries in [added, 0] {
            assert_eq!(merged(&mut shards, &backup), Merged { entries, ..Merged::default() });
            assert_eq!(shards.run(read), expected);
        }
        assert!(shards.integer("PTTL j") > 0);
    }
}

#[test]
fn a_join_only_raises_an_integer() {
    let raised = MergeResult::Merged(Merged { entries: 1, ..Merged::default() });
    let kept = |is_equal| MergeResult::Kept { is_equal };
    for (live, expected, length) in
        [("9", raised, 2), ("10", kept(true), 2), ("100", kept(false), 3), ("x", kept(false), 1)]
    {
        let mut shards = Shards::new();
        shards.run("SET j 10");
        let (load, whole) = back_up(&shards);
        shards.run(&format!("SET j {live}"));
        assert_eq!(merge(&mut shards, &(load, Merge { mode: MergeMode::Join, ..whole })), expected);
        assert_eq!(shards.integer("STRLEN j"), length, "{live}");
    }
}

#[test]
fn a_recreated_stream_gets_its_entries_and_its_group_once() {
    let mut shards = queue();
    let backup = back_up(&shards);
    shards.run("DEL j");
    shards.run("XADD j 1000 f v");
    assert_eq!(merged(&mut shards, &backup), Merged { entries: 300, groups: 1, ..Merged::default() });
    assert_eq!(merged(&mut shards, &backup), Merged { present: 300, ..Merged::default() });
    assert_eq!(shards.ms("XRANGE j - +"), (1..=300).chain([1000]).collect::<Vec<_>>());
    assert_eq!(shards.account("j g"), (301, [1, 300, 0, 0, 0]));
    assert_eq!(shards.read("b", 1000), (4..=300).chain([1000]).collect::<Vec<_>>());
}

#[test]
fn a_trim_at_any_entry_is_undone_and_the_live_group_stays() {
    for kept in [0, 1, 99, 100, 101, 250, 299] {
        let mut shards = queue();
        let backup = back_up(&shards);
        shards.read("a", 2);
        shards.run(&format!("XTRIM j MAXLEN {kept}"));
        let got = merged(&mut shards, &backup);
        assert_eq!((got.entries, got.cursors[0].live.ms, got.cursors[0].saved.ms), (300 - kept, 5, 3));
        assert_eq!(got.cursors[0].first_pending, Some(EntryId::new(2, 0)));
        assert_eq!(shards.ms("XRANGE j - +"), (1..=300).collect::<Vec<_>>());
        assert_eq!(shards.read("b", 1000), (6..=300).collect::<Vec<_>>(), "{kept}");
        assert_eq!(shards.account("j g").1[1], 299, "{kept}");
    }
}

#[test]
fn delayed_entries_return_once() {
    let mut shards = queue();
    shards.ok("XCFGSET j DELAY-FIELD at");
    shards.run(&format!("XADD j * at {}", START + 70));
    let backup = back_up(&shards);
    shards.run("DEL j");
    shards.wait(100);
    shards.run("XADD j * f v");
    assert_eq!(merged(&mut shards, &backup).delayed, 1);
    shards.wait(100);
    assert_eq!((merged(&mut shards, &backup).delayed, shards.integer("XLEN j")), (0, 302));
}

#[test]
fn delayed_entries_that_have_run_or_were_cancelled_do_not_return() {
    let mut shards = queue();
    shards.ok("XCFGSET j DELAY-FIELD at");
    for ms in &[70, 9000] {
        shards.run(&format!("XADD j * at {}", START + ms));
    }
    let backup = back_up(&shards);
    shards.wait(100);
    shards.run(&format!("XDEL j {}", START + 9000));
    shards.run("XTRIM j MAXLEN 0");
    assert_eq!(merged(&mut shards, &backup), Merged { entries: 300, ..Merged::default() });
}

#[test]
fn delayed_entries_whose_ids_are_taken_get_others() {
    let mut shards = queue();
    let schedule = |shards: &mut Shards, names: &[&str]| {
        shards.ok("XCFGSET j DELAY-FIELD at");
        for name in names {
            shards.run(&format!("XADD j * to {name} at {}", START + 500));
        }
    };
    schedule(&mut shards, &["ann", "bob", "cy"]);
    let backup = back_up(&shards);
    shards.run("DEL j");
    shards.wait(10);
    shards.run("XADD j 1000 f v");
    schedule(&mut shards, &["dan", "bob"]);
    assert_eq!([(); 2].map(|()| merged(&mut shards, &backup).delayed), [2, 0]);
    shards.wait(1000);
    let Outcome::Entries(due) = shards.run(&format!("XRANGE j {START} +")) else { panic!("no entries") };
    let names: Vec<_> = due.iter().filter_map(|entry| Some(entry.fields?.next()?.1)).collect();
    assert_eq!(names, ["dan", "bob", "cy", "ann"].map(str::as_bytes));
}

#[test]
fn retention_by_age_refuses_a_merge_only_if_nothing_would_stay() {
    for (age_s, is_merged) in [(1, false), (7, true)] {
        let mut shards = queue();
        for _ in 0..2 {
            shards.run("XADD j * f v");
            shards.wait(5000);
        }
        let backup = back_up(&shards);
        for line in &["DEL j", "XADD j * f v", &format!("XCFGSET j RETAIN-AGE {age_s}")] {
            shards.run(line);
        }
        assert_eq!(merge(&mut shards, &backup) != MergeResult::Refused(MergeRefusal::Retention), is_merged);
    }
}

#[test]
fn a_refusal_changes_nothing() {
    for (mistake, first_id, refusal) in [
        ("DEL j; XADD j 5 other contents; XADD j 400 f v", None, MergeRefusal::Diverged),
        ("XTRIM j MAXLEN 10", Some(EntryId::new(200, 0)), MergeRefusal::Changed),
        ("DEL j; XADD j 1000 f v; XCFGSET j RETAIN-BYTES 2000", None, MergeRefusal::Retention),
        ("XTRIM j MAXLEN 10; XADD {j}merging 1 f v", None, MergeRefusal::Incomplete),
    ] {
        let mut shards = queue();
        let (load, command) = back_up(&shards);
        for line in mistake.split("; ") {
            shards.run(line);
        }
        let before = shards.run("DUMP j");
        assert_eq!(merge(&mut shards, &(load, Merge { first_id, ..command })), MergeResult::Refused(refusal));
        assert_eq!(shards.run("DUMP j"), before, "{mistake}");
    }
}

/// The group had acknowledged 1, and had 2 and 4 on lease, and 3 queued.
fn recreated(commands: &[&str]) -> (Shards, (Load, Merge)) {
    let mut shards = keyed("ORDERFIELD k", "abbc");
    shards.ok("XGROUP SETPOLICY j g ACKWAIT 1h");
    shards.read("a", 9);
    shards.run("XACK j g 1");
    let backup = back_up(&shards);
    for command in ["DEL j", "XGROUP CREATE j g $ MKSTREAM"].iter().chain(commands) {
        shards.run(command);
    }
    (shards, backup)
}

#[test]
fn a_recreated_group_gets_its_policy_its_cursor_and_its_pending_entries() {
    let (mut shards, backup) =
        recreated(&["XREADGROUP GROUP g idle STREAMS j >", "XADD j 8 k b", "XADD j 9 k d"]);
    let before = shards.run("DUMP j");
    let plan =
        merged(&mut shards, &(backup.0.clone(), Merge { mode: MergeMode::DryRun, ..backup.1.clone() }));
    assert_eq!(shards.run("DUMP j"), before);
    assert_eq!(merged(&mut shards, &backup), plan);
    assert_eq!((plan.restored[0].has_policy, plan.restored[0].cursor), (true, Some((EntryId::new(4, 0), 3))));
    assert!(!merged(&mut shards, &backup).is_change());
    assert_eq!((shards.read("b", 9), shards.account("j g")), (vec![9], (6, [1, 5, 0, 0, 0])));
    shards.run("XACK j g 2");
    assert_eq!(shards.read("b", 9), [3]);
}

#[test]
fn a_group_that_has_read_keeps_its_cursor_and_gets_its_order_back() {
    let (mut shards, backup) =
        recreated(&["XADD j 7 k b", "XREADGROUP GROUP g b STREAMS j >", "XADD j 8 k b", "XADD j 9 k d"]);
    assert_eq!(merged(&mut shards, &backup).restored[0].cursor, None);
    assert_eq!(shards.read("c", 9), [9]);
}

#[test]
fn a_live_policy_stays_and_applies_to_the_saved_jobs() {
    let (mut shards, backup) = recreated(&["XGROUP SETPOLICY j g ACKWAIT 2h"]);
    let group = merged(&mut shards, &backup).restored.remove(0);
    assert!(!group.has_policy && group.policy_differs);
    assert_eq!((shards.read("c", 9), shards.group("j g").policy.ack_wait_ms), (vec![3], 7_200_000));
}

#[test]
fn no_saved_cursor_skips_new_entries_under_old_ids() {
    let (mut shards, backup) = recreated(&["XADD j 0-1 k x", "XADD j 5 k y"]);
    merged(&mut shards, &backup);
    assert_eq!(shards.read("c", 9), [0, 5]);
}

#[test]
fn a_merge_of_the_earlier_release_leaves_live_groups_alone() {
    let (mut shards, (load, merge)) = recreated(&[]);
    assert_eq!(merged(&mut shards, &(load, Merge { mode: MergeMode::KeepGroups, ..merge })).restored, []);
    assert_eq!(shards.read("c", 9), [1, 2, 3, 4]);
}
