//! Two invariants on what clients get. If a well-behaved client has been unserved for 15 s, the status of its node is not healthy.
//! And a connected majority serves within 10 s.
//!
//! The clients delete keys that do not exist. That goes through the log, is allowed at every limit, and disturbs no other check.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rivermark_inspect::status::ClusterStatus;
use rivermark_raft::RaftRole;
use rivermark_tests::Reply;
use rivermark_types::Slot;
use rivermark_workload::Connection;
use tokio::time::{Instant, sleep, timeout};

use crate::clients::{REPLY_TIMEOUT, is_failure, open_socket};
use crate::cluster::{Machine, latest_topology};
use crate::final_checks::get_json;
use crate::network::paths::{self, PACKET_BYTES_MAX, PathFault};
use crate::trials::hash_tags;
use crate::world::note;

const REPORTED_WITHIN: Duration = Duration::from_secs(15);
const SERVED_WITHIN: Duration = Duration::from_secs(10);
const WITNESS_PAUSE: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
const LARGE_TAG: &str = "{large}";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attempt {
    Served,
    Unserved,
    /// The node is down, so it has no status either.
    Disconnected,
}

async fn delete(node: u64, key: &str) -> Attempt {
    let Ok(socket) = open_socket(node).await else { return Attempt::Disconnected };
    match Connection::new(socket, REPLY_TIMEOUT).command(&["DEL", key]).await {
        Ok(Reply::Error(error)) if is_failure(&error) || error.contains("max number of clients") => {
            Attempt::Unserved
        }
        Ok(_) => Attempt::Served,
        Err(error) if error.kind() == std::io::ErrorKind::TimedOut => Attempt::Unserved,
        Err(_) => Attempt::Disconnected,
    }
}

/// Writes through every node to every shard, for as long as it is polled. Returns if a node calls the cluster healthy although it
/// does not serve.
pub async fn witness(machines: &[Arc<Machine>], is_paused: impl Fn() -> bool + Copy) -> String {
    let witnesses = machines.iter().map(|machine| Box::pin(witness_node(machine, is_paused)));
    futures_util::future::select_all(witnesses).await.0
}

async fn witness_node(machine: &Machine, is_paused: impl Fn() -> bool) -> String {
    let node = machine.id;
    for round in 0.. {
        sleep(WITNESS_PAUSE).await;
        let tags = hash_tags(&machine.topology());
        let Some(tag) = tags.get(round % tags.len().max(1)) else { continue };
        let key = format!("{tag}witness");
        let began = Instant::now();
        let mut was_healthy_at = None;
        while !is_paused() && delete(node, &key).await == Attempt::Unserved {
            // Only a failure after the status shows that the cause had not just ended.
            if let Some(waited) = was_healthy_at {
                return format!(
                    "node {node} called the cluster healthy after it had not served {key} for {waited:?}"
                );
            }
            let waited = began.elapsed();
            if waited >= REPORTED_WITHIN
                && let Ok(Ok(status)) =
                    timeout(REPLY_TIMEOUT, get_json::<ClusterStatus>(node, "/v1/status")).await
            {
                was_healthy_at = status.healthy.then_some(waited);
            }
            sleep(RETRY_PAUSE).await;
        }
    }
    unreachable!("a run has fewer rounds")
}

/// Repeats a write that needs a large packet until the node serves it.
pub async fn write_large(node: u64) {
    let key = format!("{LARGE_TAG}{}", "x".repeat(2 * PACKET_BYTES_MAX));
    while delete(node, &key).await != Attempt::Served {
        sleep(RETRY_PAUSE).await;
    }
}

/// The node that leads the shard of [`write_large`].
pub fn leader_of_large_writes(machines: &[Arc<Machine>]) -> Option<u64> {
    let shard = latest_topology(machines).shard_of(Slot::of(LARGE_TAG.as_bytes()))?;
    let replicas = machines.iter().flat_map(|machine| machine.replicas());
    let leaders = replicas.filter(|replica| replica.shard == shard && replica.role == RaftRole::Leader);
    leaders.max_by_key(|leader| leader.term).map(|leader| leader.id.node().get())
}

/// Breaks the paths of a leader, until the other nodes serve its shard. The cluster must have no other fault. With
/// `begins_at_leader`, the first large write comes from the leader's own client, so no other node has a reason to suspect it.
///
/// # Errors
/// They take too long.
pub async fn check_majority(
    machines: &[Arc<Machine>],
    fault: PathFault,
    begins_at_leader: bool,
) -> Result<(), String> {
    let all = || machines.iter().map(|machine| machine.id);
    timeout(SERVED_WITHIN, join_all(all().map(write_large)))
        .await
        .map_err(|_| "a repaired cluster does not serve")?;
    let leader = leader_of_large_writes(machines).ok_or("a shard that serves has no leader")?;
    note(format!("node-{leader} {fault}"));
    paths::set(leader, Some(fault));
    let serving = async {
        if begins_at_leader && fault == PathFault::LargePacketsOut {
            let is_replaced = async {
                while leader_of_large_writes(machines).is_none_or(|now| now == leader) {
                    sleep(RETRY_PAUSE).await;
                }
            };
            tokio::select! {
                biased;
                () = is_replaced => {}
                () = write_large(leader) => {}
            }
        }
        join_all(all().filter(|node| *node != leader).map(write_large)).await;
    };
    let served = timeout(SERVED_WITHIN, serving).await;
    paths::set(leader, None);
    served.map_err(|_| {
        format!("the other nodes served nothing for {SERVED_WITHIN:?} after node {leader} {fault}")
    })
}
