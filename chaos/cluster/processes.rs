//! Local processes. Faults are injected with signals and in data folders, and nodes can join and leave.

use std::fs;
use std::path::{Path, PathBuf};
use std::thread::sleep;

use anyhow::{Result, ensure};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rivermark_tests::Cluster;
use rivermark_tests::cluster::Outsider;
use rivermark_tests::corruption::damage;
use rustix::process::Signal;

use crate::directories;
use crate::test_cluster::{COPY_AGE, Kind, Rig, wait_until_whole};

const KINDS: &[(Kind, u32)] = &[
    (Kind::Kill, 8),
    (Kind::Pause, 6),
    (Kind::Terminate, 4),
    (Kind::Decay, 2),
    (Kind::DiskLost, 2),
    (Kind::FillingInterrupted, 2),
    (Kind::FolderPutBack, 2),
    (Kind::KillAll, 2),
    (Kind::RollingRestart, 1),
    (Kind::Newcomer, 1),
];

/// A cluster of `rivermark dev`, and the node that has joined it, if any.
pub struct Processes {
    cluster: Cluster,
    nodes: u16,
    shards: u16,
    newcomer: Option<Outsider>,
    /// Ids are never reused.
    next_id: u16,
    /// Chooses the bits that flip.
    random: StdRng,
}

impl Processes {
    pub fn start(nodes: u16, shards: u16) -> Self {
        let (cluster, random) = (Cluster::start(nodes, shards), StdRng::seed_from_u64(0));
        Self { cluster, nodes, shards, newcomer: None, next_id: nodes + 1, random }
    }

    fn folder(&self, node: u16) -> PathBuf {
        self.cluster.data().join(format!("node-{}", node + 1))
    }

    fn lose_disk(&mut self, node: u16) -> Result<()> {
        self.cluster.signal(node, Signal::KILL);
        self.cluster.wait_for_end(node);
        Ok(directories::empty(&self.folder(node))?)
    }

    fn operate(&self, arguments: &[&str]) -> Result<()> {
        let output = self.cluster.operate(arguments);
        let told = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{arguments:?}: {told}");
        Ok(())
    }
}

impl Rig for Processes {
    fn ports(&self) -> Vec<u16> {
        (0..self.nodes).map(|node| self.cluster.port(node)).collect()
    }

    fn http_ports(&self) -> Vec<u16> {
        (0..self.nodes).map(|node| self.cluster.http_port(node)).collect()
    }

    fn kinds(&self) -> &'static [(Kind, u32)] {
        KINDS
    }

    fn inject(&mut self, kind: Kind, node: u16) -> Result<()> {
        match kind {
            Kind::Kill => self.cluster.signal(node, Signal::KILL),
            Kind::Terminate => self.cluster.signal(node, Signal::TERM),
            Kind::Pause => self.cluster.signal(node, Signal::STOP),
            Kind::KillAll => self.cluster.kill_all(),
            Kind::RollingRestart => {
                for node in 0..self.nodes {
                    self.cluster.signal(node, Signal::TERM);
                    self.cluster.restart(node);
                }
            }
            Kind::Decay => {
                self.cluster.signal(node, Signal::TERM);
                self.cluster.wait_for_end(node);
                println!("{}", damage(&self.folder(node), &mut self.random));
            }
            Kind::DiskLost => self.lose_disk(node)?,
            Kind::FillingInterrupted => {
                self.lose_disk(node)?;
                self.cluster.restart(node);
                self.cluster.signal((node + 1) % self.nodes, Signal::KILL);
            }
            Kind::FolderPutBack => {
                let copy = self.cluster.data().join("copy");
                self.cluster.signal(node, Signal::TERM);
                self.cluster.wait_for_end(node);
                directories::replace(&copy, &self.folder(node))?;
                self.cluster.restart(node);
                wait_until_whole(self.cluster.http_port(node))?;
                sleep(COPY_AGE);
                self.cluster.signal(node, Signal::KILL);
                self.cluster.wait_for_end(node);
                directories::replace(&self.folder(node), &copy)?;
            }
            Kind::Newcomer => {
                let newcomer = self.cluster.start_node(self.next_id);
                self.newcomer = Some(newcomer);
                self.operate(&["add-node", &format!("127.0.0.1:{}", newcomer.http_port)])?;
                self.operate(&["rebalance"])?;
            }
            other => unreachable!("{other:?} is not among the kinds"),
        }
        Ok(())
    }

    fn heal(&mut self, kind: Kind, node: u16) -> Result<()> {
        match kind {
            Kind::Kill | Kind::Terminate => self.cluster.restart(node),
            Kind::Pause => self.cluster.signal(node, Signal::CONT),
            Kind::FillingInterrupted => {
                self.cluster.restart((node + 1) % self.nodes);
                wait_until_whole(self.cluster.http_port(node))?;
            }
            Kind::Decay | Kind::DiskLost | Kind::FolderPutBack => {
                self.cluster.restart(node);
                wait_until_whole(self.cluster.http_port((node + 1) % self.nodes))?;
            }
            Kind::KillAll => self.cluster.run_dev(self.shards),
            Kind::Newcomer => {
                self.operate(&["remove-node", &self.next_id.to_string()])?;
                self.next_id += 1;
                if let Some(newcomer) = self.newcomer.take() {
                    self.cluster.end(newcomer);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn doctor(&self) -> Option<serde_json::Value> {
        (0..self.nodes).find_map(|node| self.cluster.doctor(node))
    }

    fn keep_logs(&self, folder: &Path) -> Result<()> {
        for entry in fs::read_dir(self.cluster.data())? {
            let path = entry?.path();
            if let (Some("log"), Some(name)) = (path.extension().and_then(|e| e.to_str()), path.file_name()) {
                fs::copy(&path, folder.join(name))?;
            }
        }
        Ok(())
    }
}
