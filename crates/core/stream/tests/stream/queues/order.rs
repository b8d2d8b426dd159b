//! ORDERFIELD and MAXQUEUED.

use rivermark_commands::command::{QueueCommand, QueueTable};
use rivermark_commands::{Command, Fields, NoBlobs, Outcome, Rejection};
use rivermark_stream::readiness::{self, Readiness, WaitCondition};
use rivermark_types::{GroupName, UnixMillis, versions};

use crate::queues::dead_letters::{TARGETS, values};
use crate::queues::shards::{Shards, ids};
use crate::text::{command, key};

const NONE: [u64; 0] = [];

/// The stream `j` with an entry for each character of `keys`, from 1-0 on. One for `-` lacks the field.
pub fn keyed(options: &str, keys: &str) -> Shards {
    let mut shards = Shards::new();
    shards.everywhere(&Command::Version(versions::SELECTION));
    shards.ok("XGROUP CREATE j g 0 MKSTREAM");
    shards.ok(&format!("XGROUP SETPOLICY j g ACKWAIT 100 {options}"));
    for (ms, key) in (1..).zip(keys.chars()) {
        shards.run(&format!("XADD j {ms} {} {key}", if key == '-' { "other" } else { "k" }));
    }
    shards
}

fn ordered(options: &str, keys: &str) -> Shards {
    keyed(format!("ORDERFIELD k {options}").trim_end(), keys)
}

fn queued(shards: &mut Shards) -> u64 {
    shards.group("j g").passed.queued
}

/// Reads and acknowledges until nothing comes, and returns the replies.
fn drain(shards: &mut Shards) -> Vec<Vec<u64>> {
    let round = || {
        let got = shards.read("z", 9);
        for ms in &got {
            assert_eq!(shards.integer(&format!("XACK j g {ms}")), 1);
        }
        Some(got).filter(|got| !got.is_empty())
    };
    std::iter::from_fn(round).collect()
}

fn is_ready(shards: &Shards) -> bool {
    let condition = WaitCondition::Group { key: key("j"), group: GroupName::new("g".into()) };
    readiness::readiness(&shards.both[0].fresh, UnixMillis::new(shards.now), &condition, &NoBlobs)
        != Readiness::Wait
}

#[test]
fn a_reply_has_one_entry_of_each_key_and_all_without_one() {
    let mut shards = ordered("", "aab-a-bc");
    assert_eq!(drain(&mut shards), [vec![1, 3, 4, 6, 8], vec![2, 7], vec![5]]);
    shards.run("XADD j 9 k a k b");
    shards.run("XADD j 10 k b");
    shards.run("XADD j 11 k a");
    assert_eq!(drain(&mut shards), [vec![9, 10], vec![11]]);
    assert_eq!(shards.account("j g"), (11, [11, 0, 0, 0, 0]));
}

#[test]
fn an_ack_in_the_same_batch_makes_a_cold_entry_ready() {
    let mut shards = ordered("", "abcdefga");
    shards.read("a", 9);
    let outcomes =
        shards.apply_at(0, &["XACK j g 1", "XREADGROUP GROUP g b COUNT 1 STREAMS j >"].map(command));
    assert_eq!(ids(&outcomes[1])[0].ms, 8);
}

#[test]
fn a_retry_comes_before_the_next_entry_of_its_key() {
    let closed = |shards: &mut Shards| {
        let Command::XGroupDelConsumer(target) = command("XGROUP DELCONSUMER j g a") else { unreachable!() };
        shards.apply(&QueueCommand::ConnectionClosed { target, connection: 7 }.into());
    };
    for failure in
        ["XLEN j", "XNACK j g FAIL IDS 1 1", "XNACK j g SILENT IDS 1 1", "XGROUP DELCONSUMER j g a", "closed"]
    {
        let mut shards = ordered("BACKOFF 50 CLOSEWAIT 10", "aa");
        let Command::XReadGroup(mut read) = command("XREADGROUP GROUP g a STREAMS j >") else {
            unreachable!()
        };
        read.connection = Some(7);
        shards.apply(&Command::XReadGroup(read));
        if failure == "closed" {
            closed(&mut shards)
        } else {
            drop(shards.run(failure))
        }
        shards.wait(if failure == "closed" { 60 } else { 150 });
        assert_eq!(drain(&mut shards), [[1], [2]], "{failure}");
    }
}

#[test]
fn a_dead_letter_frees_its_key_and_a_parked_entry_holds_it() {
    for target in TARGETS {
        let mut shards = ordered(&format!("BACKOFF 0 MAXDELIVER 1 DEADLETTER {target}"), "aaa");
        assert_eq!(shards.read("a", 9), [1]);
        shards.wait(100);
        assert_eq!(shards.read("a", 9), [2]);
        shards.run("XNACK j g FATAL IDS 1 2");
        assert_eq!(drain(&mut shards), [[3]]);
    }
    let mut shards = ordered("", "aa");
    shards.read("a", 9);
    shards.run("XNACK j g FATAL IDS 1 1");
    shards.wait(100_000);
    assert_eq!(shards.read("a", 9), NONE);
    shards.run("XACK j g 1");
    assert_eq!(shards.read("a", 9), [2]);
}

#[test]
fn a_redriven_entry_rejoins_by_id_behind_the_one_in_progress() {
    for is_in_progress in [true, false] {
        let mut shards = ordered("DEADLETTER dead", "aaaa");
        for ms in [1, 2] {
            assert_eq!(shards.read("a", 9), [ms]);
            shards.run(&format!("XNACK j g FATAL IDS 1 {ms}"));
        }
        if is_in_progress {
            assert_eq!(shards.read("a", 9), [3]);
        }
        assert_eq!(shards.redrive("j", "dead"), 2);
        if is_in_progress {
            assert_eq!((shards.read("b", 9), shards.integer("XACK j g 3")), (vec![], 1));
        }
        let expected: &[u64] = if is_in_progress { &[1, 2, 4] } else { &[1, 2, 3, 4] };
        assert_eq!(drain(&mut shards).concat(), expected);
    }
}

#[test]
fn entries_that_are_offered_again_rejoin_by_id() {
    let rewound = |then: &[&str]| {
        let mut shards = ordered("", "aaaaa");
        for ms in [1, 2] {
            shards.read("a", 9);
            shards.run(&format!("XACK j g {ms}"));
        }
        assert_eq!(shards.read("a", 9), [3]);
        for line in then {
            shards.run(line);
        }
        (drain(&mut shards).concat(), shards.account("j g"))
    };
    let seek = "XGROUP SETID j g 0";
    let ack = "XACK j g 3";
    let read = "XREADGROUP GROUP g b STREAMS j >";
    assert_eq!(
        rewound(&[seek, read, ack]),
        (vec![1, 2, 4, 5], (10, [7, 0, 0, 3, 0])),
        "behind the one in progress"
    );
    for order in [[seek, ack], [ack, seek]] {
        assert_eq!(rewound(&order), (vec![1, 2, 3, 4, 5], (10, [8, 0, 0, 2, 0])), "{order:?}");
    }
}

/// The first entry of each key is acknowledged, and the cursor is back at the start.
fn rewound(options: &str, keys: &str) -> Shards {
    let mut shards = ordered(options, keys);
    for ms in shards.read("a", 9) {
        shards.run(&format!("XACK j g {ms}"));
    }
    shards.ok("XGROUP SETID j g 0");
    shards
}

#[test]
fn a_group_keeps_the_jobs_that_wait_for_its_cursor() {
    let mut shards = rewound("DEADLETTER dead", "aaa");
    assert_eq!((queued(&mut shards), shards.integer("XTRIM j MAXLEN 0")), (2, 3));
    shards.wait(1);
    assert_eq!(values(&mut shards, "dead"), ["a j g 2-0 trimmed 0 ", "a j g 3-0 trimmed 0 "]);
    assert_eq!(shards.account("j g"), (6, [1, 0, 2, 2, 1]), "only the new offer of the first entry is lost");

    for (cursor, expected) in [
        ("$", vec![vec![3, 4], vec![5]]),
        ("3", vec![vec![3, 4], vec![5]]),
        ("1", vec![vec![2, 3], vec![4, 5]]),
    ] {
        let mut shards = rewound("", "ababa");
        shards.ok(&format!("XGROUP SETID j g {cursor}"));
        assert_eq!(drain(&mut shards), expected, "{cursor}");
    }
}

#[test]
fn jobs_that_wait_for_the_cursor_neither_stop_it_nor_count_as_new() {
    let mut shards = ordered("", "aaaab");
    shards.read("a", 9);
    for line in ["XACK j g 1 5", "XGROUP SETPOLICY j g MAXQUEUED 2 FILTER k=b", "XGROUP SETID j g 0"] {
        shards.run(line);
    }
    assert!(is_ready(&shards));
    assert_eq!(drain(&mut shards), [vec![2, 5], vec![3], vec![4]]);
}

#[test]
fn a_redriven_job_does_not_wait_for_a_cursor_that_cannot_reach_it() {
    let mut shards = ordered("DEADLETTER dead", "a");
    shards.read("a", 9);
    shards.run("XNACK j g FATAL IDS 1 1");
    shards.run("XTRIM j MAXLEN 0");
    shards.ok("XGROUP SETID j g 0");
    assert_eq!(shards.redrive("j", "dead"), 1);
    shards.ok("XGROUP SETID j g 0");
    assert_eq!(drain(&mut shards), [[1]]);
}

#[test]
fn only_xack_concerns_a_queued_entry() {
    let mut shards = ordered("", "aaa");
    shards.read("a", 9);
    for claim in ["XCLAIM j g b 0 2", "XCLAIM j g b 0 2 FORCE", "XCLAIM j g b 1 2", "XAUTOCLAIM j g b 0 0"] {
        assert_eq!(shards.ms(claim), NONE, "{claim}");
    }
    assert_eq!(shards.ms("XREADGROUP GROUP g b CLAIM 0 STREAMS j >"), NONE);
    assert_eq!([shards.integer("XNACK j g SILENT IDS 1 2 FORCE"), shards.integer("XACK j g 2 1")], [0, 2]);
    assert_eq!(drain(&mut shards), [[3]]);
}

#[test]
fn noack_is_refused_and_changes_nothing() {
    let mut shards = ordered("", "a");
    shards.ok("XGROUP CREATE {j}plain g 0 MKSTREAM");
    shards.run("XADD {j}plain 1 k a");
    let read = shards.run("XREADGROUP GROUP g a NOACK STREAMS {j}plain j > >");
    assert_eq!(read, Outcome::Rejected(Rejection::OrderNeedsAck));
    assert_eq!([shards.account("j g"), shards.account("{j}plain g")], [(1, [0, 1, 0, 0, 0]); 2]);
}

#[test]
fn queued_entries_count_towards_no_other_limit() {
    let mut shards = ordered("MAXPENDING 3 PREFETCH 2", "aaabcd");
    assert_eq!([shards.read("a", 9), shards.read("b", 9)], [vec![1, 4], vec![5]]);
    shards.ok("XGROUP SETPOLICY j g PAUSE 50");
    shards.run("XACK j g 1");
    assert_eq!((shards.read("b", 9), shards.states(), queued(&mut shards)), (vec![], [2, 0, 1], 1));
}

#[test]
fn at_maxqueued_the_cursor_stops_and_no_reader_wakes() {
    let mut shards = ordered("MAXQUEUED 2", "abbac");
    assert_eq!(shards.read("a", 9), [1, 2]);
    assert_eq!((shards.read("a", 9), queued(&mut shards), is_ready(&shards)), (vec![], 2, false));
    shards.run("XACK j g 2");
    assert!(is_ready(&shards));
    assert_eq!(shards.read("a", 9), [3, 5]);
}

#[test]
fn a_delayed_entry_takes_its_place_when_it_is_due() {
    let mut shards = ordered("", "");
    shards.ok("XCFGSET j DELAY-FIELD at");
    let later = shards.ms(&format!("XADD j * k a at {}", shards.now + 50))[0];
    let now = shards.ms("XADD j * k a")[0];
    assert_eq!(shards.read("a", 9), [now]);
    shards.wait(50);
    assert_eq!((shards.read("b", 9), shards.integer(&format!("XACK j g {now}"))), (vec![], 1));
    assert_eq!(shards.read("b", 9), [later]);
}

#[test]
fn queued_entries_are_pending_and_stay_in_the_stream() {
    let mut shards = ordered("", "aaa");
    shards.ok("XCFGSET j RETAIN-ACKED 0");
    shards.read("a", 9);
    assert_eq!(shards.integer("XTRIM j MAXLEN 0 ACKED"), 0);
    let (Outcome::PendingSummary(pending), Outcome::Groups(groups)) =
        (shards.run("XPENDING j g"), shards.run("XINFO GROUPS j"))
    else {
        panic!("no group")
    };
    assert_eq!((pending.count, groups[0].lag), (3, Some(0)));
    assert_eq!((shards.integer("XACK j g 1"), drain(&mut shards).len(), shards.integer("XLEN j")), (1, 2, 0));
}

#[test]
fn a_removed_entry_ends_at_once_if_it_is_queued_and_holds_its_key_if_it_is_leased() {
    for (removal, account) in [("XDEL j 1 2", [0, 2, 0, 1, 0]), ("XTRIM j MAXLEN 1", [0, 2, 0, 0, 1])] {
        let mut shards = ordered("", "aaa");
        shards.read("a", 9);
        shards.run(removal);
        assert_eq!((shards.read("b", 9), shards.account("j g")), (vec![], (3, account)));
        shards.wait(100);
        assert_eq!(drain(&mut shards), [[3]]);
    }
    let mut shards = ordered("", "aa");
    shards.read("a", 9);
    shards.run("XDELEX j DELREF IDS 1 1");
    assert_eq!(drain(&mut shards), [[2]]);
}

#[test]
fn a_trimmed_queued_entry_becomes_a_dead_letter_and_cannot_be_claimed_before() {
    let mut shards = ordered("DEADLETTER dead", "aaa");
    shards.read("a", 9);
    let outcomes = shards.apply_at(0, &["XTRIM j MAXLEN 1", "XCLAIM j g b 0 2"].map(command));
    shards.wait(1);
    assert_eq!(
        (ids(&outcomes[1]), values(&mut shards, "dead")),
        (vec![], vec!["a j g 2-0 trimmed 0 ".to_owned()])
    );
    assert_eq!((shards.read("b", 9), shards.integer("XACK j g 1")), (vec![], 1));
    assert_eq!(drain(&mut shards), [[3]]);
}

#[test]
fn entries_that_are_pending_already_join_as_they_are() {
    let ways: [&[&str]; 2] = [
        &["XREADGROUP GROUP g a COUNT 2 STREAMS j >", "XGROUP SETPOLICY j g ORDERFIELD k"],
        &[
            "XGROUP SETPOLICY j g ORDERFIELD k",
            "XGROUP SETID j g 2",
            "XCLAIM j g a 0 1 FORCE",
            "XNACK j g FAIL IDS 1 2 FORCE",
        ],
    ];
    for (way, first) in ways.into_iter().flat_map(|way| [(way, 1), (way, 2)]) {
        let mut shards = keyed("BACKOFF 5000", "aaa");
        for line in way {
            shards.run(line);
        }
        shards.run(&format!("XACK j g {first}"));
        assert_eq!(shards.read("b", 9), NONE, "{way:?}");
        shards.ok("XGROUP SETPOLICY j g ORDERFIELD k");
        shards.run(&format!("XACK j g {}", 3 - first));
        assert_eq!(shards.read("b", 9), [3], "{way:?}");
    }
}

#[test]
fn no_change_of_the_policy_strands_queued_entries() {
    let mut shards = ordered("", "abbaa");
    shards.read("a", 9);
    for change in ["ORDERFIELD other PREFETCH 1", "ACKWAIT 0"] {
        let before = shards.group("j g");
        assert_eq!(
            shards.run(&format!("XGROUP SETPOLICY j g {change}")),
            Outcome::Rejected(Rejection::EntriesQueued(3))
        );
        assert_eq!(shards.group("j g"), before);
    }
    shards.ok("XGROUP SETPOLICY j g ORDERFIELD ");
    assert_eq!(drain(&mut shards), [[3, 4, 5]]);
    shards.ok("XGROUP SETPOLICY j g ORDERFIELD k");
    shards.ok("XGROUP SETPOLICY j g ACKWAIT 0");
}

#[test]
fn key_queues_travel_with_their_group() {
    for way in ["RENAME {j}old j", "COPY {j}old j", "DUMP {j}old"] {
        let mut shards = ordered("", "aaba");
        shards.read("a", 9);
        shards.run("RENAME j {j}old");
        if let Outcome::Bytes(payload) = shards.run(way) {
            let Command::Restore(mut restore) = command("RESTORE j 0 payload") else { unreachable!() };
            restore.payload = payload;
            assert_eq!(shards.apply(&Command::Restore(restore)), Outcome::Done);
        }
        assert_eq!((shards.read("b", 9), shards.integer("XACK j g 1")), (vec![], 1), "{way}");
        assert_eq!(drain(&mut shards), [[2], [4]], "{way}");
    }
}

fn copy_jobs(source: &mut Shards, target: &mut Shards) {
    let Outcome::Entries(rows) = source.run("XINFO EXPORT j JOBS g 0") else { panic!("no rows") };
    for row in rows.iter() {
        let fields = row.fields.map(|pairs| Fields::from_pairs(pairs.collect::<Vec<_>>()));
        let table = QueueTable::Jobs(GroupName::new("g".into()));
        let import = QueueCommand::ImportRow { key: key("j"), table, id: row.id, fields };
        assert_eq!(target.apply(&import.into()), Outcome::Done);
    }
}

#[test]
fn an_import_keeps_entries_ready_that_were_so_before_the_order_began() {
    let mut source = ordered("", "aaaa");
    let mut copy = ordered("", "aaaa");
    source.read("a", 3);
    source.ok("XGROUP SETPOLICY j g ORDERFIELD ");
    source.ok("XGROUP SETPOLICY j g ORDERFIELD k");
    copy.ok("XIMPORT BEGIN j");
    assert_eq!(copy.integer("XNACK j g FAIL IDS 3 2 3 4 RETRYCOUNT 0 FORCE"), 3);
    copy.ok("XGROUP SETID j g 4");
    copy_jobs(&mut source, &mut copy);
    copy.ok("XIMPORT END j");
    assert_eq!([drain(&mut source), drain(&mut copy)], [[[2, 3, 4]]; 2]);
}

#[test]
fn a_removed_entry_on_lease_keeps_its_key_through_an_import() {
    for removal in ["XDEL j 1", "XTRIM j MINID 2", "XTRIM j MINID 3"] {
        let mut source = ordered("", "aaaa");
        let mut copy = ordered("", "aaaa");
        source.read("a", 9);
        source.run(removal);
        for line in ["XIMPORT BEGIN j", removal, "XGROUP SETID j g 4"] {
            copy.run(line);
        }
        copy_jobs(&mut source, &mut copy);
        // A later import of the same stream must not forget the key either.
        source.ok("XIMPORT BEGIN j");
        let rest = if removal.ends_with('3') { &[[3], [4]][..] } else { &[[2], [3], [4]] };
        for mut shards in [source, copy] {
            shards.ok("XGROUP SETPOLICY j g PREFETCH 9");
            shards.ok("XIMPORT END j");
            assert_eq!((shards.read("b", 9), shards.integer("XACK j g 1")), (vec![], 1), "{removal}");
            assert_eq!(drain(&mut shards), rest, "{removal}");
        }
    }
}

#[test]
fn another_field_during_an_import_frees_the_key_of_a_removed_entry() {
    let mut shards = ordered("", "a");
    shards.read("a", 1);
    for line in ["XDEL j 1", "XADD j 2 other a", "XIMPORT BEGIN j", "XGROUP SETPOLICY j g ORDERFIELD other"] {
        shards.run(line);
    }
    shards.ok("XIMPORT END j");
    assert_eq!(drain(&mut shards), [[2]]);
}

#[test]
fn an_import_copies_which_entries_are_queued() {
    let mut source = ordered("", "aaba");
    source.read("a", 9);
    for (field, expected) in [("k", vec![vec![2], vec![4]]), ("", vec![vec![2, 4]])] {
        let mut shards = ordered("", "aaba");
        shards.ok("XIMPORT BEGIN j");
        shards.ok("XGROUP SETID j g 4");
        copy_jobs(&mut source, &mut shards);
        shards.ok(&format!("XGROUP SETPOLICY j g ORDERFIELD {field}"));
        shards.ok("XIMPORT END j");
        assert_eq!(queued(&mut shards), if field.is_empty() { 0 } else { 2 });
        shards.run("XACK j g 1");
        assert_eq!(drain(&mut shards), expected);
    }
}

#[test]
fn a_group_delivers_nothing_while_an_import_suspends_its_order_or_filter() {
    for (options, after) in [("ORDERFIELD k", vec![vec![3], vec![4]]), ("FILTER k=a", vec![vec![3, 4]])] {
        let mut shards = keyed(options, "a-aa");
        assert_eq!(shards.read("a", 1), [1]);
        shards.ok("XGROUP SETID j g 2");
        shards.ok("XIMPORT BEGIN j");
        for read in ["XREADGROUP GROUP g b STREAMS j >", "XAUTOCLAIM j g b 0 0", "XCLAIM j g b 0 1"] {
            assert_eq!(shards.run(read), Outcome::Rejected(Rejection::SelectionSuspended), "{read}");
        }
        assert_eq!(shards.ms("XCLAIM j g b 0 1 JUSTID FORCE"), [1]);
        shards.ok("XIMPORT END j");
        shards.run("XACK j g 1");
        assert_eq!(drain(&mut shards), after);
    }
}

#[test]
fn no_command_during_an_import_lets_a_queued_entry_overtake() {
    for (line, expected) in [("XNACK j g SILENT IDS 1 4", &[3, 4][..]), ("XGROUP SETID j g 0", &[1, 2, 3, 4])]
    {
        let mut shards = ordered("", "aaaa");
        for ms in [1, 2] {
            shards.read("a", 9);
            shards.run(&format!("XACK j g {ms}"));
        }
        for line in ["XIMPORT BEGIN j", line, "XIMPORT END j"] {
            shards.run(line);
        }
        assert_eq!(drain(&mut shards), expected.iter().map(|ms| vec![*ms]).collect::<Vec<_>>(), "{line}");
    }
}

#[test]
fn force_gives_a_client_no_job_of_a_suspended_ordered_group() {
    let mut shards = ordered("", "aaa");
    shards.everywhere(&Command::Version(versions::STANDBY));
    assert_eq!(shards.read("a", 9), [1]);
    shards.ok("XIMPORT BEGIN j");
    assert_eq!(shards.run("XCLAIM j g b 0 2 FORCE"), Outcome::Rejected(Rejection::SelectionSuspended));
    assert_eq!(shards.ms("XCLAIM j g b 0 2 JUSTID FORCE"), NONE);
    assert_eq!(shards.integer("XNACK j g FAIL IDS 1 3 RETRYCOUNT 1 FORCE"), 0);
    shards.ok("XIMPORT END j");
    shards.run("XACK j g 1");
    assert_eq!(drain(&mut shards), [[2], [3]]);
}

#[test]
fn the_end_of_an_interrupted_import_queues_what_was_never_delivered() {
    let mut shards = ordered("", "aababb");
    shards.ok("XIMPORT BEGIN j");
    for line in [
        "XCLAIM j g a 0 1 JUSTID FORCE",
        "XNACK j g FAIL IDS 5 2 3 4 5 6 RETRYCOUNT 0 FORCE",
        "XGROUP SETID j g 6",
    ] {
        shards.run(line);
    }
    shards.ok("XIMPORT END j");
    assert_eq!(drain(&mut shards), [[3], [5], [6]]);
    shards.run("XACK j g 1");
    assert_eq!(drain(&mut shards), [[2], [4]]);
}
