//! Local processes. Faults are injected with signals and in data directories, and nodes can join and leave.

use std::fs;
use std::path::{Path, PathBuf};
use std::thread::sleep;

use anyhow::{Result, ensure};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rivermark_tests::Cluster;
use rivermark_tests::cluster::ExtraNode;
use rivermark_tests::corruption::damage;
use rustix::process::Signal;

use crate::directories;
use crate::test_cluster::{COPY_AGE, FaultKind, TestCluster, wait_until_rebuilt};

const KINDS: &[(FaultKind, u32)] = &[
    (FaultKind::Kill, 8),
    (FaultKind::Pause, 6),
    (FaultKind::Terminate, 4),
    (FaultKind::Corruption, 2),
    (FaultKind::DiskLost, 2),
    (FaultKind::RebuildInterrupted, 2),
    (FaultKind::DirectoryRestored, 2),
    (FaultKind::KillAll, 2),
    (FaultKind::RollingRestart, 1),
    (FaultKind::AddNode, 1),
];

/// A `rivermark dev` cluster, and the extra node that has joined it, if any.
pub struct Processes {
    cluster: Cluster,
    nodes: u16,
    shards: u16,
    extra_node: Option<ExtraNode>,
    /// Ids are never reused.
    next_id: u16,
    /// Chooses the bits that flip.
    random: StdRng,
}

impl Processes {
    pub fn start(nodes: u16, shards: u16) -> Self {
        let (cluster, random) = (Cluster::start(nodes, shards), StdRng::seed_from_u64(0));
        Self { cluster, nodes, shards, extra_node: None, next_id: nodes + 1, random }
    }

    fn directory(&self, node: u16) -> PathBuf {
        self.cluster.data().join(format!("node-{}", node + 1))
    }

    fn lose_disk(&mut self, node: u16) -> Result<()> {
        self.cluster.signal(node, Signal::KILL);
        self.cluster.wait_for_exit(node);
        Ok(directories::empty(&self.directory(node))?)
    }

    fn operate(&self, arguments: &[&str]) -> Result<()> {
        let output = self.cluster.operate(arguments);
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{arguments:?}: {stderr}");
        Ok(())
    }
}

impl TestCluster for Processes {
    fn ports(&self) -> Vec<u16> {
        (0..self.nodes).map(|node| self.cluster.port(node)).collect()
    }

    fn http_ports(&self) -> Vec<u16> {
        (0..self.nodes).map(|node| self.cluster.http_port(node)).collect()
    }

    fn kinds(&self) -> &'static [(FaultKind, u32)] {
        KINDS
    }

    fn inject(&mut self, kind: FaultKind, node: u16) -> Result<()> {
        match kind {
            FaultKind::Kill => self.cluster.signal(node, Signal::KILL),
            FaultKind::Terminate => self.cluster.signal(node, Signal::TERM),
            FaultKind::Pause => self.cluster.signal(node, Signal::STOP),
            FaultKind::KillAll => self.cluster.kill_all(),
            FaultKind::RollingRestart => {
                for node in 0..self.nodes {
                    self.cluster.signal(node, Signal::TERM);
                    self.cluster.restart(node);
                }
            }
            FaultKind::Corruption => {
                self.cluster.signal(node, Signal::TERM);
                self.cluster.wait_for_exit(node);
                println!("{}", damage(&self.directory(node), &mut self.random));
            }
            FaultKind::DiskLost => self.lose_disk(node)?,
            FaultKind::RebuildInterrupted => {
                self.lose_disk(node)?;
                self.cluster.restart(node);
                self.cluster.signal((node + 1) % self.nodes, Signal::KILL);
            }
            FaultKind::DirectoryRestored => {
                let copy = self.cluster.data().join("copy");
                self.cluster.signal(node, Signal::TERM);
                self.cluster.wait_for_exit(node);
                directories::replace(&copy, &self.directory(node))?;
                self.cluster.restart(node);
                wait_until_rebuilt(self.cluster.http_port(node))?;
                sleep(COPY_AGE);
                self.cluster.signal(node, Signal::KILL);
                self.cluster.wait_for_exit(node);
                directories::replace(&self.directory(node), &copy)?;
            }
            FaultKind::AddNode => {
                let extra_node = self.cluster.start_node(self.next_id);
                self.extra_node = Some(extra_node);
                self.operate(&["add-node", &format!("127.0.0.1:{}", extra_node.http_port)])?;
                self.operate(&["rebalance"])?;
            }
            other => unreachable!("{other:?} is not among the kinds"),
        }
        Ok(())
    }

    fn heal(&mut self, kind: FaultKind, node: u16) -> Result<()> {
        match kind {
            FaultKind::Kill | FaultKind::Terminate => self.cluster.restart(node),
            FaultKind::Pause => self.cluster.signal(node, Signal::CONT),
            FaultKind::RebuildInterrupted => {
                self.cluster.restart((node + 1) % self.nodes);
                wait_until_rebuilt(self.cluster.http_port(node))?;
            }
            FaultKind::Corruption | FaultKind::DiskLost | FaultKind::DirectoryRestored => {
                self.cluster.restart(node);
                wait_until_rebuilt(self.cluster.http_port((node + 1) % self.nodes))?;
            }
            FaultKind::KillAll => self.cluster.run_dev(self.shards),
            FaultKind::AddNode => {
                self.operate(&["remove-node", &self.next_id.to_string()])?;
                self.next_id += 1;
                if let Some(extra_node) = self.extra_node.take() {
                    self.cluster.end(extra_node);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn doctor(&self) -> Option<serde_json::Value> {
        (0..self.nodes).find_map(|node| self.cluster.doctor(node))
    }

    fn save_logs(&self, directory: &Path) -> Result<()> {
        for entry in fs::read_dir(self.cluster.data())? {
            let path = entry?.path();
            if let (Some("log"), Some(name)) = (path.extension().and_then(|e| e.to_str()), path.file_name()) {
                fs::copy(&path, directory.join(name))?;
            }
        }
        Ok(())
    }
}
