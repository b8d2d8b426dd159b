//! Runs nodes in one process, each on its own runtime, connected over loopback. Dropping a node's runtime crashes the
//! node: it flushes nothing, notifies no peer, and transfers no leadership.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::fmt::Debug;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt;
use parking_lot::Mutex;
use rivermark_cluster::{Node, NodeState};
use rivermark_commands::command::{MissingKey, NewEntryId, XAdd};
use rivermark_commands::{Command, Effect, Fields, Outcome, PartBuilder, PartOutcome, Query, Tally};
use rivermark_fs::{OsFileSystem, SharedFileSystem};
use rivermark_mux::{Connection, Silence};
use rivermark_raft::{
    Dialer, EffectSink, EncodedPart, InitialCluster, NodeOptions, ProposeError, RaftNode, Replica, Role,
    ScrubOptions, TcpDialer, Timing,
};
use rivermark_stream::Machine;
use rivermark_tests::SystemClock;
use rivermark_tests::ports::free_ports;
use rivermark_types::{DatabaseIndex, NodeId, SessionId, ShardId, StreamKey};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tonic::transport::Server;
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use super::links::Links;

/// Records all calls.
#[derive(Default)]
pub struct Sink {
    pub effects: Mutex<Vec<(ShardId, Effect)>>,
    pub lost: Mutex<Vec<ShardId>>,
    /// The sum of all tallies.
    pub tally: Mutex<Tally>,
}

impl EffectSink for Sink {
    fn effects(&self, shard: ShardId, effects: Vec<Effect>) {
        self.effects.lock().extend(effects.into_iter().map(|effect| (shard, effect)));
    }

    fn tally(&self, _: ShardId, tally: &Tally) {
        let mut sum = self.tally.lock();
        sum.hits += tally.hits;
        sum.misses += tally.misses;
        sum.expired += tally.expired;
    }

    fn leadership_lost(&self, shard: ShardId) {
        self.lost.lock().push(shard);
    }
}

/// How long any expected event may take on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(60);

pub struct RunningNode {
    pub node: Arc<RaftNode>,
    pub sink: Arc<Sink>,
    runtime: Runtime,
}

impl RunningNode {
    /// # Panics
    /// If the future hangs.
    #[track_caller]
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime
            .block_on(async { tokio::time::timeout(TIMEOUT, future).await })
            .expect("a result in time")
    }

    pub fn spawn<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.runtime.spawn(future)
    }
}

pub struct Cluster {
    pub initial: InitialCluster,
    pub snapshot_log_bytes: u64,
    pub scrub: ScrubOptions,
    pub compare_every: Duration,
    pub timing: Timing,
    /// The connections between the nodes. Without these, they use TCP.
    pub links: Option<Links>,
    pub fs: SharedFileSystem,
    pub nodes: Vec<Option<RunningNode>>,
    /// Dropped after the nodes, which would otherwise create files while it is removed.
    pub directory: TempDir,
}

pub const KEY: &str = "k";

impl Cluster {
    /// Starts `count` nodes and waits until every shard has a leader.
    pub fn start(count: u64, shards: u32, replication: u32) -> Self {
        let mut cluster = Self::prepare(count, shards, replication);
        for id in 1..=count {
            cluster.start_node(id);
        }
        cluster.wait_for_leaders();
        cluster
    }

    /// Starts three nodes with one shard.
    pub fn start_linked(links: &Links) -> Self {
        let mut cluster = Self::prepare(3, 1, 3);
        cluster.links = Some(links.clone());
        for id in 1..=3 {
            cluster.start_node(id);
        }
        cluster.wait_for_leaders();
        cluster
    }

    pub fn prepare(count: u64, shards: u32, replication: u32) -> Self {
        // Set RUST_LOG=rivermark=debug to see what happens.
        let level = std::env::var("RUST_LOG").unwrap_or_else(|_| "error".to_owned());
        let filter: Targets = level.parse().expect("RUST_LOG is a filter");
        let lines = tracing_subscriber::fmt::layer().with_test_writer().with_filter(filter);
        let _ = tracing_subscriber::registry().with(lines).try_init();
        let nodes = (1..=count)
            .map(|id| {
                let [rpc_port] = free_ports();
                Node {
                    id: NodeId::new(id),
                    rpc_address: format!("127.0.0.1:{rpc_port}"),
                    resp_address: format!("127.0.0.1:{}", 20000 + id),
                    resp_tls_address: String::new(),
                    http_address: String::new(),
                    state: NodeState::Active,
                }
            })
            .collect();
        Self {
            directory: tempfile::tempdir().unwrap(),
            initial: InitialCluster { nodes, shards, replication },
            snapshot_log_bytes: 64 << 20,
            scrub: ScrubOptions::OFF,
            compare_every: Duration::ZERO,
            timing: Timing::default(),
            links: None,
            fs: Arc::new(OsFileSystem),
            nodes: (0..count).map(|_| None).collect(),
        }
    }

    pub fn data_dir(&self, id: u64) -> PathBuf {
        self.directory.path().join(id.to_string())
    }

    pub fn start_node(&mut self, id: u64) {
        let address = self.initial.nodes[id as usize - 1].rpc_address.clone();
        let running = self.launch(id, Role::Replica, &self.data_dir(id), Some(&address));
        self.nodes[id as usize - 1] = Some(running);
    }

    pub fn launch(&self, id: u64, role: Role, data_dir: &Path, listen: Option<&str>) -> RunningNode {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let sink = Arc::new(Sink::default());
        let log = rivermark_raft_log::Options {
            segment_bytes: 4 << 20,
            cache_bytes: 1 << 20,
            ..Default::default()
        };
        let options = NodeOptions {
            node_id: NodeId::new(id),
            role,
            fs: Arc::clone(&self.fs),
            data_dir: data_dir.to_owned(),
            clock: Arc::new(SystemClock),
            dialer: self.dialer(id),
            initial: self.initial.clone(),
            advertised: Node {
                id: NodeId::new(id),
                rpc_address: listen.unwrap_or("127.0.0.1:1").to_owned(),
                resp_address: format!("127.0.0.1:{}", 20000 + id),
                ..self.initial.nodes[0].clone()
            },
            bootstrap_delay: Duration::ZERO,
            discovery_name: None,
            zone: String::new(),
            cache: None,
            timing: self.timing,
            log,
            snapshot_log_bytes: self.snapshot_log_bytes,
            scrub: self.scrub,
            compare_every: self.compare_every,
            protocol_version: rivermark_types::versions::PROTOCOL_VERSION,
            streams: rivermark_stream::STREAMS,
            history: rivermark_raft::HistoryOptions::default(),
            effect_sink: Arc::clone(&sink) as Arc<dyn EffectSink>,
        };
        let node = runtime.block_on(async {
            let node = RaftNode::start(options).await.unwrap();
            if let Some(address) = listen {
                let listener = tokio::net::TcpListener::bind(address).await.unwrap();
                let incoming = tonic::transport::server::TcpIncoming::from(listener).with_nodelay(Some(true));
                let server = Server::builder().add_routes(node.grpc_routes());
                let mux = rivermark_mux::Server::new(node.mux_routes(), Silence::IsTolerated);
                let incoming = incoming.map(|accepted| Box::new(accepted.unwrap()) as Connection);
                tokio::spawn(server.serve_with_incoming(mux.intercept(incoming.map(|it| (it, None)))));
            }
            node
        });
        RunningNode { node, sink, runtime }
    }

    fn dialer(&self, id: u64) -> Arc<dyn Dialer> {
        let addresses = || self.initial.nodes.iter().map(|node| node.rpc_address.clone()).collect();
        self.links.as_ref().map_or_else(|| Arc::new(TcpDialer) as _, |links| links.dialer(id, addresses()))
    }

    pub fn node(&self, id: u64) -> &RunningNode {
        self.nodes[id as usize - 1].as_ref().unwrap()
    }

    pub fn running(&self) -> impl Iterator<Item = &RunningNode> {
        self.nodes.iter().flatten()
    }

    /// Crashes a node.
    pub fn kill(&mut self, id: u64) {
        let RunningNode { node, sink, runtime } = self.nodes[id as usize - 1].take().unwrap();
        drop((node, sink));
        runtime.shutdown_timeout(TIMEOUT);
    }

    pub fn stop(&mut self, id: u64) {
        let running = self.nodes[id as usize - 1].take().unwrap();
        running.block_on(running.node.shutdown());
        running.runtime.shutdown_timeout(TIMEOUT);
    }

    pub fn shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        (1..=self.initial.shards).map(ShardId::new)
    }

    pub fn wait_for_leaders(&self) {
        wait("every shard has a leader", || {
            self.shards().all(|shard| self.leader(shard).is_some()).then_some(())
        });
    }

    /// Returns the running node that leads a shard.
    pub fn leader(&self, shard: ShardId) -> Option<u64> {
        self.running().map(|running| running.node.node_id().get()).find(|id| self.leads(*id, shard))
    }

    /// Whether a node believes that it leads a shard.
    pub fn leads(&self, id: u64, shard: ShardId) -> bool {
        let replica = self.node(id).node.replica(shard);
        replica.is_some_and(|replica| replica.leadership().borrow().is_local_leader)
    }

    /// Like [`Self::leader`], but waits until there is one.
    pub fn wait_for_leader(&self, shard: ShardId) -> u64 {
        wait("the shard has a leader", || self.leader(shard))
    }

    pub fn leader_replica(&self, shard: ShardId) -> Option<Arc<Replica>> {
        let leader = self.leader(shard)?;
        self.node(leader).node.replica(shard)
    }

    /// Waits until all running replicas of a shard have the same state.
    pub fn wait_until_equal(&self, shard: ShardId) -> u64 {
        wait("replicas are equal", || {
            let hosts = self
                .running()
                .filter(|r| r.node.topology().borrow().replicas(shard).contains(&r.node.node_id()));
            // All replicas must exist already.
            let replicas = hosts.map(|r| r.node.replica(shard)).collect::<Option<Vec<_>>>()?;
            let digests: Vec<u64> = replicas
                .iter()
                .map(|replica| replica.with_machine(|machine: &Machine| machine.digest()))
                .collect();
            let applied: Vec<_> = replicas.iter().map(|replica| replica.status().applied).collect();
            let is_equal = |all: &[u64]| all.iter().all(|digest| *digest == all[0]);
            (is_equal(&digests) && applied.iter().all(|a| *a == applied[0])).then(|| digests[0])
        })
    }
}

pub fn wait<T>(what: &str, mut check: impl FnMut() -> Option<T>) -> T {
    wait_or_show(what, || check().ok_or("nothing yet"))
}

/// Waits until `check` succeeds. If that takes too long, the panic shows its last error.
pub fn wait_or_show<T, E: Debug>(what: &str, mut check: impl FnMut() -> Result<T, E>) -> T {
    let start = Instant::now();
    loop {
        let instead = match check() {
            Ok(found) => return found,
            Err(instead) => instead,
        };
        assert!(start.elapsed() < TIMEOUT, "not within {TIMEOUT:?}: {what}, but {instead:#?}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

pub fn key() -> StreamKey {
    StreamKey::new(DatabaseIndex::default(), Bytes::from_static(KEY.as_bytes()))
}

pub fn add(value: &[u8]) -> Command {
    Command::XAdd(XAdd {
        key: key(),
        missing_key: MissingKey::Create,
        trim: None,
        id: NewEntryId::Auto,
        fields: Fields::from_pairs([(&b"f"[..], value)]),
    })
}

/// A session with a shard, like that of a router.
pub struct Session {
    pub id: SessionId,
    pub next: u64,
}

impl Session {
    pub fn new(id: u64) -> Self {
        Self { id: SessionId::new(id), next: 1 }
    }

    pub fn part(&mut self, commands: &[Command]) -> EncodedPart {
        let mut builder = PartBuilder::new(self.id, self.next, self.next);
        for command in commands {
            builder.push(command);
        }
        self.next += commands.len() as u64;
        EncodedPart::new(&builder.finish())
    }

    /// Repeats a write until a leader has acknowledged it, like a router.
    pub fn write(&mut self, cluster: &Cluster, shard: ShardId, value: &[u8]) {
        let part = self.part(&[add(value)]);
        wait("a write is acknowledged", || {
            let leader = cluster.leader(shard)?;
            let running = cluster.node(leader);
            let receiver = running.node.replica(shard)?.submit(part.clone());
            let answer = running
                .block_on(async { tokio::time::timeout(Duration::from_secs(2), receiver).await })
                .ok()?;
            match answer.expect("every submission is answered") {
                Ok(PartOutcome::Applied(outcomes)) => {
                    assert!(matches!(outcomes[..], [Outcome::EntryId(_)]), "{outcomes:?}");
                    Some(())
                }
                Ok(other) => panic!("{other:?}"),
                Err(ProposeError::Overloaded) => panic!("overloaded"),
                Err(_) => None,
            }
        });
    }
}

/// Reads the length of the stream at the leader, linearizably.
pub fn length(cluster: &Cluster, shard: ShardId) -> i64 {
    wait("a read is served", || {
        let running = cluster.node(cluster.leader(shard)?);
        let replica = running.node.replica(shard)?;
        running.block_on(replica.read_barrier()).ok()?;
        let now = replica.now();
        match replica.with_machine(|machine: &Machine| {
            machine.try_query(now, &Query::XLen(key()), replica.blobs()).expect("no blob is needed")
        }) {
            Outcome::Integer(length) => Some(length),
            other => panic!("{other:?}"),
        }
    })
}
