//! Simulated nodes. Each is a whole node of the product, with its own disk and clock.

pub mod memory;
mod spec;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU16, AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use rivermark_cluster::Topology;
use rivermark_config::{Config, DebugAccess, InitialNode, Live};
use rivermark_control::startup::platform::{Listeners, Platform};
use rivermark_control::startup::running::Running;
use rivermark_control::startup::shutdown;
use rivermark_control::startup::start::start_on;
use rivermark_fs::{CrashOptions, SimulatedFileSystem};
use rivermark_raft::{Clones, Need, RaftNode, RaftRole, Replica, ReplicaStatus, ScrubOptions};
use rivermark_raft_log::{Options, SegmentPreparation, WriterMode};
use rivermark_server::process::clock::unix_ms;
use rivermark_server::process::shutdown_request::LeadershipTransfer;
use rivermark_types::{Clock, ShardId, UnixMillis};
use tokio::time::timeout;

use self::memory::SimulatedMemory;
use crate::disk::Disk;
use crate::disk::slow::DiskSpeed;
use crate::features::Feature;
use crate::final_checks::broken_invariant;
use crate::history::HistoryObserver;
use crate::history::power::{PowerCut, TriggeringDisk};
use crate::network::{SimulatedDialer, listen};
use crate::ranges;
use crate::resharding::progress::SlotState;

pub use spec::ClusterSpec;

/// The port for clients.
pub const RESP_PORT: u16 = 6379;
/// The port for other nodes.
pub const RPC_PORT: u16 = 16379;
/// The port for operators' tools.
pub const HTTP_PORT: u16 = 8379;
/// The nodes of a second cluster are numbered from this on, plus one.
pub const SECOND_SITE: u64 = 1000;
pub const DATA_DIRECTORY: &str = "/data";
/// How long nodes retry a command: less than the time that clients wait.
pub const RETRY_MS_MAX: u64 = 4_000;
const KIB: u64 = 1024;
/// The interval between two comparisons of a shard's replicas.
const COMPARE_EVERY: Duration = Duration::from_secs(2);
/// How often a node's replicas are polled.
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Simulated time stands still during a scrub, so its rate must not be limited.
const SCRUB: ScrubOptions = ScrubOptions { bytes_per_second: u64::MAX, interval: Duration::from_millis(500) };
/// From so little that no stop finishes, to twice the default.
const SHUTDOWN_MS_MAX: RangeInclusive<u64> = 20..=20_000;

/// The name of a node in the simulated network.
pub fn name(node: u64) -> String {
    format!("node-{node}")
}

/// The address of a node's port, as `host:port`.
pub fn host(node: u64, port: u16) -> String {
    format!("{}:{port}", name(node))
}

/// The limits in a node's configuration file. Zero is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    pub maxdisk: u64,
    pub maxmemory: u64,
}

/// How full a running node is.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// What counts towards `maxmemory`.
    pub stored_bytes: u64,
    pub lacks_disk: bool,
    pub lacks_memory: bool,
}

/// The parts of a node that outlive its process.
pub struct Machine {
    pub id: u64,
    pub spec: ClusterSpec,
    rpc_port: AtomicU16,
    protocol_version: AtomicU32,
    topology: Mutex<Arc<Topology>>,
    /// What its replicas of stream shards know about migrations, as last seen.
    pub slot_states: Mutex<BTreeMap<ShardId, SlotState>>,
    /// The node's running replicas of stream shards, as last seen. Weak, so that they end with their process.
    running: Mutex<Vec<Weak<Replica>>>,
    /// Those of its running process.
    clones: Mutex<Clones>,
    pub disk: Mutex<Disk>,
    pub disk_speed: DiskSpeed,
    pub history: Mutex<HistoryObserver>,
    pub power_cut: Arc<Mutex<PowerCut>>,
    /// A change also takes effect in the running node.
    pub limits: Mutex<Limits>,
    pub memory: Arc<SimulatedMemory>,
    /// As last seen.
    usage: Mutex<Usage>,
    /// Set from a request to stop gracefully until the process ends.
    is_stopping: AtomicBool,
    skew_ms: Arc<AtomicI64>,
    /// Why the process exited by itself, if it did.
    exit_reason: Mutex<Option<String>>,
    /// The first safety violation that was seen on it, such as durable state that a replica has lost.
    violation: Mutex<Option<String>>,
}

/// Whether every shard tolerates the loss of one more machine's disk, because only a minority of its voters would be
/// lost.
pub fn can_lose_disk(machines: &[Arc<Machine>], index: usize) -> bool {
    let seen: Vec<_> = machines.iter().map(|machine| machine.replicas()).collect();
    let mut there: BTreeSet<_> = seen.iter().flatten().map(|replica| (replica.shard, replica.id)).collect();
    for machine in machines {
        there.retain(|replica| !machine.disk.lock().rolled_back.contains(replica));
    }
    for replica in &seen[index] {
        there.remove(&(replica.shard, replica.id));
    }
    let lost =
        |of: &ReplicaStatus| of.voters.iter().filter(|voter| !there.contains(&(of.shard, **voter))).count();
    seen.iter().flatten().all(|of| lost(of) <= machines[index].spec.minority())
}

/// The newest topology that any machine was seen to have.
pub fn latest_topology(machines: &[Arc<Machine>]) -> Arc<Topology> {
    machines
        .iter()
        .map(|machine| machine.topology())
        .max_by_key(|topology| topology.epoch())
        .unwrap_or_default()
}

impl Machine {
    /// A new machine with an empty disk.
    pub fn new(id: u64, spec: ClusterSpec) -> Arc<Self> {
        Arc::new(Self {
            id,
            spec,
            rpc_port: RPC_PORT.into(),
            protocol_version: spec.version.into(),
            disk: Default::default(),
            disk_speed: DiskSpeed::default(),
            history: Default::default(),
            power_cut: Default::default(),
            limits: Default::default(),
            memory: Default::default(),
            usage: Default::default(),
            is_stopping: Default::default(),
            skew_ms: Default::default(),
            exit_reason: Default::default(),
            violation: Default::default(),
            topology: Default::default(),
            slot_states: Mutex::default(),
            running: Mutex::default(),
            clones: Mutex::default(),
        })
    }

    fn config(&self) -> Config {
        let spec = self.spec;
        let rpc_port = self.rpc_port.load(Ordering::Relaxed);
        let unspecified = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
        let site = if self.id > SECOND_SITE { SECOND_SITE } else { 0 };
        let initial_nodes = (site + 1..=site + spec.nodes).map(|id| InitialNode {
            id,
            rpc_address: host(id, rpc_port),
            resp_address: host(id, RESP_PORT),
            resp_tls_address: String::new(),
            http_address: host(id, HTTP_PORT),
        });
        let limits = *self.limits.lock();
        Config {
            node_id: self.id,
            data_dir: DATA_DIRECTORY.into(),
            bind: unspecified,
            port: RESP_PORT,
            rpc_address: SocketAddr::new(unspecified, rpc_port),
            rpc_trusted_network: true,
            http_address: SocketAddr::new(unspecified, HTTP_PORT),
            initial_nodes: initial_nodes.collect(),
            advertise_rpc_address: host(self.id, rpc_port),
            advertise_resp_address: host(self.id, RESP_PORT),
            advertise_http_address: host(self.id, HTTP_PORT),
            zone: self.id.checked_rem(spec.zones).map_or_else(String::new, |zone| format!("zone-{zone}")),
            // Only initial nodes lose their disks, so the delay protects nothing here, and would only shorten the run.
            bootstrap_delay_ms: 0,
            shards: spec.shards,
            replication: spec.replication,
            lease_reads: spec.lease_reads,
            protected_mode: Live::new(false),
            console_open: true,
            retry_ms_max: RETRY_MS_MAX,
            // Allows a `history-memory` of a few bytes.
            enable_debug_command: DebugAccess::Yes,
            history_memory: Live::new(spec.history.options.memory_bytes),
            maxdisk: Live::new(limits.maxdisk),
            maxmemory: Live::new(limits.maxmemory),
            shutdown_ms_max: if rand::random() {
                Config::default().shutdown_ms_max
            } else {
                ranges::draw(SHUTDOWN_MS_MAX)
            },
            ..Config::default()
        }
    }

    /// Takes effect at the next start.
    pub fn set_rpc_port(&self, port: u16) {
        self.rpc_port.store(port, Ordering::Relaxed);
    }

    /// Takes effect at the next start.
    pub fn set_protocol_version(&self, version: u32) {
        self.protocol_version.store(version, Ordering::Relaxed);
    }

    pub fn protocol_version(&self) -> u32 {
        self.protocol_version.load(Ordering::Relaxed)
    }

    /// The cluster versions in its running replicas and its topology.
    pub fn versions(&self) -> Vec<u32> {
        let replicas: Vec<_> = self.running.lock().iter().filter_map(Weak::upgrade).collect();
        let of_shards = replicas.iter().map(|of| of.with_machine(rivermark_stream::Machine::version));
        of_shards.chain([self.topology().version()]).collect()
    }

    pub fn rpc_address(&self) -> String {
        host(self.id, self.rpc_port.load(Ordering::Relaxed))
    }

    /// The RPC addresses in its topology as last seen, ordered by node id.
    pub fn recorded_addresses(&self) -> Vec<String> {
        self.topology().nodes().values().map(|node| node.rpc_address.clone()).collect()
    }

    /// The node's topology as last seen.
    pub fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.topology.lock())
    }

    pub fn files(&self) -> SimulatedFileSystem {
        self.disk.lock().files.clone()
    }

    /// Ends the process's access to the machine. Must be called when the process ends.
    pub fn crash(&self, unsynced: CrashOptions) {
        self.disk.lock().crash(unsynced);
        self.exit_reason.lock().take();
        *self.clones.lock() = Clones::default();
        self.running.lock().clear();
        *self.usage.lock() = Usage::default();
        self.is_stopping.store(false, Ordering::Relaxed);
        self.history.lock().end_incarnation();
        if *self.power_cut.lock() == PowerCut::Triggered {
            *self.power_cut.lock() = PowerCut::None;
        }
    }

    /// Makes the process stop gracefully, as SIGTERM does.
    pub fn request_stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    /// Revokes the clones that keep history files which their shard has retired, as an erasure does.
    pub fn revoke_pinning_clones(&self) {
        self.clones.lock().revoke(Need::Erasure);
    }

    pub fn usage(&self) -> Usage {
        *self.usage.lock()
    }

    /// Whether its [`PowerCut`] has happened. The process must then be killed.
    pub fn has_lost_power(&self) -> bool {
        *self.power_cut.lock() == PowerCut::Triggered && self.files().is_powered_off()
    }

    /// Cancels a [`PowerCut`] that has not happened.
    pub fn cancel_power_cut(&self) {
        if std::mem::take(&mut *self.power_cut.lock()) == PowerCut::Triggered {
            self.files().cut_power_at(u64::MAX);
        }
    }

    /// Sets how far the clock is ahead of true time.
    pub fn set_skew(&self, skew_ms: i64) {
        self.skew_ms.store(skew_ms, Ordering::Relaxed);
    }

    /// Why the process exited by itself, if it did.
    pub fn exit_reason(&self) -> Option<String> {
        self.exit_reason.lock().clone()
    }

    /// The first safety violation that was seen on this node.
    pub fn violation(&self) -> Option<String> {
        self.violation.lock().clone()
    }

    pub fn report(&self, violation: String) {
        self.violation.lock().get_or_insert(violation);
    }

    /// The node's replicas as last seen.
    pub fn replicas(&self) -> Vec<ReplicaStatus> {
        self.disk.lock().replicas.clone()
    }

    /// Records a violation if the stream machine of a running replica breaks an invariant.
    pub fn check_invariants(&self, when: &str) {
        let replicas: Vec<_> = self.running.lock().iter().filter_map(Weak::upgrade).collect();
        if let Some(what) = broken_invariant(&replicas, self.files()) {
            self.report(format!("{when}, on {}, {what}", name(self.id)));
        }
    }

    fn observe(&self, raft: &RaftNode) {
        let replicas = raft.statuses();
        let mut running = raft.replicas();
        // A replica that has stopped may have done so in the middle of a batch.
        running.retain(|replica| {
            replicas.iter().any(|of| of.shard == replica.shard() && of.role != RaftRole::Stopped)
        });
        *self.running.lock() = running.iter().map(Arc::downgrade).collect();
        if self.spec.has(Feature::Reshard) {
            let states = SlotState::of_replicas(raft);
            if *self.slot_states.lock() != states {
                self.check_invariants("after a step of a migration");
            }
            *self.slot_states.lock() = states;
        }
        // Without power every read fails, which the node takes for damage.
        let has_power = !self.files().is_powered_off();
        let of_history =
            has_power.then(|| self.history.lock().observe(&raft.history_stats(), &replicas)).flatten();
        let of_history = of_history.map(|what| {
            format!("at {:?}, {} {what}", turmoil::sim_elapsed().unwrap_or_default(), name(self.id))
        });
        if let Some(violation) = self.disk.lock().observe(replicas).or(of_history) {
            self.report(violation);
        }
    }

    /// Whether it leads a shard during a membership change.
    pub fn leads_membership_change(&self) -> bool {
        let is_changing =
            |of: &ReplicaStatus| !of.learners.is_empty() || of.voters.len() > self.spec.replication as usize;
        self.replicas().iter().any(|replica| replica.role == RaftRole::Leader && is_changing(replica))
    }

    /// Runs the process from its start.
    pub async fn run(self: Arc<Self>) -> turmoil::Result {
        let configured = *self.limits.lock();
        match self.start().await {
            Ok(running) => match self.serve(&running, configured).await {
                Ok(()) => self.stop(running).await,
                Err(error) => self.exit(format!("{error:#}")).await,
            },
            Err(error) => self.exit(format!("{error:#}")).await,
        }
    }

    /// Watches the node until it is asked to stop, or fails.
    async fn serve(&self, running: &Running, mut configured: Limits) -> anyhow::Result<()> {
        let node = &running.node.data_path;
        let raft = &node.cluster.raft;
        *self.clones.lock() = raft.clones().clone();
        // Simulated nodes do not measure CPU pressure, and both batching modes must be tested.
        raft.set_cpu_starved(self.id.is_multiple_of(2));
        if self.spec.has(Feature::SlowDisks) {
            tokio::spawn(self.disk_speed.clone().apply_to(Arc::clone(raft)));
        }
        while !self.is_stopping() {
            if let Ok(error) = timeout(POLL_INTERVAL, raft.fatal()).await {
                return Err(error.into());
            }
            if self.spec.is_observed {
                self.observe(raft);
            }
            *self.topology.lock() = node.cluster.topology();
            *self.usage.lock() = Usage {
                stored_bytes: node.memory.stored_bytes(),
                lacks_disk: node.disk.is_short(),
                lacks_memory: node.memory.check(&node.cluster).is_err(),
            };
            // Only a change is passed on, so that CONFIG SET keeps its effect.
            let limits = *self.limits.lock();
            if limits != configured {
                configured = limits;
                node.config.maxdisk.set(limits.maxdisk);
                node.config.maxmemory.set(limits.maxmemory);
            }
        }
        Ok(())
    }

    /// Stops the node gracefully. Like a real process, it exits after `shutdown-ms-max` in any case.
    async fn stop(&self, running: Running) -> turmoil::Result {
        let limit = Duration::from_millis(running.node.config.shutdown_ms_max);
        // Replicas that shut down must not be read.
        self.running.lock().clear();
        let stopping = pin!(shutdown::stop(running, LeadershipTransfer::Wait));
        match timeout(limit, stopping).await {
            Ok(()) => self.exit("it has stopped gracefully".to_owned()).await,
            Err(_) => self.exit(format!("it has not stopped within {limit:?}")).await,
        }
    }

    /// Waits for the supervisor, which sees the reason and kills the process. So nothing is cleaned up.
    async fn exit(&self, reason: String) -> turmoil::Result {
        *self.exit_reason.lock() = Some(reason);
        std::future::pending().await
    }

    async fn start(&self) -> anyhow::Result<Running> {
        let listeners = Listeners {
            resp: Some(listen(RESP_PORT)?),
            resp_tls: None,
            rpc: listen(self.rpc_port.load(Ordering::Relaxed))?,
            http: listen(HTTP_PORT)?,
        };
        // A segment must hold a page of the edits that a standby gets, or a chunk of a move.
        let segment_bytes = if self.id > SECOND_SITE {
            4096 * KIB
        } else if self.spec.has(Feature::LargeMove) {
            2048 * KIB
        } else {
            256 * KIB
        };
        let log = Options {
            segment_bytes,
            spare_segments_max: 1,
            cache_bytes: 32 * KIB,
            writer: WriterMode::Inline,
            preparation: SegmentPreparation::OnDemand,
            quiet_mark: None,
        };
        let platform = Platform {
            fs: Arc::new(TriggeringDisk { disk: self.files(), cut: Arc::clone(&self.power_cut) }),
            clock: Arc::new(SkewedClock(Arc::clone(&self.skew_ms))),
            memory_meter: Arc::clone(&self.memory) as _,
            dialer: Arc::new(SimulatedDialer),
            secret: None,
            log,
            snapshot_log_bytes: 2 * KIB,
            scrub: if self.spec.scrubs { SCRUB } else { ScrubOptions::OFF },
            compare_every: if self.spec.is_observed { COMPARE_EVERY } else { Duration::ZERO },
            protocol_version: self.protocol_version(),
            cache: None,
            history: self.spec.history.options,
            streams: self.spec.history.streams(),
        };
        start_on(platform, listeners, None, self.config()).await
    }
}

struct SkewedClock(Arc<AtomicI64>);

impl Clock for SkewedClock {
    fn now(&self) -> UnixMillis {
        UnixMillis::new(unix_ms().saturating_add_signed(self.0.load(Ordering::Relaxed)))
    }
}
