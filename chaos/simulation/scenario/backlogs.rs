//! Queues with dead, slow and healthy workers lose their leader. Every node must report the state of each truthfully.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rivermark_fs::Unsynced;
use rivermark_tests::Reply;
use rivermark_types::Slot;
use serde_json::Value;

use super::client::{cut_off_the_usual_clients, run_client};
use super::{ScenarioResult, expect, leader_of, wait};
use crate::calls::retry;
use crate::cluster::latest_topology;
use crate::final_checks::{get_json, get_text};
use crate::world::{Repair, World};

const ROUND: Duration = Duration::from_secs(10);
/// Enough for the minute after which a queue is stalled.
const ROUNDS: u32 = 8;

const SETUP: [&str; 9] = [
    "RPUSH {q}dead a b c d",
    "LPOP {q}dead",
    "ZADD {q}ranked 1 a 2 b 3 c 4 d",
    "ZPOPMIN {q}ranked",
    "SADD {q}_kombu.binding.typo typo\x06\x16\x06\x16typo",
    "LPUSH {q}typo a",
    "HSET bull:{q}:meta paused 1",
    "LPUSH bull:{q}:wait 1",
    "RPUSH {q}served a",
];
const EACH_ROUND: [&str; 4] =
    ["RPUSH {q}growing a b c d e f g h", "LPOP {q}growing", "LPOP {q}served 100", "RPUSH {q}served a b c"];
/// Each queue with its state at the end, and the cause of its problem. One without a cause must never have a problem.
const EXPECTED: [(&str, &str, Option<&str>); 6] = [
    ("{q}dead", "stalled", Some("workers-stopped")),
    ("{q}ranked", "stalled", Some("workers-stopped")),
    ("{q}typo", "never popped", Some("no-worker")),
    ("{q}growing", "behind", Some("slow-workers")),
    ("bull:{q}:wait", "paused", None),
    ("{q}served", "ok", None),
];

pub(super) fn report_across_a_failover(world: &mut World) -> ScenarioResult {
    cut_off_the_usual_clients(world)?;
    let shard = latest_topology(&world.machines).shard_of(Slot::of(b"{q}")).ok_or("the slot has no shard")?;
    let mut nodes: Vec<u64> = (1..=world.machines.len() as u64).collect();
    run_client(world, "producer", send_all(1, &SETUP))?;
    for round in 0..=ROUNDS {
        if round == ROUNDS - 1 {
            let (index, _) = expect(world, "the shard has a leader", |world| leader_of(world, shard))?;
            nodes.retain(|node| *node != world.machines[index].id);
            world.go_down(index, Unsynced::Kept);
            world.repair_at(Duration::MAX, Repair::Start(index));
        }
        let nodes = nodes.clone();
        let checked = run_client(world, "worker", async move {
            send_all(nodes[0], &EACH_ROUND).await;
            for node in nodes {
                check(node, round == ROUNDS).await.with_context(|| format!("node {node}, round {round}"))?;
            }
            Ok::<_, anyhow::Error>(())
        });
        checked?.map_err(|error| format!("{error:#}"))?;
        if round < ROUNDS {
            wait(world, ROUND)?;
        }
    }
    Ok(())
}

async fn send_all(node: u64, lines: &[&str]) {
    for line in lines {
        retry(node, &line.split(' ').collect::<Vec<_>>()).await;
    }
}

async fn check(node: u64, is_last: bool) -> Result<()> {
    // A scrape makes the node survey its own replicas, as a real one does every ten seconds.
    get_text(node, "/metrics").await?;
    let listing: Value = get_json(node, "/v1/queues?fold=true&match=*%7Bq%7D*").await?;
    let rows = listing["rows"].as_array().context("no rows")?;
    for (key, state, cause) in EXPECTED {
        let row = rows
            .iter()
            .find(|row| row["key"] == key)
            .with_context(|| format!("{key} is not in {listing}"))?;
        let count = if row["is_sorted_set"] == true { "ZCARD" } else { "LLEN" };
        let waiting = row["jobs"]["waiting"].as_i64().unwrap_or(-1);
        ensure!(retry(node, &[count, key]).await == Reply::Integer(waiting), "the count is wrong: {row}");
        if is_last || cause.is_none() {
            ensure!(
                row["state"] == state && row["causes"][0]["cause"].as_str() == cause,
                "it should be {state}: {row}"
            );
        }
    }
    Ok(())
}
