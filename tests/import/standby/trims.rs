//! A standby that is promoted while its follower copies a trim of pending jobs.

use super::{follow, follow_until, tool};
use crate::import::client::wait_until;
use crate::import::queues::two_clusters;

const ENTRIES: &str = "XADD s 1 n 1; XADD s 2 n 2; XADD s 3 n 3";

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
