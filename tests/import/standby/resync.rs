//! What `--resync` saves and refuses, and the other checks before a follower starts.

use super::{follow, run_tool, tool};
use crate::import::client::{Client, fields, number};
use crate::import::program::import;
use crate::import::queues::{policy, two_clusters};

const QUEUE: &str = "XGROUP CREATE jobs g 0 MKSTREAM; XGROUP SETPOLICY jobs g ACKWAIT 900000 DEADLETTER dead;
                     XCFGSET jobs RETAIN-ACKED 0";
const FAIL_BEHIND_VALUE: &str = "SET dead value; XADD jobs 1 job unseen; XREADGROUP GROUP g ann STREAMS jobs >; XNACK jobs g FATAL IDS 1 1";

/// Leaves the standby as a follower of release 0.5 does that dies after the first step of a swap.
pub(super) fn begin_swap(target: &mut Client) {
    let info = fields(&target.send("XSTANDBY INFO"));
    let epoch = number(&info["epoch"]).to_string();
    let [address, id, selection, losses] =
        ["source", "source-id", "selection", "losses"].map(|name| info[name].text().expect("a text"));
    let take_over = ["XSTANDBY", "FOLLOW", "7", &epoch, &address, &id, &selection, &losses];
    target.connection.command(&take_over).expect("a reply");
    target.run("XSTANDBY RENAME a a:1:rivermark-swap 7");
}

#[test]
fn a_pattern_may_name_a_dead_letter_stream_that_does_not_exist_yet() {
    let (mut source, target, _clusters) = two_clusters();
    source.run(QUEUE);
    import(&source, &target, "--standby --match jobs --match daed").exits_with(2, &["daed"]);
    follow(&source, &target, "--match jobs --match dead");
}

#[test]
fn failing_back_saves_a_dead_letter_that_waits_behind_a_value() {
    let (mut east, west, clusters) = two_clusters();
    east.run(QUEUE);
    drop(follow(&east, &west, ""));
    tool(&clusters[1], "promote");
    east.run(FAIL_BEHIND_VALUE);

    let file = clusters[0].data().with_extension("saved").display().to_string();
    import(&west, &east, &format!("--standby --resync --save {file}"))
        .exits_with(0, &["Saved 1 entry", "differed at the target: 1"]);
    assert!(std::fs::read_to_string(file).expect("the file exists").contains("unseen"));
    assert_eq!(east.number("EXISTS dead"), 0);
}

#[test]
fn failing_back_saves_the_jobs_that_only_the_old_site_has_in_lists_and_sorted_sets() {
    let (mut east, mut west, clusters) = two_clusters();
    east.run("RPUSH queue ran waiting; ZADD schedule 1 moved");
    drop(follow(&east, &west, ""));
    tool(&clusters[1], "promote");
    east.run("RPUSH queue waiting unseen; ZADD schedule 2.5 unseen; SADD set member");
    west.run("LPOP queue; RPUSH queue new; ZADD schedule 9 moved");

    let file = clusters[0].data().with_extension("saved").display().to_string();
    import(&west, &east, &format!("--standby --resync --save {file}")).exits_with(
        0,
        &["Saved 4 members", "have run there since", "3 members\n", "differed at the target: 3"],
    );
    let saved = std::fs::read_to_string(format!("{file}.members")).expect("the file exists");
    west.run_all(saved.lines().map(str::to_owned));
    let queue = Vec::from_iter(west.send("LRANGE queue 0 -1").items().iter().filter_map(|item| item.text()));
    assert_eq!(queue, ["waiting", "new", "ran", "waiting", "unseen"]);
    assert_eq!([west.text("ZSCORE schedule moved"), west.text("ZSCORE schedule unseen")], ["9", "2.5"]);
}

#[test]
fn failing_back_saves_the_groups_and_policies_that_only_the_old_site_has() {
    let (mut east, mut west, clusters) = two_clusters();
    east.fill("jobs", 1..=5);
    east.run("XGROUP CREATE jobs old 0; XGROUP SETPOLICY jobs old ACKWAIT 1h");
    drop(follow(&east, &west, ""));
    tool(&clusters[1], "promote");
    east.run(
        "XGROUP CREATE jobs new 0; XGROUP SETPOLICY jobs new ACKWAIT 1h MAXPENDING 7; XREADGROUP GROUP new ann COUNT 3 STREAMS jobs >;
         XACK jobs new 1; XADD log 1 f v; XCFGSET log GAP-ERROR 1; XDEFAULT SET mail:* ACKWAIT 1h",
    );

    let file = clusters[0].data().with_extension("saved").display().to_string();
    import(&west, &east, &format!("--standby --resync --save {file}"))
        .exits_with(0, &["groups and policies that only the target had: 4"]);
    for line in std::fs::read_to_string(format!("{file}.groups")).expect("the file exists").lines() {
        let words: Vec<_> = line.split(' ').map(|word| word.trim_matches('"')).collect();
        assert!(!west.connection.command(&words).expect("a reply").is_error(), "{line}");
    }
    assert_eq!([policy(&mut west, "jobs new", "maxpending"), policy(&mut west, "log", "gap-error")], [7, 1]);
    assert_eq!(west.send("XDEFAULT LIST").items().len(), 1);
    west.run("XREADGROUP GROUP new ann STREAMS jobs >");
    assert_eq!([west.number("XACK jobs new 1"), west.number("XACK jobs new 2 3 4 5")], [0, 4]);
}

#[test]
fn a_resync_saves_nothing_of_the_streams_that_another_import_has_copied() {
    let (mut source, mut target, _clusters) = two_clusters();
    source.fill("orders", 1..=10);
    import(&source, &target, "").exits_with(0, &[]);
    import(&source, &target, "--standby --resync --replace").exits_with(0, &["had nothing"]);
    source.run("RENAME orders old");
    follow(&source, &target, "");
    source.assert_copied(&mut target, "old");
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

#[test]
fn a_promotion_lists_the_temporary_names() {
    let (mut source, mut target, clusters) = two_clusters();
    source.run("XADD a 1 was a");
    drop(follow(&source, &target, ""));
    begin_swap(&mut target);
    assert_eq!(run_tool(&clusters[1], "promote").status.code(), Some(1));
    let printed = tool(&clusters[1], "promote --accept incomplete-copy");
    assert!(printed.contains("a:1:rivermark-swap in database 0"), "{printed}");
}

#[test]
fn failing_back_does_not_leave_out_a_stream_because_of_its_temporary_name() {
    let (mut east, mut west, clusters) = two_clusters();
    east.run("XADD a 1 was a; XADD b 1 was b");
    drop(follow(&east, &west, "--match ?"));
    begin_swap(&mut west);
    tool(&clusters[1], "promote --accept incomplete-copy");

    let file = clusters[0].data().with_extension("saved").display().to_string();
    let options = format!("--standby --resync --match ? --save {file}");
    import(&west, &east, &options).exits_with(2, &["a:1:rivermark-swap", "RENAME"]);
    assert_eq!(east.number("XLEN a"), 1);
    west.run("RENAME a:1:rivermark-swap a");
    import(&west, &east, &options).exits_with(0, &["had nothing"]);
}
