//! XINFO POLICY.

use rivermark_commands::command::GroupRef;
use rivermark_commands::outcome::{
    AccountInfo, GroupPolicyInfo, Outcome, PassedEntries, Rejection, StreamPolicyInfo,
};
use rivermark_types::{GroupName, StreamKey};

use crate::stream::Stream;
use crate::stream::group::Group;
use crate::stream::progress::Progress;
use crate::view::View;

pub(super) fn answer(view: &View<'_>, key: &StreamKey, name: Option<&GroupName>) -> Outcome {
    let Some(stream) = view.get(key) else { return Outcome::Rejected(Rejection::NoSuchKey) };
    let Some(name) = name else { return Outcome::StreamPolicy(Box::new(of_stream(view, stream))) };
    let Some(group) = stream.group(name) else {
        return Outcome::Rejected(Rejection::NoGroup(key.clone(), name.clone()));
    };
    let in_transit = view.cross_shard.in_transit_from(&GroupRef { key: key.clone(), group: name.clone() });
    Outcome::GroupPolicy(Box::new(GroupPolicyInfo { in_transit, ..of_group(view, stream, group) }))
}

pub(super) fn account(view: &View<'_>, key: &StreamKey, name: &GroupName) -> Outcome {
    let Some(stream) = view.get(key) else { return Outcome::Rejected(Rejection::NoSuchKey) };
    let Some(group) = stream.group(name) else {
        return Outcome::Rejected(Rejection::NoGroup(key.clone(), name.clone()));
    };
    Outcome::Account(Box::new(AccountInfo {
        account: stream.account_of(group),
        origins: group.origins().to_vec(),
        redriven_bytes: group.jobs.redriven_bytes() as u64,
        is_suspended: stream.is_suspended() || (view.queues.holds_point && stream.has_policies()),
    }))
}

fn of_stream(view: &View<'_>, stream: &Stream) -> StreamPolicyInfo {
    let state = stream.policy.as_deref();
    let idempotence = stream.head(view.now, view.settings).idempotence;
    StreamPolicyInfo {
        policy: state.map(|state| state.head.options.clone()).unwrap_or_default(),
        idempotent_s: idempotence.duration_s,
        idempotent_pairs_max: idempotence.pairs_max,
        delayed: state.map_or(0, |state| state.delayed().len() as u64),
        next_due: state.and_then(|state| state.next_due()),
        lost: state.map_or(0, |state| state.head.lost),
        is_suspended: stream.is_suspended() || (view.queues.holds_point && stream.has_policies()),
    }
}

fn of_group(view: &View<'_>, stream: &Stream, group: &Group) -> GroupPolicyInfo {
    let counted = GroupPolicyInfo {
        leased: group.pending.owned(),
        ready: group.pending.waiting() + group.pending.ready(),
        lost: group.counts.map_or(0, |counts| counts.lost),
        missed: group.counts.map(|counts| counts.missed(&Progress::of(stream))),
        passed: PassedEntries { queued: group.pending.queued(), filtered: group.filtered() },
        ..GroupPolicyInfo::default()
    };
    let Some(policy) = group.configured_policy() else { return counted };
    let lease_end = group.next_lease_end().map(|end| end.max(view.queues.leases_held_until));
    GroupPolicyInfo {
        policy: policy.options.clone(),
        pause_ms: policy.paused_until.map_or(0, |until| until.since_ms(view.now)),
        waiting: group.pending.waiting(),
        ready: group.pending.ready(),
        next_due: lease_end.into_iter().chain(group.next_wait_end()).min(),
        redelivered: policy.redelivered,
        dead_lettered: policy.dead_lettered,
        fields: policy.fields,
        ..counted
    }
}
