//! For each promise about keys: trials that keep it, and the same trials with one deliberate violation.

use rivermark_checkers::keyspace::{
    Action, Command, ExpireForm, Key, Layout, MoveKind, Outcome, PipelineOrder, Request, Trial, Value, check,
};
use rivermark_oracle::Invariant;

const A: Key = Key { shard: 0, index: 0 };
const B: Key = Key { shard: 1, index: 1 };
/// On the same shard as `A`.
const C: Key = Key { shard: 0, index: 2 };

/// When a request began and ended. Requests that begin at the same time are one pipeline.
type Row = (u64, u64, Command, Outcome);

fn trial(rows: impl IntoIterator<Item = Row>) -> Trial {
    let request = |(invoked_ns, ended_ns, command, outcome)| Request {
        pipeline: invoked_ns,
        invoked_ns,
        ended_ns,
        command,
        outcome,
    };
    Trial { shards: 2, requests: rows.into_iter().map(request).collect(), ..Trial::default() }
}

fn strict(trial: Trial) -> Trial {
    Trial { pipeline_order: PipelineOrder::Strict, ..trial }
}

#[track_caller]
fn broken(trial: &Trial) -> Option<Invariant> {
    let findings = check(trial);
    assert_eq!(findings.undecided, Vec::<String>::new());
    findings.violations.first().map(|violation| violation.invariant)
}

fn xadd(id: Option<u64>, payload: u64) -> Action {
    Action::Xadd { id, payload, max_len: None, padding: 0 }
}

fn add(key: Key, payload: u64) -> Command {
    Command::Stream(key, xadd(None, payload))
}

fn integer(number: i64) -> Outcome {
    Outcome::Reply(Value::Integer(number))
}

fn ok() -> Outcome {
    Outcome::Reply(Value::Ok)
}

fn refused() -> Outcome {
    Outcome::Refused("CLUSTERDOWN".to_owned())
}

fn unknown() -> Outcome {
    Outcome::Unknown("TIMEOUT".to_owned())
}

fn length(at: u64, key: Key, length: i64) -> Row {
    (at, at + 1, Command::Stream(key, Action::Xlen), integer(length))
}

fn range(at: u64, key: Key, entries: &[(u64, u64)]) -> Row {
    (at, at + 1, Command::Stream(key, Action::Xrange), Outcome::Reply(Value::Entries(entries.to_vec())))
}

/// `A` has three entries and a group, in which the first two are pending.
fn with_group(rows: impl IntoIterator<Item = Row>) -> Trial {
    let adds = [1, 2, 3].map(|id: u64| (0, 1, add(A, id), integer(id.cast_signed())));
    let group = [
        (0, 1, Command::Stream(A, Action::XgroupCreate), ok()),
        (
            0,
            1,
            Command::Stream(A, Action::Xreadgroup(2)),
            Outcome::Reply(Value::Entries(vec![(1, 1), (2, 2)])),
        ),
    ];
    trial(adds.into_iter().chain(group).chain(rows))
}

/// `A`, with one entry, is renamed to `B` between 10 and 50.
fn during_rename(rows: impl IntoIterator<Item = Row>) -> Trial {
    let rename = [(0, 1, add(A, 1), integer(1)), (10, 50, Command::Move(MoveKind::Rename, A, B), ok())];
    trial(rename.into_iter().chain(rows))
}

#[test]
fn rename_overwrites_only_writes_before_it() {
    let overwritten = |old_length| {
        during_rename([length(20, A, old_length), (30, 31, add(B, 2), integer(1)), range(60, B, &[(1, 1)])])
    };
    assert_eq!(broken(&overwritten(1)), None);
    assert_eq!(broken(&overwritten(0)), Some(Invariant::LinearizableKeys));
}

#[test]
fn a_renamed_stream_is_counted_once() {
    for command in [Command::Exists(vec![A, B]), Command::Dbsize] {
        let counted = |count| broken(&during_rename([(20, 30, command.clone(), integer(count))]));
        let violation = Some(Invariant::LinearizableKeys);
        assert_eq!([0, 1, 2].map(counted), [violation, None, violation], "{command:?}");
    }
    let listed = |keys| broken(&during_rename([(20, 30, Command::Keys, Outcome::Reply(Value::Keys(keys)))]));
    assert_eq!(listed(vec![B]), None);
    assert_eq!(listed(vec![B, A]), Some(Invariant::LinearizableKeys));
}

#[test]
fn a_renamed_stream_survives_only_a_flush_of_unknown_outcome() {
    let flushed =
        |outcome, left| broken(&during_rename([(20, 30, Command::Flushdb, outcome), length(60, B, left)]));
    assert_eq!(flushed(ok(), 0), None);
    assert_eq!(flushed(unknown(), 1), None);
    assert_eq!(flushed(ok(), 1), Some(Invariant::LinearizableKeys));
}

#[test]
fn a_delete_reaches_each_shard_at_its_own_moment() {
    let deleted = |read_at| {
        let adds = [(0, 1, add(A, 1), integer(1)), (0, 1, add(B, 2), integer(1))];
        let rest = [(10, 50, Command::Del(vec![A, B]), integer(2)), length(20, A, 0), length(read_at, B, 1)];
        broken(&trial(adds.into_iter().chain(rest)))
    };
    assert_eq!(deleted(30), None);
    assert_eq!(deleted(60), Some(Invariant::LinearizableKeys));
}

#[test]
fn refused_has_no_effect() {
    let deleted = |outcome, left| {
        broken(&trial([
            (0, 1, add(A, 1), integer(1)),
            (10, 20, Command::Del(vec![A, B]), outcome),
            length(30, A, left),
        ]))
    };
    assert_eq!(deleted(refused(), 1), None);
    assert_eq!(deleted(unknown(), 0), None);
    assert_eq!(deleted(refused(), 0), Some(Invariant::RefusedHasNoEffect));
}

#[test]
fn an_ack_never_precedes_the_add_before_it() {
    let seen = |outcome, results| {
        broken(&with_group([
            (10, 50, add(B, 4), outcome),
            (10, 51, Command::Stream(A, Action::Xack(1)), integer(1)),
            (20, 21, Command::Stream(A, Action::Xpending), Outcome::Reply(Value::Ids(vec![2]))),
            length(30, B, results),
        ]))
    };
    assert_eq!(seen(integer(1), 1), None);
    assert_eq!(seen(unknown(), 1), None);
    assert_eq!(seen(Outcome::Refused("OOM".to_owned()), 0), None);
    for outcome in [integer(1), unknown(), refused()] {
        assert_eq!(seen(outcome, 0), Some(Invariant::PipelineOrder));
    }
}

#[test]
fn a_pipeline_goes_on_after_an_ack_that_was_refused_only_for_an_add() {
    let seen = |add_outcome, length_after| {
        broken(&with_group([
            (10, 50, add(B, 4), add_outcome),
            (10, 51, Command::Stream(A, Action::Xackdel(1)), Outcome::Refused("TRYAGAIN".to_owned())),
            (10, 52, add(B, 5), integer(length_after)),
            length(60, B, length_after),
        ]))
    };
    assert_eq!(seen(Outcome::Refused("OOM".to_owned()), 1), None);
    assert_eq!(seen(integer(1), 2), Some(Invariant::PipelineOrder));
}

#[test]
fn a_lost_reply_may_have_been_oom_only_if_something_was_full() {
    let lost = || Outcome::Lost("connection reset".to_owned());
    let seen = |outcome, may_be_full, later_length| {
        let rows = [
            (10, 50, add(A, 1), outcome),
            (10, 51, add(B, 2), lost()),
            length(60, B, 1),
            length(70, A, 0),
            length(80, A, later_length),
        ];
        broken(&Trial { may_be_full, ..strict(trial(rows)) })
    };
    assert_eq!(seen(lost(), true, 0), None);
    assert_eq!(seen(lost(), true, 1), Some(Invariant::PipelineOrder));
    assert_eq!(seen(lost(), false, 0), Some(Invariant::PipelineOrder));
    assert_eq!(seen(unknown(), true, 0), Some(Invariant::PipelineOrder));
}

#[test]
fn only_strict_pipelines_order_adds_on_different_shards_and_acks_before_adds() {
    let adds = |second| {
        trial([
            (10, 50, add(A, 1), integer(1)),
            (10, 51, add(second, 2), integer(1)),
            length(20, second, 1),
            length(30, A, 0),
        ])
    };
    assert_eq!(broken(&adds(B)), None);
    assert_eq!(broken(&adds(C)), Some(Invariant::PipelineOrder));
    assert_eq!(broken(&strict(adds(B))), Some(Invariant::PipelineOrder));
    let held_back = with_group([
        (10, 50, Command::Stream(A, Action::Xack(1)), integer(1)),
        (10, 51, add(B, 4), integer(1)),
        length(20, B, 1),
        (30, 31, Command::Stream(A, Action::Xpending), Outcome::Reply(Value::Ids(vec![1, 2]))),
    ]);
    assert_eq!(broken(&held_back), None);
    assert_eq!(broken(&strict(held_back)), Some(Invariant::PipelineOrder));
}

#[test]
fn only_relaxed_pipelines_let_a_relative_expiry_overtake_an_add() {
    let seen = |form, pipeline_order| {
        let overtaking = trial([
            (1, 2, add(B, 1), integer(1)),
            (10, 50, add(A, 2), integer(1)),
            (10, 51, Command::Stream(B, Action::Expire(form)), integer(1)),
            (20, 21, Command::Stream(B, Action::Pttl), integer(1)),
            length(30, A, 0),
        ]);
        broken(&Trial { pipeline_order, ..overtaking })
    };
    assert_eq!(seen(ExpireForm::Seconds, PipelineOrder::Relaxed), None);
    assert_eq!(seen(ExpireForm::Seconds, PipelineOrder::Default), Some(Invariant::PipelineOrder));
    assert_eq!(seen(ExpireForm::AtSeconds, PipelineOrder::Relaxed), Some(Invariant::PipelineOrder));
}

#[test]
fn a_write_of_unknown_outcome_never_follows_the_next_one_on_its_shard() {
    let ended = |entries| {
        broken(&trial([
            (10, 20, add(A, 1), unknown()),
            (10, 21, add(A, 2), unknown()),
            range(30, A, entries),
        ]))
    };
    assert_eq!(ended(&[(1, 1), (2, 2)]), None);
    assert_eq!(ended(&[(1, 2)]), None);
    assert_eq!(ended(&[(1, 2), (2, 1)]), Some(Invariant::PipelineOrder));
}

#[test]
fn a_read_waits_for_the_writes_of_its_pipeline() {
    let read = |outcome, length| {
        broken(&trial([
            (10, 20, add(A, 1), outcome),
            (10, 21, Command::Stream(A, Action::Xlen), integer(length)),
        ]))
    };
    assert_eq!(read(integer(1), 1), None);
    assert_eq!(read(unknown(), 0), None);
    assert_eq!(read(integer(1), 0), Some(Invariant::PipelineOrder));
}

fn timed_out_transaction(at: u64, keys: [Key; 2], id: u64) -> Row {
    (
        at,
        at + 1,
        Command::Exec { watch: None, actions: keys.map(|key| (key, xadd(Some(id), id))).into() },
        unknown(),
    )
}

#[test]
fn transactions_keep_the_order_of_their_first_shard() {
    let ended = |second_keys, on_a, on_b| {
        let transactions = [timed_out_transaction(10, [A, B], 1), timed_out_transaction(20, second_keys, 2)];
        let rows = transactions.into_iter().chain([range(40, A, on_a), range(50, B, on_b)]);
        broken(&Trial { settled_ns: Some(30), ..trial(rows) })
    };
    let both: &[_] = &[(1, 1), (2, 2)];
    let second: &[_] = &[(2, 2)];
    assert_eq!(ended([A, B], both, both), None);
    assert_eq!(ended([A, B], second, second), None, "the earlier one may reach the first shard late");
    assert_eq!(ended([B, A], both, second), None, "different first shards have no common order");
    assert_eq!(ended([A, B], both, second), Some(Invariant::TransactionOrder));
}

#[test]
fn a_transaction_is_complete_once_the_cluster_has_settled() {
    let half = trial([timed_out_transaction(10, [A, B], 1), length(40, A, 1), length(50, B, 0)]);
    assert_eq!(broken(&half), None);
    assert_eq!(broken(&Trial { settled_ns: Some(30), ..half }), Some(Invariant::WholeTransactions));
}

#[test]
fn watch_aborts_if_and_only_if_the_key_changed() {
    let read = Outcome::Reply(Value::Entries(vec![(3, 3)]));
    for (between, outcome, is_change) in [
        (add(A, 4), integer(4), true),
        (Command::Stream(A, Action::Xdel(1)), integer(1), true),
        (Command::Stream(A, Action::Xdel(9)), integer(0), false),
        (Command::Move(MoveKind::Rename, A, B), ok(), true),
        (Command::Move(MoveKind::Copy, A, B), integer(1), false),
        (Command::Stream(A, Action::Xreadgroup(1)), read, false),
        (Command::Stream(A, Action::Xack(1)), integer(1), false),
    ] {
        for (reply, is_aborted) in [(Value::Aborted, true), (Value::Replies(vec![Value::Integer(1)]), false)]
        {
            let watched = with_group([
                (10, 11, Command::Watch(0, A), ok()),
                (20, 21, between.clone(), outcome.clone()),
                (
                    30,
                    31,
                    Command::Exec { watch: Some(0), actions: vec![(C, xadd(None, 5))] },
                    Outcome::Reply(reply),
                ),
            ]);
            let expected = (is_aborted != is_change).then_some(Invariant::WatchExact);
            assert_eq!(broken(&watched), expected, "{between:?}, aborted: {is_aborted}");
        }
    }
}

fn changing(trial: Trial) -> Trial {
    Trial { layout: Layout::Changing, ..trial }
}

#[test]
fn in_a_changing_layout_a_write_may_outlive_the_one_before_it_but_not_overtake_it() {
    let seen = |outcome, later_length| {
        strict(trial([
            (10, 50, add(A, 1), outcome),
            (10, 51, add(B, 2), integer(1)),
            length(20, B, 1),
            length(30, A, 0),
            length(60, A, later_length),
        ]))
    };
    for outcome in [refused(), unknown()] {
        assert_eq!(broken(&seen(outcome.clone(), 0)), Some(Invariant::PipelineOrder));
        assert_eq!(broken(&changing(seen(outcome, 0))), None);
    }
    for outcome in [integer(1), unknown()] {
        assert_eq!(broken(&changing(seen(outcome, 1))), Some(Invariant::PipelineOrder));
    }
}

#[test]
fn in_a_changing_layout_adds_keep_their_order_within_a_hash_tag() {
    let adds = |second| {
        let pipeline = [(10, 50, add(A, 1), integer(1)), (10, 51, add(second, 2), integer(1))];
        broken(&changing(trial(pipeline.into_iter().chain([length(20, second, 1), length(30, A, 0)]))))
    };
    assert_eq!(adds(B), None);
    assert_eq!(adds(C), Some(Invariant::PipelineOrder));
}

#[test]
fn a_watched_transaction_over_two_hash_tags_is_one_step_or_is_refused() {
    let executed = |watch, second, outcome, lengths: [i64; 2]| {
        let exec = Command::Exec { watch, actions: vec![(A, xadd(None, 1)), (second, xadd(None, 2))] };
        broken(&changing(trial([
            (0, 1, Command::Watch(0, A), ok()),
            (10, 50, exec, outcome),
            length(20, A, lengths[0]),
            length(30, second, lengths[1]),
        ])))
    };
    let added = || Outcome::Reply(Value::Replies(vec![Value::Integer(1); 2]));
    assert_eq!(executed(Some(0), B, added(), [1, 1]), None);
    assert_eq!(executed(None, B, added(), [1, 0]), None);
    assert_eq!(executed(Some(0), B, added(), [1, 0]), Some(Invariant::LinearizableKeys));
    let cross_slot = || Outcome::Refused("CROSSSLOT".to_owned());
    assert_eq!(executed(Some(0), B, cross_slot(), [0, 0]), None);
    assert_eq!(executed(Some(0), B, cross_slot(), [1, 1]), Some(Invariant::RefusedHasNoEffect));
    assert_eq!(executed(Some(0), C, cross_slot(), [0, 0]), Some(Invariant::LinearizableKeys));
    assert_eq!(executed(None, B, cross_slot(), [0, 0]), Some(Invariant::LinearizableKeys));
}

#[test]
fn a_trial_with_too_many_steps_is_undecided() {
    let findings = check(&trial((0..200).map(|number| length(2 * number, A, 0))));
    assert_eq!((findings.violations.len(), findings.undecided.len()), (0, 1));
}
