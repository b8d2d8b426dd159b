//! The cluster under test, and how each fault is injected into it and healed.

pub mod disk;
mod node;
pub mod status;

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rivermark_config::{Config, ConsoleMode, DebugAccess};
use rustix::process::Signal;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use self::node::{Node, PublicAddresses};
use crate::arguments::ChaosArguments;
use crate::clock::Clock;
use crate::fault::{Fault, FaultKind};
use crate::proxy::{ClientProxy, Network, PeerProxy};
use crate::recording::Recording;

const REPLICATION: u32 = 3;
const SLOW_DISK_MS: u64 = 2_000;
const OPERATION_TIMEOUT_S: &str = "120";

/// What the proxies of all nodes share.
#[derive(Clone)]
struct Wiring {
    network: Rc<Network>,
    peer_proxy: Rc<PeerProxy>,
    recording: Rc<RefCell<Recording>>,
    clock: Clock,
    closed: CancellationToken,
}

pub struct Cluster {
    /// The node with id 1 comes first.
    nodes: Vec<Node>,
    /// The node that `add-node` has added.
    extra_node: Option<Node>,
    /// Ids are never reused.
    next_id: u16,
    /// Shards that `transfer-leader` has moved, each with the node that led it.
    transferred: Vec<(u64, u16)>,
    active: Vec<Fault>,
    shared_config: Config,
    directory: PathBuf,
    wiring: Wiring,
    /// Chooses the bits that flip.
    random: StdRng,
}

impl Cluster {
    /// Returns once every node is ready.
    pub async fn start(
        arguments: &ChaosArguments,
        seed: u64,
        directory: &Path,
        recording: Rc<RefCell<Recording>>,
        clock: Clock,
    ) -> Result<Self> {
        let network = Rc::new(Network::default());
        let peer_proxy = Rc::new(PeerProxy::new(Rc::clone(&network)));
        let closed = CancellationToken::new();
        let wiring = Wiring { network, peer_proxy, recording, clock, closed };
        let ids = 1..=arguments.nodes;
        let bind = arguments.bind;
        let public = |id: u16| PublicAddresses { bind, port: arguments.port + id - 1 };
        let shared_config = Config {
            initial_nodes: ids.clone().map(|id| public(id).advertised(id)).collect(),
            shards: arguments.shards(),
            replication: REPLICATION,
            // The console's changes would not pass the proxies.
            console: ConsoleMode::ReadOnly,
            // For `slow-disk`.
            enable_debug_command: DebugAccess::Local,
            ..Config::default()
        };
        let nodes = ids.map(|id| Node::prepare(id, public(id), shared_config.clone(), directory, &wiring));
        let mut cluster = Self {
            nodes: nodes.collect::<Result<_>>()?,
            extra_node: None,
            next_id: arguments.nodes + 1,
            transferred: Vec::new(),
            active: Vec::new(),
            shared_config,
            directory: directory.to_owned(),
            wiring,
            random: StdRng::seed_from_u64(seed),
        };
        cluster.start_all().await?;
        Ok(cluster)
    }

    pub fn urls(&self) -> Vec<String> {
        self.nodes.iter().map(|node| format!("redis://{}", node.public.resp())).collect()
    }

    pub fn http_addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.public.http().to_string()).collect()
    }

    pub fn client_proxies(&self) -> Vec<Rc<ClientProxy>> {
        self.nodes.iter().map(|node| Rc::clone(&node.client_proxy)).collect()
    }

    pub fn network(&self) -> Rc<Network> {
        Rc::clone(&self.wiring.network)
    }

    pub fn active_faults(&self) -> &[Fault] {
        &self.active
    }

    pub fn has_seen_restore(&self) -> bool {
        self.wiring.peer_proxy.has_seen_restore()
    }

    /// The nodes that somebody else has stopped.
    pub fn stopped_from_outside(&self) -> impl Iterator<Item = u16> {
        self.nodes.iter().filter(|node| node.was_stopped_from_outside).map(|node| node.id)
    }

    /// # Errors
    /// If a node has crashed.
    pub fn ensure_alive(&mut self) -> Result<()> {
        self.nodes.iter_mut().chain(&mut self.extra_node).try_for_each(Node::ensure_alive)
    }

    pub async fn inject(&mut self, fault: Fault) -> Result<()> {
        self.active.push(fault);
        self.wiring.network.set_faults(self.active.clone());
        let index = usize::from(fault.node.unwrap_or(1) - 1);
        let node = &mut self.nodes[index];
        match fault.kind {
            FaultKind::LostReply
            | FaultKind::Partition
            | FaultKind::OneWayPartition
            | FaultKind::ClosedPort
            | FaultKind::SlowNetwork
            | FaultKind::KillProgram => {}
            FaultKind::Kill => node.kill().await,
            FaultKind::Pause => node.signal(Signal::STOP),
            FaultKind::SlowDisk => node.set_disk_delay(SLOW_DISK_MS).await?,
            FaultKind::Restart => node.terminate().await?,
            FaultKind::KillAll => self.kill_all().await,
            FaultKind::LostDisk => lose_disk(node).await?,
            FaultKind::Corruption => {
                node.terminate().await?;
                disk::damage(&node.data_dir, &mut self.random)?;
            }
            FaultKind::RollingRestart => {
                for index in 0..self.nodes.len() {
                    self.nodes[index].terminate().await?;
                    self.start_all().await?;
                }
            }
            FaultKind::InterruptedRebuild => {
                lose_disk(node).await?;
                node.start()?;
                self.wait_until_reachable().await?;
                let next = (index + 1) % self.nodes.len();
                self.nodes[next].kill().await;
            }
            FaultKind::RestoredDirectory => self.restore_directory(index).await?,
            FaultKind::TransferLeader => self.transfer_leaders(index).await?,
            FaultKind::AddNode => self.add_node().await?,
            FaultKind::Reshard => self.reshard(2 * self.shared_config.shards).await?,
        }
        Ok(())
    }

    /// Heals all faults, and returns once every node serves.
    pub async fn heal(&mut self) -> Result<()> {
        let healed = std::mem::take(&mut self.active);
        self.wiring.network.set_faults(Vec::new());
        for node in
            healed.iter().filter(|fault| fault.kind == FaultKind::SlowDisk).filter_map(|fault| fault.node)
        {
            self.nodes[usize::from(node - 1)].set_disk_delay(0).await?;
        }
        self.start_all().await?;
        for (shard, node) in std::mem::take(&mut self.transferred) {
            self.operate(&["transfer-leader", &shard.to_string(), &node.to_string()]).await?;
        }
        if let Some(mut node) = self.extra_node.take() {
            self.operate(&["remove-node", &node.id.to_string()]).await?;
            node.terminate().await?;
        }
        if healed.iter().any(|fault| fault.kind == FaultKind::Reshard) {
            self.reshard(self.shared_config.shards).await?;
        }
        Ok(())
    }

    /// Closes the connections of all clients, and accepts no new ones.
    pub fn disconnect_clients(&self) {
        self.wiring.closed.cancel();
    }

    /// Runs `rivermark doctor`.
    ///
    /// # Errors
    /// If replicas that have applied the same log hold different data.
    pub async fn compare_replicas(&self) -> Result<()> {
        let arguments = ["doctor", "--format", "json", "--address", &self.http_addresses()[0]];
        let output = subcommand()?.args(arguments).output().await?;
        let report: serde_json::Value = serde_json::from_slice(&output.stdout).with_context(|| {
            format!("cannot compare the replicas: {}", String::from_utf8_lossy(&output.stderr))
        })?;
        ensure!(report["replicas_differ"] == false, "replicas differ: {report}");
        Ok(())
    }

    pub async fn kill_all(&mut self) {
        // Otherwise the last nodes would have time to elect new leaders.
        for node in self.nodes.iter().chain(&self.extra_node) {
            node.signal(Signal::STOP);
        }
        for node in self.nodes.iter_mut().chain(&mut self.extra_node) {
            node.kill().await;
        }
    }

    async fn start_all(&mut self) -> Result<()> {
        self.nodes.iter_mut().chain(&mut self.extra_node).try_for_each(Node::start)?;
        self.wait_until_reachable().await?;
        status::wait_until_recovered(&self.http_addresses(), || self.ensure_alive()).await
    }

    async fn wait_until_reachable(&mut self) -> Result<()> {
        let wait = async {
            while !self.nodes.iter().chain(&self.extra_node).all(Node::is_reachable) {
                self.ensure_alive()?;
                sleep(Duration::from_millis(10)).await;
            }
            Ok(())
        };
        let timed_out = "a node has not opened its ports, or another program has taken them";
        tokio::time::timeout(status::RECOVERY_TIMEOUT, wait).await.context(timed_out)?
    }

    async fn restore_directory(&mut self, index: usize) -> Result<()> {
        let copy = self.directory.join("copy");
        let data_dir = self.nodes[index].data_dir.clone();
        self.nodes[index].terminate().await?;
        disk::replace(&copy, &data_dir)?;
        self.start_all().await?;
        sleep(disk::COPY_AGE).await;
        self.nodes[index].kill().await;
        Ok(disk::replace(&data_dir, &copy)?)
    }

    async fn transfer_leaders(&mut self, index: usize) -> Result<()> {
        let id = self.nodes[index].id;
        let status = status::status(&self.http_addresses()[index]).await?;
        // A retired shard may be gone by the time that its leadership is to return.
        let is_led = |shard: &&serde_json::Value| shard["leader"] == id && shard["state"] != "retired";
        for shard in status::items(&status["shards"]).iter().filter(is_led) {
            let mut holders = status::items(&shard["replicas"]).iter().map(|replica| &replica["node"]);
            let target = holders.find(|node| **node != id);
            if let (Some(shard @ 1..), Some(target)) = (shard["id"].as_u64(), target) {
                self.operate(&["transfer-leader", &shard.to_string(), &target.to_string()]).await?;
                self.transferred.push((shard, id));
            }
        }
        Ok(())
    }

    async fn add_node(&mut self) -> Result<()> {
        let last = self.nodes[self.nodes.len() - 1].public;
        let public = PublicAddresses { port: last.port + 1, ..last };
        let node =
            Node::prepare(self.next_id, public, self.shared_config.clone(), &self.directory, &self.wiring)?;
        self.next_id += 1;
        self.extra_node.insert(node).start()?;
        self.wait_until_reachable().await?;
        self.operate(&["add-node", &public.http().to_string()]).await?;
        self.operate(&["rebalance"]).await
    }

    /// Forced, so that a program which relies on keys sharing a shard gets its CROSSSLOT here and not in production.
    async fn reshard(&self, shards: u32) -> Result<()> {
        self.operate(&["reshard", &shards.to_string(), "--force"]).await
    }

    /// Runs `rivermark cluster …`.
    async fn operate(&self, words: &[&str]) -> Result<()> {
        let options = ["--wait-seconds", OPERATION_TIMEOUT_S, "--address", &self.http_addresses()[0]];
        let output = subcommand()?.arg("cluster").args(words).args(options).output().await?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "`cluster {}` failed: {}", words.join(" "), stderr.trim());
        Ok(())
    }
}

async fn lose_disk(node: &mut Node) -> Result<()> {
    node.kill().await;
    Ok(disk::empty(&node.data_dir)?)
}

/// This executable as a child process that ends with its handle.
pub fn subcommand() -> Result<tokio::process::Command> {
    let mut command = tokio::process::Command::from(rivermark_config::local::own_executable()?);
    command.kill_on_drop(true);
    Ok(command)
}
