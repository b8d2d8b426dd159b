//! Queries about a stream, used for both sides. None of them blocks a server for long.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use futures_util::future::try_join_all;
use redis::Value;
use rivermark_types::{EntryId, StreamIdentity};

use crate::fault::{Fault, Result, if_supported};
use crate::model::{
    ApproxTime, Content, DefaultPolicy, Entry, Group, GroupDetails, Info, Key, Name, Pending, Policies,
    Stream, Summary, bytes, count, group, integer, list, text,
};
use crate::server::Server;

const PENDING_PER_PAGE: usize = 1000;
/// A TTL whose round trip took longer is read again, together with the server's clock.
pub(crate) const DEADLINE_UNCERTAINTY_MS_MAX: u64 = 200;
const LOOKUPS_AT_ONCE: usize = 100;

pub(crate) async fn kind(server: &Server, key: &Key) -> Result<String> {
    text(server.query(key, key.command("TYPE")).await?)
}

/// Reads what a key holds. Only for a server that [knows standbys](Server::knows_standbys).
pub(crate) async fn content(server: &Server, key: &Key) -> Result<Content> {
    match server.query(key, key.command("XINFO IDENTITY")).await? {
        Value::Nil => Ok(Content::Nothing),
        Value::SimpleString(_) => Ok(Content::Value),
        reply => {
            StreamIdentity::parse(&bytes(reply)?).map(Content::Stream).ok_or(Fault::Malformed("an identity"))
        }
    }
}

/// Reads the length of a stream. It is 0 if the key is missing or holds another type.
pub(crate) async fn length(server: &Server, key: &Key) -> Result<u64> {
    match server.query(key, key.command("XLEN")).await {
        Err(Fault::ConcurrentChange(_)) => Ok(0),
        other => count(other?),
    }
}

/// Reads the groups of a stream. Empty if the key is missing or holds another type. Leaves out how many entries each group has read.
pub(crate) async fn groups(server: &Server, key: &Key) -> Result<BTreeMap<Name, Group>> {
    match server.query(key, key.command("XINFO GROUPS")).await {
        Err(Fault::ConcurrentChange(_)) => Ok(BTreeMap::new()),
        other => list(other?)?.into_iter().map(|reply| group(reply, None)).collect(),
    }
}

/// Reads the size of a key. `None` if the server does not allow MEMORY USAGE, or the key is missing. The command can visit every node of
/// the stream.
pub(crate) async fn memory_usage(server: &Server, key: &Key) -> Result<Option<u64>> {
    let usage = server.query(key, key.command("MEMORY USAGE").arg("SAMPLES").arg(0).take()).await;
    Ok(if_supported(usage)?.and_then(|usage| count(usage).ok()))
}

/// Reads the state of a stream. `None` if the key is missing or holds another type.
pub(crate) async fn stream(server: &Server, key: &Key) -> Result<Option<Stream>> {
    // The groups come first, so that they have read nothing beyond the stream's last id.
    let commands = ["XINFO GROUPS", "XINFO STREAM", "PTTL"].map(|words| key.command(words));
    let (now, [groups, stream, time_to_live]) = match server.query_all(key, commands).await {
        Err(Fault::ConcurrentChange(_)) => return Ok(None),
        other => other?,
    };
    Stream::parse(stream, groups, deadline(server, key, now, integer(time_to_live)?).await?).map(Some)
}

/// Computes a deadline from the reply to a PTTL that was answered at `now`.
pub(crate) async fn deadline(
    server: &Server,
    key: &Key,
    now: ApproxTime,
    time_to_live: i64,
) -> Result<Option<ApproxTime>> {
    let (now, time_to_live) = match time_to_live {
        0.. if now.uncertainty_ms > DEADLINE_UNCERTAINTY_MS_MAX => {
            let (now, time_to_live) = server.query_timed(key, key.command("PTTL")).await?;
            // -2 means that the key has expired meanwhile.
            (now, integer(time_to_live).map(|ms| if ms == -2 { 0 } else { ms })?)
        }
        time_to_live => (now, time_to_live),
    };
    Ok((time_to_live >= 0).then(|| now.plus(time_to_live)))
}

pub(crate) async fn policies(server: &Server, key: &Key, summary: &Summary) -> Result<Policies> {
    if !server.may_be_rivermark() || server.policy_refusal.get().is_some() {
        return Ok(Policies::default());
    }
    let mut policies = match server.query(key, key.command("XINFO POLICY")).await {
        Err(fault) if fault.is_about_command() => {
            let _ = server.policy_refusal.set(fault);
            return Ok(Policies::default());
        }
        reply => Policies::parse(reply?)?,
    };
    for names in Vec::from_iter(summary.groups.keys()).chunks(LOOKUPS_AT_ONCE) {
        let queries =
            names.iter().map(|name| server.query_all(key, [key.command("XINFO POLICY").arg(&name.0).take()]));
        for (name, (now, [reply])) in names.iter().zip(try_join_all(queries).await?) {
            policies.add_group(name, reply, now)?;
        }
    }
    Ok(policies)
}

/// Reads the default policies. `None` if the user may not list them.
pub(crate) async fn default_policies(server: &Server) -> Result<Option<Vec<DefaultPolicy>>> {
    if !server.may_be_rivermark() {
        return Ok(Some(Vec::new()));
    }
    match server.send(redis::cmd("XDEFAULT").arg("LIST")).await {
        Err(Fault::Forbidden(_)) => Ok(None),
        reply => if_supported(reply)?
            .map_or(Ok(Vec::new()), list)?
            .into_iter()
            .map(DefaultPolicy::parse)
            .collect::<Result<_>>()
            .map(Some),
    }
}

pub(crate) async fn entry(server: &Server, key: &Key, id: EntryId) -> Result<Option<Entry>> {
    let id = id.to_string();
    list(server.query(key, key.command("XRANGE").arg(&id).arg(&id).take()).await?)?
        .pop()
        .map(Entry::parse)
        .transpose()
}

/// Filters the ids to those that have an entry, in a stream whose oldest entry is `oldest`.
pub(crate) async fn existing(
    server: &Server,
    key: &Key,
    oldest: Option<EntryId>,
    mut ids: Vec<EntryId>,
) -> Result<Vec<EntryId>> {
    ids.retain(|id| oldest.is_some_and(|oldest| *id >= oldest));
    let mut found = Vec::new();
    for ids in ids.chunks(LOOKUPS_AT_ONCE) {
        let look_up = async |id: &EntryId| entry(server, key, *id).await.map(|entry| entry.map(|_| *id));
        found.extend(try_join_all(ids.iter().map(look_up)).await?.into_iter().flatten());
    }
    Ok(found)
}

/// Reads a group's pending entries and consumers. Skips either query if `group` counts none.
pub(crate) async fn group_details(
    server: &Server,
    key: &Key,
    name: &Name,
    group: &Group,
) -> Result<GroupDetails> {
    group_details_in(server, key, name, group, EntryId::MIN..=EntryId::MAX).await
}

/// Leaves out the pending entries outside the span.
pub(crate) async fn group_details_in(
    server: &Server,
    key: &Key,
    name: &Name,
    group: &Group,
    span: RangeInclusive<EntryId>,
) -> Result<GroupDetails> {
    let mut group_details = GroupDetails::default();
    if group.pending > 0 {
        group_details.pending = pending_in(server, key, name, span).await?;
    }
    if group.consumers > 0 {
        let mut command = key.command("XINFO CONSUMERS");
        command.arg(&name.0);
        for consumer in list(server.query(key, command).await?)? {
            group_details.consumers.insert(Name(Info::parse(consumer)?.required("name", bytes)?));
        }
    }
    // Under a policy, an entry that is ready has an idle time although nobody has it.
    if !group_details.consumers.contains(&Name(Vec::new())) {
        let unowned = group_details.pending.values_mut().filter(|pending| pending.owner.0.is_empty());
        for pending in unowned {
            pending.delivered = None;
        }
    }
    Ok(group_details)
}

pub(crate) async fn pending_in(
    server: &Server,
    key: &Key,
    name: &Name,
    span: RangeInclusive<EntryId>,
) -> Result<BTreeMap<EntryId, Pending>> {
    let mut pending = BTreeMap::new();
    let mut next = Some(*span.start());
    while let Some(from) = next {
        let mut command = key.command("XPENDING");
        command.arg(&name.0).arg(from.to_string()).arg(span.end().to_string()).arg(PENDING_PER_PAGE);
        let (now, rows) = server.query_timed(key, command).await?;
        let rows: Vec<_> =
            list(rows)?.into_iter().map(|row| Pending::parse(row, now)).collect::<Result<_>>()?;
        next = rows.get(PENDING_PER_PAGE - 1).and_then(|(id, _)| id.successor());
        pending.extend(rows);
    }
    Ok(pending)
}
