//! Who uses what: the reports of a node about its databases and users, and their sum over the cluster.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use rivermark_cluster::Topology;
use rivermark_commands::limit::{DatabaseUsage, Limit, Owner};
use rivermark_inspect::Text;
use rivermark_inspect::status::{Message, Name};
use rivermark_inspect::usage::{DatabaseRow, PrefixRow, Usage, UserUsageRow};
use rivermark_output::human;
use rivermark_server::clients::Clients;
use rivermark_server::clients::access::{Principals, Reading};
use rivermark_server::cluster::health::ShardUsage;
use rivermark_server::telemetry::refusals::Refusals;
use rivermark_stream::Machine;
use rivermark_types::DatabaseIndex;
use rivermark_wire::peer as wire;

use super::workload::workloads;

/// By each of the two sizes. A shard reports more, because the sums may have another order.
const PREFIXES_SHOWN: usize = 5;
const PREFIXES_REPORTED: usize = 4 * PREFIXES_SHOWN;
/// Release 0.7.0 has the same words.
const BEFORE_PREFIX: &str = "keys that begin with ";

type ByPrefix = BTreeMap<Bytes, DatabaseUsage>;

pub(super) fn of_replica(machine: &Machine, with_prefixes: bool) -> wire::ReplicaUsage {
    let databases =
        machine.usage_by_database().map(|(database, usage)| to_wire(database, Bytes::new(), usage));
    let mut by_database = BTreeMap::<_, ByPrefix>::new();
    for found in if with_prefixes { machine.usage_by_prefix() } else { Vec::new() } {
        by_database.entry(found.database).or_default().insert(found.prefix, found.usage);
    }
    let prefixes = by_database.into_iter().flat_map(|(database, all)| {
        largest(all, PREFIXES_REPORTED)
            .into_iter()
            .map(move |(prefix, usage)| to_wire(database, prefix, usage))
    });
    wire::ReplicaUsage { databases: databases.collect(), prefixes: prefixes.collect() }
}

pub(super) fn of_shard(reported: &wire::ReplicaUsage) -> ShardUsage {
    reported.databases.iter().filter_map(from_wire).collect()
}

/// The users that have had connections to this node.
pub(crate) fn of_users(
    accounts: &Principals,
    clients: &Clients,
    refusals: &Refusals,
) -> Vec<wire::UserUsage> {
    // The meter does not have the connections that have sent nothing.
    let mut connections = BTreeMap::<Bytes, u64>::new();
    for client in clients.all() {
        *connections.entry(client.account().name().clone()).or_default() += 1;
    }
    let refused = refusals.totals();
    let all = accounts.all().map(|account| {
        let name = account.name();
        let Reading { subscriptions, commands, written_bytes, script_micros, .. } = account.meter().read();
        wire::UserUsage {
            name: name.clone(),
            connections: connections.get(name).copied().unwrap_or(0),
            subscriptions,
            commands,
            written_bytes,
            script_micros,
            refusals: refused.values().filter_map(|by_user| by_user.get(name)).sum(),
        }
    });
    all.filter(|user| user.connections + user.commands + user.refusals > 0).collect()
}

/// Names the database that holds the most of a resource in these replicas, and the prefix that holds much of that.
pub(super) fn largest_data(replicas: &[wire::ReplicaUsage], limit: Limit) -> Option<String> {
    let (databases, mut prefixes) = sum(replicas.iter());
    let (database, usage) = databases.into_iter().max_by_key(|(_, usage)| usage.of(limit))?;
    let mut text = format!("database {} holds the most ({})", database.get(), human::bytes(usage.of(limit)));
    let largest =
        prefixes.remove(&database).unwrap_or_default().into_iter().max_by_key(|(_, part)| part.of(limit));
    // Otherwise the sample has missed a large key, or no prefix stands out.
    if let Some((prefix, part)) = largest.filter(|(_, part)| part.of(limit) >= usage.of(limit) / 4) {
        text +=
            &format!(", about {} of it in {BEFORE_PREFIX}\"{}\"", human::bytes(part.of(limit)), Text(prefix));
    }
    Some(text)
}

/// Finds the prefix in a text of [`largest_data`], which comes from another node.
pub(super) fn mark_prefix(largest_data: &str) -> Message {
    match largest_data.split_once(BEFORE_PREFIX) {
        Some((sizes, prefix)) => {
            Message::from(sizes).and(BEFORE_PREFIX).and(Message::naming(Name::AnyKey, prefix))
        }
        None => largest_data.into(),
    }
}

/// `responses` must have the workloads.
pub(crate) fn of_cluster(topology: &Topology, responses: &[wire::NodeStatus]) -> Usage {
    let mut gaps = Vec::new();
    let mut replicas = Vec::new();
    for shard in topology.slot_owners() {
        let all = responses.iter().flat_map(|node| &node.replicas).filter(|it| it.shard == shard.id.get());
        match all.filter(|it| it.usage.is_some()).max_by_key(|it| it.applied) {
            Some(latest) => replicas.extend(&latest.usage),
            None => gaps.push(format!("no replica of shard {} has reported its keys", shard.id)),
        }
    }
    for node in topology.nodes().keys() {
        // Only nodes of this release report the usage of their replicas.
        let is_earlier =
            |it: &wire::NodeStatus| it.replicas.iter().any(|it| it.size.is_some() && it.usage.is_none());
        if responses.iter().find(|it| it.id == node.get()).is_none_or(is_earlier) {
            gaps.push(format!("node {node} has not reported its clients"));
        }
    }
    if !topology.migrations().is_empty() {
        gaps.push("slots are migrating, so their keys may be missing or counted twice".to_owned());
    }
    Usage { databases: database_rows(topology, replicas), users: user_rows(topology, responses), gaps }
}

fn database_rows(topology: &Topology, replicas: Vec<&wire::ReplicaUsage>) -> Vec<DatabaseRow> {
    let (mut databases, mut prefixes) = sum(replicas.into_iter());
    for limits in topology.limits() {
        if let Owner::Database(database) = limits.owner {
            databases.entry(database).or_default();
        }
    }
    let prefix_row = |(prefix, DatabaseUsage { keys, memory_bytes, disk_bytes })| PrefixRow {
        prefix: Text(prefix),
        keys,
        memory_bytes,
        disk_bytes,
    };
    let row = |(database, DatabaseUsage { keys, memory_bytes, disk_bytes }): (DatabaseIndex, _)| {
        let limit = |limit| topology.limits_of(&Owner::Database(database))?.get(limit);
        let own = prefixes.remove(&database).unwrap_or_default();
        DatabaseRow {
            db: database.get(),
            keys,
            memory_bytes,
            disk_bytes,
            memory_limit: limit(Limit::Memory),
            disk_limit: limit(Limit::Disk),
            prefixes: largest(own, PREFIXES_SHOWN).into_iter().map(prefix_row).collect(),
        }
    };
    databases.into_iter().map(row).collect()
}

fn user_rows(topology: &Topology, responses: &[wire::NodeStatus]) -> Vec<UserUsageRow> {
    let mut rows = BTreeMap::<Bytes, UserUsageRow>::new();
    for reported in workloads(responses.iter()).into_iter().flat_map(|workload| &workload.users) {
        let row = rows.entry(reported.name.clone()).or_default();
        row.connections += reported.connections;
        row.subscriptions += reported.subscriptions;
        row.commands += reported.commands;
        row.written_bytes += reported.written_bytes;
        row.script_micros += reported.script_micros;
        row.refusals += reported.refusals;
    }
    for limits in topology.limits() {
        let Owner::User(name) = &limits.owner else { continue };
        let row = rows.entry(name.clone()).or_default();
        row.connections_limit = limits.get(Limit::Connections);
        row.subscriptions_limit = limits.get(Limit::Subscriptions);
        row.write_rate_limit = limits.get(Limit::WriteRate);
        row.script_share_limit = limits.get(Limit::ScriptShare);
    }
    rows.into_iter().map(|(name, row)| UserUsageRow { user: Text(name), ..row }).collect()
}

fn sum<'a>(
    replicas: impl Iterator<Item = &'a wire::ReplicaUsage>,
) -> (ShardUsage, BTreeMap<DatabaseIndex, ByPrefix>) {
    let mut databases = ShardUsage::new();
    let mut prefixes = BTreeMap::<_, ByPrefix>::new();
    for replica in replicas {
        for (database, usage) in of_shard(replica) {
            *databases.entry(database).or_default() += usage;
        }
        for reported in &replica.prefixes {
            let Some((database, usage)) = from_wire(reported) else { continue };
            *prefixes.entry(database).or_default().entry(reported.prefix.clone()).or_default() += usage;
        }
    }
    (databases, prefixes)
}

/// So many by memory, and so many by disk space. The result is in the order of the latter.
fn largest(all: ByPrefix, count: usize) -> Vec<(Bytes, DatabaseUsage)> {
    let mut rest = Vec::from_iter(all);
    let mut chosen = Vec::new();
    for limit in Limit::OF_DATABASE {
        rest.sort_by_key(|(_, usage)| Reverse(usage.of(limit)));
        chosen.extend(rest.drain(..count.min(rest.len())));
    }
    chosen.sort_by_key(|(_, usage)| Reverse(usage.disk_bytes));
    chosen
}

fn to_wire(database: DatabaseIndex, prefix: Bytes, usage: DatabaseUsage) -> wire::DatabaseUsage {
    let DatabaseUsage { keys, memory_bytes, disk_bytes } = usage;
    wire::DatabaseUsage { database: database.get().into(), prefix, keys, memory_bytes, disk_bytes }
}

fn from_wire(reported: &wire::DatabaseUsage) -> Option<(DatabaseIndex, DatabaseUsage)> {
    let wire::DatabaseUsage { database, keys, memory_bytes, disk_bytes, .. } = *reported;
    Some((DatabaseIndex::new(database.try_into().ok()?)?, DatabaseUsage { keys, memory_bytes, disk_bytes }))
}
