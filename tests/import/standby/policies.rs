//! A standby that is promoted between two writes to a queue must not handle its jobs under an outdated policy, or out of order.

use super::{catch_up, follow, follow_through, tool};
use crate::import::client::{Client, wait_until};
use crate::import::link::Link;
use crate::import::program::import;
use crate::import::queues::{policy, two_clusters};

const QUEUE: &str =
    "XGROUP CREATE q g 0 MKSTREAM; XGROUP SETPOLICY q g ACKWAIT 1h DEADLETTER d; XADD q 1 customer bob";
const ORDER: &str = "XGROUP SETPOLICY q g ORDERFIELD customer";
const ADD: &str = "XADD q 2 customer ann; XADD q 3 customer ann";
const READ: &str = "XREADGROUP GROUP g worker STREAMS q >";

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
fn a_new_order_field_precedes_a_redriven_job() {
    let (mut source, mut target, clusters) = two_clusters();
    source.run(&format!("{QUEUE}; {ADD}; {READ}; XNACK q g FATAL IDS 1 3; XREAD BLOCK 0 STREAMS d 0"));
    drop(follow(&source, &target, ""));
    source.run(&format!("{ORDER}; XGROUP REDRIVE q g"));
    follow_through(&source, &target, "redriven");
    tool(&clusters[1], "promote");
    assert_ordered(&mut target);
}

#[test]
fn a_finished_job_is_not_repeated_after_a_later_one_if_its_group_takes_several_writes() {
    let (mut source, mut target, clusters) = two_clusters();
    source.run(&format!("{QUEUE}; {ORDER}; {ADD}"));
    source.fill("q", 4..=700);
    drop(follow(&source, &target, ""));
    source.run("XREADGROUP GROUP g worker COUNT 2 STREAMS q >; XACK q g 1 2");
    // Each change of the owner takes another command.
    source.run_all((3..=700).map(|n| format!("XREADGROUP GROUP g worker{} COUNT 1 STREAMS q >", n % 2)));
    follow_through(&source, &target, "XCLAIM");
    tool(&clusters[1], "promote");
    assert_eq!(target.number("XACK q g 3"), 1);
    target.run(READ);
    assert_eq!(target.number("XACK q g 2"), 0);
    assert_eq!(target.send("XPENDING q g 4 + 1000").items().len(), 697);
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
fn new_entries_arrive_after_any_change_that_keeps_more_of_them() {
    for (old, option, new) in [(0, "retain-acked", 1), (0, "full-error", 1), (200, "retain-age", 0)] {
        let (mut source, mut target, _clusters) = two_clusters();
        source.run(&format!("XADD q 1 n old; XCFGSET q {option} {old}"));
        let link = Link::to(target.port);
        let _follower = follow(&source, &Client::open(link.port), "");
        link.hold_at_after("XADD", || source.run(&format!("XCFGSET q {option} {new}; {ADD}")));
        assert_eq!(policy(&mut target, "q", option), new, "{option}");
    }
}

#[test]
fn jobs_that_were_finished_in_order_are_not_repeated_without_it() {
    for (copied, new, option) in [(ADD, "XADD q 4 n 4", "ORDERFIELD n"), ("PING", ADD, "ACKWAIT 0")] {
        let (mut source, mut target, clusters) = two_clusters();
        source.run(&format!("{QUEUE}; {ORDER}; {copied}"));
        drop(follow(&source, &target, ""));
        source.run(&format!("{new}; {READ}; XACK q g 2; {READ}; XACK q g 3; XGROUP SETPOLICY q g {option}"));
        follow_through(&source, &target, "XADD");
        tool(&clusters[1], "promote");
        target.run(READ);
        assert!(target.send("XPENDING q g 3 3 1 worker").items().is_empty(), "{option}");
    }
}

#[test]
fn a_stream_that_fits_its_byte_limit_at_the_source_fits_it_on_the_standby() {
    let dead_letter =
        format!("XADD q 2 n last; {READ}; XNACK q g FATAL IDS 1 2; XREAD BLOCK 0 STREAMS d 1200");
    // A dead letter cannot wait for the stream's deletions.
    for (last, is_raised) in [("XADD d * n last", false), (&dead_letter, true)] {
        let (mut source, mut target, _clusters) = two_clusters();
        source.run(&format!("{QUEUE}; XADD d 1 n oldest; XCFGSET d RETAIN-BYTES 100000"));
        source.fill("d", 2..=600);
        drop(follow(&source, &target, ""));
        source.run_all((2..=600).map(|id| format!("XDEL d {id}")));
        source.fill("d", 601..=1200);
        source.run(last);
        follow_through(&source, &target, "last");
        let limit = policy(&mut target, "d", "retain-bytes");
        assert!(target.number("MEMORY USAGE d") < limit, "{last}");
        assert_eq!(limit > 100_000, is_raised);
        drop(follow(&source, &target, ""));
        import(&source, &target, "--check").exits_with(0, &["Equal"]);
    }
}

#[test]
fn a_shorter_retention_does_not_overtake_an_earlier_delivery() {
    let (mut source, mut target, _clusters) = two_clusters();
    source.run(QUEUE);
    let [to_source, to_target] = [source.port, target.port].map(Link::to);
    let _follower = follow(&Client::open(to_source.port), &Client::open(to_target.port), "");
    catch_up(&mut source, &mut target);
    to_source.hold_at_after("POLICY", || source.run(ADD));
    source.run(&format!("{READ}; XCFGSET q RETAIN-AGE 200"));
    to_target.hold_at_after("XCFGSET", || to_source.hold(false));
    assert_eq!(target.send("XPENDING q g - + 10").items().len(), 3);
}

#[test]
fn failing_back_saves_a_job_that_retention_has_removed_from_the_promoted_standby() {
    let (mut east, mut west, clusters) = two_clusters();
    east.run(&format!("{QUEUE}; {READ}; XCFGSET q RETAIN-AGE 1"));
    drop(follow(&east, &west, ""));
    east.run(&format!("MULTI; XADD q * customer ann; {READ}; EXEC"));
    wait_until("the source has trimmed the job", || east.number("XLEN q") == 0);
    follow_through(&east, &west, "XADD");
    tool(&clusters[1], "promote");
    wait_until("retention has resumed", || west.number("XLEN q") == 0);

    let file = clusters[0].data().with_extension("saved").display().to_string();
    import(&west, &east, &format!("--standby --resync --save {file}")).exits_with(0, &[]);
    assert!(std::fs::read_to_string(file).expect("the file exists").contains("ann"));
}
