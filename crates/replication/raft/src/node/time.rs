//! Reads the clocks of the other replicas, and resets the time of shards on request.

use std::collections::BTreeMap;
use std::sync::Arc;

use rivermark_cluster::Topology;
use rivermark_commands::{Command, Outcome, PartBuilder, PartOutcome};
use rivermark_tasks::{Ticker, spawn};
use rivermark_types::{SessionId, ShardId};
use rivermark_wire::raft as wire;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::clocks::{CLOCK_DIFFERENCE_MAX_MS, Clocks, PROBE_INTERVAL};
use crate::node::cluster_view::ClusterView;
use crate::node::hosted::HostedReplicas;
use crate::node::version::check_upgrade_window;
use crate::replica::Replica;
use crate::replica::propose::queue::EncodedPart;

/// Keeps the clocks of all fellow voters known, so that a new leader need not wait for them. Runs until the node stops.
pub(crate) async fn probe_clocks(
    clocks: Arc<Clocks>,
    hosted: Arc<HostedReplicas>,
    view: Arc<ClusterView>,
    ticker: Ticker,
    stopping: CancellationToken,
) {
    let mut rounds = ticker.ticks(PROBE_INTERVAL);
    while stopping.run_until_cancelled(rounds.tick()).await.is_some() {
        let mut peers = BTreeMap::new();
        for replica in hosted.all() {
            for peer in replica.voters() {
                if view.peers.is_up(peer) && clocks.needs_probe(peer) {
                    peers.insert(peer, Arc::clone(&replica.network.heartbeats));
                }
            }
        }
        for (peer, heartbeats) in peers {
            spawn(heartbeats.probe_clock(peer));
        }
    }
}

/// Sets the time of a shard that is led here back to that of its replicas' clocks.
pub(crate) async fn reset_time(
    replica: &Replica,
    topology: &Topology,
) -> Result<wire::ResetTimeResponse, Status> {
    const MOVING: &str = "keys are moving between it and another shard";
    check_upgrade_window(topology).map_err(Status::failed_precondition)?;
    if replica.shard() == ShardId::METADATA {
        return Err(Status::failed_precondition("the metadata shard has no time to reset"));
    }
    replica.read_barrier().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let time = replica.stamps.read();
    let Some(reset) = time.reset() else {
        return Err(Status::failed_precondition(
            "no majority of its replicas agrees on the time: sync their clocks",
        ));
    };
    let now_ms = time.stamp.at.minus_ms(reset.back_ms).get();
    if reset.back_ms <= CLOCK_DIFFERENCE_MAX_MS {
        return Ok(wire::ResetTimeResponse { back_ms: 0, now_ms });
    }
    if topology.migration_of(replica.shard()).is_some() {
        return Err(Status::failed_precondition(MOVING));
    }
    let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
    part.push(&Command::ResetTime(reset));
    match replica.submit(EncodedPart::new(&part.finish())).await {
        Ok(Ok(PartOutcome::Applied(outcomes))) if outcomes == [Outcome::Done] => {
            tracing::warn!(shard = %replica.shard(), back_ms = reset.back_ms, "the shard's time was reset");
            Ok(wire::ResetTimeResponse { back_ms: reset.back_ms, now_ms })
        }
        Ok(Ok(_)) => Err(Status::failed_precondition(MOVING)),
        Ok(Err(_)) | Err(_) => Err(Status::unavailable("its leader has changed")),
    }
}
