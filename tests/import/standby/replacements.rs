//! A standby's streams that the source replaces with other streams, which may have some of the same entries.

use super::{catch_up, copied_entries, follow, follow_until, is_complete};
use crate::import::client::wait_until;
use crate::import::program::import;
use crate::import::queues::{add_queue, two_clusters};

const GROUP: &str = "XGROUP CREATE s g 0 MKSTREAM; XGROUP SETPOLICY s g ACKWAIT 1h DEADLETTER dead";
const DELIVER_AND_TRIM: &str = "XREADGROUP GROUP g ann STREAMS s >; XTRIM s MAXLEN 0";
const REPLACE_BY_COPY: &str = "COPY s new; RENAME new s";
/// The line breaks keep it from matching a part of another word.
const DEL: &str = "\r\nDEL\r\n";

/// Copies the stream that `before` creates, and then its `replacement`. Returns whether the standby called its copy complete when
/// the follower sent this request.
fn is_complete_at(request: &'static str, before: &str, replacement: &str) -> bool {
    let (mut source, mut target, _clusters) = two_clusters();
    source.run(before);
    drop(follow(&source, &target, ""));
    source.run(replacement);

    let (mut follower, link) = follow_until(&source, &target, request);
    let was_complete = is_complete(&mut target);
    link.hold(false);
    follower.prints("The copy is complete");
    import(&source, &target, "--check").exits_with(0, &["Equal"]);
    was_complete
}

/// Checks that the follower deletes nothing when it copies the `replacement` of the stream that `before` creates.
fn assert_kept(before: &str, replacement: &str) {
    let (mut source, mut target, _clusters) = two_clusters();
    source.run(before);
    drop(follow(&source, &target, ""));
    source.run(replacement);
    follow(&source, &target, "");
    assert!(!target.text("INFO commandstats").contains("cmdstat_del:"), "the stream was deleted");
    import(&source, &target, "--check").exits_with(0, &["Equal"]);
}

/// The commands for a long stream whose entries have this value, except for one in the middle.
fn long_stream(value: &str, middle: &str) -> String {
    let add = |id| format!("XADD s {id} v {}", if id == 230 { middle } else { value });
    (1..=300).map(add).collect::<Vec<_>>().join("; ")
}

#[test]
fn the_copy_is_incomplete_while_it_lacks_one_entry_that_both_streams_have() {
    let replacement = format!("DEL s; {}", long_stream("new", "same"));
    assert!(!is_complete_at(DEL, &long_stream("old", "same"), &replacement));
}

#[test]
fn the_copy_is_incomplete_while_it_lacks_a_trimmed_job_that_is_an_entry_again() {
    let before = format!("{GROUP}; XADD s 1 v same; {DELIVER_AND_TRIM}; XADD s 2 v old");
    assert!(!is_complete_at(DEL, &before, "DEL s; XADD s 1 v same"));
}

#[test]
fn the_copy_stays_complete_if_two_streams_have_only_their_ids_in_common() {
    let queue = |value: &str| {
        format!(
            "{GROUP}; XADD s 0-1 v {value}; {DELIVER_AND_TRIM}; {}; XCFGSET s DELAY-FIELD at; XADD s * at 2100-01-01 v {value}",
            long_stream(value, value)
        )
    };
    assert!(is_complete_at(DEL, &queue("old"), &format!("DEL s; {}", queue("new"))));
}

#[test]
fn the_copy_is_incomplete_while_a_renamed_stream_leaves_its_name_to_its_own_copy() {
    let replacement = "COPY s new; RENAME old older; RENAME s old; RENAME new s";
    assert!(!is_complete_at("XADD", "XADD s 1 v same; XADD old 1 v old", replacement));
}

#[test]
fn the_copy_is_incomplete_while_a_dead_letter_stream_takes_the_name_of_its_queue() {
    let before = format!("{GROUP}; XADD s 1 v poison; XREADGROUP GROUP g ann STREAMS s >");
    assert!(!is_complete_at(
        DEL,
        &before,
        "XNACK s g FATAL IDS 1 1; XREAD BLOCK 0 STREAMS dead 0; RENAME dead s"
    ));
}

#[test]
fn the_copy_stays_complete_during_a_rotation() {
    assert!(is_complete_at("XADD", "XADD s 1 v old", "RENAME s old; XADD s 1 v new"));
}

#[test]
fn a_replaced_stream_keeps_its_delayed_entries() {
    let before = format!("{GROUP}; XCFGSET s DELAY-FIELD at; XADD s * at 2100-01-01");
    assert_kept(&before, &format!("{REPLACE_BY_COPY}; XADD s 1 v new"));
}

#[test]
fn a_replaced_stream_keeps_its_trimmed_jobs() {
    let before = format!("{GROUP}; XADD s 1 v job; {DELIVER_AND_TRIM}");
    assert_kept(&before, &format!("{REPLACE_BY_COPY}; XADD s 2 v new"));
}

#[test]
fn a_replaced_stream_keeps_the_entries_that_have_become_trimmed_jobs() {
    assert_kept(&format!("{GROUP}; XADD s 1 v job"), &format!("{REPLACE_BY_COPY}; {DELIVER_AND_TRIM}"));
}

#[test]
fn a_stream_that_is_replaced_by_its_own_copy_stays_on_the_standby() {
    let (mut source, mut target, _clusters) = two_clusters();
    add_queue(&mut source);
    let _follower = follow(&source, &target, "");
    let copied = copied_entries(&mut target);
    source.run("MULTI; COPY jobs new; XDEL new 6; RENAME new jobs; EXEC");
    catch_up(&mut source, &mut target);
    assert_eq!(copied_entries(&mut target), copied);
    assert_eq!(target.text("XINFO IDENTITY jobs"), source.text("XINFO IDENTITY jobs"));
    import(&source, &target, "--check --values").exits_with(0, &["Equal"]);
}

#[test]
fn the_copy_is_incomplete_while_a_partly_copied_stream_replaces_its_original() {
    let (mut source, mut target, _clusters) = two_clusters();
    source.run_all((1..=400).map(|n| format!("XADD log {n} n {n:01000}")));
    let _follower = follow(&source, &target, "--rate 100kB");
    source.run("COPY log new");
    wait_until("the copy has begun", || target.number("XLEN new") > 0);
    source.run("RENAME new log");
    wait_until("the stream is renamed", || target.number("EXISTS new") == 0);
    wait_until("the copy is complete", || is_complete(&mut target));
    assert_eq!(target.number("XLEN log"), 400);
}
