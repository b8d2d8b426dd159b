use bytes::Bytes;
use rivermark_commands::command::{Acknowledgement, GroupReadFrom, IfExists, Rename, Step, Transaction};
use rivermark_commands::fields::{Entries, EntriesBuilder};
use rivermark_commands::outcome::{DatabaseCount, StreamEntries, StreamsRead};
use rivermark_commands::query::ReadFrom;
use rivermark_commands::{Outcome, Rejection};
use rivermark_types::{ConsumerName, DatabaseIndex, EntryId, GroupName};

use super::*;
use crate::observation::fixtures::cluster;

/// Three shards. A test key such as `1a` belongs to shard 1.
fn topology() -> Topology {
    cluster(3, 3)
}

/// `1a` is the first two-letter key that shard 1 owns, `1b` the second, and so on.
fn key(name: &str) -> StreamKey {
    let shard = u32::from(name.as_bytes()[0] - b'0');
    let number = usize::from(name.as_bytes()[1] - b'a');
    let topology = topology();
    let letters = || b'a'..=b'z';
    let names = letters().flat_map(|first| letters().map(move |second| [first, second]));
    let mut owned = names.filter(|name| topology.shard_of(Slot::of(name)) == Some(ShardId::new(shard)));
    let name = owned.nth(number).expect("every shard owns some names of two letters");
    StreamKey::new(DatabaseIndex::default(), Bytes::copy_from_slice(&name))
}

fn keys(names: &[&str]) -> Vec<StreamKey> {
    names.iter().map(|name| key(name)).collect()
}

fn planned(command: Command) -> Result<Plan<Command>, Unroutable> {
    plan_command(command, &topology())
}

fn planned_query(query: Query) -> Plan<Query> {
    plan_query(query, &topology()).expect("the cluster has shards")
}

fn entries(ms: u64) -> Entries {
    let mut builder = EntriesBuilder::default();
    builder.begin(EntryId::new(ms, 0), 1);
    builder.pair(b"f", b"v");
    builder.finish()
}

fn share(index: u32, key: &StreamKey, ms: u64) -> StreamEntries {
    StreamEntries { index, key: key.clone(), entries: entries(ms) }
}

#[test]
fn delete_and_exists_are_summed() {
    let keys = keys(&["1a", "2b", "1c", "3d"]);
    let plan = planned(Command::Delete(keys.clone())).unwrap();
    let shards: Vec<u32> = plan.parts.iter().map(|(shard, _)| shard.get()).collect();
    assert_eq!(shards, [1, 2, 3]);
    assert_eq!(plan.parts[0].1, Command::Delete(vec![key("1a"), key("1c")]));
    let outcomes = vec![Outcome::Integer(2), Outcome::Integer(0), Outcome::Integer(1)];
    assert_eq!(plan.join.join(outcomes), Outcome::Integer(3));

    let plan = planned_query(Query::Exists(keys.clone()));
    let outcomes = vec![Outcome::Integer(1), Outcome::Integer(1), Outcome::Integer(1)];
    assert_eq!(plan.join.join(outcomes), Outcome::Integer(3));
}

#[test]
fn one_shard_is_not_split() {
    let keys = keys(&["2a", "2b"]);
    let plan = planned(Command::Delete(keys.clone())).unwrap();
    assert_eq!(plan.parts, [(ShardId::new(2), Command::Delete(keys.clone()))]);
    assert_eq!(plan.join.join(vec![Outcome::Integer(2)]), Outcome::Integer(2));
}

#[test]
fn reads_are_merged_in_request_order() {
    let keys = keys(&["1a", "2b", "1c"]);
    let streams = keys.iter().map(|key| (key.clone(), ReadFrom::Last)).collect();
    let query = Query::XRead(XRead { count: Some(5), budget: ReadBudget::UNLIMITED, streams });
    let plan = planned_query(query);
    assert_eq!(plan.parts.len(), 2);
    let id = |ms| EntryId::new(ms, 0);
    let first = StreamsRead { streams: vec![share(1, &keys[2], 3)], resolved: vec![id(1), id(3)] };
    let second = StreamsRead { streams: vec![share(0, &keys[1], 2)], resolved: vec![id(2)] };
    let merged = plan.join.join(vec![Outcome::Streams(first), Outcome::Streams(second)]);
    let expected = StreamsRead {
        streams: vec![share(1, &keys[1], 2), share(2, &keys[2], 3)],
        resolved: vec![id(1), id(2), id(3)],
    };
    assert_eq!(merged, Outcome::Streams(expected));
}

#[test]
fn the_rejection_of_the_first_stream_wins() {
    let keys = keys(&["3a", "1b", "3c", "2d"]);
    let group = GroupName::new(Bytes::from_static(b"g"));
    let command = Command::XReadGroup(XReadGroup {
        group: group.clone(),
        consumer: ConsumerName::new(Bytes::from_static(b"c")),
        count: None,
        budget: ReadBudget::UNLIMITED,
        claim_min_idle_ms: None,
        acknowledgement: Acknowledgement::Explicit,
        streams: keys.iter().map(|key| (key.clone(), GroupReadFrom::New)).collect(),
        connection: None,
    });
    let plan = planned(command).unwrap();
    let rejected =
        |at: usize| Outcome::Rejected(Rejection::NoKeyOrGroupToRead(keys[at].clone(), group.clone()));
    // The parts belong to the shards 3, 1 and 2, in this order.
    let outcomes = vec![rejected(2), rejected(1), Outcome::Streams(StreamsRead::default())];
    assert_eq!(plan.join.join(outcomes), rejected(1));

    let query = Query::GroupsExist(GroupsExist { group: group.clone(), keys: keys.clone() });
    let plan = planned_query(query).join;
    assert_eq!(plan.clone().join(vec![Outcome::Done, Outcome::Done, Outcome::Done]), Outcome::Done);
    assert_eq!(plan.join(vec![rejected(2), Outcome::Done, rejected(3)]), rejected(2));
}

#[test]
fn versions_are_returned_in_request_order() {
    let keys = keys(&["1a", "2b", "1c"]);
    let plan = planned_query(Query::KeyVersions(keys.clone()));
    let outcomes = vec![Outcome::KeyVersions(vec![7, 9]), Outcome::KeyVersions(vec![8])];
    assert_eq!(plan.join.join(outcomes), Outcome::KeyVersions(vec![7, 8, 9]));
}

#[test]
fn keyless_requests_go_to_all_shards() {
    let plan = planned_query(Query::KeyspaceCounts);
    let count = |database, keys, expiring| DatabaseCount { database, keys, expiring };
    let outcomes = vec![
        Outcome::KeyspaceCounts(vec![count(0, 1, 0), count(3, 2, 1)]),
        Outcome::KeyspaceCounts(vec![]),
        Outcome::KeyspaceCounts(vec![count(0, 4, 1), count(1, 1, 1)]),
    ];
    let expected = vec![count(0, 5, 1), count(1, 1, 1), count(3, 2, 1)];
    assert_eq!(plan.join.join(outcomes), Outcome::KeyspaceCounts(expected));

    let plan = planned(Command::FlushAll).unwrap();
    assert_eq!(plan.parts.len(), 3);
    assert_eq!(plan.join.join(vec![Outcome::Done, Outcome::Done, Outcome::Done]), Outcome::Done);
}

#[test]
fn a_transaction_is_split_unless_it_watches_keys() {
    let keys = keys(&["1a", "2b", "1c"]);
    let check = |watches: &[usize], steps: Vec<Step>, expected: Result<Vec<u32>, Unroutable>| {
        let watches = watches.iter().map(|at| (keys[*at].clone(), 1)).collect();
        let plan = plan_transaction(Transaction { watches, steps }, &topology());
        assert_eq!(plan.map(|plan| plan.parts.iter().map(|(shard, _)| shard.get()).collect()), expected);
    };
    let length = |at: usize| Step::Query(Query::XLen(keys[at].clone()));
    check(&[], vec![length(0), length(2)], Ok(vec![1]));
    check(&[1], vec![length(1)], Ok(vec![2]));
    check(&[1], vec![length(0)], Err(Unroutable::CrossShard));
    check(&[0, 1], vec![], Err(Unroutable::CrossShard));
    check(&[], vec![length(1), length(0)], Ok(vec![2, 1]));
    check(&[], vec![length(1), Step::Command(Command::FlushAll)], Ok(vec![2, 1, 3]));
    check(&[], vec![], Ok(vec![]));
}

#[test]
fn a_split_transaction_returns_outcomes_in_step_order() {
    let length = |name| Step::Query(Query::XLen(key(name)));
    let steps =
        vec![length("2a"), Step::Command(Command::Delete(keys(&["1a", "2a"]))), length("1a"), length("2b")];
    let plan = plan_transaction(Transaction { watches: Vec::new(), steps }, &topology()).unwrap();
    let integers = |values: &[i64]| values.iter().copied().map(Outcome::Integer).collect::<Vec<_>>();
    let joined: Vec<_> = plan.join.join(vec![integers(&[7, 1, 9]), integers(&[1, 8])]).collect();
    assert_eq!(joined, integers(&[7, 2, 8, 9]));
}

#[test]
fn cross_shard_moves_have_their_own_plan() {
    use rivermark_commands::command::{CopyKey, IfExists, Rename};
    let keys = keys(&["1a", "2b", "1c"]);
    let a = keys[0].clone();
    let b = keys[1].clone();
    let c = keys[2].clone();
    let rename = |to| Command::Rename(Rename { from: a.clone(), to, if_exists: IfExists::Replace });
    let copy = |to| Command::Copy(CopyKey { from: a.clone(), to, if_exists: IfExists::Keep });
    assert_eq!(planned(rename(b.clone())), Err(Unroutable::CrossShard));
    let shards_of =
        |command| plan_move(&command, &topology()).map(|(pair, _)| (pair.from.get(), pair.to.get()));
    assert_eq!(
        [shards_of(rename(b.clone())), shards_of(copy(b.clone())), shards_of(copy(c.clone()))],
        [Some((1, 2)), Some((1, 2)), None]
    );
    assert_eq!(planned(copy(b)), Err(Unroutable::CrossShard));
    let moved = planned(rename(c.clone())).unwrap();
    assert_eq!(moved.parts, [(ShardId::new(1), rename(c))]);
}

fn several(index: u32, key: &StreamKey, count: u64) -> StreamEntries {
    let mut builder = EntriesBuilder::default();
    for ms in 1..=count {
        builder.begin(EntryId::new(ms, 0), 1);
        builder.pair(b"f", b"v");
    }
    StreamEntries { index, key: key.clone(), entries: builder.finish() }
}

fn lengths(outcome: &Outcome) -> Vec<(u32, usize)> {
    let Outcome::Streams(read) = outcome else { panic!("not read: {outcome:?}") };
    read.streams.iter().map(|stream| (stream.index, stream.entries.len())).collect()
}

#[test]
fn cross_shard_reads_are_truncated_to_the_budget_in_request_order() {
    let keys = keys(&["1a", "2b", "1c"]);
    let check = |entries: Option<u64>, bytes: Option<u64>, expected: &[(u32, usize)]| {
        let budget = ReadBudget { entries, bytes, ..ReadBudget::UNLIMITED };
        let streams = keys.iter().map(|key| (key.clone(), ReadFrom::Last)).collect();
        let plan = planned_query(Query::XRead(XRead { count: None, budget, streams }));
        let first = vec![several(0, &keys[0], 2), several(1, &keys[2], 2)];
        let second = vec![several(0, &keys[1], 2)];
        let outcomes =
            [first, second].map(|streams| Outcome::Streams(StreamsRead { streams, resolved: Vec::new() }));
        assert_eq!(lengths(&plan.join.join(outcomes.into())), expected, "{entries:?} {bytes:?}");
    };
    check(None, Some(100_000), &[(0, 2), (1, 2), (2, 2)]);
    check(Some(5), None, &[(0, 2), (1, 2), (2, 1)]);
    check(Some(3), None, &[(0, 2), (1, 1)]);
    check(Some(2), None, &[(0, 2)]);
    check(None, Some(1), &[(0, 1)]);
    // `*3`, the first stream's head and its two entries: 4 + 16 + 2 * 31 bytes.
    check(None, Some(82), &[(0, 2)]);
    check(None, Some(81), &[(0, 1)]);
    check(None, Some(82 + 16 + 31), &[(0, 2), (1, 1)]);
}

#[test]
fn a_bounded_group_read_visits_shards_in_sequence() {
    let keys = keys(&["1a", "1b", "2c", "1d"]);
    let read = |entries| XReadGroup {
        group: GroupName::new(Bytes::from_static(b"g")),
        consumer: ConsumerName::new(Bytes::from_static(b"c")),
        count: None,
        budget: ReadBudget { entries, ..ReadBudget::UNLIMITED },
        claim_min_idle_ms: None,
        acknowledgement: Acknowledgement::Explicit,
        streams: keys.iter().map(|key| (key.clone(), GroupReadFrom::New)).collect(),
        connection: None,
    };
    let whole = Command::XReadGroup(read(Some(6)));
    assert_eq!(planned(whole), Err(Unroutable::CrossShard));
    let run = |entries: Option<u64>, responses: &[Vec<StreamEntries>]| {
        let mut sequence =
            GroupReadSequence::new(read(entries), &topology()).expect("the cluster has shards");
        let mut steps = Vec::new();
        while let Some((shard, Command::XReadGroup(step))) = sequence.next_step() {
            let streams = responses[steps.len()].clone();
            steps.push((shard.get(), step.streams.len(), step.budget.entries));
            sequence.record_outcome(Outcome::Streams(StreamsRead { streams, resolved: Vec::new() }));
        }
        (steps, lengths(&sequence.finish()))
    };
    let responses = [
        vec![several(0, &keys[0], 2), several(1, &keys[1], 1)],
        vec![several(0, &keys[2], 2)],
        vec![several(0, &keys[3], 1)],
    ];
    let all = vec![(0, 2), (1, 1), (2, 2), (3, 1)];
    let steps = vec![(1, 2, Some(6)), (2, 1, Some(3)), (1, 1, Some(1))];
    assert_eq!(run(Some(6), &responses), (steps, all.clone()));
    assert_eq!(run(None, &responses), (vec![(1, 2, None), (2, 1, None), (1, 1, None)], all));
    // The first shard uses up the budget, so the others are not asked.
    assert_eq!(run(Some(3), &responses), (vec![(1, 2, Some(3))], vec![(0, 2), (1, 1)]));

    let mut refused = GroupReadSequence::new(read(Some(6)), &topology()).expect("the cluster has shards");
    refused.record_outcome(Outcome::Rejected(Rejection::NoSuchKey));
    assert_eq!(refused.next_step(), None);
    assert_eq!(refused.finish(), Outcome::Rejected(Rejection::NoSuchKey));
}

/// The reply to a command for shards 1 and 2 whose parts have these results.
fn after(command: &Command, ends: [PartResult<&'static str>; 2]) -> Result<Outcome, String> {
    let plan = planned(command.clone()).unwrap();
    let parts = plan.parts.iter().map(|(shard, _)| *shard).zip(ends).collect();
    plan.join.join_writes(parts).map_err(|incomplete| match incomplete {
        IncompleteWrite::NotApplied(error) => error.to_owned(),
        IncompleteWrite::Partial(report) => report.to_string(),
    })
}

#[test]
fn a_refusal_is_returned_only_if_no_shard_has_changed_anything() {
    let delete = Command::Delete(keys(&["1a", "2a"]));
    let one = || PartResult::Outcome(Outcome::Integer(1));
    let down = || PartResult::NotApplied("down");
    let skipped = || Outcome::Rejected(Rejection::Skipped);
    for (ends, expected) in [
        ([one(), one()], Ok(Outcome::Integer(2))),
        ([down(), down()], Err("down")),
        ([PartResult::Outcome(skipped()), PartResult::Outcome(skipped())], Ok(skipped())),
        ([one(), down()], Err("applied on shard 1; not applied on shard 2")),
        ([PartResult::Outcome(skipped()), one()], Err("applied on shard 2; not applied on shard 1")),
        ([down(), PartResult::Unknown], Err("unknown on shard 2; not applied on shard 1")),
        ([PartResult::Unknown, PartResult::Unknown], Err("unknown on shards 1, 2")),
    ] {
        assert_eq!(after(&delete, ends), expected.map_err(str::to_owned));
    }
}

#[test]
fn entries_that_one_shard_has_delivered_are_returned_although_another_refuses() {
    let group = GroupName::new("g".into());
    let streams = keys(&["1a", "2a"]);
    let read = Command::XReadGroup(XReadGroup {
        group: group.clone(),
        consumer: ConsumerName::new("c".into()),
        count: None,
        budget: ReadBudget::UNLIMITED,
        claim_min_idle_ms: None,
        acknowledgement: Acknowledgement::Explicit,
        streams: streams.iter().map(|key| (key.clone(), GroupReadFrom::New)).collect(),
        connection: None,
    });
    let of = |streams| Outcome::Streams(StreamsRead { streams, resolved: Vec::new() });
    let some = of(vec![share(0, &streams[0], 1)]);
    let none = of(Vec::new());
    let no_group = Outcome::Rejected(Rejection::NoKeyOrGroupToRead(streams[1].clone(), group));
    for (first, second, expected) in [
        (&some, PartResult::NotApplied("down"), Ok(&some)),
        (&some, PartResult::Outcome(no_group.clone()), Ok(&some)),
        (&none, PartResult::Outcome(no_group.clone()), Ok(&no_group)),
        (&none, PartResult::NotApplied("down"), Err("applied on shard 1; not applied on shard 2")),
        (&some, PartResult::Unknown, Err("applied on shard 1; unknown on shard 2")),
    ] {
        assert_eq!(
            after(&read, [PartResult::Outcome(first.clone()), second]),
            expected.cloned().map_err(str::to_owned)
        );
    }
}

#[test]
fn only_watches_renames_and_group_reads_rely_on_two_slots_sharing_a_shard() {
    let one = key("1a");
    let other = key("1b");
    let persist = |key: &StreamKey| Step::Command(Command::Persist(key.clone()));
    let rename = |to: &StreamKey| {
        Step::Command(Command::Rename(Rename {
            from: one.clone(),
            to: to.clone(),
            if_exists: IfExists::Replace,
        }))
    };
    for (watches, steps, relies) in [
        (vec![], vec![persist(&one), persist(&other)], false),
        (vec![], vec![persist(&other), rename(&one)], false),
        (vec![], vec![persist(&other), rename(&other)], true),
        (vec![(one.clone(), 0)], vec![persist(&one)], false),
        (vec![(one.clone(), 0)], vec![persist(&one), persist(&other)], true),
    ] {
        let transaction = Transaction { watches, steps };
        assert_eq!(colocated_keys(&transaction), relies.then_some((&one, &other)), "{transaction:?}");
    }
}
