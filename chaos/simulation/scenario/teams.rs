//! A team fills its database. The limit and the counts must outlast power cuts and resharding, and spare other databases.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rivermark_fs::Unsynced;
use rivermark_tests::Reply;
use serde_json::Value;
use tokio::time::sleep;

use super::client::run_client;
use super::migration::reshard;
use super::{ScenarioResult, heal};
use crate::calls::{RETRY_PAUSE, retry};
use crate::clients::connect;
use crate::final_checks::{ask, get_json};
use crate::world::World;

const TEAM: &str = "1";
const NEIGHBOUR: &str = "2";
const VALUE_BYTES: usize = 1_000;
const LIMIT_BYTES: usize = 20 * VALUE_BYTES;
/// The shards learn of each other's growth with a delay, which this pace makes up for.
const WRITE_PAUSE: Duration = Duration::from_millis(100);
const KEYS_MAX: u64 = 30;
/// Longer than the shards need to agree on what is left of a limit.
const AGREEMENT_TIME: Duration = Duration::from_secs(2);

pub(super) fn fill_a_database(world: &mut World) -> ScenarioResult {
    let nodes = world.machines.len() as u64;
    let keys = step(world, fill(nodes))?;
    let bytes = step(world, check(nodes, keys))?;
    for shards in [5, 2] {
        let index = world.random_machine();
        world.go_down(index, Unsynced::Random);
        world.start_after(index, AGREEMENT_TIME);
        reshard(world, shards)?;
        heal(world)?;
        let counted = step(world, check(nodes, keys))?;
        if counted != bytes {
            return Err(format!("with {shards} shards, the database has {counted} bytes, not {bytes}"));
        }
    }
    step(world, drain())
}

fn step<T: 'static>(world: &mut World, work: impl Future<Output = Result<T>> + 'static) -> ScenarioResult<T> {
    run_client(world, "team", work)?.map_err(|error| format!("{error:#}"))
}

/// Returns how many keys the database has taken.
async fn fill(nodes: u64) -> Result<u64> {
    retry(1, &["XLIMIT", "SET", "DB", TEAM, "MEMORY", &LIMIT_BYTES.to_string()]).await;
    let value = "v".repeat(VALUE_BYTES);
    for number in 0..KEYS_MAX {
        if send(1 + number % nodes, TEAM, &["SET", &format!("key:{number}"), &value]).await.is_error() {
            ensure!(number as usize * VALUE_BYTES > LIMIT_BYTES / 2, "it is full after {number} keys");
            return Ok(number);
        }
        sleep(WRITE_PAUSE).await;
    }
    anyhow::bail!("the database has taken {KEYS_MAX} keys, far more than its limit")
}

/// Returns the bytes that all nodes report for the full database.
async fn check(nodes: u64, keys: u64) -> Result<u64> {
    sleep(AGREEMENT_TIME).await;
    let mut reported = Vec::new();
    for node in 1..=nodes {
        let key = format!("more:{node}");
        let reply = send(node, TEAM, &["RPUSH", &key, "job"]).await;
        ensure!(is_full(&reply), "node {node} has answered a write to the full database with {reply:?}");
        let reply = send(node, NEIGHBOUR, &["SET", &key, "value"]).await;
        ensure!(!reply.is_error(), "node {node} has refused another database: {reply:?}");
        let usage = complete_usage(node).await;
        let rows = usage["databases"].as_array().context("no rows")?;
        let row = rows.iter().find(|row| row["db"].as_u64() == TEAM.parse().ok()).context("no row")?;
        ensure!(row["keys"] == keys, "the database has {keys} keys, but node {node} reports {row}");
        reported.push(row["memory_bytes"].as_u64().context("no size")?);
    }
    ensure!(reported.iter().all(|bytes| *bytes == reported[0]), "the nodes report {reported:?} bytes");
    Ok(reported[0])
}

async fn complete_usage(node: u64) -> Value {
    loop {
        match get_json::<Value>(node, "/v1/usage").await {
            Ok(usage) if usage["gaps"] == Value::Array(Vec::new()) => return usage,
            _ => sleep(RETRY_PAUSE).await,
        }
    }
}

async fn drain() -> Result<()> {
    for number in 0..KEYS_MAX / 2 {
        let reply = send(1, TEAM, &["DEL", &format!("key:{number}")]).await;
        ensure!(!reply.is_error(), "the full database has refused DEL: {reply:?}");
    }
    sleep(AGREEMENT_TIME).await;
    let reply = send(2, TEAM, &["SET", "again", "value"]).await;
    ensure!(!reply.is_error(), "the database has room, but says {reply:?}");
    retry(1, &["XLIMIT", "SET", "DB", TEAM, "MEMORY", "0"]).await;
    for database in [TEAM, NEIGHBOUR] {
        send(1, database, &["FLUSHDB"]).await;
    }
    Ok(())
}

/// Repeats a command until it succeeds or meets the limit.
async fn send(node: u64, database: &str, words: &[&str]) -> Reply {
    loop {
        if let Ok(mut connection) = connect(node).await
            && ask(&mut connection, &["SELECT", database]).await.is_ok()
            && let Ok(reply) = connection.command(words).await
            && (!reply.is_error() || is_full(&reply))
        {
            return reply;
        }
        sleep(RETRY_PAUSE).await;
    }
}

fn is_full(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(error) if error.contains("has reached its memory limit"))
}
