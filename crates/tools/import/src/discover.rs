//! Finds the selected keys, in every database and on every node of a cluster.

pub(crate) mod missing_commands;
pub(crate) mod newer_source;

use std::cell::RefCell;
use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use redis::cmd;
use rivermark_output::human;
use rivermark_types::limits::DATABASES;

use crate::fault::{Result, if_supported};
use crate::inventory::Inventory;
use crate::job::Job;
use crate::model::{Key, Name, TEMPORARY_SUFFIX, bytes, list, tuple};
use crate::read;
use crate::server::{NodeDatabase, Server};
use crate::source::{Live, Source};
use crate::values::contents::{Kind, QUEUE_KINDS};

const KEYS_PER_PAGE: usize = 1000;
const STREAMS: Option<&str> = Some("stream");

/// Lists the source's streams and its other keys.
pub(crate) async fn inventory(job: &Job<'_>) -> anyhow::Result<Inventory> {
    job.progress.status("Looking for streams");
    let mut found = match &job.source {
        Source::Live(live) => job.with_retries(async || take_inventory(job, live).await).await?,
        Source::Dump(dump) => dump.inventory.clone(),
    };
    let all_match = job.arguments.ensure_patterns_match(&[&found.streams, &found.values]);
    match job.source.live().filter(|_| job.arguments.prune && !job.arguments.patterns.is_empty()) {
        // The queue that a pattern names may be empty. If the pattern is mistyped instead, the report names the queue.
        Some(live) => {
            found.unselected_queues = job.with_retries(async || unselected_queues(job, live).await).await?;
            found.has_idle_pattern = all_match.is_err();
        }
        None => all_match?,
    }
    Ok(found)
}

/// The source's lists and sorted sets that no --match selects and no --exclude names; none where SCAN cannot filter by type.
async fn unselected_queues(job: &Job<'_>, live: &Live) -> Result<BTreeSet<Key>> {
    let mut found = BTreeSet::new();
    for node_db in live.node_dbs().await?.iter().filter(|node_db| job.databases.selects(node_db.1)) {
        for kind in QUEUE_KINDS {
            let collect = async |keys: Vec<Key>| {
                found.extend(keys.into_iter().filter(|key| !job.arguments.mentions(&key.name.0)));
                Ok(())
            };
            if_supported(scan_matching(&live.server, node_db, Some(kind.name()), None, collect).await)?;
        }
    }
    Ok(found)
}

/// How many pushes to any list the source has served, also in scripts, as far as INFO tells. Zero unless values are followed.
pub(crate) async fn pushes(job: &Job<'_>) -> Result<u64> {
    let Some(live) = job.source.live().filter(|_| job.arguments.follow && job.copies_values()) else {
        return Ok(0);
    };
    let nodes: BTreeSet<_> =
        live.node_dbs().await?.into_iter().map(|(node, _)| node).chain([live.server.seed()]).collect();
    let mut pushes = 0;
    for node in nodes {
        let info = if_supported(live.server.info(&(node, 0), &["commandstats"]).await)?.unwrap_or_default();
        let statistics = ["cmdstat_lpush", "cmdstat_rpush"].into_iter().filter_map(|field| info.get(field));
        pushes += statistics.filter_map(|statistics| missing_commands::calls(statistics)).sum::<u64>();
    }
    Ok(pushes)
}

/// # Errors
/// The time of a shard of the target is ahead, so keys would expire on arrival.
pub(crate) async fn check_target_time(job: &Job<'_>) -> anyhow::Result<()> {
    if !job.target.is_rivermark() {
        return Ok(());
    }
    let ask = async || if_supported(job.target.info(&(job.target.seed(), 0), &["time"]).await);
    let fields = job.with_retries(ask).await?.unwrap_or_default();
    let ahead_ms = fields.get("time_ahead_ms").and_then(|ms| ms.parse().ok());
    if let (Some(shard), Some(ahead_ms)) = (fields.get("time_ahead_shard"), ahead_ms) {
        anyhow::bail!(
            "the time of the target's shard {shard} is {} ahead, so imported keys could expire at once: run `rivermark cluster \
             reset-time` first",
            human::duration(ahead_ms)
        );
    }
    Ok(())
}

async fn take_inventory(job: &Job<'_>, live: &Live) -> Result<Inventory> {
    let mut found = Inventory::default();
    let mut node_dbs = live.node_dbs().await?;
    found.other_databases = node_dbs
        .extract_if(.., |node_db| !job.databases.selects(node_db.1))
        .map(|node_db| node_db.1)
        .collect();
    found.streams = if_supported(scan_keys(job, &live.server, &node_dbs, STREAMS).await)?.unwrap_or_default();
    let found = RefCell::new(found);
    let take = async |keys| classify(job, live, keys, &found).await;
    try_join_all(node_dbs.iter().map(|node_db| scan(job, &live.server, node_db, None, &take))).await?;
    Ok(found.into_inner())
}

/// Asks for the types of some keys, and adds them to an inventory.
async fn classify(job: &Job<'_>, live: &Live, mut keys: Vec<Key>, found: &RefCell<Inventory>) -> Result<()> {
    keys.retain(|key| !found.borrow().streams.contains(key));
    let kinds = try_join_all(keys.iter().map(|key| read::kind(&live.server, key))).await?;
    for (key, kind) in keys.into_iter().zip(kinds) {
        match kind.as_str() {
            "stream" => drop(found.borrow_mut().streams.insert(key)),
            "none" => {}
            other if job.copies_values() && Kind::from_name(other.as_bytes()).is_some() => {
                found.borrow_mut().values.insert(key);
            }
            other => found.borrow_mut().add_other(key, other),
        }
    }
    Ok(())
}

/// Lists again the keys that are not copied, because clients may have added some during the import. If values are copied, `skipped`
/// has the keys in which the import has found none.
pub(crate) async fn retake_inventory(
    job: &Job<'_>,
    live: &Live,
    skipped: &BTreeSet<Key>,
) -> Result<Inventory> {
    if !job.copies_values() {
        return take_inventory(job, live).await;
    }
    let found = RefCell::default();
    for page in Vec::from_iter(skipped.iter().cloned()).chunks(KEYS_PER_PAGE) {
        classify(job, live, page.to_vec(), &found).await?;
    }
    Ok(found.into_inner())
}

/// Lists only the source's streams, which is faster where SCAN can filter by type (Redis 6 and later).
pub(crate) async fn streams(job: &Job<'_>) -> Result<BTreeSet<Key>> {
    let live = match &job.source {
        Source::Live(live) => live,
        Source::Dump(dump) => {
            return Ok(dump.inventory.streams.iter().filter(|key| dump.has(key)).cloned().collect());
        }
    };
    let mut node_dbs = live.node_dbs().await?;
    node_dbs.retain(|node_db| job.databases.selects(node_db.1));
    match if_supported(scan_keys(job, &live.server, &node_dbs, STREAMS).await)? {
        Some(found) => Ok(found),
        None => Ok(take_inventory(job, live).await?.streams),
    }
}

/// The source's selected keys that are not streams; none unless values are copied. That takes two scans, where one for each
/// type of value would take five, and reading a key shows its type anyway.
pub(crate) async fn values(job: &Job<'_>) -> Result<BTreeSet<Key>> {
    let live = match &job.source {
        _ if !job.copies_values() => return Ok(BTreeSet::new()),
        Source::Live(live) => live,
        Source::Dump(dump) => {
            return Ok(dump
                .inventory
                .values
                .iter()
                .filter(|key| dump.value(key).is_some())
                .cloned()
                .collect());
        }
    };
    let mut keys = keys(job, live).await?;
    for stream in &streams(job).await? {
        keys.remove(stream);
    }
    Ok(keys)
}

pub(crate) async fn queues_of_target(job: &Job<'_>) -> Result<BTreeSet<Key>> {
    let scans = QUEUE_KINDS.map(|kind| keys_of_target(job, Some(kind.name())));
    Ok(try_join_all(scans).await?.into_iter().flatten().collect())
}

/// The source's selected keys of all types.
pub(crate) async fn keys(job: &Job<'_>, live: &Live) -> Result<BTreeSet<Key>> {
    let mut node_dbs = live.node_dbs().await?;
    node_dbs.retain(|node_db| job.databases.selects(node_db.1));
    scan_keys(job, &live.server, &node_dbs, None).await
}

/// The source's streams that a promotion has left with temporary names, whether or not those are selected.
pub(crate) async fn temporary_names(job: &Job<'_>, live: &Live) -> Result<Vec<Key>> {
    let pattern = format!("*{TEMPORARY_SUFFIX}");
    let mut found = Vec::new();
    for node_db in live.node_dbs().await?.iter().filter(|node_db| job.databases.selects(node_db.1)) {
        let collect = async |keys: Vec<Key>| {
            found.extend(keys);
            Ok(())
        };
        scan_matching(&live.server, node_db, STREAMS, Some(&pattern), collect).await?;
    }
    Ok(found)
}

pub(crate) async fn values_of_target(job: &Job<'_>) -> Result<BTreeSet<Key>> {
    let mut keys = keys_of_target(job, None).await?;
    for stream in &streams_of_target(job).await? {
        keys.remove(stream);
    }
    Ok(keys)
}

pub(crate) async fn streams_of_target(job: &Job<'_>) -> Result<BTreeSet<Key>> {
    keys_of_target(job, STREAMS).await
}

/// The selected keys at the target. Any Rivermark node lists them all.
pub(crate) async fn keys_of_target(job: &Job<'_>, kind: Option<&str>) -> Result<BTreeSet<Key>> {
    let scan_database = async |database| {
        let found = scan_keys(job, &job.target, &[(job.target.seed(), database)], kind).await;
        // A standby would keep deleted keys, and a resync would not save them.
        if job.arguments.standby { found } else { if_supported(found).map(Option::unwrap_or_default) }
    };
    // A user who may not run SELECT would be refused for each database.
    let databases =
        job.databases.chosen().or_else(|| job.source.live().map(|live| live.known_databases.clone()));
    let databases = databases.unwrap_or_else(|| (0..DATABASES.into()).collect()).into_iter();
    let found =
        try_join_all(databases.filter(|database| job.databases.fits_target(*database)).map(scan_database));
    Ok(found.await?.into_iter().flatten().collect())
}

/// The keys of a standby that its follower does not copy.
pub(crate) async fn unselected_keys_of_standby(job: &Job<'_>) -> Result<BTreeSet<Key>> {
    let mut found = BTreeSet::new();
    let keyspace = job.target.info(&(job.target.seed(), 0), &["keyspace"]).await?;
    for database in keyspace.keys().filter_map(|name| name.strip_prefix("db")?.parse().ok()) {
        let is_selected = |key: &Key| job.databases.selects(database) && job.arguments.selects(&key.name.0);
        let collect = async |keys: Vec<Key>| {
            found.extend(keys.into_iter().filter(|key| !is_selected(key)));
            Ok(())
        };
        scan_matching(&job.target, &(job.target.seed(), database), None, None, collect).await?;
    }
    Ok(found)
}

async fn scan_keys(
    job: &Job<'_>,
    server: &Server,
    node_dbs: &[NodeDatabase],
    kind: Option<&str>,
) -> Result<BTreeSet<Key>> {
    let scan_one = async |node_db| {
        let mut found = Vec::new();
        let collect = async |keys: Vec<Key>| {
            found.extend(keys);
            Ok(())
        };
        scan(job, server, node_db, kind, collect).await.map(|()| found)
    };
    Ok(try_join_all(node_dbs.iter().map(scan_one)).await?.into_iter().flatten().collect())
}

/// Passes the selected keys to `take`, page by page.
async fn scan(
    job: &Job<'_>,
    server: &Server,
    node_db: &NodeDatabase,
    kind: Option<&str>,
    mut take: impl AsyncFnMut(Vec<Key>) -> Result<()>,
) -> Result<()> {
    // The temporary names that an interrupted follower has left may match no pattern.
    let is_standby = job.arguments.standby && server.address() == job.target.address();
    let pattern = match &job.arguments.patterns[..] {
        [pattern] if !is_standby => Some(pattern.as_str()),
        _ => None,
    };
    let take_selected = async |mut keys: Vec<Key>| {
        keys.retain(|key| job.arguments.selects(&key.name.0) || (is_standby && key.is_temporary()));
        take(keys).await
    };
    scan_matching(server, node_db, kind, pattern, take_selected).await
}

async fn scan_matching(
    server: &Server,
    node_db: &NodeDatabase,
    kind: Option<&str>,
    pattern: Option<&str>,
    mut take: impl AsyncFnMut(Vec<Key>) -> Result<()>,
) -> Result<()> {
    let mut cursor = b"0".to_vec();
    loop {
        let mut command = cmd("SCAN");
        command.arg(&cursor).arg("COUNT").arg(KEYS_PER_PAGE).arg(kind.map(|kind| ("TYPE", kind)));
        command.arg(pattern.map(|pattern| ("MATCH", pattern)));
        let [next, names] = tuple(server.send_to(node_db, &command).await?)?;
        let key = |name| Ok(Key { database: node_db.1, name: Name(bytes(name)?) });
        take(list(names)?.into_iter().map(key).collect::<Result<_>>()?).await?;
        cursor = bytes(next)?;
        if cursor == b"0" {
            return Ok(());
        }
    }
}
