//! `rivermark cluster reset-time`: returns shards to real time.
//!
//! The cluster does not do that by itself, because it cannot tell whether its clocks were wrong before or are wrong now. In the second
//! case, their correction would expire every key that has a deadline.

use std::time::Duration;

use anyhow::{bail, ensure};
use futures_util::future::join_all;
use rivermark_cluster::{Command, Topology};
use rivermark_output::{human, say};
use rivermark_types::{ShardId, UnixMillis, versions};
use tokio::time::{Instant, sleep};

use super::Operation;
use super::rpc::POLL_INTERVAL;

/// Long enough for an election, or for most moves between shards.
const RETRY_FOR: Duration = Duration::from_secs(15);

impl Operation {
    pub(super) async fn reset_time(&self) -> anyhow::Result<()> {
        let topology = self.operator.current_topology().await?;
        ensure!(
            topology.version() >= versions::TIME_RESET,
            "this needs cluster version {}: upgrade all nodes, and run `rivermark cluster finish-upgrade`",
            versions::TIME_RESET
        );
        // All at once, because a key that is renamed to a shard which is still ahead would expire there.
        let shards: Vec<ShardId> = topology.slot_owners().map(|shard| shard.id).collect();
        let results = join_all(shards.iter().map(|shard| self.reset_shard(&topology, *shard))).await;
        let mut failures = Vec::new();
        for (shard, result) in shards.iter().zip(&results) {
            match result {
                Ok((0, _)) => say!("the time of shard {shard} is not ahead"),
                Ok((back_ms, now)) => say!(
                    "the time of shard {shard} went back by {}, to {} UTC",
                    human::duration(*back_ms),
                    human::utc(now.get())
                ),
                Err(reason) => failures.push(format!("shard {shard} was not reset, because {reason}")),
            }
        }
        if let Some(now) = results.iter().flatten().map(|(_, now)| *now).max() {
            self.operator.change(&Command::ResetTime(now)).await?;
        }
        if !failures.is_empty() {
            bail!("{}. Run the command again", failures.join("; "));
        }
        Ok(())
    }

    async fn reset_shard(&self, topology: &Topology, shard: ShardId) -> Result<(u64, UnixMillis), String> {
        let deadline = Instant::now() + RETRY_FOR.min(self.wait_max);
        loop {
            match self.operator.reset_time(topology, shard).await {
                Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                result => return result,
            }
        }
    }
}
