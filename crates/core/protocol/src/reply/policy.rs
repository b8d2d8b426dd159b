//! Replies to XINFO POLICY, XDEFAULT LIST and XDELDAMAGED. Options have the names under which they are set.

use bytes::Bytes;
use rivermark_commands::outcome::{Account, GroupPolicyInfo, Loss, PassedEntries, StreamPolicyInfo};
use rivermark_commands::policy::{DefaultPolicy, GroupPolicy, Notation, Selection, StreamPolicy};
use rivermark_types::{EntryId, GroupName, UnixMillis};

use crate::resp::Frame;

type Field = (&'static str, Frame);

pub(super) fn group(info: &GroupPolicyInfo) -> Frame {
    let PassedEntries { queued, filtered } = info.passed;
    let passed = [("queued", number(queued)), ("filtered", number(filtered))];
    let without_field = [
        ("without-order-field", info.fields.order.missing),
        ("without-filter-field", info.fields.filter.missing),
    ];
    let without_field =
        without_field.into_iter().filter(|(_, count)| *count > 0).map(|(name, count)| (name, number(count)));
    let selects = info.policy.selection != Selection::default() || info.passed.total() > 0;
    Frame::fields(
        group_options(&info.policy)
            .into_iter()
            .chain([
                ("pause", number(info.pause_ms)),
                ("leased", number(info.leased)),
                ("waiting", number(info.waiting)),
                ("ready", number(info.ready)),
                ("next-due", time(info.next_due)),
                ("redelivered", number(info.redelivered)),
                ("dead-lettered", number(info.dead_lettered)),
                ("owed", number(info.in_transit)),
                ("lost", number(info.lost)),
                ("missed", info.missed.map_or(Frame::Null, number)),
            ])
            .chain(selection(&info.policy.selection).into_iter().chain(passed).filter(|_| selects))
            .chain(paths(&info.policy.selection))
            .chain(without_field),
    )
}

pub(super) fn account(account: &Account) -> Frame {
    Frame::fields([
        ("offered", number(account.offered)),
        ("acknowledged", number(account.acknowledged)),
        ("open", number(account.open)),
        ("dead-lettered", number(account.dead_lettered)),
        ("discarded", number(account.discarded)),
        ("lost", number(account.lost)),
        ("filtered", number(account.filtered)),
    ])
}

pub(super) fn loss(loss: &Loss) -> Frame {
    let range = |(first, last): &(EntryId, EntryId)| {
        Frame::Array([first, last].map(|id| Frame::Bulk(id.to_string().into())).into())
    };
    let group = |(name, lost): &(GroupName, u64)| {
        Frame::fields([
            ("name", Frame::Bulk(Bytes::copy_from_slice(name.as_bytes()))),
            ("lost", number(*lost)),
        ])
    };
    Frame::fields([
        ("entries", number(loss.entries)),
        ("ranges", Frame::Array(loss.ranges.iter().map(range).collect())),
        ("groups", Frame::Array(loss.groups.iter().map(group).collect())),
    ])
}

pub(super) fn stream(info: &StreamPolicyInfo) -> Frame {
    Frame::fields(
        stream_options(&info.policy)
            .into_iter()
            .chain([
                ("idmp-duration", number(info.idempotent_s)),
                ("idmp-maxsize", number(info.idempotent_pairs_max)),
                ("delayed", number(info.delayed)),
                ("next-due", time(info.next_due)),
                ("lost", number(info.lost)),
                ("suspended", number(info.is_suspended.into())),
            ])
            .chain(full_error(&info.policy)),
    )
}

pub fn defaults(all: &[DefaultPolicy]) -> Frame {
    let describe = |default: &DefaultPolicy| {
        let group = default.group.clone().unwrap_or_default();
        let pattern = [("pattern", Frame::Bulk(default.pattern.clone()))];
        let selects = group.selection != Selection::default();
        Frame::fields(
            pattern
                .into_iter()
                .chain(group_options(&group))
                .chain(stream_options(&default.stream))
                .chain(selection(&group.selection).into_iter().filter(|_| selects))
                .chain(full_error(&default.stream))
                .chain(paths(&group.selection)),
        )
    };
    Frame::Array(all.iter().map(describe).collect())
}

fn group_options(policy: &GroupPolicy) -> [Field; 7] {
    [
        ("ackwait", number(policy.ack_wait_ms)),
        ("backoff", Frame::Array(policy.backoff_ms.iter().copied().map(number).collect())),
        ("maxdeliver", number(policy.max_deliver)),
        ("deadletter", name(policy.dead_letter.as_ref())),
        ("maxpending", number(policy.max_pending)),
        ("prefetch", number(policy.prefetch)),
        ("closewait", number(policy.close_wait_ms)),
    ]
}

/// Only replies about groups that use these options have them, so that the others stay as they were released.
fn selection(selection: &Selection) -> [Field; 3] {
    [
        ("orderfield", name(selection.order_in(Notation::Field))),
        ("maxqueued", number(selection.max_queued)),
        ("filter", name(selection.filter_in(Notation::Field))),
    ]
}

fn paths(selection: &Selection) -> impl Iterator<Item = Field> {
    let paths = [
        ("orderpath", selection.order_in(Notation::Path)),
        ("filterpath", selection.filter_in(Notation::Path)),
    ];
    paths.into_iter().filter_map(|(option, path)| Some((option, Frame::Bulk(path?.clone()))))
}

fn stream_options(policy: &StreamPolicy) -> [Field; 5] {
    [
        ("retain-age", number(policy.retain_age_s)),
        ("retain-bytes", number(policy.retain_bytes)),
        ("retain-acked", number((!policy.removes_acked).into())),
        ("delay-field", name(policy.delay_field.as_ref())),
        ("gap-error", number(policy.gap_error.into())),
    ]
}

/// Last, and only if it is set, so that other replies stay as they were released.
fn full_error(policy: &StreamPolicy) -> Option<Field> {
    policy.full_error.then(|| ("full-error", number(1)))
}

fn number(value: u64) -> Frame {
    Frame::Integer(i64::try_from(value).unwrap_or(i64::MAX))
}

fn time(at: Option<UnixMillis>) -> Frame {
    at.map_or(Frame::Null, |at| number(at.get()))
}

fn name(name: Option<&Bytes>) -> Frame {
    name.cloned().map_or(Frame::Null, Frame::Bulk)
}
