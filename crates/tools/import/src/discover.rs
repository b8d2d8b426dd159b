//! Finds the selected keys, in every database and on every node of a cluster.

use std::cell::RefCell;
use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use redis::cmd;
use rivermark_types::limits::DATABASES;

use crate::fault::{Result, if_offered};
use crate::inventory::Inventory;
use crate::job::Job;
use crate::model::{Key, Name, bytes, list, tuple};
use crate::read;
use crate::server::{Place, Server};
use crate::source::{Live, Source};

const KEYS_PER_PAGE: usize = 1000;

/// The streams of the source, and what else it holds.
pub(crate) async fn inventory(job: &Job<'_>) -> anyhow::Result<Inventory> {
    job.progress.status("Looking for streams");
    let found = match &job.source {
        Source::Live(live) => job.patiently(async || take_inventory(job, live).await).await?,
        Source::Dump(dump) => dump.inventory.clone(),
    };
    job.arguments.ensure_patterns_match(&found.streams)?;
    Ok(found)
}

async fn take_inventory(job: &Job<'_>, live: &Live) -> Result<Inventory> {
    let (mut found, mut places) = (Inventory::default(), live.places().await?);
    found.other_databases =
        places.extract_if(.., |place| !job.databases.selects(place.1)).map(|place| place.1).collect();
    found.streams = if_offered(scan_streams(job, &live.server, &places).await)?.unwrap_or_default();
    let found = RefCell::new(found);
    let classify = async |mut keys: Vec<Key>| {
        keys.retain(|key| !found.borrow().streams.contains(key));
        let kinds = try_join_all(keys.iter().map(|key| read::kind(&live.server, key))).await?;
        for (key, kind) in keys.into_iter().zip(kinds) {
            match kind.as_str() {
                "stream" => drop(found.borrow_mut().streams.insert(key)),
                "none" => {}
                other => found.borrow_mut().add_other(key, other),
            }
        }
        Ok(())
    };
    try_join_all(places.iter().map(|place| scan(job, &live.server, place, None, &classify))).await?;
    Ok(found.into_inner())
}

/// Only the streams of the source, which is quicker where SCAN can filter by type: from Redis 6 on.
pub(crate) async fn streams(job: &Job<'_>) -> Result<BTreeSet<Key>> {
    let live = match &job.source {
        Source::Live(live) => live,
        Source::Dump(dump) => {
            return Ok(dump.inventory.streams.iter().filter(|key| dump.has(key)).cloned().collect());
        }
    };
    let mut places = live.places().await?;
    places.retain(|place| job.databases.selects(place.1));
    match if_offered(scan_streams(job, &live.server, &places).await)? {
        Some(found) => Ok(found),
        None => Ok(take_inventory(job, live).await?.streams),
    }
}

/// The selected streams of the target. Any node of Rivermark lists them all.
pub(crate) async fn streams_of_target(job: &Job<'_>) -> Result<BTreeSet<Key>> {
    let of_database = async |database| {
        let found = scan_streams(job, &job.target, &[(job.target.seed(), database)]).await;
        if_offered(found).map(Option::unwrap_or_default)
    };
    // A user who may not run SELECT would be refused for each database.
    let databases = job.databases.chosen().or_else(|| job.source.live().map(|live| live.offered.clone()));
    let databases = databases.unwrap_or_else(|| (0..DATABASES.into()).collect()).into_iter();
    let found =
        try_join_all(databases.filter(|database| job.databases.fits_target(*database)).map(of_database));
    Ok(found.await?.into_iter().flatten().collect())
}

async fn scan_streams(job: &Job<'_>, server: &Server, places: &[Place]) -> Result<BTreeSet<Key>> {
    let of_place = async |place| {
        let mut found = Vec::new();
        let collect = async |keys: Vec<Key>| {
            found.extend(keys);
            Ok(())
        };
        scan(job, server, place, Some("stream"), collect).await.map(|()| found)
    };
    Ok(try_join_all(places.iter().map(of_place)).await?.into_iter().flatten().collect())
}

/// Passes the selected keys to `take`, page by page.
async fn scan(
    job: &Job<'_>,
    server: &Server,
    place: &Place,
    kind: Option<&str>,
    mut take: impl AsyncFnMut(Vec<Key>) -> Result<()>,
) -> Result<()> {
    let mut cursor = b"0".to_vec();
    loop {
        let mut command = cmd("SCAN");
        command.arg(&cursor).arg("COUNT").arg(KEYS_PER_PAGE).arg(kind.map(|kind| ("TYPE", kind)));
        if let [pattern] = &job.arguments.patterns[..] {
            command.arg("MATCH").arg(pattern);
        }
        let [next, names] = tuple(server.ask_node(place, &command).await?)?;
        let key = |name| Ok(Key { database: place.1, name: Name(bytes(name)?) });
        let mut keys: Vec<Key> = list(names)?.into_iter().map(key).collect::<Result<_>>()?;
        keys.retain(|key| job.arguments.selects(&key.name.0));
        take(keys).await?;
        cursor = bytes(next)?;
        if cursor == b"0" {
            return Ok(());
        }
    }
}
