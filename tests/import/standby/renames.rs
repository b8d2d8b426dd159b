//! A standby's streams that the source renames or rewrites.

use std::thread::sleep;
use std::time::{Duration, Instant};

use rivermark_tests::cluster::expect_success;
use rustix::process::Signal;

use super::{catch_up, copied_entries, follow, follow_until, tool};
use crate::import::client::{Client, fields, number, wait_until};
use crate::import::program::import;
use crate::import::queues::{add_queue, policy, two_clusters};

#[test]
fn a_stream_that_is_renamed_again_and_again_is_on_the_standby_exactly_once() {
    let (mut source, mut target, _clusters) = two_clusters();
    source.fill("log:0", 1..=2000);
    let _follower = follow(&source, &target, "");
    for n in 0..500 {
        source.run(&format!("RENAME log:{n} log:{}", n + 1));
        assert_eq!(target.number("DBSIZE"), 1, "after {n} renames");
    }
    wait_until("the stream has its last name", || target.number("EXISTS log:500") == 1);
    source.assert_copied(&mut target, "log:500");
}

#[test]
fn rotated_and_swapped_streams_are_not_copied_again() {
    let (mut source, mut target, clusters) = two_clusters();
    add_queue(&mut source);
    for (length, key) in (1..).zip(["a", "b", "c"]) {
        source.fill(key, 1..=length);
    }
    let follower = follow(&source, &target, "");
    let copied = copied_entries(&mut target);
    source.run("MULTI; RENAME b c; RENAME a b; RENAME jobs a; SET jobs value; EXEC");
    catch_up(&mut source, &mut target);
    import(&source, &target, "--check --values").exits_with(0, &["Equal", "300 delayed entries"]);

    drop(follower);
    source.run("RENAME a spare; RENAME b a; RENAME spare b");
    expect_success(&clusters[0].operate(&["reshard", "3", "--force"]));
    source.run("RENAME c jobs");
    drop(follow(&source, &target, ""));
    import(&source, &target, "--check --values").exits_with(0, &["Equal", "300 delayed entries"]);
    assert_eq!(copied_entries(&mut target), copied);
    tool(&clusters[1], "promote");
    assert_eq!((policy(&mut target, "b", "suspended"), target.number("XGROUP REDRIVE b g")), (0, 2));
}

#[test]
fn a_stream_with_the_last_entry_of_its_predecessor_is_copied_after_a_resharding() {
    let (mut source, mut target, clusters) = two_clusters();
    let fill = |source: &mut Client, value: &str| {
        for key in ["rebuilt", "rewritten"] {
            source.run(&format!("XADD {key} 1 v {value}; XADD {key} 2 v same"));
        }
    };
    let rebuild_and_reshard = |source: &mut Client, shards: &str| {
        source.run("DEL rebuilt; XTRIM rewritten MAXLEN 0; XSETID rewritten 0 ENTRIESADDED 0");
        fill(source, shards);
        expect_success(&clusters[0].operate(&["reshard", shards]));
    };
    fill(&mut source, "first");
    let follower = follow(&source, &target, "");
    follower.signal(Signal::STOP);
    rebuild_and_reshard(&mut source, "2");
    follower.signal(Signal::CONT);
    catch_up(&mut source, &mut target);
    source.assert_copied(&mut target, "rebuilt rewritten");

    drop(follower);
    rebuild_and_reshard(&mut source, "1");
    follow(&source, &target, "");
    source.assert_copied(&mut target, "rebuilt rewritten");
}

#[test]
fn a_stream_that_is_renamed_during_its_first_copy_is_whole_when_the_copy_is_complete() {
    let (mut source, mut target, _clusters) = two_clusters();
    source.run_all((1..=400).map(|n| format!("XADD log {n} n {n:01000}")));
    let mut follower = import(&source, &target, "--standby --rate 100kB");
    wait_until("the copy has begun", || target.number("XLEN log") > 0);
    source.run("MULTI; RENAME log old; XADD log 400 n other; EXEC");
    follower.prints("The copy is complete");
    source.assert_copied(&mut target, "old");
}

#[test]
fn a_resync_keeps_the_streams_that_another_import_has_copied() {
    let (mut source, mut target, _clusters) = two_clusters();
    source.fill("orders", 1..=10);
    import(&source, &target, "").exits_with(0, &[]);
    let copied = copied_entries(&mut target);
    import(&source, &target, "--standby --resync --replace").exits_with(0, &["had nothing"]);
    source.run("RENAME orders old");
    follow(&source, &target, "");
    assert_eq!((target.number("XLEN old"), copied_entries(&mut target)), (10, copied));
}

#[test]
fn failing_back_saves_only_the_unseen_entries_of_a_renamed_stream() {
    let (mut east, mut west, clusters) = two_clusters();
    east.fill("log", 1..=10);
    east.fill("old", 100..=101);
    drop(follow(&east, &west, ""));
    east.fill("log", 11..=13);
    tool(&clusters[1], "promote");
    west.run("RENAME log old; XADD log 1 n new");

    let file = clusters[0].data().with_extension("saved").display().to_string();
    // The two entries that the RENAME has overwritten are saved too.
    import(&west, &east, &format!("--standby --resync --save {file}")).exits_with(0, &["Saved 5 entries"]);
    west.assert_copied(&mut east, "log old");
}

/// Leaves the standby as a follower does that dies after the first step of a swap.
fn begin_swap(target: &mut Client) {
    let info = fields(&target.send("XSTANDBY INFO"));
    let epoch = number(&info["epoch"]).to_string();
    let [address, id, selection, losses] =
        ["source", "source-id", "selection", "losses"].map(|name| info[name].text().expect("a text"));
    let take_over = ["XSTANDBY", "FOLLOW", "7", &epoch, &address, &id, &selection, &losses];
    target.connection.command(&take_over).expect("a reply");
    target.run("XSTANDBY RENAME a a:1:rivermark-swap 7");
}

#[test]
fn a_follower_finishes_a_swap_whose_temporary_name_matches_no_pattern() {
    let (mut source, mut target, _clusters) = two_clusters();
    source.run("XADD a 1 was a; XADD b 1 was b");
    drop(follow(&source, &target, "--match ?"));
    let copied = copied_entries(&mut target);
    source.run("RENAME a spare; RENAME b a; RENAME spare b");
    begin_swap(&mut target);

    follow(&source, &target, "--match ?");
    source.assert_copied(&mut target, "a b");
    assert_eq!((target.number("DBSIZE"), copied_entries(&mut target)), (2, copied));
}

#[test]
fn a_follower_finishes_a_swap_without_its_source() {
    let (mut source, mut target, clusters) = two_clusters();
    source.run("XADD a 1 was a; XADD b 1 was b; XADD b 2 was b");
    drop(follow(&source, &target, ""));
    source.run("RENAME a spare; RENAME b a; RENAME spare b");

    let (_follower, link) = follow_until(&source, &target, "rivermark-swap");
    clusters[0].signal(0, Signal::STOP);
    // By now the follower is waiting for the source's changes.
    sleep(Duration::from_secs(1));
    link.hold(false);
    let released = Instant::now();
    wait_until("the streams are swapped", || (target.number("XLEN a"), target.number("XLEN b")) == (2, 1));
    clusters[0].signal(0, Signal::CONT);
    assert!(released.elapsed() < Duration::from_secs(30), "the swap has waited for the source's timeout");
    assert!(!tool(&clusters[1], "promote").contains("temporary"));
}

#[test]
fn a_promotion_lists_the_temporary_names() {
    let (mut source, mut target, clusters) = two_clusters();
    source.run("XADD a 1 was a");
    drop(follow(&source, &target, ""));
    begin_swap(&mut target);
    let printed = tool(&clusters[1], "promote");
    assert!(printed.contains("a:1:rivermark-swap in database 0"), "{printed}");
}

#[test]
fn failing_back_does_not_leave_out_a_stream_because_of_its_temporary_name() {
    let (mut east, mut west, clusters) = two_clusters();
    east.run("XADD a 1 was a; XADD b 1 was b");
    drop(follow(&east, &west, "--match ?"));
    begin_swap(&mut west);
    tool(&clusters[1], "promote");

    let file = clusters[0].data().with_extension("saved").display().to_string();
    let options = format!("--standby --resync --match ? --save {file}");
    import(&west, &east, &options).exits_with(2, &["a:1:rivermark-swap", "RENAME"]);
    assert_eq!(east.number("XLEN a"), 1);
    west.run("RENAME a:1:rivermark-swap a");
    import(&west, &east, &options).exits_with(0, &["had nothing"]);
}
