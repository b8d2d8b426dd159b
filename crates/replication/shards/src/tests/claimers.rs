//! Readers with CLAIM: which of them wake when pending entries have been idle for long enough.

use std::time::Duration;

use rivermark_commands::Effect;
use rivermark_types::UnixMillis;
use tokio::time::Instant;

use super::waiters::{Streams, claiming, group, grouped, key, of_group};
use crate::blocking::waiters::Waiters;
use crate::endpoint::{GroupWait, WaitCondition, WaiterId};

const NOBODY: [u64; 0] = [];

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

fn ids_of(woken: Vec<WaiterId>) -> Vec<u64> {
    woken.into_iter().map(|id| id.0).collect()
}

fn wait_of(condition: WaitCondition) -> GroupWait {
    let WaitCondition::Group(wait) = condition else { unreachable!() };
    wait
}

fn register(waiters: &mut Waiters, streams: &Streams, condition: WaitCondition) -> Vec<u64> {
    ids_of(waiters.register(condition, streams, soon()).1)
}

/// Delivers this many entries now, to a reader that did not block.
fn deliver(streams: &mut Streams, entries: u64) {
    streams.add(&key(0), entries);
    assert_eq!(streams.take(&wait_of(of_group(&[0], None))), entries);
}

/// Sets the clock to `now` and returns which readers wake.
fn at(now: u64, waiters: &mut Waiters, streams: &mut Streams) -> Vec<u64> {
    streams.now = now;
    match waiters.next_recheck() {
        Some(due) if due.get() <= now => ids_of(waiters.recheck(UnixMillis::new(now), streams, soon())),
        _ => Vec::new(),
    }
}

#[test]
fn an_entry_idle_for_long_enough_wakes_its_reader_at_that_instant() {
    let mut waiters = Waiters::default();
    let mut streams = grouped(1);
    deliver(&mut streams, 1);
    assert_eq!(register(&mut waiters, &streams, claiming(&[0], None, Some(50))), NOBODY);
    assert_eq!(waiters.next_recheck(), Some(UnixMillis::new(1050)));
    assert_eq!(at(1049, &mut waiters, &mut streams), NOBODY);
    assert_eq!(at(1050, &mut waiters, &mut streams), [1]);
    assert_eq!(waiters.next_recheck(), None, "nobody waits");
}

#[test]
fn each_reader_has_its_own_time_and_a_reader_of_new_entries_none() {
    let mut waiters = Waiters::default();
    let mut streams = grouped(1);
    deliver(&mut streams, 3);
    for claim in [Some(500), None, Some(50), Some(80)] {
        assert_eq!(register(&mut waiters, &streams, claiming(&[0], Some(1), claim)), NOBODY);
    }
    assert_eq!(at(1050, &mut waiters, &mut streams), [3]);
    assert_eq!(at(1080, &mut waiters, &mut streams), [4]);
    assert_eq!(at(1499, &mut waiters, &mut streams), NOBODY);
    assert_eq!(at(1500, &mut waiters, &mut streams), [1]);
}

#[test]
fn claiming_readers_wake_in_order_and_only_for_available_entries() {
    let mut waiters = Waiters::default();
    let mut streams = grouped(1);
    deliver(&mut streams, 2);
    for _ in 0..4 {
        assert_eq!(register(&mut waiters, &streams, claiming(&[0], Some(1), Some(50))), NOBODY);
    }
    assert_eq!(at(1050, &mut waiters, &mut streams), [1, 2]);
    // The idle time of the entry that the first reader claims starts again from now.
    assert_eq!(streams.take(&wait_of(claiming(&[0], Some(1), Some(50)))), 1);
    assert_eq!(ids_of(waiters.cancel(WaiterId(1), &streams, soon())), NOBODY);
    // The second reader leaves without a claim.
    assert_eq!(ids_of(waiters.cancel(WaiterId(2), &streams, soon())), [3]);
    assert_eq!(streams.take(&wait_of(claiming(&[0], Some(1), Some(50)))), 1);
    assert_eq!(ids_of(waiters.cancel(WaiterId(3), &streams, soon())), NOBODY);
    assert_eq!(at(1099, &mut waiters, &mut streams), NOBODY);
    assert_eq!(at(1100, &mut waiters, &mut streams), [4]);
}

#[test]
fn a_grant_of_new_entries_reserves_no_pending_entries() {
    let mut waiters = Waiters::default();
    let mut streams = grouped(1);
    deliver(&mut streams, 1);
    assert_eq!(register(&mut waiters, &streams, of_group(&[0], None)), NOBODY);
    assert_eq!(register(&mut waiters, &streams, claiming(&[0], Some(1), Some(50))), NOBODY);
    assert_eq!(register(&mut waiters, &streams, claiming(&[0], Some(1), Some(50))), NOBODY);
    streams.add(&key(0), 1);
    waiters.affected_by(&Effect::EntriesAdded(key(0)));
    assert_eq!(ids_of(waiters.evaluate(&streams, soon())), [1]);
    assert_eq!(at(1050, &mut waiters, &mut streams), [2]);
}

#[test]
fn an_unbounded_claiming_reader_does_not_overtake_an_earlier_reader() {
    let mut waiters = Waiters::default();
    let mut streams = grouped(1);
    deliver(&mut streams, 1);
    assert_eq!(register(&mut waiters, &streams, of_group(&[0], None)), NOBODY);
    assert_eq!(register(&mut waiters, &streams, claiming(&[0], None, Some(50))), NOBODY);
    streams.add(&key(0), 1);
    waiters.affected_by(&Effect::EntriesAdded(key(0)));
    assert_eq!(ids_of(waiters.evaluate(&streams, soon())), [1]);
    assert_eq!(at(1050, &mut waiters, &mut streams), NOBODY);
    assert_eq!(streams.take(&wait_of(of_group(&[0], None))), 1);
    assert_eq!(ids_of(waiters.cancel(WaiterId(1), &streams, soon())), [2]);
}

#[test]
fn new_and_released_entries_wake_a_claiming_reader() {
    for (index, effect) in
        [Effect::EntriesAdded(key(0)), Effect::GroupMoved(key(0), group(0))].into_iter().enumerate()
    {
        let mut waiters = Waiters::default();
        let mut streams = grouped(1);
        deliver(&mut streams, 1);
        assert_eq!(register(&mut waiters, &streams, claiming(&[0], None, Some(50_000))), NOBODY);
        match index {
            0 => streams.add(&key(0), 1),
            _ => streams.all.get_mut(&key(0)).unwrap().groups.get_mut(&group(0)).unwrap().pending[0] = 0,
        }
        streams.now = 60_000;
        waiters.affected_by(&effect);
        assert_eq!(ids_of(waiters.evaluate(&streams, soon())), [1]);
    }
}

#[test]
fn an_empty_group_is_rechecked_in_case_of_later_deliveries() {
    let mut waiters = Waiters::default();
    let mut streams = grouped(1);
    assert_eq!(register(&mut waiters, &streams, claiming(&[0], None, Some(50))), NOBODY);
    streams.now = 1020;
    deliver(&mut streams, 1);
    assert_eq!(at(1050, &mut waiters, &mut streams), NOBODY);
    assert_eq!(waiters.next_recheck(), Some(UnixMillis::new(1070)));
    assert_eq!(at(1070, &mut waiters, &mut streams), [1]);
}

#[test]
fn no_recheck_outlives_its_readers() {
    let mut waiters = Waiters::default();
    let mut streams = grouped(2);
    deliver(&mut streams, 1);
    let both = waiters.register(claiming(&[0, 1], None, Some(50)), &streams, soon()).0;
    let one = waiters.register(claiming(&[1], None, Some(10)), &streams, soon()).0;
    assert_eq!(waiters.next_recheck(), Some(UnixMillis::new(1010)));
    waiters.cancel(one, &streams, soon());
    waiters.cancel(both, &streams, soon());
    assert_eq!(waiters.next_recheck(), None);
    waiters.register(claiming(&[0, 1], None, Some(50)), &streams, soon());
    waiters.clear();
    assert_eq!(waiters.next_recheck(), None);
}
