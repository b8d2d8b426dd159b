//! Real nodes that talk over loopback. Each has a runtime of its own, and a node crashes when its runtime ends.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt;
use rivermark_cluster::{Node, NodeState};
use rivermark_commands::command::{
    Acknowledgement, GroupReadFrom, GroupRef, GroupStart, MissingKey, NewEntryId, ReadBudget, References,
    Trim, TrimKeep, TrimPrecision, XAdd, XGroupCreate, XReadGroup,
};
use rivermark_commands::outcome::StreamClaims;
use rivermark_commands::query::{Direction, XRange};
use rivermark_commands::{Command, Outcome, Query};
use rivermark_fs::OsFileSystem;
use rivermark_mux::{Connection, Silence};
use rivermark_raft::{InitialCluster, NodeOptions, RaftNode, Role, ScrubOptions, TcpDialer, Timing};
use rivermark_tests::SystemClock;
use rivermark_tests::ports::free_ports;
use rivermark_types::versions;
use rivermark_types::{ConsumerName, EntryId, GroupName, NodeId, ShardId};
use rivermark_wire::peer as wire;
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

use super::leaders::{add, key};
use crate::endpoint::{GroupWait, WaitCondition};
use crate::link::peer::PeerOptions;
use crate::{ClientOptions, Counters, PeerService, ShardClients, ShardHost, Wake};

const NODES: u64 = 3;
const SHARD: ShardId = ShardId::new(1);
/// How long any expected event may take on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

struct TestNode {
    raft: Arc<RaftNode>,
    clients: Arc<ShardClients>,
    counters: Arc<Counters>,
    runtime: Runtime,
}

struct Cluster {
    nodes: Vec<Option<TestNode>>,
    /// Dropped after the nodes, which would otherwise create files while it is removed.
    _directory: TempDir,
}

impl Cluster {
    fn start() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let rpc_ports: [u16; NODES as usize] = free_ports();
        let initial_nodes: Vec<Node> = (1..=NODES)
            .zip(rpc_ports)
            .map(|(id, rpc_port)| Node {
                id: NodeId::new(id),
                rpc_address: format!("127.0.0.1:{rpc_port}"),
                resp_address: format!("127.0.0.1:{}", 20_000 + id),
                resp_tls_address: String::new(),
                http_address: format!("127.0.0.1:{}", 30_000 + id),
                state: NodeState::Active,
            })
            .collect();
        let initial = InitialCluster { nodes: initial_nodes, shards: 1, replication: 3 };
        let nodes = (1..=NODES).map(|id| Some(launch(id, &initial, &directory))).collect();
        let cluster = Self { _directory: directory, nodes };
        // Leadership stays where it is once the preferred node leads.
        let preferred =
            || cluster.node(1).raft.topology().borrow().replicas(SHARD).first().map(|node| node.get());
        cluster
            .wait("the preferred leader", || cluster.leader().filter(|leader| preferred() == Some(*leader)));
        cluster
    }

    fn node(&self, id: u64) -> &TestNode {
        self.nodes[id as usize - 1].as_ref().expect("alive")
    }

    fn alive(&self) -> impl Iterator<Item = &TestNode> {
        self.nodes.iter().flatten()
    }

    fn leader(&self) -> Option<u64> {
        let leads = |running: &&TestNode| {
            running.raft.replica(SHARD).is_some_and(|replica| replica.leadership().borrow().is_local_leader)
        };
        self.alive().find(leads).map(|running| running.raft.node_id().get())
    }

    fn kill(&mut self, id: u64) {
        let TestNode { raft, clients, runtime, .. } = self.nodes[id as usize - 1].take().expect("alive");
        drop((raft, clients));
        runtime.shutdown_timeout(TIMEOUT);
    }

    fn wait<T>(&self, what: &str, mut check: impl FnMut() -> Option<T>) -> T {
        let start = Instant::now();
        loop {
            if let Some(found) = check() {
                return found;
            }
            assert!(start.elapsed() < TIMEOUT, "no {what}");
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

fn launch(id: u64, initial: &InitialCluster, directory: &TempDir) -> TestNode {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.expect("a runtime");
    let counters = Arc::new(Counters::default());
    let address = initial.nodes[id as usize - 1].rpc_address.clone();
    let data_dir = directory.path().join(id.to_string());
    std::fs::create_dir_all(&data_dir).expect("a directory");
    let host = ShardHost::new(Arc::clone(&counters));
    let options = NodeOptions {
        node_id: NodeId::new(id),
        role: Role::Replica,
        fs: Arc::new(OsFileSystem),
        data_dir,
        clock: Arc::new(SystemClock),
        dialer: Arc::new(TcpDialer),
        initial: initial.clone(),
        advertised: initial.nodes[id as usize - 1].clone(),
        bootstrap_delay: Duration::ZERO,
        discovery_name: None,
        zone: String::new(),
        timing: Timing::default(),
        log: rivermark_raft_log::Options { segment_bytes: 4 << 20, ..Default::default() },
        snapshot_log_bytes: 64 << 20,
        scrub: ScrubOptions::OFF,
        compare_every: Duration::ZERO,
        protocol_version: versions::PROTOCOL_VERSION,
        streams: rivermark_stream::STREAMS,
        history: rivermark_raft::HistoryOptions::default(),
        effect_sink: Arc::clone(&host) as _,
        cache: None,
    };
    let (raft, clients) = runtime.block_on(async {
        let raft = RaftNode::start(options).await.expect("started");
        host.attach(&raft);
        let topology = raft.topology();
        let peer = PeerOptions {
            node: raft.node_id(),
            cluster_id: Box::new(move || topology.borrow().cluster_id()),
            status: Box::new(|_| wire::NodeStatus::default()),
        };
        let service = PeerService::new(Arc::clone(&host) as _, peer);
        let listener = tokio::net::TcpListener::bind(address).await.expect("its port");
        let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
        let server = Server::builder().add_routes(raft.grpc_routes()).add_service(service.grpc());
        let mux = rivermark_mux::Server::new(service.add_to(raft.mux_routes()), Silence::Closes);
        let incoming = incoming.map(|accepted| Box::new(accepted.expect("accepted")) as Connection);
        tokio::spawn(server.serve_with_incoming(mux.intercept(incoming.map(|it| (it, None)))));
        let clients = ShardClients::of_node(&raft, &host, ClientOptions::new(30_000), Arc::clone(&counters));
        (raft, clients)
    });
    TestNode { raft, clients, counters, runtime }
}

async fn values(clients: &ShardClients) -> Vec<u64> {
    let all = XRange {
        key: key("s"),
        start: EntryId::MIN,
        end: EntryId::MAX,
        count: None,
        direction: Direction::Forward,
    };
    let outcomes = clients.query(SHARD, vec![Query::XRange(all)]).await.expect("a leader");
    let [Outcome::Entries(entries)] = &outcomes[..] else { panic!("XRANGE answers entries: {outcomes:?}") };
    let number = |value: &[u8]| std::str::from_utf8(value).expect("text").parse().expect("a number");
    entries.iter().map(|entry| number(entry.fields.expect("live").next().expect("a pair").1)).collect()
}

/// Submits numbers in order until it is told to stop, with several in flight at a time. Counts those that were applied.
async fn load(
    clients: Arc<ShardClients>,
    mut stop: tokio::sync::watch::Receiver<bool>,
    applied: Arc<AtomicU64>,
) {
    let mut in_flight = std::collections::VecDeque::new();
    let mut next = 0;
    loop {
        let stopping = *stop.borrow_and_update();
        if stopping && in_flight.is_empty() {
            return;
        }
        if !stopping && in_flight.len() < 32 {
            clients.room(SHARD).await;
            in_flight.push_back(clients.submit(SHARD, vec![add(next)]));
            next += 1;
            continue;
        }
        let answer = in_flight.pop_front().expect("not empty");
        let outcomes = answer.await.expect("no error in a failover");
        assert!(matches!(outcomes[..], [Outcome::EntryId(_)]), "{outcomes:?}");
        applied.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn a_leader_crash_causes_no_loss_duplicate_or_error() {
    let mut cluster = Cluster::start();
    let leader = cluster.wait("leader", || cluster.leader());
    let survivor = leader % NODES + 1;
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let running = cluster.node(survivor);
    let clients = Arc::clone(&running.clients);
    let applied = Arc::<AtomicU64>::default();
    let loaded = running.runtime.spawn(load(Arc::clone(&clients), stopped, Arc::clone(&applied)));
    let wait_for_progress = |cluster: &Cluster| {
        let goal = applied.load(Ordering::Relaxed) + 100;
        cluster.wait("progress", || (applied.load(Ordering::Relaxed) > goal).then_some(()));
    };
    wait_for_progress(&cluster);
    cluster.kill(leader);
    cluster.wait("new leader", || cluster.leader());
    wait_for_progress(&cluster);
    stop.send_replace(true);
    let running = cluster.node(survivor);
    running.runtime.block_on(loaded).expect("every submission succeeds");
    let values = running.runtime.block_on(values(&clients));
    assert_eq!(values, (0..applied.load(Ordering::Relaxed)).collect::<Vec<_>>());
    assert_eq!(running.counters.sessions.get(), 1);
}

fn group() -> GroupName {
    GroupName::new(Bytes::from_static(b"g"))
}

fn read_group(consumer: u64, claim_min_idle_ms: Option<u64>) -> Command {
    Command::XReadGroup(XReadGroup {
        group: group(),
        consumer: ConsumerName::new(Bytes::from(consumer.to_string())),
        count: Some(1),
        budget: ReadBudget::UNLIMITED,
        claim_min_idle_ms,
        acknowledgement: Acknowledgement::Explicit,
        streams: vec![(key("s"), GroupReadFrom::New)],
        connection: None,
    })
}

fn create_group() -> Command {
    Command::XGroupCreate(XGroupCreate {
        target: GroupRef { key: key("s"), group: group() },
        start: GroupStart::Last,
        missing_key: MissingKey::Create,
        entries_read: None,
    })
}

fn group_wait(consumer: u64) -> GroupWait {
    GroupWait {
        group: group(),
        keys: vec![key("s")],
        count: Some(1),
        claim_min_idle_ms: None,
        consumer: ConsumerName::new(Bytes::from(consumer.to_string())),
        acknowledgement: Acknowledgement::Explicit,
    }
}

/// Runs a blocking XREADGROUP with COUNT 1.
async fn blocked_read(
    clients: Arc<ShardClients>,
    consumer: u64,
    claim_min_idle_ms: Option<u64>,
) -> Vec<StreamClaims> {
    let condition = WaitCondition::Group(GroupWait { claim_min_idle_ms, ..group_wait(consumer) });
    let mut wait = clients.wait(vec![(SHARD, condition)], None);
    loop {
        assert!(matches!(wait.woken().await, Wake::Woken(_)));
        let command = read_group(consumer, claim_min_idle_ms);
        let mut outcomes = clients.submit(SHARD, vec![command]).await.expect("a leader");
        match outcomes.remove(0) {
            Outcome::Streams(read) if read.streams.is_empty() => {}
            Outcome::Streams(read) => {
                let unclaimed = |read| StreamClaims { read, deliveries: Vec::new() };
                return read.streams.into_iter().map(unclaimed).collect();
            }
            Outcome::StreamsClaimed(claims) => return claims,
            other => panic!("{other:?}"),
        }
    }
}

/// These nodes have no task that tells a new shard its version.
#[test]
fn a_new_shard_gets_its_version_before_its_first_command() {
    let cluster = Cluster::start();
    let running = cluster.node(cluster.wait("leader", || cluster.leader()));
    let version =
        || running.raft.replica(SHARD).expect("it leads").with_machine(rivermark_stream::Machine::version);
    assert_eq!(version(), versions::FIRST);
    let created =
        running.runtime.block_on(async { running.clients.submit(SHARD, vec![create_group()]).await });
    assert_eq!(created, Ok(vec![Outcome::Done]));
    assert_eq!(version(), versions::PROTOCOL_VERSION);
}

#[test]
fn blocked_readers_outlive_their_leader() {
    let mut cluster = Cluster::start();
    let leader = cluster.wait("leader", || cluster.leader());
    let first = leader % NODES + 1;
    let second = (leader + 1) % NODES + 1;
    let running = cluster.node(first);
    let created =
        running.runtime.block_on(async { running.clients.submit(SHARD, vec![create_group()]).await });
    assert_eq!(created, Ok(vec![Outcome::Done]));
    let readers: Vec<_> = (0..20)
        .map(|consumer| {
            let running = cluster.node(if consumer % 2 == 0 { first } else { second });
            running.runtime.spawn(blocked_read(Arc::clone(&running.clients), consumer, None))
        })
        .collect();
    cluster.wait("parked readers", || (cluster.node(leader).counters.waiters.get() == 20).then_some(()));
    cluster.kill(leader);
    let parked = || cluster.alive().map(|running| running.counters.waiters.get()).sum::<u64>();
    cluster.wait("readers at the new leader", || (parked() == 20).then_some(()));
    let running = cluster.node(first);
    running.runtime.block_on(async {
        for number in 0..20 {
            running.clients.submit(SHARD, vec![add(number)]).await.expect("a leader");
        }
        for reader in readers {
            let read = tokio::time::timeout(TIMEOUT, reader).await.expect("woken");
            assert_eq!(read.expect("served")[0].read.entries.len(), 1);
        }
    });
    cluster.wait("empty wait queue", || (parked() == 0).then_some(()));
    // Each reader wakes once, and some wake once more, because they came before the new leader had begun or before it saw a
    // grant. If every entry woke all readers, there would be 210 wakes.
    let wakes: u64 = cluster.alive().map(|running| running.counters.wakes.get()).sum();
    assert!((20..=60).contains(&wakes), "{wakes} wakes");
}

#[test]
fn a_claiming_reader_is_woken_by_time_alone_and_by_the_next_leader() {
    const IDLE_MS: u64 = 4000;
    let mut cluster = Cluster::start();
    let running = cluster.node(1);
    running.runtime.block_on(async {
        let commands = vec![create_group(), add(1), add(2), read_group(0, None), read_group(0, None)];
        running.clients.submit(SHARD, commands).await.expect("a leader");
        let served = blocked_read(Arc::clone(&running.clients), 1, Some(50)).await;
        assert_eq!(served[0].read.entries.len(), 1);
        assert!(served[0].deliveries[0].idle_ms >= 50, "{served:?}");
    });
    // Leadership may have moved since the start if the machine is busy.
    let leader = cluster.wait("a leader", || cluster.leader());
    let client = leader % NODES + 1;
    let running = cluster.node(client);
    let reader = running.runtime.spawn(blocked_read(Arc::clone(&running.clients), 2, Some(IDLE_MS)));
    // After a long stall, the entry is idle for long enough already.
    let is_parked = || cluster.node(leader).counters.waiters.get() == 1;
    cluster.wait("a parked reader", || (is_parked() || reader.is_finished()).then_some(()));
    cluster.kill(leader);
    let running = cluster.node(client);
    let served = running.runtime.block_on(async { tokio::time::timeout(TIMEOUT, reader).await });
    let served = served.expect("woken").expect("served");
    assert_eq!(served[0].read.entries.len(), 1);
    assert!(served[0].deliveries[0].idle_ms >= IDLE_MS, "{served:?}");
}

#[test]
fn a_wait_keeps_reporting_that_its_group_was_removed() {
    let cluster = Cluster::start();
    let running = cluster.node(1);
    let destroy = Command::XGroupDestroy(GroupRef { key: key("s"), group: group() });
    running.runtime.block_on(async {
        running.clients.submit(SHARD, vec![create_group()]).await.expect("a leader");
        let mut wait = running.clients.wait(vec![(SHARD, WaitCondition::Group(group_wait(1)))], None);
        let removed = Ok(Wake::GroupRemoved(key("s"), group()));
        // The wait may not have reached the leader yet.
        let replacing = async {
            loop {
                running.clients.submit(SHARD, vec![destroy.clone(), create_group()]).await.expect("a leader");
            }
        };
        tokio::select! {
            wake = tokio::time::timeout(TIMEOUT, wait.woken()) => assert_eq!(wake, removed),
            () = replacing => {}
        }
        // A new slot map may make the reader drop the first report.
        assert_eq!(tokio::time::timeout(TIMEOUT, wait.woken()).await, removed);
    });
}

#[test]
fn a_reader_is_woken_when_an_add_is_submitted() {
    let cluster = Cluster::start();
    let running = cluster.node(1);
    let Command::XAdd(add) = add(1) else { unreachable!("it is one") };
    let keep = TrimKeep::MaxLength(0);
    let precision = TrimPrecision::Exact;
    let trim = Some(Trim { keep, precision, references: References::Keep });
    let trimmed = Command::XAdd(XAdd { id: NewEntryId::Auto, trim, ..add });
    running.runtime.block_on(async {
        running.clients.submit(SHARD, vec![trimmed.clone(), create_group()]).await.expect("a leader");
        let mut wait = running.clients.wait(vec![(SHARD, WaitCondition::Group(group_wait(1)))], None);
        // These leave no entry that could wake the reader.
        let adding = async {
            loop {
                running.clients.submit(SHARD, vec![trimmed.clone()]).await.expect("a leader");
            }
        };
        tokio::select! {
            wake = tokio::time::timeout(TIMEOUT, wait.woken()) => assert!(matches!(wake, Ok(Wake::Woken(_)))),
            () = adding => {}
        }
    });
}
