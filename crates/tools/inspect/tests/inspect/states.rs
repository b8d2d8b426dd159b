//! The statistics and the state of a group over time.

use rivermark_inspect::GroupState::{Abandoned, Behind, Losing, Ok, Stopped};

use crate::{MINUTE, Replica};

const READ: &str = "XREADGROUP GROUP g c COUNT 1 STREAMS s >;";
const READ_NOACK: &str = "XREADGROUP GROUP g c COUNT 1 NOACK STREAMS s >;";
const ADD: &str = "XADD s * f v;";

fn waiting(entries: usize) -> Replica {
    Replica::with(&format!("XGROUP CREATE s g $ MKSTREAM;{}", ADD.repeat(entries)))
}

#[test]
fn a_group_stops_after_a_minute_and_is_abandoned_after_a_day() {
    let mut replica = waiting(0);
    assert_eq!(replica.after(3000 * MINUTE).group().state, Ok);
    assert_eq!(replica.run(ADD).after(MINUTE - 1).group().state, Ok);
    assert_eq!(replica.after(1).group().state, Stopped);
    assert_eq!(replica.after(1439 * MINUTE - 1).scan().totals().undelivered, 1);
    assert_eq!(replica.after(1).group().state, Abandoned);
    assert_eq!(replica.scan().totals().undelivered, 0);
    assert_eq!(replica.run(READ).group().state, Ok);
}

#[test]
fn a_long_job_gets_a_quarter_of_an_hour_and_its_acknowledgement_is_progress() {
    let mut replica = waiting(2);
    assert_eq!(replica.run(READ).after(15 * MINUTE - 1).group().state, Ok);
    let stopped = replica.after(1).group();
    assert_eq!(stopped.state, Stopped);
    assert_eq!(replica.run(&format!("XACK s g {}", stopped.last_delivered_id)).group().state, Ok);
    assert_eq!(replica.after(MINUTE).group().state, Stopped);
}

#[test]
fn a_noack_reader_is_not_stopped_on_the_first_scan() {
    assert_eq!(waiting(5).after(5 * MINUTE).run(READ_NOACK).group().state, Ok);
}

#[test]
fn consumers_that_only_appear_do_not_hide_that_a_group_has_stopped() {
    let mut replica = waiting(5);
    for name in ["ann", "bob"] {
        let appeared = replica.after(5 * MINUTE).run(&format!("XGROUP CREATECONSUMER s g {name}"));
        assert_eq!(appeared.group().state, Stopped);
    }
}

#[test]
fn ids_that_are_not_timestamps_wait_from_when_they_are_first_seen() {
    for id in ["7", "1770000000000000"] {
        let mut replica = waiting(0);
        let first = replica.run(&format!("XADD s {id} f v")).group();
        assert_eq!((first.state, first.oldest_undelivered_at), (Ok, None));
        let later = replica.after(MINUTE).group();
        assert_eq!((later.state, later.wait_ms), (Stopped, Some(MINUTE)));
    }
}

#[test]
fn only_entries_that_are_trimmed_unread_are_lost() {
    let mut replica = waiting(10);
    assert_eq!(replica.run(READ).run("XTRIM s MAXLEN 9").group().lost, 0);
    assert_eq!(replica.run("XTRIM s MAXLEN 7").group().lost, 2);
    assert_eq!(replica.run(READ).run("XTRIM s MAXLEN 0").group().lost, 8);
    assert_eq!(replica.after(10 * MINUTE - 1).group().state, Losing);
    assert_eq!(replica.after(1).group().state, Ok);

    let mut late = Replica::with("XADD s 1 f v; XADD s 2 f v; XADD s MAXLEN 2 3 f v; XGROUP CREATE s g 0");
    assert_eq!(late.group().lost, 0);
    assert_eq!(late.run("XDEL s 2").group().lost, 0);
}

#[test]
fn a_group_falls_behind_and_catches_up() {
    let mut replica = waiting(0);
    replica.scan();
    for minute in 1..=70 {
        replica.after(MINUTE).run(&ADD.repeat(2)).run(READ_NOACK).scan().close_minute();
        assert_eq!(replica.group().state, if minute < 10 { Ok } else { Behind });
    }
    assert_eq!(replica.group().history, (11..=70).map(f64::from).collect::<Vec<_>>());
    assert_eq!(replica.after(10_000).run(&READ_NOACK.repeat(10)).group().done_in_ms, Some(MINUTE));
    replica.scan().close_minute();
    assert_eq!(replica.group().state, Ok);
}

#[test]
fn undelivered_entries_are_counted_where_the_lag_is_unknown() {
    let mut replica = waiting(0);
    replica.run(&(1..=500).map(|id| format!("XADD s {id} f v;")).collect::<String>());
    assert_eq!(replica.run("XGROUP SETID s g 150").group().undelivered, 350);
    assert_eq!(replica.run("XDEL s 3 151 400").run(READ).group().undelivered, 347);
    assert_eq!(replica.run("XGROUP SETID s g 450 ENTRIESREAD 500").group().undelivered, 50);
}

#[test]
fn an_entry_fails_with_its_fifth_delivery_or_when_it_is_given_up() {
    let mut replica = waiting(0);
    replica.run("XADD s 1 f v; XADD s 2 f v").run(&READ.repeat(2));
    assert_eq!(replica.run(&"XCLAIM s g c 0 1;".repeat(3)).group().failed, 0);
    assert_eq!(replica.after(9).run("XCLAIM s g c 0 1").group().failed, 1);
    let row = replica.run("XNACK s g FATAL IDS 1 2").group();
    assert_eq!((row.failed, row.oldest_pending_at), (2, Some(replica.now)));
    assert_eq!(replica.run("XACK s g 2; XGROUP DELCONSUMER s g c").group().failed, 0);
}
