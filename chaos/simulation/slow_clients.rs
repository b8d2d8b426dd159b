//! Clients that do not keep pace with their node: one reads only after its last write, one reads slowly, and one gives up and disconnects.
//! Each is alone on its keys, so it knows every reply.

mod giving_up;
mod long_pipeline;
mod slow_reader;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::time::{Instant, sleep};

use crate::cluster::ClusterSpec;
use crate::features::Feature;
use crate::final_checks::get_text;

const ROUND_PAUSE: Duration = Duration::from_millis(500);
/// How long a node may take to free the spool of a client that has finished.
const FREED_WITHIN: Duration = Duration::from_secs(2);

/// A broken promise, if the commands had no error.
type Finding = Result<Option<String>>;

/// Runs the clients in turn while faults are injected, and returns what they found.
pub async fn run(nodes: u64, is_over: impl Fn() -> bool) -> Vec<String> {
    let mut findings = Vec::new();
    for round in (1..).take_while(|_| !is_over()) {
        let node = round / 3 % nodes + 1;
        let found = match round % 3 {
            0 => giving_up::leave_during_pop(node, round).await,
            1 => long_pipeline::send_then_read(node, round).await,
            _ => slow_reader::read_long_reply(node, round).await,
        };
        findings.extend(found.ok().flatten());
        sleep(ROUND_PAUSE).await;
    }
    findings
}

/// Runs them in the repaired cluster, where each must succeed. `down` has the nodes that are to be stopped.
pub async fn check(spec: ClusterSpec, down: &RefCell<BTreeSet<u64>>) -> Vec<String> {
    let mut results = Vec::new();
    // Such a disk may have no space for spools.
    if !spec.has(Feature::TightDisk) {
        results.push(long_pipeline::send_then_read(1, 0).await.context("a long pipeline"));
        results.push(slow_reader::serve_worker_beside_readers(1).await.context("slow readers"));
        results.push(check_spools_are_freed(1).await);
    }
    results.push(giving_up::leave_during_outage(spec.nodes, down).await.context("clients that give up"));
    results
        .into_iter()
        .filter_map(|result| result.unwrap_or_else(|error| Some(format!("{error:#}"))))
        .collect()
}

async fn spooled_bytes(node: u64) -> Result<u64> {
    let metrics = get_text(node, "/metrics").await?;
    let value = metrics.lines().find_map(|line| line.strip_prefix("rivermark_client_spool_bytes "));
    Ok(value.context("the node has no metric of its spools")?.parse()?)
}

async fn check_spools_are_freed(node: u64) -> Finding {
    let deadline = Instant::now() + FREED_WITHIN;
    loop {
        match spooled_bytes(node).await? {
            0 => return Ok(None),
            bytes if Instant::now() >= deadline => {
                return Ok(Some(format!("node {node} has {bytes} bytes spooled for no client")));
            }
            _ => sleep(FREED_WITHIN / 10).await,
        }
    }
}

/// Bytes that show if a part of them is lost, repeated or out of place.
fn payload(number: u64, bytes: usize) -> Vec<u8> {
    let period = format!("{number:0>1020}|");
    let mut payload = period.as_bytes().repeat(bytes / period.len() + 1);
    payload.truncate(bytes);
    payload
}
