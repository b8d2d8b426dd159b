//! Stops a node in the order that disturbs clients least: it accepts no more connections, hands over
//! leadership, answers the requests under way, and then stops the replicas and the log.

use std::time::Duration;

use anyhow::anyhow;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

use crate::process::shutdown_request::HandOver;
use crate::startup::running::Running;

pub enum Ended {
    /// By the signal of this name, or by SHUTDOWN.
    Asked(&'static str, HandOver),
    /// The node cannot go on.
    Fatal(anyhow::Error),
}

pub async fn wait(running: &Running) -> Ended {
    let (terminate, interrupt) = (signal(SignalKind::terminate()), signal(SignalKind::interrupt()));
    let (Ok(mut terminate), Ok(mut interrupt)) = (terminate, interrupt) else {
        return Ended::Fatal(anyhow!("signals cannot be received"));
    };
    tokio::select! {
        _ = terminate.recv() => Ended::Asked("SIGTERM", HandOver::Waited),
        _ = interrupt.recv() => Ended::Asked("SIGINT", HandOver::Waited),
        hand_over = running.node.lifetime.shutdown.given() => Ended::Asked("SHUTDOWN", hand_over),
        error = running.node.cluster.raft.fatal() => Ended::Fatal(error.into()),
    }
}

/// Stops everything. Two of the waits depend on others, and each of them takes at most `shutdown-ms-max`.
pub async fn stop(running: Running, hand_over: HandOver) {
    let Running { node, connections, services, rpc_closing, data_lock } = running;
    let patience = Duration::from_millis(node.config.shutdown_ms_max);
    // Orders that came by signal are noted too, because SHUTDOWN ABORT asks for them.
    node.lifetime.shutdown.give(hand_over);
    node.lifetime.closing.cancel();
    if hand_over == HandOver::Waited && !node.cluster.raft.hand_over_leadership(patience).await {
        tracing::warn!("some shards could not be handed over in time");
    }
    node.lifetime.stopping.cancel();
    connections.close();
    if timeout(patience, connections.wait()).await.is_err() {
        tracing::warn!(left = connections.len(), "connections were cut off");
    }
    node.cluster.raft.shutdown().await;
    rpc_closing.cancel();
    services.close();
    if timeout(patience, services.wait()).await.is_err() {
        tracing::warn!(left = services.len(), "listeners were cut off");
    }
    drop(data_lock);
    tracing::info!("stopped");
}
