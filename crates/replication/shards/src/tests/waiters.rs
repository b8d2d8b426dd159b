use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use rivermark_commands::Effect;
use rivermark_commands::command::Acknowledgement;
use rivermark_commands::value::ValueType;
use rivermark_types::ConsumerName;
use rivermark_types::limits::POPS_WOKEN_MAX;
use rivermark_types::{DatabaseIndex, EntryId, GroupName, StreamKey, UnixMillis};
use tokio::time::Instant;

use crate::blocking::waiters::{MachineView, Waiters};
use crate::endpoint::{GroupWait, PopWait, WaitCondition, WaiterId};

/// A model in which streams are counters: entry n has the id n-0, and a group has received all entries up to its cursor.
#[derive(Debug, Default)]
pub(super) struct Streams {
    pub(super) all: BTreeMap<StreamKey, Stream>,
    list_lengths: BTreeMap<StreamKey, u64>,
    /// The items of submitted pushes, for any key.
    pushed: u64,
    /// Milliseconds since 1970.
    pub(super) now: u64,
}

#[derive(Debug, Default)]
pub(super) struct Stream {
    pub(super) last: u64,
    submitted: u64,
    pub(super) groups: BTreeMap<GroupName, Group>,
}

#[derive(Debug, Default)]
pub(super) struct Group {
    pub(super) cursor: u64,
    /// When each pending entry was delivered.
    pub(super) pending: Vec<u64>,
}

impl MachineView for Streams {
    fn poppable(&self, key: &StreamKey, kind: ValueType, counts_submitted: bool) -> Option<u64> {
        let pushed = if counts_submitted { self.pushed } else { 0 };
        Some(pushed + self.list_lengths.get(key).copied().filter(|_| kind == ValueType::List).unwrap_or(0))
    }

    fn quota(&self, _: &StreamKey, _: &GroupWait) -> u64 {
        u64::MAX
    }

    fn has_entries_after(&self, key: &StreamKey, after: EntryId) -> bool {
        self.all.get(key).is_some_and(|stream| stream.last > after.ms)
    }

    fn deliverable(
        &self,
        key: &StreamKey,
        group: &GroupName,
        claim: Option<u64>,
        counts_submitted: bool,
    ) -> Option<u64> {
        let stream = self.all.get(key)?;
        let group = stream.groups.get(group)?;
        let claimable = claim.map_or(0, |idle| group.claimable(idle, self.now).count());
        let submitted = if counts_submitted { stream.submitted } else { 0 };
        Some(stream.last + submitted - group.cursor + claimable as u64)
    }

    fn recheck_at(&self, key: &StreamKey, group: &GroupName, claim: u64) -> Option<UnixMillis> {
        let group = self.all.get(key)?.groups.get(group)?;
        // Like the machine: the oldest pending entry decides, or else what is delivered from now on. If that is held for
        // others, look again soon.
        let oldest = group.pending.iter().copied().min().unwrap_or(self.now);
        Some(UnixMillis::new((oldest + claim).max(self.now + 1)))
    }
}

impl Group {
    fn claimable(&self, min_idle: u64, now: u64) -> impl Iterator<Item = usize> + '_ {
        let idle = self.pending.iter().enumerate().filter(move |(_, delivered)| *delivered + min_idle <= now);
        idle.map(|(place, _)| place)
    }
}

impl Streams {
    pub(super) fn add(&mut self, key: &StreamKey, entries: u64) {
        self.all.entry(key.clone()).or_default().last += entries;
    }

    /// Reads as XREADGROUP does: first pending entries, then new ones. All of them are pending from now on.
    pub(super) fn take(&mut self, wait: &GroupWait) -> u64 {
        let mut taken = 0;
        for key in &wait.keys {
            let Some(stream) = self.all.get_mut(key) else { continue };
            let Some(group) = stream.groups.get_mut(&wait.group) else { continue };
            let count = wait.count.unwrap_or(u64::MAX);
            let claimed: Vec<usize> = wait.claim_min_idle_ms.map_or_else(Vec::new, |idle| {
                group.claimable(idle, self.now).take(usize::try_from(count).unwrap_or(usize::MAX)).collect()
            });
            for place in &claimed {
                group.pending[*place] = self.now;
            }
            let claimed = claimed.len() as u64;
            let new = (stream.last - group.cursor).min(count - claimed);
            group.cursor += new;
            group.pending.extend(std::iter::repeat_n(self.now, new as usize));
            taken += claimed + new;
        }
        taken
    }
}

pub(super) fn key(number: usize) -> StreamKey {
    let database = DatabaseIndex::new((number % 2) as u8).expect("in range");
    StreamKey::new(database, Bytes::from(format!("s{number}")))
}

pub(super) fn group(number: usize) -> GroupName {
    GroupName::new(Bytes::from(format!("g{number}")))
}

pub(super) fn after(stream: usize, ms: u64) -> WaitCondition {
    WaitCondition::Entries(vec![(key(stream), EntryId::new(ms, 0))])
}

pub(super) fn of_group(streams: &[usize], count: Option<u64>) -> WaitCondition {
    claiming(streams, count, None)
}

pub(super) fn claiming(streams: &[usize], count: Option<u64>, claim: Option<u64>) -> WaitCondition {
    let keys = streams.iter().map(|stream| key(*stream)).collect();
    WaitCondition::Group(GroupWait {
        group: group(0),
        keys,
        count,
        claim_min_idle_ms: claim,
        consumer: ConsumerName::new("c".into()),
        acknowledgement: Acknowledgement::Explicit,
    })
}

pub(super) fn grouped(streams: usize) -> Streams {
    let stream = || Stream { last: 0, submitted: 0, groups: [(group(0), Group::default())].into() };
    Streams {
        all: (0..streams).map(|number| (key(number), stream())).collect(),
        now: 1000,
        ..Streams::default()
    }
}

const NOBODY: [u64; 0] = [];

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

fn effect(waiters: &mut Waiters, streams: &Streams, effect: &Effect) -> Vec<u64> {
    waiters.affected_by(effect);
    ids_of(waiters.evaluate(streams, soon()))
}

fn ids_of(woken: Vec<WaiterId>) -> Vec<u64> {
    woken.into_iter().map(|id| id.0).collect()
}

#[test]
fn xread_waiters_wake_together_on_new_entries() {
    let mut waiters = Waiters::default();
    let mut streams = Streams::default();
    for (stream, ms) in [(0, 0), (0, 5), (1, 0), (0, 1)] {
        let (_, woken) = waiters.register(after(stream, ms), &streams, soon());
        assert_eq!(ids_of(woken), NOBODY);
    }
    streams.add(&key(0), 2);
    assert_eq!(effect(&mut waiters, &streams, &Effect::EntriesAdded(key(0))), [1, 4]);
    // The third reader waits for another stream, and the second for a greater id.
    streams.add(&key(0), 4);
    assert_eq!(effect(&mut waiters, &streams, &Effect::EntriesAdded(key(0))), [2]);
    assert_eq!(effect(&mut waiters, &streams, &Effect::EntriesAdded(key(0))), NOBODY);
}

#[test]
fn a_reader_wakes_immediately_if_entries_are_available() {
    let mut waiters = Waiters::default();
    let mut streams = grouped(1);
    streams.add(&key(0), 1);
    assert_eq!(ids_of(waiters.register(after(0, 0), &streams, soon()).1), [1]);
    assert_eq!(ids_of(waiters.register(of_group(&[0], None), &streams, soon()).1), [2]);
    // The entry is reserved for the second reader.
    assert_eq!(ids_of(waiters.register(of_group(&[0], None), &streams, soon()).1), NOBODY);
}

#[test]
fn group_readers_wake_in_order_and_only_for_available_entries() {
    // The COUNT of each waiting reader, the number of added entries, and the readers that wake.
    for (counts, entries, expected) in [
        (&[None, None, None][..], 100, &[1][..]),
        (&[Some(1), Some(1), Some(1)], 2, &[1, 2]),
        (&[Some(1), Some(1), Some(1)], 3, &[1, 2, 3]),
        (&[Some(10), Some(1), None, Some(1)], 10, &[1]),
        (&[Some(10), Some(1), None, Some(1)], 11, &[1, 2]),
        // A reader without COUNT must not overtake those before it, and those behind it must not overtake it.
        (&[Some(10), Some(1), None, Some(1)], 12, &[1, 2]),
        (&[Some(1), None, Some(1)], 1_000_000, &[1]),
        (&[Some(1), Some(2), Some(1)], 2, &[1]),
        (&[Some(1), Some(2), Some(1)], 4, &[1, 2, 3]),
        (&[Some(1)], 0, &NOBODY),
    ] {
        let mut waiters = Waiters::default();
        let mut streams = grouped(1);
        for count in counts {
            waiters.register(of_group(&[0], *count), &streams, soon());
        }
        streams.add(&key(0), entries);
        let woken = effect(&mut waiters, &streams, &Effect::EntriesAdded(key(0)));
        assert_eq!(woken, expected, "{counts:?} and {entries} entries");
        assert_eq!(effect(&mut waiters, &streams, &Effect::EntriesAdded(key(0))), NOBODY, "nobody twice");
    }
}

#[test]
fn a_released_grant_wakes_the_next_reader() {
    let mut waiters = Waiters::default();
    let mut streams = grouped(1);
    let all: Vec<WaiterId> =
        (0..3).map(|_| waiters.register(of_group(&[0], Some(10)), &streams, soon()).0).collect();
    streams.add(&key(0), 5);
    assert_eq!(effect(&mut waiters, &streams, &Effect::EntriesAdded(key(0))), [1]);
    // The first reader leaves without reading, as after a disconnect.
    assert_eq!(ids_of(waiters.cancel(all[0], &streams, soon())), [2]);
    let WaitCondition::Group(wait) = of_group(&[0], Some(10)) else { unreachable!() };
    assert_eq!(streams.take(&wait), 5);
    assert_eq!(ids_of(waiters.cancel(all[1], &streams, soon())), NOBODY);
    assert_eq!(waiters.len(), 1);
}

#[test]
fn a_reader_that_loses_a_race_keeps_its_position() {
    let mut waiters = Waiters::default();
    let mut streams = grouped(1);
    let first = waiters.register(of_group(&[0], None), &streams, soon()).0;
    waiters.register(of_group(&[0], None), &streams, soon());
    streams.add(&key(0), 1);
    assert_eq!(effect(&mut waiters, &streams, &Effect::EntriesAdded(key(0))), [1]);
    // A reader that did not block takes the entry.
    let WaitCondition::Group(wait) = of_group(&[0], None) else { unreachable!() };
    streams.take(&wait);
    assert_eq!(ids_of(waiters.rearm(first, &streams, soon())), NOBODY);
    streams.add(&key(0), 1);
    assert_eq!(effect(&mut waiters, &streams, &Effect::EntriesAdded(key(0))), [1]);
}

#[test]
fn an_expired_grant_does_not_block_other_readers() {
    let mut waiters = Waiters::default();
    let mut streams = grouped(1);
    let now = Instant::now();
    let until = now + Duration::from_secs(1);
    let first = waiters.register(of_group(&[0], None), &streams, until).0;
    waiters.register(of_group(&[0], None), &streams, until);
    streams.add(&key(0), 1);
    waiters.affected_by(&Effect::EntriesAdded(key(0)));
    assert_eq!(ids_of(waiters.evaluate(&streams, until)), [1]);
    assert_eq!(waiters.next_overdue(), Some(until));
    assert_eq!(ids_of(waiters.expire(now, &streams, until)), NOBODY);
    assert_eq!(ids_of(waiters.expire(until, &streams, until + Duration::from_secs(1))), [2]);
    // The first reader comes back after all, and waits again in its old place.
    assert_eq!(ids_of(waiters.rearm(first, &streams, until)), NOBODY);
}

#[test]
fn deleting_a_group_wakes_exactly_its_readers() {
    for (index, end) in
        [Effect::KeyRemoved(key(0)), Effect::GroupRemoved(key(0), group(0)), Effect::Flushed(None)]
            .into_iter()
            .enumerate()
    {
        let mut waiters = Waiters::default();
        let mut streams = grouped(2);
        waiters.register(of_group(&[0], Some(1)), &streams, soon());
        waiters.register(of_group(&[1, 0], Some(1)), &streams, soon());
        waiters.register(of_group(&[1], Some(1)), &streams, soon());
        waiters.register(after(0, 0), &streams, soon());
        streams.all.remove(&key(0));
        assert_eq!(effect(&mut waiters, &streams, &end), [1, 2], "case {index}");
        // If the group does not exist, there is nothing to wait for.
        assert_eq!(ids_of(waiters.register(of_group(&[0], None), &streams, soon()).1), [5]);
    }
}

#[test]
fn flushing_one_database_does_not_affect_others() {
    let mut waiters = Waiters::default();
    let mut streams = grouped(2);
    waiters.register(of_group(&[0], None), &streams, soon());
    waiters.register(of_group(&[1], None), &streams, soon());
    streams.all.clear();
    let flushed = Effect::Flushed(DatabaseIndex::new(1));
    assert_eq!(effect(&mut waiters, &streams, &flushed), [2]);
}

#[test]
fn cancelled_waiters_leave_no_state() {
    let mut waiters = Waiters::default();
    let mut streams = grouped(2);
    streams.add(&key(1), 1);
    let ids: Vec<WaiterId> = [after(0, 0), of_group(&[0, 1], None), of_group(&[0], Some(1)), after(1, 0)]
        .into_iter()
        .map(|condition| waiters.register(condition, &streams, soon()).0)
        .collect();
    assert_eq!(waiters.blocking_keys(None), (2, 2));
    for id in ids {
        waiters.cancel(id, &streams, soon());
        waiters.cancel(id, &streams, soon());
    }
    assert!(waiters.is_empty());
    assert_eq!(waiters.blocking_keys(None), (0, 0));
    assert_eq!(waiters.next_overdue(), None);

    let kept = waiters.register(after(0, 0), &streams, soon()).0;
    assert_eq!(waiters.clear(), [kept]);
    assert_eq!(waiters.blocking_keys(None), (0, 0));
    assert!(waiters.register(after(0, 0), &streams, soon()).0 > kept, "names are not used again");
}

#[test]
fn an_add_that_is_not_committed_wakes_nobody_while_a_reader_has_noack() {
    let mut waiters = Waiters::default();
    let mut streams = grouped(1);
    let WaitCondition::Group(wait) = of_group(&[0], Some(1)) else { unreachable!() };
    let noack = GroupWait { acknowledgement: Acknowledgement::Implicit, ..wait.clone() };
    let (first, _) = waiters.register(WaitCondition::Group(noack), &streams, soon());
    let (second, _) = waiters.register(WaitCondition::Group(wait), &streams, soon());
    streams.all.get_mut(&key(0)).expect("it exists").submitted = 2;
    assert_eq!(waiters.offer(&key(0), &streams, soon()), []);
    assert_eq!(waiters.cancel(first, &streams, soon()), [second]);
}

#[test]
fn pops_wake_in_the_order_of_arrival_and_only_for_their_elements() {
    let mut waiters = Waiters::default();
    let mut streams = Streams::default();
    for kind in [ValueType::SortedSet, ValueType::List, ValueType::List, ValueType::List] {
        let (_, woken) = waiters.register(
            WaitCondition::Pop(PopWait { keys: vec![key(0)], kind, is_move: false }, Instant::now()),
            &streams,
            soon(),
        );
        assert_eq!(ids_of(woken), NOBODY);
    }
    streams.list_lengths.insert(key(0), 1);
    assert_eq!(effect(&mut waiters, &streams, &Effect::EntriesAdded(key(0))), [2]);
    // The woken client goes away without its element.
    assert_eq!(ids_of(waiters.cancel(WaiterId(2), &streams, soon())), [3]);
}

#[test]
fn pops_that_come_from_another_leader_wake_in_their_old_order() {
    let mut waiters = Waiters::default();
    let mut streams = Streams::default();
    streams.list_lengths.insert(key(0), 3);
    let now = Instant::now();
    waiters.hold_pops(now);
    for waited_s in [1, 3, 2] {
        let wait = PopWait { keys: vec![key(0)], kind: ValueType::List, is_move: false };
        let since = now - Duration::from_secs(waited_s);
        let (_, woken) = waiters.register(WaitCondition::Pop(wait, since), &streams, soon());
        assert_eq!(ids_of(woken), NOBODY);
    }
    assert_eq!(waiters.next_overdue(), Some(now));
    assert_eq!(ids_of(waiters.expire(now, &streams, soon())), [2, 3, 1]);
}

fn pop_or_move(is_move: bool) -> WaitCondition {
    WaitCondition::Pop(PopWait { keys: vec![key(1), key(0)], kind: ValueType::List, is_move }, Instant::now())
}

#[test]
fn the_oldest_pops_wake_together() {
    let mut waiters = Waiters::default();
    let mut streams = Streams::default();
    for _ in 0..5 {
        waiters.register(pop_or_move(false), &streams, soon());
    }
    streams.list_lengths.insert(key(0), 4);
    assert_eq!(effect(&mut waiters, &streams, &Effect::EntriesAdded(key(0))), [1, 2, 3, 4]);
    assert_eq!([1, 5].map(|id| waiters.granted_key(WaiterId(id))), [Some(1), None]);
}

#[test]
fn moves_wake_for_a_submitted_push_unless_a_plain_pop_waits() {
    let mut waiters = Waiters::default();
    let mut streams = Streams::default();
    let [_, plain] = [true, false].map(|is_move| waiters.register(pop_or_move(is_move), &streams, soon()).0);
    streams.pushed = 2;
    assert_eq!(ids_of(waiters.offer(&key(0), &streams, soon())), NOBODY);
    assert_eq!(ids_of(waiters.cancel(plain, &streams, soon())), [1]);
}

#[test]
fn a_move_does_not_wake_early_until_a_woken_pop_is_served() {
    let mut waiters = Waiters::default();
    let mut streams = Streams::default();
    let [plain, _] = [false, true].map(|is_move| waiters.register(pop_or_move(is_move), &streams, soon()).0);
    streams.list_lengths.insert(key(0), 1);
    streams.pushed = 1;
    assert_eq!(effect(&mut waiters, &streams, &Effect::EntriesAdded(key(0))), [1]);
    streams.list_lengths.clear();
    assert_eq!(ids_of(waiters.cancel(plain, &streams, soon())), [2]);
}

#[test]
fn no_more_pops_than_the_limit_are_woken_at_once() {
    let mut waiters = Waiters::default();
    let mut streams = Streams::default();
    for _ in 0..=POPS_WOKEN_MAX {
        waiters.register(pop_or_move(false), &streams, soon());
    }
    streams.list_lengths.insert(key(0), 2 * POPS_WOKEN_MAX);
    assert_eq!(effect(&mut waiters, &streams, &Effect::EntriesAdded(key(0))).len() as u64, POPS_WOKEN_MAX);
    assert_eq!(ids_of(waiters.cancel(WaiterId(1), &streams, soon())), [POPS_WOKEN_MAX + 1]);
}

#[test]
fn a_reader_had_to_wait_unless_something_was_committed_for_it() {
    let mut waiters = Waiters::default();
    let mut streams = Streams::default();
    streams.add(&key(0), 1);
    streams.all.entry(key(0)).or_default().groups.insert(group(0), Group::default());
    let stream = streams.all.entry(key(2)).or_default();
    stream.groups.insert(group(0), Group::default());
    stream.submitted = 1;
    for (case, condition, expected) in [
        ("an entry is there", of_group(&[0], Some(1)), false),
        ("it is reserved for another reader", of_group(&[0], Some(1)), true),
        ("an XADD is only submitted", of_group(&[2], None), true),
        ("the group is missing", of_group(&[3], None), false),
    ] {
        let (id, _) = waiters.register(condition, &streams, soon());
        assert_eq!(waiters.had_to_wait(id), expected, "{case}");
    }
}
