//! A standby that is promoted while its follower copies a trim of pending jobs.

use std::sync::Mutex;

use super::{follow, follow_until, tool};
use crate::import::client::{Client, wait_until};
use crate::import::link::Link;
use crate::import::lockstep::Lockstep;
use crate::import::program::Import;
use crate::import::queues::{policy, two_clusters};

const ENTRIES: &str = "XADD s 1 n 1; XADD s 2 n 2; XADD s 3 n 3";
const GROUP: &str =
    "XGROUP CREATE s g 0 MKSTREAM; XGROUP SETPOLICY s g ACKWAIT 1h ORDERFIELD customer DEADLETTER dead";

/// Jobs 2 and 3 of the group `g` must outlast a promotion just after the follower has trimmed their entries.
fn assert_jobs_outlast_trim(before: &str, after: &str) {
    let (mut source, mut target, clusters) = two_clusters();
    source.run(before);
    drop(follow(&source, &target, ""));
    source.run(after);
    source.run("XREADGROUP GROUP g ann STREAMS s >; XTRIM s MAXLEN 0; XADD s 4 n 4");
    let (follower, _link) = follow_until(&source, &target, "XADD");
    drop(follower);
    tool(&clusters[1], "promote");
    assert_eq!((target.number("XLEN s"), target.number("XNACK s g FATAL IDS 3 1 2 3")), (0, 2));
    wait_until("the jobs are dead letters", || target.number("XLEN dead") == 2);
}

#[test]
fn a_new_group_gets_its_jobs_before_their_entries_are_trimmed() {
    assert_jobs_outlast_trim(ENTRIES, "XGROUP CREATE s g 1; XGROUP SETPOLICY s g ACKWAIT 1h DEADLETTER dead");
}

#[test]
fn a_group_gets_its_new_policy_before_its_jobs_are_trimmed() {
    let before = format!("{ENTRIES}; XGROUP CREATE s g 1");
    assert_jobs_outlast_trim(&before, "XGROUP SETPOLICY s g ACKWAIT 1h DEADLETTER dead");
}

#[test]
fn a_job_that_is_trimmed_before_it_is_copied_still_precedes_the_next_one_of_its_key() {
    for request in ["GROUPS", "XRANGE"] {
        let (mut source, mut target, clusters) = two_clusters();
        source.run(GROUP);
        drop(follow(&source, &target, ""));
        source.run("XADD s 1 customer ann; XADD s 2 customer ann event refunded");
        let [to_source, to_target] = [source.port, target.port].map(Link::to);
        let arguments = format!("127.0.0.1:{} --to 127.0.0.1:{} --standby", to_source.port, to_target.port);
        let mut follower = None;
        to_source.hold_at_after(request, || follower = Some(Import::start(&arguments, &[])));
        source.run("XREADGROUP GROUP g bob COUNT 1 STREAMS s >; XTRIM s MAXLEN 1");
        to_target.hold_at_after("refunded", || to_source.hold(false));
        drop(follower);
        to_target.hold(false);
        wait_until("job 2 is copied", || !target.send("XRANGE s 2 2").items().is_empty());
        tool(&clusters[1], "promote");
        target.run("XREADGROUP GROUP g eve STREAMS s >");
        assert_eq!(policy(&mut target, "s g", "queued"), 1, "{request}");
    }
}

#[test]
fn a_group_that_is_created_just_before_a_trim_gets_its_jobs_first() {
    let (mut source, mut target, clusters) = two_clusters();
    source.run(ENTRIES);
    drop(follow(&source, &target, ""));
    let once = Mutex::new(Some(Client::open(source.port)));
    let to_source = Lockstep::to(source.port, move |request, execute| {
        if request == ["XINFO", "STREAM", "s"]
            && let Some(mut source) = once.lock().expect("no thread panics").take()
        {
            source
                .run(&format!("{GROUP}; XREADGROUP GROUP g ann STREAMS s >; XTRIM s MAXLEN 0; XADD s 4 n 4"));
        }
        execute();
    });
    let (follower, _link) = follow_until(&Client::open(to_source.port), &target, "XADD");
    drop(follower);
    tool(&clusters[1], "promote");
    target.run("XNACK s g FATAL IDS 3 1 2 3");
    wait_until("the jobs are dead letters", || target.number("XLEN dead") == 3);
}
