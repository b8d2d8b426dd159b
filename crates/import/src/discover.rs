//! Finds the selected keys, in every database and on every node of a cluster.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use redis::cmd;
use rivermark_types::limits::DATABASES;

use crate::endpoint::Address;
use crate::fault::{Result, if_offered};
use crate::job::Job;
use crate::model::{Key, Name, bytes, list, tuple};
use crate::progress::counted;
use crate::read;
use crate::server::Server;

const KEYS_PER_PAGE: usize = 1000;

#[derive(Default)]
pub(crate) struct Inventory {
    pub streams: BTreeSet<Key>,
    /// For each other type, how many keys have it, and one of them.
    other_types: BTreeMap<String, (u64, Key)>,
    /// Databases with keys that are not read.
    other_databases: Vec<u32>,
}

impl Inventory {
    pub fn left_behind(&self) -> Vec<String> {
        let types = self.other_types.iter().map(|(kind, (count, example))| {
            format!("{} of type {}, such as {example}", counted(*count, "key"), kind.escape_debug())
        });
        let databases = self.other_databases.iter().map(|database| {
            let reason =
                if *database < DATABASES.into() { "was not selected" } else { "Rivermark does not have" };
            format!("database {database}, which {reason}")
        });
        types.chain(databases).collect()
    }
}

/// The streams of the source, and what else it holds.
pub(crate) async fn inventory(job: &Job<'_>) -> anyhow::Result<Inventory> {
    job.progress.status("Looking for streams");
    job.patiently(async || {
        let mut found = scan(job, &job.source, source_nodes(job).await?, false).await?;
        let in_use = job.source.info("keyspace").await?.into_keys();
        found.other_databases = in_use.filter_map(|name| name.strip_prefix("db")?.parse().ok()).collect();
        found.other_databases.retain(|used| job.databases.iter().all(|read| u32::from(*read) != *used));
        Ok(found)
    })
    .await
}

/// Only the streams of the source, which is quicker where SCAN can filter by type: from Redis 6 on.
pub(crate) async fn streams(job: &Job<'_>) -> Result<BTreeSet<Key>> {
    let nodes = source_nodes(job).await?;
    match if_offered(scan(job, &job.source, nodes.clone(), true).await)? {
        Some(found) => Ok(found.streams),
        None => Ok(scan(job, &job.source, nodes, false).await?.streams),
    }
}

/// The selected streams of the target. Any node of Rivermark lists them all.
pub(crate) async fn streams_of_target(job: &Job<'_>) -> Result<BTreeSet<Key>> {
    let found = scan(job, &job.target, vec![job.target.address().clone()], true).await;
    Ok(if_offered(found)?.unwrap_or_default().streams)
}

async fn source_nodes(job: &Job<'_>) -> Result<Vec<Address>> {
    let leaders = job.source.leaders().await?;
    if leaders.is_empty() {
        job.source.ensure_current().await?;
        return Ok(vec![job.source.address().clone()]);
    }
    Ok(leaders.into_keys().collect())
}

async fn scan(job: &Job<'_>, server: &Server, nodes: Vec<Address>, only_streams: bool) -> Result<Inventory> {
    let places = nodes.iter().flat_map(|node| job.databases.iter().map(move |database| (node, *database)));
    let mut all = Inventory::default();
    for found in try_join_all(places.map(|place| scan_database(job, server, place, only_streams))).await? {
        all.streams.extend(found.streams);
        for (kind, (count, example)) in found.other_types {
            all.other_types.entry(kind).or_insert((0, example)).0 += count;
        }
    }
    Ok(all)
}

async fn scan_database(
    job: &Job<'_>,
    server: &Server,
    (node, database): (&Address, u8),
    only_streams: bool,
) -> Result<Inventory> {
    let (mut found, mut cursor) = (Inventory::default(), b"0".to_vec());
    loop {
        let mut command = cmd("SCAN");
        command.arg(&cursor).arg("COUNT").arg(KEYS_PER_PAGE).arg(only_streams.then_some(("TYPE", "stream")));
        if let [pattern] = &job.arguments.patterns[..] {
            command.arg("MATCH").arg(pattern);
        }
        let [next, names] = tuple(server.ask_node(node, database, &command).await?)?;
        let key = |name| Ok(Key { database, name: Name(bytes(name)?) });
        let mut keys: Vec<Key> = list(names)?.into_iter().map(key).collect::<Result<_>>()?;
        keys.retain(|key| job.arguments.selects(&key.name.0));
        if only_streams {
            found.streams.extend(keys);
        } else {
            let kinds = try_join_all(keys.iter().map(|key| read::kind(server, key))).await?;
            for (key, kind) in keys.into_iter().zip(kinds) {
                if kind == "stream" {
                    found.streams.insert(key);
                } else if kind != "none" {
                    found.other_types.entry(kind).or_insert((0, key)).0 += 1;
                }
            }
        }
        cursor = bytes(next)?;
        if cursor == b"0" {
            return Ok(found);
        }
    }
}
