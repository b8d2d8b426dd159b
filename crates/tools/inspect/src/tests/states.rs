//! The statistics and the state of a group over time.

use rivermark_commands::command::QueueCommand;
use rivermark_commands::{Command, PartBuilder};
use rivermark_types::{DatabaseIndex, EntryId, SessionId, StreamKey, versions};

use crate::BacklogState::{Abandoned, Behind, Failing, Losing, Ok, Stopped, Stuck};
use crate::GroupRow;

use crate::tests::{MINUTE, Replica};

const READ: &str = "XREADGROUP GROUP g c COUNT 1 STREAMS s >;";
const READ_NOACK: &str = "XREADGROUP GROUP g c COUNT 1 NOACK STREAMS s >;";
const ADD: &str = "XADD s * f v;";
const TICK: u64 = 10_000;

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
    assert_eq!(replica.run(READ).after(15 * MINUTE - 1).group().state, Stuck);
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
fn only_entries_that_are_removed_unread_are_lost() {
    let mut replica = waiting(10);
    assert_eq!(replica.run(READ).run("XTRIM s MAXLEN 9").group().lost, Some(0));
    assert_eq!(replica.run("XTRIM s MAXLEN 7").group().lost, Some(2));
    assert_eq!(replica.run(READ).run("XTRIM s MAXLEN 0; XGROUP DELCONSUMER s g c").group().lost, Some(8));
    assert_eq!(replica.after(10 * MINUTE - 1).group().state, Losing);
    assert_eq!(replica.after(1).group().state, Ok);

    let mut late = Replica::with("XADD s 1 f v; XADD s 2 f v; XADD s MAXLEN 2 3 f v; XGROUP CREATE s g 0");
    assert_eq!(late.group().lost, Some(0));
    assert_eq!(late.run("XDEL s 2").group().lost, Some(1));
}

#[test]
fn losses_that_a_group_reads_past_between_two_scans_are_counted() {
    let mut replica = Replica::with("");
    replica.scan();
    replica.after(1).run("XGROUP CREATE s g $ MKSTREAM");
    for _ in 0..1500 {
        replica.run(&"XADD s MAXLEN 300 * f v;".repeat(2)).run(READ_NOACK);
    }
    let row = replica.run(&READ_NOACK.repeat(299)).group();
    assert_eq!((row.state, row.undelivered, row.delivered, row.lost), (Losing, 0, Some(1799), Some(1201)));
    assert_eq!(replica.scan().totals().lost, Some(1201));
}

#[test]
fn losses_are_unknown_until_the_upgrade_is_complete() {
    let mut replica = Replica::before_upgrade(&format!("XGROUP CREATE s g $ MKSTREAM;{}", ADD.repeat(9)));
    assert_eq!(replica.run("XTRIM s MAXLEN 5").group().lost, None);
    assert_eq!(replica.scan().totals().lost, None);
    assert_eq!(replica.upgrade().run("XTRIM s MAXLEN 3").group().lost, Some(2));
}

#[test]
fn a_group_is_losing_before_the_upgrade_too() {
    let mut replica = Replica::before_upgrade(&format!("XGROUP CREATE s g $ MKSTREAM;{}", ADD.repeat(9)));
    assert_eq!(replica.group().state, Ok);
    assert_eq!(replica.run("XTRIM s MAXLEN 5").group().state, Losing);
    assert_eq!(replica.run(&READ_NOACK.repeat(5)).after(MINUTE).group().state, Losing);
    assert_eq!(replica.after(10 * MINUTE).group().state, Ok);
}

#[test]
fn a_restart_does_not_end_a_wait_that_no_id_tells() {
    let mut replica = waiting(0);
    replica.run("XADD s 1 f v").scan();
    assert_eq!(replica.after(MINUTE).group().state, Stopped);
    assert_eq!(replica.restart_after(TICK).group().state, Stopped);
}

#[test]
fn a_restart_neither_ends_nor_revives_a_loss() {
    let mut replica = waiting(5);
    replica.run("XTRIM s MAXLEN 1").scan();
    replica.run(READ_NOACK).scan();
    assert_eq!(replica.restart_after(MINUTE).group().state, Losing);
    assert_eq!(replica.restart_after(9 * MINUTE).group().state, Ok);
    replica.table = None;
    assert_eq!(replica.group().state, Ok);
}

/// Ten seconds in which consumers read half of what is added.
fn fall_behind(replica: &mut Replica) -> GroupRow {
    replica.run(&ADD.repeat(20)).after(TICK).run(&READ_NOACK.repeat(10)).group()
}

#[test]
fn a_group_falls_behind_within_a_minute_and_catches_up() {
    let mut replica = waiting(0);
    replica.scan();
    let states: Vec<_> = (0..10).map(|_| fall_behind(&mut replica).state).collect();
    assert_eq!(states, [&[Ok; 3][..], &[Behind; 7]].concat());
    assert_eq!(replica.restart_after(5 * MINUTE).run(READ_NOACK).group().state, Behind);
    let rows: Vec<_> = (0..6).map(|_| replica.after(TICK).run(&READ_NOACK.repeat(9)).group()).collect();
    assert_eq!((rows[4].state, rows[5].state, rows[5].done_in_ms), (Behind, Ok, Some(50_000)));
}

#[test]
fn a_consumer_that_drains_the_stream_now_and_then_is_not_behind() {
    let mut replica = waiting(0);
    for _ in 0..3 {
        for _ in 0..5 {
            assert_eq!(replica.run(&ADD.repeat(20)).after(TICK).group().state, Ok);
        }
        replica.run(&READ_NOACK.repeat(100)).scan();
    }
}

#[test]
fn a_dead_consumer_is_stuck_although_another_one_works() {
    let mut replica = waiting(40);
    replica.run("XREADGROUP GROUP g dead COUNT 40 STREAMS s >");
    let mut work = |ms| replica.after(ms).run(ADD).run(READ_NOACK).group();
    assert_eq!(work(44_999).state, Ok);
    let row = work(1);
    assert_eq!((row.state, row.stuck.map(|stuck| (stuck.consumers, stuck.pending))), (Stuck, Some((1, 40))));
    assert_eq!(replica.restart_after(TICK).group().state, Stuck);
    assert_eq!(replica.run("XAUTOCLAIM s g c 0 0").group().state, Ok);
}

#[test]
fn a_consumer_that_acks_its_way_through_a_batch_is_not_stuck() {
    let mut replica = waiting(0);
    replica.run(&(1..=9).map(|id| format!("XADD s {id} f v;{READ}")).collect::<String>()).scan();
    for id in 1..9 {
        assert_eq!(replica.after(40_000).run(&format!("XACK s g {id}")).group().state, Ok);
    }
    assert_eq!(replica.after(45_000).group().state, Stuck);
}

#[test]
fn a_running_lease_raises_no_alarm_but_an_unread_retry_does() {
    let mut replica = waiting(2);
    replica.run("XGROUP SETPOLICY s g ACKWAIT 7200000 BACKOFF 0").run(READ).scan();
    assert_eq!(replica.after(119 * MINUTE).group().state, Ok);
    assert_eq!(replica.scan().totals().oldest_pending_at, None);
    assert_eq!(replica.after(MINUTE).run(ADD).group().state, Stopped);

    let mut retry = waiting(0);
    retry.run("XGROUP SETPOLICY s g ACKWAIT 1000 BACKOFF 0; XADD s 1 f v").run(READ);
    assert_eq!(retry.run("XNACK s g FAIL IDS 1 1").group().state, Ok);
    assert_eq!(retry.restart_after(MINUTE).group().state, Stopped);
}

#[test]
fn a_lease_that_damage_has_suspended_does_not_hide_that_a_group_has_stopped() {
    let mut replica = waiting(0);
    replica.upgrade_to(versions::ACCOUNTS).run("XGROUP SETPOLICY s g ACKWAIT 1000; XADD s 1 f v").run(READ);
    replica.run("XADD s 2 f v").scan();
    let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
    let lost = EntryId::new(2, 0);
    let key = StreamKey::new(DatabaseIndex::default(), "s".into());
    part.push(&Command::Queue(QueueCommand::SetDamaged { key, ranges: vec![(lost, lost)] }.into()));
    assert_eq!(replica.commit(part).after(MINUTE).group().state, Stopped);
}

#[test]
fn a_group_has_stopped_at_maxqueued_only_while_its_cursor_stays() {
    let mut replica = waiting(0);
    replica
        .upgrade_to(versions::SELECTION)
        .run("XGROUP SETPOLICY s g ACKWAIT 7200000 ORDERFIELD k MAXQUEUED 1");
    let read = "XREADGROUP GROUP g c STREAMS s >";
    replica.run(&(1..=9).map(|id| format!("XADD s {id} k a;")).collect::<String>()).run(read).scan();
    for (id, state) in [(1, Ok), (2, Behind), (3, Behind)] {
        assert_eq!(replica.after(9_000).run(&format!("XACK s g {id}")).run(read).group().state, state);
    }
    assert_eq!(replica.after(9_999).group().mismatch, Some(crate::Mismatch::MaxQueued));
    let row = replica.after(1).group();
    assert_eq!((row.state, row.queued, replica.scan().totals().groups_at_maxqueued), (Stopped, 1, 1));
    replica.run("XACK s g 4").scan();
    let row = replica.after(MINUTE).group();
    assert_eq!((row.state, row.queue_full_at), (Stopped, None), "nobody reads");
}

#[test]
fn a_group_has_stopped_at_maxqueued_although_its_one_key_advances() {
    let mut replica = waiting(0);
    replica.upgrade_to(versions::SELECTION).run("XGROUP SETPOLICY s g ACKWAIT 7200000 ORDERFIELD k");
    let read = "XREADGROUP GROUP g c STREAMS s >";
    replica.run(&(1..=9).map(|id| format!("XADD s {id} k a;")).collect::<String>()).run(read);
    replica.run("XGROUP SETPOLICY s g MAXQUEUED 1; XADD s 10 k b; XACK s g 1").scan();
    let states =
        [2, 3, 4].map(|id| replica.after(4_000).run(read).run(&format!("XACK s g {id}")).group().state);
    assert_eq!(states, [Ok, Ok, Stopped]);
}

#[test]
fn a_pause_raises_no_alarm_until_a_minute_after_its_end() {
    let mut replica = waiting(0);
    replica.run("XGROUP SETPOLICY s g ACKWAIT 1000 PAUSE 172800000");
    for _ in 0..47 {
        assert_eq!(replica.run(&ADD.repeat(20)).after(60 * MINUTE).group().state, Ok);
    }
    assert_eq!(replica.scan().totals().oldest_undelivered_at, None);
    assert_eq!(replica.after(60 * MINUTE).run(ADD).after(TICK).group().state, Ok);
    assert_eq!(replica.after(MINUTE).group().state, Stopped);
}

#[test]
fn an_entry_that_keeps_failing_is_a_problem_unless_a_policy_will_move_it() {
    let mut replica = waiting(0);
    replica.run("XADD s 1 f v").run(READ).run(&"XCLAIM s g c 0 1;".repeat(4));
    assert_eq!(replica.group().state, Failing);
    assert_eq!(replica.restart_after(MINUTE).group().problems, [Stuck, Failing]);
    assert_eq!(replica.run("XGROUP SETPOLICY s g ACKWAIT 3600000").group().problems, [Failing]);
    assert_eq!(replica.run("XGROUP SETPOLICY s g MAXDELIVER 9 DEADLETTER dead").group().state, Ok);
    // A dead letter never goes to the stream that it came from.
    replica.run("XADD s 2 dead-letter-stream dead").run(READ);
    assert_eq!(replica.run("XNACK s g FATAL IDS 1 2").group().state, Failing);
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
