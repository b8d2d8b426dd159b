//! A cluster into which faults can be injected. It consists of local processes or of containers.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rivermark_tests::corruption::all_vote;
use serde::Serialize;

use crate::leaders::status;

/// How long damaged replicas may take to be rebuilt.
const WHOLE_WITHIN: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(250);
/// The age of a folder that is put back. By then, other nodes know how far the node had got since.
pub const COPY_AGE: Duration = Duration::from_secs(4);

/// A fault of one node, or of all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// `kill -9`; the node is started again later.
    Kill,
    /// `kill -9` of every node; all are started again.
    KillAll,
    /// The node is paused, and resumed later.
    Pause,
    /// SIGTERM; the node is started again once it has ended.
    Terminate,
    /// One node after another is terminated and started again.
    RollingRestart,
    /// The node loses its network, including clients' access to it.
    Disconnect,
    /// The node no longer receives anything from one of the others, which still receives from it.
    OneWay,
    /// One packet in five between the node and the others is lost, in either direction, so what arrives
    /// arrives late.
    Lossy,
    /// What the node sends arrives late.
    Slow,
    /// The node is terminated. Before it is started again, a bit flips in one of its files, or a file loses
    /// its end.
    Decay,
    /// The node is killed, and starts again with an empty folder.
    DiskLost,
    /// As `DiskLost`, but another node is killed while the replicas are being refilled.
    FillingInterrupted,
    /// The node is killed, and starts again with an earlier copy of its folder.
    FolderPutBack,
    /// The node's disk is full, while the cluster goes on writing.
    DiskFull,
    /// The node's clock is wrong by half a minute.
    ClockSkew,
    /// A new node joins, takes its share of replicas, and is removed again.
    Newcomer,
}

impl Kind {
    /// Whether it affects the cluster rather than one node.
    pub fn is_of_all(self) -> bool {
        matches!(self, Self::KillAll | Self::RollingRestart | Self::Newcomer)
    }
}

/// A cluster under test. Nodes are counted from 0.
pub trait Rig {
    /// The ports on which clients reach the nodes.
    fn ports(&self) -> Vec<u16>;

    /// The ports on which the nodes serve their state over HTTP.
    fn http_ports(&self) -> Vec<u16>;

    /// The possible faults, with their relative frequencies.
    fn kinds(&self) -> &'static [(Kind, u32)];

    /// Injects a fault.
    ///
    /// # Errors
    /// If that was not possible, which is a fault of the rig.
    fn inject(&mut self, kind: Kind, node: u16) -> Result<()>;

    /// Repairs a fault. All nodes serve when it returns.
    ///
    /// # Errors
    /// If a node did not come back.
    fn heal(&mut self, kind: Kind, node: u16) -> Result<()>;

    /// Lets the cluster compare its replicas; none if it cannot be asked.
    fn doctor(&self) -> Option<serde_json::Value>;

    /// Copies the nodes' logs to a folder.
    fn keep_logs(&self, folder: &Path) -> Result<()>;
}

/// Waits until all replicas vote again. Before that, a fault of another node would leave a shard without its
/// quorum.
///
/// # Errors
/// If that takes too long.
pub fn wait_until_whole(http_port: u16) -> Result<()> {
    let deadline = Instant::now() + WHOLE_WITHIN;
    while !status(http_port).is_ok_and(|status| all_vote(&status)) {
        ensure!(Instant::now() < deadline, "damaged replicas were not rebuilt");
        sleep(PAUSE);
    }
    Ok(())
}
