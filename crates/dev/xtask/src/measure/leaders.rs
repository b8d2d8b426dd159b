//! Waits until a new cluster has spread its leaders. That takes a few seconds, and a measurement in the
//! meantime would depend on which node won the first elections.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};

pub const HTTP_PORT_OFFSET: u16 = 2000;
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Enough for a hundred shards.
const CHECKS_MAX: u32 = 480;

/// `port` is that of the first node. `pass_time` lets time pass for the nodes, as [`sleep`] does.
pub fn wait_for_balance(
    binary: &Path,
    port: u16,
    nodes: u16,
    pass_time: impl Fn(Duration) -> Result<()>,
) -> Result<()> {
    for _ in 0..CHECKS_MAX {
        if leaders(binary, port).is_ok_and(|leaders| is_balanced(&leaders, nodes)) {
            return Ok(());
        }
        pass_time(CHECK_INTERVAL)?;
    }
    bail!(
        "timed out waiting for balanced leaders; the shards are led by the nodes {:?}",
        leaders(binary, port)?
    )
}

/// Waits for the leaders, and returns where clients connect: with one shard at its leader, as they do at Redis's primary, and
/// otherwise at every node.
pub fn client_ports(binary: &Path, port: u16, nodes: u16, shards: u16) -> Result<Vec<u16>> {
    if shards == 1 {
        return Ok(vec![wait_for_only_leader(binary, port)?]);
    }
    wait_for_balance(binary, port, nodes, sleep)?;
    Ok((port..port + nodes).collect())
}

/// Waits until the only shard of a new cluster has the leader that it will keep, and returns that node's port.
fn wait_for_only_leader(binary: &Path, port: u16) -> Result<u16> {
    for _ in 0..CHECKS_MAX {
        if let Ok(status) = status(binary, port)
            && let Some(leader) = status["shards"][1]["leader"].as_u64()
            && status["shards"][1]["replicas"][0]["node"] == leader
        {
            return Ok(port + u16::try_from(leader)? - 1);
        }
        std::thread::sleep(CHECK_INTERVAL);
    }
    bail!("timed out waiting for the shard's preferred leader")
}

pub fn sleep(time: Duration) -> Result<()> {
    std::thread::sleep(time);
    Ok(())
}

fn is_balanced(leaders: &[u64], nodes: u16) -> bool {
    let share = leaders.len() / usize::from(nodes)..=leaders.len().div_ceil(nodes.into());
    (1..=u64::from(nodes))
        .all(|node| share.contains(&leaders.iter().filter(|leader| **leader == node).count()))
}

/// The leader of each shard of streams.
fn leaders(binary: &Path, port: u16) -> Result<Vec<u64>> {
    let status = status(binary, port)?;
    let shards = status["shards"].as_array().context("a status has shards")?;
    let of_streams = shards.iter().filter(|shard| shard["id"] != 0);
    of_streams.map(|shard| shard["leader"].as_u64().context("a shard has no leader")).collect()
}

fn status(binary: &Path, port: u16) -> Result<serde_json::Value> {
    let address = format!("127.0.0.1:{}", port + HTTP_PORT_OFFSET);
    let status = Command::new(binary)
        .args(["cluster", "status", "--format", "json", "--address", &address])
        .output()
        .context("fetching the cluster status")?;
    serde_json::from_slice(&status.stdout).context("reading the cluster status")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn balanced_nodes_differ_by_at_most_one_shard() {
        for (leaders, expected) in [
            (&[3, 1, 2][..], true),
            (&[3, 3, 2], false),
            (&[2], true),
            (&[1, 1, 2, 3], true),
            (&[1, 1, 2, 2], false),
        ] {
            assert_eq!(is_balanced(leaders, 3), expected, "{leaders:?}");
        }
    }
}
