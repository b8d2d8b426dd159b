//! Reads the state of an audited stream.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use rivermark_checkers::accounts::{DeadLetter, GroupView, Ownership, View};
use rivermark_resp::Reply as Wire;
use rivermark_types::EntryId;
use rivermark_workload::commands::FIELD;
use rivermark_workload::replies::{account, field, id};
use rivermark_workload::{Words, words};

/// In the order of XINFO GROUPS. The first may have any policy or none, the second always has a DEADLETTER, and the third
/// never has a policy.
pub const AUDITED_GROUPS: [&str; 3] = ["changing", "owning", "plain"];

/// The name of a field with a key is this, and its modulus.
pub const KEY_FIELD: &str = "mod";

pub fn commands(key: &str) -> Vec<Words> {
    let mut all = vec![
        words(&["XRANGE", key, "-", "+"]),
        words(&["XRANGE", key, "-", "+", "DELAYED"]),
        words(&["XINFO", "POLICY", key]),
        words(&["XINFO", "GROUPS", key]),
    ];
    for group in AUDITED_GROUPS {
        all.push(words(&["XPENDING", key, group, "-", "+", "1000"]));
        all.push(words(&["XINFO", "POLICY", key, group]));
        all.push(words(&["XINFO", "POLICY", key, group, "ACCOUNT"]));
    }
    all
}

/// Takes the replies to [`commands`].
pub fn parse(replies: &[Wire]) -> Result<View> {
    view(replies).with_context(|| format!("unexpected state of an audited stream: {replies:?}"))
}

fn view(replies: &[Wire]) -> Option<View> {
    let [entries, delayed, policy, groups, rest @ ..] = replies else { return None };
    let groups = rest.chunks(3).enumerate().map(|(index, own)| group(groups.items().get(index)?, own));
    Some(View {
        entries: payloads(entries)?,
        delayed: payloads(delayed)?,
        has_retain_age: is_set(policy, "retain-age"),
        has_retain_bytes: is_set(policy, "retain-bytes"),
        has_full_error: is_set(policy, "full-error"),
        groups: groups.collect::<Option<_>>()?,
    })
}

fn group(info: &Wire, replies: &[Wire]) -> Option<GroupView> {
    let [Wire::Array(pending), policy, numbers] = replies else { return None };
    let row = |row: &Wire| Some((id(row.items().first()?)?, row.items().get(1)?.text().unwrap_or_default()));
    let is_unstarted = |row: &&Wire| {
        row.items()[1].text().is_none_or(|consumer| consumer.is_empty())
            && row.items().get(3) == Some(&Wire::Integer(0))
    };
    let modulus =
        |option| field(policy, option)?.text()?.split_once(KEY_FIELD)?.1.split('=').next()?.parse().ok();
    let count =
        |name| if let Some(&Wire::Integer(count)) = field(policy, name) { count.unsigned_abs() } else { 0 };
    Some(GroupView {
        ownership: match (is_set(policy, "ackwait"), is_set(policy, "deadletter")) {
            (false, _) => Ownership::NoPolicy,
            (true, false) => Ownership::Policy,
            (true, true) => Ownership::DeadLetter,
        },
        cursor: id(field(info, "last-delivered-id")?)?,
        pending: pending.iter().map(row).collect::<Option<_>>()?,
        unstarted: pending.iter().filter(is_unstarted).filter_map(|row| id(&row.items()[0])).collect(),
        account: account(numbers)?,
        order_modulus: modulus("orderfield").or(modulus("orderpath")),
        filter_modulus: modulus("filter").or(modulus("filterpath")),
        max_queued: count("maxqueued"),
        queued: count("queued"),
        waiting: count("waiting"),
    })
}

fn is_set(policy: &Wire, option: &str) -> bool {
    field(policy, option).is_some_and(|value| !value.is_null() && *value != Wire::Integer(0))
}

fn payloads(range: &Wire) -> Option<BTreeMap<EntryId, u64>> {
    let Wire::Array(entries) = range else { return None };
    entries.iter().map(|entry| Some((id(entry.items().first()?)?, payload(entry.items().get(1)?)?))).collect()
}

fn payload(fields: &Wire) -> Option<u64> {
    field(fields, FIELD)?.text()?.parse().ok()
}

/// With their ids in the dead-letter stream.
pub fn dead_letters(range: &Wire) -> Result<Vec<(EntryId, DeadLetter)>> {
    let parse = |item: &Wire| {
        let [own_id, fields] = item.items() else { return None };
        let name = field(fields, "dead-letter-group")?.text()?;
        let letter = DeadLetter {
            group: AUDITED_GROUPS.iter().position(|group| *group == name)?,
            job: id(field(fields, "dead-letter-id")?)?,
            payload: payload(fields)?,
        };
        Some((id(own_id)?, letter))
    };
    range
        .items()
        .iter()
        .map(|item| parse(item).with_context(|| format!("unexpected dead letter {item:?}")))
        .collect()
}
