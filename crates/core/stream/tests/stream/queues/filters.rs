//! FILTER.

use crate::queues::order::keyed;

#[test]
fn filtered_entries_are_not_queued_and_have_their_own_count() {
    let mut shards = keyed("FILTER k=a,c ORDERFIELD k", "bab-ac");
    assert_eq!(shards.read("a", 9), [2, 6]);
    let passed = shards.group("j g").passed;
    assert_eq!((passed.queued, passed.filtered, shards.account("j g")), (1, 3, (6, [0, 3, 0, 0, 0])));
    assert_eq!(shards.ms("XRANGE j - +").len(), 6);
}

#[test]
fn a_change_affects_only_entries_after_the_cursor() {
    let mut shards = keyed("FILTER k=a BACKOFF 0", "baab");
    assert_eq!(shards.read("a", 1), [2]);
    shards.ok("XGROUP SETPOLICY j g FILTER k=b");
    shards.wait(100);
    assert_eq!(shards.read("a", 9), [2, 4]);
}

#[test]
fn filtered_entries_are_finished_for_retention() {
    for noack in ["", " NOACK"] {
        let mut shards = keyed("FILTER k=a", "bbb");
        shards.ok("XCFGSET j RETAIN-ACKED 0");
        shards.wait(5_000);
        assert_eq!(shards.ms(&format!("XREADGROUP GROUP g a{noack} STREAMS j >")), [0; 0]);
        shards.wait(5_000);
        assert_eq!(
            (shards.integer("XLEN j"), shards.stream("j").lost, shards.account("j g")),
            (0, 0, (3, [0; 5]))
        );
    }
}
