//! A standby that is promoted between two writes to a queue must not handle its jobs under an outdated policy, or out of order.

use std::sync::{Arc, Mutex};

use super::{follow, is_complete, tool};
use crate::import::client::{Client, wait_until};
use crate::import::lockstep::Lockstep;
use crate::import::program::import;
use crate::import::queues::{policy, two_clusters};

const QUEUE: &str =
    "XGROUP CREATE q g 0 MKSTREAM; XGROUP SETPOLICY q g ACKWAIT 1h DEADLETTER d; XADD q 1 customer bob";
const ORDER: &str = "XGROUP SETPOLICY q g ORDERFIELD customer";
const ADD: &str = "XADD q 2 customer ann; XADD q 3 customer ann";
const READ: &str = "XREADGROUP GROUP g worker STREAMS q >";

/// Runs a follower whose last write is the first one with this word.
fn follow_through(source: &Client, target: &Client, word: &'static str) {
    let is_written = Arc::new(Mutex::new(false));
    let shared = Arc::clone(&is_written);
    let link = Lockstep::to(target.port, move |request, execute| {
        let mut is_written = shared.lock().expect("no thread panics");
        if !*is_written {
            execute();
            *is_written = request.iter().any(|it| it == word);
        }
    });
    let _follower = import(source, &Client::open(link.port), "--standby");
    wait_until(word, || *is_written.lock().expect("no thread panics"));
}

/// Checks that ann's second job is delivered only after her first one.
fn assert_ordered(site: &mut Client) {
    for leased in 0..=1 {
        site.run(READ);
        assert_eq!(site.send("XPENDING q g 3 3 1 worker").items().len(), leased);
        site.run("XACK q g 2");
    }
}

#[test]
fn a_new_order_field_precedes_new_entries() {
    let (mut source, mut target, clusters) = two_clusters();
    source.run(QUEUE);
    drop(follow(&source, &target, ""));
    source.run(&format!("{ORDER}; {ADD}"));
    follow_through(&source, &target, "XADD");
    tool(&clusters[1], "promote");
    assert_ordered(&mut target);
}

#[test]
fn a_redriven_job_waits_for_an_earlier_job_that_the_standby_still_has() {
    let (mut source, mut target, clusters) = two_clusters();
    source.run(&format!("{QUEUE}; {ORDER}; {ADD}; {READ}"));
    drop(follow(&source, &target, ""));
    source.run(&format!(
        "XACK q g 2; {READ}; XNACK q g FATAL IDS 1 3; XREAD BLOCK 0 STREAMS d 0; XGROUP REDRIVE q g"
    ));
    follow_through(&source, &target, "redriven");
    tool(&clusters[1], "promote");
    assert_ordered(&mut target);
}

#[test]
fn a_redriven_job_waits_for_an_earlier_job_beyond_the_standbys_cursor() {
    let (mut source, mut target, clusters) = two_clusters();
    source.run(&format!("{QUEUE}; {ORDER}; {ADD}"));
    drop(follow(&source, &target, ""));
    source.run(&format!("{READ}; XTRIM q MAXLEN 0; XREAD BLOCK 0 STREAMS d 0; XGROUP REDRIVE q g"));
    follow_through(&source, &target, "redriven");
    tool(&clusters[1], "promote");
    assert_eq!(target.send("XPENDING q g 2 2 1 worker").items().len(), 1, "the trimmed job keeps its lease");
    assert_ordered(&mut target);
}

#[test]
fn new_entries_arrive_under_the_longer_of_two_retentions() {
    for (new, expected) in [(0, 0), (1000, 1000), (50, 200)] {
        let (mut source, mut target, _clusters) = two_clusters();
        source.run("XADD q 1 n old; XCFGSET q RETAIN-AGE 200");
        drop(follow(&source, &target, ""));
        source.run(&format!("XCFGSET q RETAIN-AGE {new}; {ADD}"));
        follow_through(&source, &target, "XADD");
        assert_eq!(policy(&mut target, "q", "retain-age"), expected);
    }
}

#[test]
fn the_copy_is_incomplete_while_a_group_gets_another_filter() {
    let (mut source, mut target, _clusters) = two_clusters();
    source.run(&format!("{QUEUE}; XGROUP SETPOLICY q g FILTER customer=bob"));
    drop(follow(&source, &target, ""));
    source.run(&format!("{READ}; XGROUP SETPOLICY q g FILTER customer=ann; {ADD}"));
    follow_through(&source, &target, "XADD");
    assert!(!is_complete(&mut target));
    follow(&source, &target, "");
    import(&source, &target, "--check").exits_with(0, &["Equal"]);
}
