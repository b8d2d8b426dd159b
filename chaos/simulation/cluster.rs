//! Simulated nodes. Each is a whole node of the product, with its own disk and clock.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rivermark_fs::{CrashOptions, SimulatedFileSystem};
use rivermark_raft::{RaftRole, ReplicaStatus};
use rivermark_raft_log::{Options, SegmentPreparation, WriterMode};
use rivermark_server::clock::unix_ms;
use rivermark_server::config::{Config, InitialNode, Live};
use rivermark_server::platform::{Listeners, Platform};
use rivermark_server::running::Running;
use rivermark_server::start::start_on;
use rivermark_types::{Clock, ReplicaId, ShardId, Term, UnixMillis};
use tokio::time::timeout;

use crate::network::{SimulatedDialer, listen};

/// The port for clients.
pub const RESP_PORT: u16 = 6379;
/// The port for other nodes.
pub const RPC_PORT: u16 = 16379;
/// The port for operators' tools.
pub const HTTP_PORT: u16 = 8379;
const KIB: u64 = 1024;
/// The interval between two comparisons of a shard's replicas.
const COMPARE_EVERY: Duration = Duration::from_secs(2);
/// The interval between two looks at a node's replicas.
const LOOK: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug)]
pub struct Layout {
    /// Nodes with which the cluster is founded, numbered from 1.
    pub nodes: u64,
    /// Shards of streams.
    pub shards: u32,
    /// Replicas of each shard.
    pub replication: u32,
    /// Whether leaders serve reads under a lease.
    pub lease_reads: bool,
}

/// The name of a node in the simulated network.
pub fn name(node: u64) -> String {
    format!("node-{node}")
}

/// The address of a node's port, as `host:port`.
pub fn host(node: u64, port: u16) -> String {
    format!("{}:{port}", name(node))
}

/// The parts of a node that outlive its process.
pub struct Machine {
    pub id: u64,
    replication: u32,
    config: Config,
    disk: Mutex<SimulatedFileSystem>,
    skew_ms: Arc<AtomicI64>,
    /// Why the process ended itself, if it did.
    ended: Mutex<Option<String>>,
    /// The terms that its replicas have been in, and whether one ever went back.
    terms: Mutex<Terms>,
    /// Its replicas as last seen, on its present disk.
    replicas: Mutex<Vec<ReplicaStatus>>,
    /// Those replicas that have forgotten what they promised.
    forgetful: Mutex<BTreeSet<(ShardId, ReplicaId)>>,
}

/// Whether every shard could do without the disk of one more machine, because only a minority of its voters
/// would be lost.
pub fn can_spare(machines: &[Arc<Machine>], index: usize) -> bool {
    let seen: Vec<_> = machines.iter().map(|machine| machine.replicas()).collect();
    let mut there: BTreeSet<_> = seen.iter().flatten().map(|replica| (replica.shard, replica.id)).collect();
    machines.iter().for_each(|machine| there.retain(|replica| !machine.forgetful.lock().contains(replica)));
    seen[index].iter().for_each(|replica| {
        there.remove(&(replica.shard, replica.id));
    });
    let lost =
        |of: &ReplicaStatus| of.voters.iter().filter(|voter| !there.contains(&(of.shard, **voter))).count();
    let minority = (machines[index].replication as usize - 1) / 2;
    seen.iter().flatten().all(|of| lost(of) <= minority)
}

#[derive(Default)]
struct Terms {
    seen: BTreeMap<(ShardId, ReplicaId), Term>,
    /// The replicas whose disks are lost.
    lost: BTreeSet<(ShardId, ReplicaId)>,
    forgotten: Option<String>,
}

impl Terms {
    /// A replica's term must never go back, whatever happened to its node. Otherwise the replica could vote
    /// twice in one term (Raft thesis, section 3.4). A replica that begins anew has another id.
    fn see(&mut self, replicas: &[ReplicaStatus]) {
        // A replica that runs again after its disk was lost is nearly always stopped by its peers before it votes, so the
        // clients' history would not show it.
        let is_back = |of: &&ReplicaStatus| of.failure.is_none() && self.lost.contains(&(of.shard, of.id));
        if let Some(ReplicaStatus { id, shard, .. }) = replicas.iter().find(is_back) {
            self.forgotten
                .get_or_insert(format!("replica {id} of shard {shard} runs again without its disk"));
        }
        for replica in replicas.iter().filter(|replica| replica.term != Term::default()) {
            let last = self.seen.insert((replica.shard, replica.id), replica.term);
            if let Some(last) = last.filter(|last| *last > replica.term) {
                let (id, shard, now) = (replica.id, replica.shard, replica.term);
                let forgotten =
                    format!("replica {id} has been in term {last} of shard {shard} and is in {now}");
                self.forgotten.get_or_insert(forgotten);
            }
        }
    }
}

impl Machine {
    /// A new machine with an empty disk.
    pub fn new(id: u64, layout: Layout) -> Arc<Self> {
        let unspecified = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
        let initial_nodes = (1..=layout.nodes).map(|id| InitialNode {
            id,
            rpc_address: host(id, RPC_PORT),
            resp_address: host(id, RESP_PORT),
            resp_tls_address: String::new(),
            http_address: host(id, HTTP_PORT),
        });
        let config = Config {
            node_id: id,
            data_dir: "/data".into(),
            bind: unspecified,
            port: RESP_PORT,
            rpc_address: SocketAddr::new(unspecified, RPC_PORT),
            http_address: SocketAddr::new(unspecified, HTTP_PORT),
            initial_nodes: initial_nodes.collect(),
            shards: layout.shards,
            replication: layout.replication,
            lease_reads: layout.lease_reads,
            protected_mode: Live::new(false),
            // Less than the time that clients wait.
            retry_ms_max: 4_000,
            ..Config::default()
        };
        let (disk, skew_ms, ended, terms, replicas, forgetful) = Default::default();
        let replication = layout.replication;
        Arc::new(Self { id, replication, config, disk, skew_ms, ended, terms, replicas, forgetful })
    }

    pub fn disk(&self) -> SimulatedFileSystem {
        self.disk.lock().clone()
    }

    /// Ends everything that the process could still do to the disk, and leaves the disk as the next start
    /// will find it.
    pub fn cut_off(&self, unsynced: CrashOptions) {
        let mut disk = self.disk.lock();
        *disk = disk.crash(unsynced);
        self.ended.lock().take();
    }

    /// Sets how far the clock is ahead of true time.
    pub fn set_skew(&self, skew_ms: i64) {
        self.skew_ms.store(skew_ms, Ordering::Relaxed);
    }

    /// Why the process ended itself, if it did.
    pub fn ended(&self) -> Option<String> {
        self.ended.lock().clone()
    }

    /// What this node has forgotten, although no node may.
    pub fn forgotten(&self) -> Option<String> {
        self.terms.lock().forgotten.clone()
    }

    /// Its replicas as last seen.
    pub fn replicas(&self) -> Vec<ReplicaStatus> {
        self.replicas.lock().clone()
    }

    fn see(&self, replicas: Vec<ReplicaStatus>) {
        self.terms.lock().see(&replicas);
        *self.replicas.lock() = replicas;
    }

    /// Whether it leads a shard whose members are changing.
    pub fn leads_a_change(&self) -> bool {
        let replicas = self.replicas.lock();
        let is_changing =
            |of: &ReplicaStatus| !of.learners.is_empty() || of.voters.len() > self.replication as usize;
        replicas.iter().any(|replica| replica.role == RaftRole::Leader && is_changing(replica))
    }

    /// Replaces the disk of a process that has ended with an empty one.
    pub fn lose_disk(&self) {
        *self.disk.lock() = SimulatedFileSystem::new();
        self.replicas.lock().clear();
        let mut terms = self.terms.lock();
        terms.lost = terms.seen.keys().copied().collect();
    }

    /// Replaces the disk with an earlier copy, on which these replicas have forgotten something.
    pub fn put_back(&self, disk: SimulatedFileSystem, forgetful: BTreeSet<(ShardId, ReplicaId)>) {
        *self.disk.lock() = disk;
        self.terms.lock().seen.retain(|replica, _| !forgetful.contains(replica));
        self.forgetful.lock().extend(forgetful);
    }

    /// Runs the process from its start.
    pub async fn run(self: Arc<Self>) -> turmoil::Result {
        let reason = match self.start().await {
            Ok(running) => {
                let raft = &running.node.cluster.raft;
                // Simulated nodes do not measure that, and both ways of batching must be tested.
                raft.set_lacks_processor(self.id.is_multiple_of(2));
                let error = loop {
                    match timeout(LOOK, raft.fatal()).await {
                        Ok(error) => break error,
                        Err(_) => self.see(raft.statuses()),
                    }
                };
                *self.ended.lock() = Some(format!("{:#}", anyhow::Error::from(error)));
                // Nothing is cleaned up here: the nemesis sees the reason and ends the process.
                return std::future::pending().await;
            }
            Err(error) => format!("{error:#}"),
        };
        *self.ended.lock() = Some(reason);
        std::future::pending().await
    }

    async fn start(&self) -> anyhow::Result<Running> {
        let listeners = Listeners {
            resp: Some(listen(RESP_PORT)?),
            resp_tls: None,
            rpc: listen(RPC_PORT)?,
            http: listen(HTTP_PORT)?,
        };
        let log = Options {
            segment_bytes: 256 * KIB,
            spare_segments_max: 1,
            cache_bytes: 32 * KIB,
            writer: WriterMode::Inline,
            preparation: SegmentPreparation::OnDemand,
            quiet_mark: None,
        };
        let platform = Platform {
            fs: Arc::new(self.disk()),
            clock: Arc::new(SkewedClock(Arc::clone(&self.skew_ms))),
            dialer: Arc::new(SimulatedDialer),
            secret: None,
            log,
            snapshot_log_bytes: 2 * KIB,
            scrub: rivermark_raft::Scrub::OFF,
            compare_every: COMPARE_EVERY,
            cache: None,
        };
        start_on(platform, listeners, None, self.config.clone()).await
    }
}

struct SkewedClock(Arc<AtomicI64>);

impl Clock for SkewedClock {
    fn now(&self) -> UnixMillis {
        UnixMillis::new(unix_ms().saturating_add_signed(self.0.load(Ordering::Relaxed)))
    }
}
