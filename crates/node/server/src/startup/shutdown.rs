//! Stops a node in the order that disturbs clients least: it stops accepting connections, transfers leadership,
//! completes the requests in flight, and then stops the replicas and the log.

use std::time::Duration;

use anyhow::anyhow;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

use crate::process::shutdown_request::LeadershipTransfer;
use crate::startup::running::Running;

pub enum StopReason {
    /// By the signal of this name, or by SHUTDOWN.
    Requested(&'static str, LeadershipTransfer),
    /// The node cannot continue.
    Fatal(anyhow::Error),
}

pub async fn wait(running: &Running) -> StopReason {
    let (terminate, interrupt) = (signal(SignalKind::terminate()), signal(SignalKind::interrupt()));
    let (Ok(mut terminate), Ok(mut interrupt)) = (terminate, interrupt) else {
        return StopReason::Fatal(anyhow!("cannot install signal handlers"));
    };
    tokio::select! {
        _ = terminate.recv() => StopReason::Requested("SIGTERM", LeadershipTransfer::Wait),
        _ = interrupt.recv() => StopReason::Requested("SIGINT", LeadershipTransfer::Wait),
        transfer = running.node.lifetime.shutdown.requested() => StopReason::Requested("SHUTDOWN", transfer),
        error = running.node.cluster.raft.fatal() => StopReason::Fatal(error.into()),
    }
}

/// Stops everything. Two of the waits depend on others, and each of them takes at most `shutdown-ms-max`.
pub async fn stop(running: Running, transfer: LeadershipTransfer) {
    let Running { node, connections, services, rpc_closing, data_lock } = running;
    let shutdown_timeout = Duration::from_millis(node.config.shutdown_ms_max);
    // Requests that came by signal are recorded too, because SHUTDOWN ABORT checks for them.
    node.lifetime.shutdown.request(transfer);
    node.lifetime.closing.cancel();
    if transfer == LeadershipTransfer::Wait
        && !node.cluster.raft.transfer_all_leadership(shutdown_timeout).await
    {
        tracing::warn!("shutdown timed out transferring the leadership of some shards");
    }
    node.lifetime.stopping.cancel();
    connections.close();
    if timeout(shutdown_timeout, connections.wait()).await.is_err() {
        tracing::warn!(
            left = connections.len(),
            "shutdown timed out waiting for client connections to close"
        );
    }
    node.cluster.raft.shutdown().await;
    rpc_closing.cancel();
    services.close();
    if timeout(shutdown_timeout, services.wait()).await.is_err() {
        tracing::warn!(
            left = services.len(),
            "shutdown timed out waiting for background tasks, such as open connections on the HTTP or RPC port"
        );
    }
    drop(data_lock);
    tracing::info!("stopped");
}
