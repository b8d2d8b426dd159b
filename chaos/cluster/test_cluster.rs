//! A cluster into which faults can be injected. It consists of local processes or of containers.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rivermark_tests::corruption::all_vote;
use serde::Serialize;

use crate::leaders::status;

/// How long rebuilding damaged replicas may take.
const REBUILD_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The age of a directory copy when it is restored. By then, the other nodes have newer ack watermarks for the node.
pub const COPY_AGE: Duration = Duration::from_secs(4);

/// A fault that affects one node or all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultKind {
    /// `kill -9`; the node is started again later.
    Kill,
    /// `kill -9` of every node; all are started again.
    KillAll,
    /// The node is paused, and resumed later.
    Pause,
    /// SIGTERM; the node is started again once it has exited.
    Terminate,
    /// One node after another is terminated and started again.
    RollingRestart,
    /// The node loses its network, including clients' access to it.
    Disconnect,
    /// A one-way partition: the node receives nothing from one peer, which still receives from it.
    OneWay,
    /// One packet in five between the node and its peers is dropped, in either direction, which also delays the rest.
    Lossy,
    /// The node's outgoing packets are delayed.
    Slow,
    /// The node is terminated. Before it is started again, one of its files is truncated or has a bit flipped.
    #[serde(rename = "decay")]
    Corruption,
    /// The node is killed, and starts again with an empty directory.
    DiskLost,
    /// Like `DiskLost`, but another node is killed while the replicas are being rebuilt.
    #[serde(rename = "filling_interrupted")]
    RebuildInterrupted,
    /// The node is killed, and starts again with an earlier copy of its directory.
    #[serde(rename = "folder_put_back")]
    DirectoryRestored,
    /// The node's disk is full, while the cluster keeps writing.
    DiskFull,
    /// The node's clock is wrong by half a minute.
    ClockSkew,
    /// A new node joins, takes its share of replicas, and is removed again.
    #[serde(rename = "newcomer")]
    AddNode,
}

impl FaultKind {
    /// Whether it affects the cluster rather than one node.
    pub fn is_cluster_wide(self) -> bool {
        matches!(self, Self::KillAll | Self::RollingRestart | Self::AddNode)
    }
}

/// A cluster under test. Nodes are counted from 0.
pub trait TestCluster {
    /// The ports on which clients reach the nodes.
    fn ports(&self) -> Vec<u16>;

    /// The ports on which the nodes serve their state over HTTP.
    fn http_ports(&self) -> Vec<u16>;

    /// The possible faults, with their relative frequencies.
    fn kinds(&self) -> &'static [(FaultKind, u32)];

    /// Injects a fault.
    ///
    /// # Errors
    /// If the injection fails, which is a problem of the test setup.
    fn inject(&mut self, kind: FaultKind, node: u16) -> Result<()>;

    /// Repairs a fault. All nodes serve when it returns.
    ///
    /// # Errors
    /// If a node does not recover.
    fn heal(&mut self, kind: FaultKind, node: u16) -> Result<()>;

    /// Runs `rivermark doctor`, which compares the replicas. Returns `None` if no node responds.
    fn doctor(&self) -> Option<serde_json::Value>;

    /// Copies the nodes' logs to a directory.
    fn save_logs(&self, directory: &Path) -> Result<()>;
}

/// Waits until all replicas vote again. Before that, a fault of another node would leave a shard without its
/// quorum.
///
/// # Errors
/// If that takes too long.
pub fn wait_until_rebuilt(http_port: u16) -> Result<()> {
    let deadline = Instant::now() + REBUILD_TIMEOUT;
    while !status(http_port).is_ok_and(|status| all_vote(&status)) {
        ensure!(Instant::now() < deadline, "timed out waiting for damaged replicas to be rebuilt");
        sleep(POLL_INTERVAL);
    }
    Ok(())
}
