//! Merges that record every key, and that ask what a group gets which has read on.

use std::ops::RangeInclusive;

use proptest::prelude::*;
use rivermark_commands::codec::{Reader, WireValue};
use rivermark_commands::command::{
    CollectionMerge, GroupsChoice, Load, Merge, MergeMode, MergeResult, RecordedMerge,
};
use rivermark_commands::{Command, Outcome};
use rivermark_types::versions;

use super::merging::back_up;
use super::shards::{Shards, ids};
use crate::standby_copy::StandbyCopy;

const DELIVER: Option<GroupsChoice> = Some(GroupsChoice::Deliver);
const SKIP: Option<GroupsChoice> = Some(GroupsChoice::Skip);
const BEFORE: MergeResult = MergeResult::MergedBefore { left_out: 0 };

/// The key `j` as of one point.
#[derive(Clone)]
pub(super) struct Saved(Load, Merge, RecordedMerge);

impl Saved {
    pub fn of(shards: &mut Shards) -> Self {
        let (load, merge) = back_up(shards);
        let point = shards.now;
        let point_time = shards.both[0].fresh.last_stamp();
        let options = CollectionMerge { point, point_time, join: None, is_dry_run: false };
        let entries = if load.value_type.is_none() { shards.integer("XLEN j") as u64 } else { 1 };
        let recorded =
            RecordedMerge { options, saved_point: point, value_type: load.value_type, entries, groups: None };
        shards.wait(1);
        Self(load, merge, recorded)
    }

    pub fn merge(&self, shards: &mut Shards, groups: Option<GroupsChoice>) -> MergeResult {
        shards.apply(&Command::Load(self.0.clone()));
        let merge = Merge { mode: MergeMode::Recorded(RecordedMerge { groups, ..self.2 }), ..self.1.clone() };
        let Outcome::Bytes(result) = shards.apply(&Command::Merge(Box::new(merge))) else {
            panic!("no result")
        };
        MergeResult::decode(&mut Reader::new(&result)).expect("a result")
    }

    fn with(&self, change: impl FnOnce(&mut CollectionMerge)) -> Self {
        let mut changed = self.clone();
        change(&mut changed.2.options);
        changed
    }
}

fn add(shards: &mut Shards, ids: RangeInclusive<u64>) {
    for ms in ids {
        shards.run(&format!("XADD j {ms} k {}", ms % 3));
    }
}

/// Reads and acknowledges so many entries.
fn work(shards: &mut Shards, count: u64) -> Vec<u64> {
    let read = shards.read("a", count);
    for ms in &read {
        shards.run(&format!("XACK j g {ms}"));
    }
    read
}

/// The entries 1 to 10, of which the group has finished 1 to 3, and holds 4.
fn saved_queue() -> (Shards, Saved) {
    let mut shards = Shards::at_version(versions::RECORDED_MERGES);
    shards.ok("XGROUP CREATE j g 0 MKSTREAM");
    add(&mut shards, 1..=10);
    work(&mut shards, 3);
    shards.read("holder", 1);
    let saved = Saved::of(&mut shards);
    (shards, saved)
}

/// After a flush, the new group has finished 21 and 22, holds 23, and has not read 24 and 25.
fn flushed_queue() -> (Shards, Saved) {
    let (mut shards, saved) = saved_queue();
    shards.everywhere(&Command::FlushAll);
    shards.ok("XGROUP CREATE j g 0 MKSTREAM");
    add(&mut shards, 21..=25);
    work(&mut shards, 2);
    shards.read("b", 1);
    (shards, saved)
}

/// How many entries the result says are behind the cursor of `g`.
fn behind(result: &MergeResult) -> u64 {
    match result {
        MergeResult::Undecided(groups) | MergeResult::Decided(_, groups) => groups[0].1,
        MergeResult::Merged(_) => 0,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_key_of_any_type_is_put_back_once_for_each_point_and_flush() {
    for command in ["SET j token", "RPUSH j job", "HSET j a 1", "XADD j 1 a 1"] {
        let mut shards = Shards::at_version(versions::RECORDED_MERGES);
        shards.run(command);
        let saved = Saved::of(&mut shards);
        // Neither of these puts anything back.
        saved.merge(&mut shards, None);
        shards.run("DEL j");
        assert_eq!(saved.with(|it| it.is_dry_run = true).merge(&mut shards, None), MergeResult::Created);
        for (saved, expected) in [(&saved, MergeResult::Created), (&saved, BEFORE)] {
            assert_eq!(saved.merge(&mut shards, None), expected, "{command}");
            assert_eq!(shards.integer("DEL j"), i64::from(expected == MergeResult::Created));
        }
        shards.everywhere(&Command::FlushAll);
        // As with `--again`.
        let again = saved.with(|it| it.point = 7);
        for (saved, expected) in [(&again, MergeResult::Created), (&again, BEFORE), (&saved, BEFORE)] {
            assert_eq!(saved.merge(&mut shards, None), expected, "{command}");
            shards.run("DEL j");
        }
    }
}

#[test]
fn a_standby_takes_a_rewound_group_only_from_its_version_on() {
    let (mut shards, saved) = flushed_queue();
    saved.merge(&mut shards, DELIVER);
    let takes = |version| StandbyCopy::takes(version, &shards.both[0].fresh);
    assert_eq!([versions::RECORDED_MERGES - 1, versions::RECORDED_MERGES].map(takes), [false, true]);
}

#[test]
fn a_stream_whose_group_has_read_on_stays_as_it_is_until_the_merge_has_a_choice() {
    let (mut shards, saved) = flushed_queue();
    let before = shards.run("DUMP j");
    for _ in 0..2 {
        assert!(matches!(saved.merge(&mut shards, None), MergeResult::Undecided(groups) if groups[0].1 == 7));
        assert_eq!(shards.run("DUMP j"), before);
    }
    assert_eq!(behind(&saved.merge(&mut shards, SKIP)), 7);
    assert_eq!((shards.integer("XLEN j"), work(&mut shards, 99)), (15, vec![24, 25]));
}

#[test]
fn a_group_gets_each_unfinished_entry_once_and_goes_on_where_it_was() {
    for count in [1, 6, 7, 99] {
        let (mut shards, saved) = flushed_queue();
        assert_eq!(behind(&saved.merge(&mut shards, DELIVER)), 7);
        let Outcome::Bytes(dump) = shards.run("DUMP j") else { panic!("no dump") };
        assert_eq!(rivermark_stream::dump_version(&dump), versions::RECORDED_MERGES);
        let reads = Vec::from_iter((0..9).map(|_| work(&mut shards, count)).filter(|read| !read.is_empty()));
        assert_eq!(reads, Vec::from_iter([5, 6, 7, 8, 9, 10, 24, 25].chunks(count as usize).map(Vec::from)));
        assert_eq!(shards.ms("XREADGROUP GROUP g holder STREAMS j 0"), [4]);
        assert_eq!(shards.ms("XREADGROUP GROUP g b STREAMS j 0"), [23]);
        assert_eq!(shards.account("j g").1, [10, 2, 0, 3, 0]);
        shards.run("XTRIM j MAXLEN 0");
        assert_eq!((saved.merge(&mut shards, DELIVER), shards.integer("XLEN j")), (BEFORE, 0));
    }
}

#[test]
fn a_run_that_ignores_the_records_and_lacks_a_flag_lets_the_next_one_put_the_key_back() {
    let (mut shards, saved) = flushed_queue();
    saved.merge(&mut shards, SKIP);
    shards.run("XTRIM j MINID 21");
    let again = saved.with(|it| it.point = 7);
    assert_eq!(behind(&again.with(|it| it.is_dry_run = true).merge(&mut shards, None)), 7);
    assert_eq!(saved.merge(&mut shards, DELIVER), BEFORE);
    assert!(matches!(again.merge(&mut shards, None), MergeResult::Undecided(_)));
    assert_eq!(behind(&saved.merge(&mut shards, DELIVER)), 7);
}

#[test]
fn a_backup_of_a_rewound_group_gives_it_no_finished_job() {
    let (mut shards, saved) = flushed_queue();
    saved.merge(&mut shards, DELIVER);
    work(&mut shards, 2);
    let saved = Saved::of(&mut shards);
    shards.everywhere(&Command::FlushAll);
    shards.ok("XGROUP CREATE j g 0 MKSTREAM");
    add(&mut shards, 31..=32);
    work(&mut shards, 1);
    assert_eq!(behind(&saved.merge(&mut shards, DELIVER)), 8);
    assert_eq!(work(&mut shards, 99), [7, 8, 9, 10, 24, 25, 32]);
    assert_eq!(shards.ms("XREADGROUP GROUP g b STREAMS j 0"), [23]);
}

#[test]
fn an_entry_that_a_worker_still_holds_is_not_delivered_again() {
    let (mut shards, saved) = saved_queue();
    shards.read("b", 3);
    shards.run("XACK j g 6");
    shards.run("XTRIM j MAXLEN 0");
    add(&mut shards, 21..=21);
    work(&mut shards, 1);
    assert_eq!(behind(&saved.merge(&mut shards, DELIVER)), 4);
    shards.run("XACK j g 5 7");
    assert_eq!(work(&mut shards, 99), [6, 8, 9, 10]);
}

#[test]
fn finished_entries_that_retention_has_removed_are_not_left_out() {
    for (command, present) in [("XCFGSET j RETAIN-ACKED 0", 7), ("XDEL j 5 6", 5)] {
        let (mut shards, saved) = saved_queue();
        shards.run("XTRIM j MINID 4");
        shards.run(command);
        work(&mut shards, 2);
        shards.wait(10_000);
        assert_eq!(shards.integer("XLEN j"), 5);
        let MergeResult::Merged(got) = saved.merge(&mut shards, None) else { panic!("not merged") };
        assert_eq!((got.entries, got.present), (3, present), "{command}");
    }
}

#[test]
fn moving_the_cursor_ends_a_rewind() {
    let (mut shards, saved) = flushed_queue();
    saved.merge(&mut shards, DELIVER);
    shards.ok("XGROUP SETID j g 9");
    assert_eq!(work(&mut shards, 3), [10, 21, 22]);
}

#[test]
fn undoing_a_trim_asks_only_if_the_group_has_lost_entries() {
    // How many entries the group reads before and after the trim, and how many are then behind its cursor.
    for (before, after, expected) in [(6, 0, 0), (2, 0, 0), (4, 2, 0), (2, 2, 4)] {
        let (mut shards, saved) = saved_queue();
        work(&mut shards, before);
        shards.run("XTRIM j MAXLEN 2");
        if after > 0 {
            work(&mut shards, after);
        }
        assert_eq!(behind(&saved.merge(&mut shards, None)), expected, "{before} {after}");
    }
}

#[test]
fn the_entries_of_an_earlier_backup_do_not_hide_what_a_merge_leaves_out() {
    let (mut shards, earlier) = saved_queue();
    add(&mut shards, 11..=12);
    shards.run("XTRIM j MAXLEN 3");
    let later = Saved::of(&mut shards);
    shards.everywhere(&Command::FlushAll);
    add(&mut shards, 21..=21);
    earlier.merge(&mut shards, None);
    let MergeResult::Merged(got) = later.merge(&mut shards, None) else { panic!("not merged") };
    assert_eq!((got.entries, got.present), (0, 1));
}

const POLICIES: [&str; 5] = [
    "",
    "ACKWAIT 100000",
    "ACKWAIT 100000 ORDERFIELD k",
    "ACKWAIT 100000 FILTER k=1",
    "ACKWAIT 100000 PREFETCH 2",
];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// The mistake and the merge happen twice, so that the second merge may meet a group that has not taken its first jump.
    #[test]
    fn no_job_is_lost_or_repeated_under_any_policy(
        policy in prop::sample::select(&POLICIES[..]),
        reads in prop::collection::vec(prop::collection::vec((1..5_u64, any::<bool>()), 0..4), 4),
    ) {
        let mut shards = Shards::at_version(versions::RECORDED_MERGES);
        let mut done = Vec::new();
        let mut reads = reads.into_iter();
        let mut work_a_little = |shards: &mut Shards, may_hold: bool| {
            for (count, holds) in reads.next().expect("there are four") {
                if holds && may_hold {
                    shards.read("holder", count);
                } else {
                    done.extend(work(shards, count));
                }
            }
        };
        let mut backups = Vec::new();
        for first in [1, 21, 41] {
            shards.everywhere(&Command::FlushAll);
            shards.ok("XGROUP CREATE j g 0 MKSTREAM");
            if !policy.is_empty() {
                shards.ok(&format!("XGROUP SETPOLICY j g {policy}"));
            }
            add(&mut shards, first..=first + 8);
            work_a_little(&mut shards, true);
            backups.push(Saved::of(&mut shards));
        }
        backups[1].merge(&mut shards, DELIVER);
        work_a_little(&mut shards, true);
        backups[0].merge(&mut shards, DELIVER);
        for _ in 0..30 {
            let held = ids(&shards.run("XREADGROUP GROUP g holder STREAMS j 0"));
            for id in held {
                shards.run(&format!("XACK j g {id}"));
                done.push(id.ms);
            }
            done.extend(work(&mut shards, 4));
        }
        done.sort();
        let all = (1..=9).chain(21..=29).chain(41..=49);
        prop_assert_eq!(done, Vec::from_iter(all.filter(|ms| !policy.contains("FILTER") || ms % 3 == 1)));
        prop_assert_eq!(shards.account("j g").1[1], 0);
    }
}
