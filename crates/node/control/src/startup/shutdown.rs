//! Stops a node in the order that disturbs clients least: it stops accepting connections, ends blocking pops while it
//! transfers leadership, completes the requests in flight, and then stops the replicas and the log.

use std::time::Duration;

use anyhow::{Context, anyhow};
use futures_util::future::join;
use rivermark_server::process::pop_drain::PopDrain;
use rivermark_server::process::shutdown_request::LeadershipTransfer;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::startup::running::Running;

const LOG_TARGET: &str = "rivermark_server::startup::shutdown";

pub enum StopReason {
    /// By the signal of this name, or by SHUTDOWN.
    Requested(&'static str, LeadershipTransfer),
    /// The node cannot continue.
    Fatal(anyhow::Error),
}

async fn signalled() -> StopReason {
    let terminate = signal(SignalKind::terminate());
    let interrupt = signal(SignalKind::interrupt());
    let (Ok(mut terminate), Ok(mut interrupt)) = (terminate, interrupt) else {
        return StopReason::Fatal(anyhow!("cannot install signal handlers"));
    };
    tokio::select! {
        _ = terminate.recv() => StopReason::Requested("SIGTERM", LeadershipTransfer::Wait),
        _ = interrupt.recv() => StopReason::Requested("SIGINT", LeadershipTransfer::Wait),
    }
}

/// Returns once the node must stop. From then on, the process has `shutdown-ms-max` left.
///
/// A thread of its own takes the signals and keeps that deadline, because a disk that hangs can block any other. Whatever was
/// acknowledged is durable, so the next start recovers as after a crash.
pub async fn wait(running: &Running) -> StopReason {
    let (reasons, reason) = oneshot::channel();
    let node = running.node.clone();
    let limit = Duration::from_millis(running.node.config.shutdown_ms_max);
    let watch = move |runtime: tokio::runtime::Runtime| {
        let reason = runtime.block_on(async move {
            tokio::select! {
                reason = signalled() => reason,
                transfer = node.lifetime.shutdown.requested() => StopReason::Requested("SHUTDOWN", transfer),
                error = node.cluster.raft.fatal() => StopReason::Fatal(error.into()),
            }
        });
        let code = i32::from(matches!(reason, StopReason::Fatal(_)));
        let _ = reasons.send(reason);
        // The log may be on the same disk.
        let log = move || tracing::warn!(target: LOG_TARGET, "the node has not stopped within shutdown-ms-max; exiting anyway");
        std::thread::sleep(limit - limit / 20);
        let _ = std::thread::Builder::new().spawn(log);
        std::thread::sleep(limit / 20);
        std::process::exit(code);
    };
    let started = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()
        .and_then(|runtime| std::thread::Builder::new().name("shutdown".to_owned()).spawn(|| watch(runtime)));
    match started.context("cannot start the thread that waits for signals") {
        Ok(_) => reason.await.unwrap_or_else(|_| StopReason::Fatal(anyhow!("cannot wait for signals"))),
        Err(error) => StopReason::Fatal(error),
    }
}

/// Stops everything. The waits that depend on others end early enough to leave time for the rest.
pub async fn stop(running: Running, transfer: LeadershipTransfer) {
    let Running { node, connections, services, rpc_closing, data_lock } = running;
    let began = Instant::now();
    let tenth = Duration::from_millis(node.config.shutdown_ms_max) / 10;
    // Requests that came by signal are recorded too, because SHUTDOWN ABORT checks for them.
    node.lifetime.shutdown.request(transfer);
    node.lifetime.closing.cancel();
    if transfer == LeadershipTransfer::Wait {
        let drain = drain_pops(&node.lifetime.pops, began, 5 * tenth);
        let ((), is_transferred) = join(drain, node.cluster.raft.transfer_all_leadership(5 * tenth)).await;
        if !is_transferred {
            tracing::warn!(target: LOG_TARGET, "shutdown timed out transferring the leadership of some shards");
        }
    }
    node.lifetime.stopping.cancel();
    connections.close();
    if timeout_at(began + 7 * tenth, connections.wait()).await.is_err() {
        tracing::warn!(target: LOG_TARGET,
            left = connections.len(),
            "shutdown timed out waiting for client connections to close"
        );
    }
    node.cluster.raft.shutdown().await;
    rpc_closing.cancel();
    services.close();
    if timeout_at(began + 9 * tenth, services.wait()).await.is_err() {
        tracing::warn!(target: LOG_TARGET,
            left = services.len(),
            "shutdown timed out waiting for background tasks, such as open connections on the HTTP or RPC port"
        );
    }
    drop(data_lock);
    tracing::info!(target: LOG_TARGET, "stopped");
}

async fn drain_pops(pops: &PopDrain, began: Instant, limit: Duration) {
    // A pop that takes longer is still delivered before its connection closes.
    if timeout_at(began + limit, pops.end_pops()).await.is_err() {
        tracing::warn!(target: LOG_TARGET, "shutdown timed out waiting for blocking pops to end");
        return;
    }
    // A worker that stays silent is usually just running its job.
    let _ = timeout_at(began + limit, pops.wait_for_workers(limit)).await;
}
