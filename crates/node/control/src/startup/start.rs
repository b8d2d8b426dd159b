//! Assembles a node, and runs it until it must stop.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures_util::future::{BoxFuture, LocalBoxFuture};
use rivermark_cluster as cluster;
use rivermark_config::{Config, InitialNode, Role};
use rivermark_fs::OsFileSystem;
use rivermark_raft::{HistoryOptions, InitialCluster, NodeOptions, RaftNode, Timing};
use rivermark_server::connection::listener::{accept, accept_tls};
use rivermark_server::node::memory_limit::history_memory;
use rivermark_server::process::clock::unix_ms;
use rivermark_server::process::data_lock::DataLock;
use rivermark_server::process::socket::listen;
use rivermark_server::security::secret::ClusterSecret;
use rivermark_server::security::tls::Certificates;
use rivermark_shards::{ClientOptions, Counters, ShardClients, ShardHost};
use rivermark_store::NodeIdentity;
use rivermark_types::NodeId;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::health::serving;
use crate::http::{self, console};
use crate::inspect::ChartCache;
use crate::node::{Node, Resources, coordinator, password_files};
use crate::startup::platform::{Listeners, Platform};
use crate::startup::running::Running;
use crate::startup::sampling::{Sampler, sample_cpu, sample_disk, sample_pressure, sample_usage};
use crate::startup::shutdown::{self, StopReason};
use crate::startup::{initial_nodes, rpc, trends};

const LOG_TARGET: &str = "rivermark_server::startup::start";

/// Starts a node on this machine.
///
/// # Errors
/// An address is in use, or the data directory cannot be used.
pub async fn start(mut config: Config) -> anyhow::Result<Running> {
    config.read_password_files()?;
    // The start of the replicas reports an identity that cannot be read.
    if let Ok(Some(stored)) = NodeIdentity::read(&OsFileSystem, &config.data_dir) {
        config.keep_router_id(stored.node.get());
    }
    tracing::info!(target: LOG_TARGET, version = rivermark_server::process::version::VERSION, config = %config.redacted(), "starting");
    for variable in Config::unknown_variables() {
        tracing::warn!(target: LOG_TARGET, variable, "ignoring an environment variable that matches no setting");
    }
    if let Some(warning) = config.ignored_password() {
        tracing::warn!(target: LOG_TARGET, "NO PASSWORD IS REQUIRED, unless ACL SETUSER has set one. {warning}");
    }
    for port in config.unreachable_ports() {
        tracing::warn!(target: LOG_TARGET, "{port}");
    }
    let hangups = signal(SignalKind::hangup()).context("cannot install the SIGHUP handler")?;
    let certificates = Certificates::load(&config)?;
    let listeners = Listeners::open(&config)?;
    let external = (config.external_port != 0).then(|| SocketAddr::new(config.bind, config.external_port));
    let external = external.map(|address| listen(address, "external clients")).transpose()?;
    let data_lock = DataLock::take(&config.data_dir)?;
    let secret = ClusterSecret::of(&config)?;
    if config.is_open_to_all() {
        tracing::warn!(target: LOG_TARGET,
            rpc = %config.rpc_address,
            "the RPC port is unauthenticated, so anyone who can reach it can act as a node: set the same \
             cluster-secret on every node, without cluster-secret-optional"
        );
    }
    let platform = Platform::for_host(&config, certificates.as_ref(), secret);
    let dialer = Arc::clone(&platform.dialer);
    let (charts, saved) = platform.cache.clone().map(|cache| ChartCache::open(cache, unix_ms())).unzip();
    let running = start_on(platform, listeners, certificates, config).await?;
    if let Some(saved) = saved {
        running.node.scanner.restore(saved.shards, &saved.queues);
        running.node.health_monitor.events.restore(saved.events);
    }
    running.services.spawn(trends::follow(Arc::clone(&running.node), charts));
    if let Some(listener) = external {
        running.services.spawn(accept(
            Arc::clone(&running.node.data_path),
            listener,
            running.connections.clone(),
        ));
    }
    running.services.spawn(password_files::follow(Arc::clone(&running.node), hangups));
    running.services.spawn(initial_nodes::diagnose(Arc::clone(&running.node), dialer));
    running.services.spawn(sample_pressure(Arc::clone(&running.node)));
    running.services.spawn(sample_usage(Arc::clone(&running.node)));
    running
        .services
        .spawn(sample_cpu(Arc::clone(&running.node.cluster), running.node.lifetime.stopping.clone()));
    Ok(Running { data_lock: Some(data_lock), ..running })
}

/// Starts a node on any platform. No other process may use its data directory. The future is boxed so that the
/// calling crate does not compile this one again.
///
/// # Errors
/// The data directory cannot be used.
pub fn start_on(
    platform: Platform,
    listeners: Listeners,
    certificates: Option<Arc<Certificates>>,
    config: Config,
) -> BoxFuture<'static, anyhow::Result<Running>> {
    Box::pin(async move {
        let Listeners { resp, resp_tls, rpc: rpc_listener, http } = listeners;
        let counters = Arc::new(Counters::default());
        let secret = platform.secret.clone();
        let default_memory = platform.history.memory_bytes;
        let memory_meter = Arc::clone(&platform.memory_meter);
        let fs = Arc::clone(&platform.fs);
        let detects_stalls = platform.dialer.detects_stalls();
        let host = ShardHost::new(Arc::clone(&counters));
        let raft = RaftNode::start(raft_options(&config, &host, platform))
            .await
            .context("cannot start the replicas")?;
        host.attach(&raft);
        let clients = shard_clients(&config, &raft, &host, counters);
        let node = Node::new(
            config,
            Arc::clone(&raft),
            Arc::clone(&host),
            clients,
            certificates.clone(),
            Resources { memory_meter, default_history_memory: default_memory, fs },
        );
        let console = console::open(&node, secret.as_deref());

        let services = TaskTracker::new();
        let connections = TaskTracker::new();
        let rpc_closing = CancellationToken::new();
        let port = rpc::peer_port(&node, secret, detects_stalls);
        services.spawn(port.serve(rpc_listener, rpc_closing.clone()));
        services.spawn(http::serve(Arc::clone(&node), http, console));
        spawn_loops(&node, &services);
        if let Some(listener) = resp {
            services.spawn(accept(Arc::clone(&node.data_path), listener, connections.clone()));
        }
        if let Some(certificates) = certificates {
            if let Some(listener) = resp_tls {
                let tls = Arc::clone(&certificates);
                services.spawn(accept_tls(Arc::clone(&node.data_path), listener, connections.clone(), tls));
            }
            services.spawn(certificates.follow(node.lifetime.stopping.clone()));
        }
        if let Some(check) = &node.health_monitor.certificates {
            services.spawn(Arc::clone(check).run(node.lifetime.stopping.clone()));
        }
        tracing::info!(target: LOG_TARGET,
            node = %node.cluster.id(),
            resp = node.config.resp_listen().map(tracing::field::display),
            resp_tls = node.config.resp_tls_listen().map(tracing::field::display),
            rpc = %node.config.rpc_address,
            http = %node.config.http_address,
            "listening"
        );
        Ok(Running { node, connections, services, rpc_closing, data_lock: None })
    })
}

/// Starts the loops that run until the node stops.
fn spawn_loops(node: &Arc<Node>, services: &TaskTracker) {
    node.data_path.spawn_loops(services);
    let Node { cluster, telemetry, health_monitor, lifetime, .. } = &**node;
    let stopping = &lifetime.stopping;
    let sampler = Sampler { cluster: Arc::clone(cluster), telemetry: Arc::clone(telemetry) };
    services.spawn(coordinator::run(Arc::clone(node)));
    services.spawn(crate::node::goal_file::follow(Arc::clone(node)));
    services.spawn(crate::node::colocation::record(Arc::clone(node)));
    services.spawn(serving::follow(
        Arc::clone(&node.serving),
        Arc::clone(&node.config),
        Arc::clone(&node.clients),
        Arc::clone(cluster),
        Arc::clone(lifetime),
    ));
    services.spawn(sampler.run(stopping.clone()));
    services.spawn(sample_disk(Arc::clone(node)));
    services.spawn(Arc::clone(&node.scanner).run(stopping.clone()));
    services.spawn(Arc::clone(health_monitor).run(stopping.clone()));
}

/// Runs a node until a signal, SHUTDOWN or a fatal error ends it.
///
/// # Errors
/// The node could not start, or had to stop because it can no longer trust its disk or its machine.
pub fn run(config: Config) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    // An async function is compiled where it is polled, so the binary would compile most of this crate a second time.
    Box::pin(run_until_stopped(config))
}

async fn run_until_stopped(config: Config) -> anyhow::Result<()> {
    let running = start(config).await?;
    match shutdown::wait(&running).await {
        StopReason::Requested(by, transfer) => {
            tracing::info!(target: LOG_TARGET, by, "stopping");
            shutdown::stop(running, transfer).await;
            Ok(())
        }
        StopReason::Fatal(error) => Err(error).context("the node stopped to protect its data"),
    }
}

fn raft_options(config: &Config, host: &Arc<ShardHost>, platform: Platform) -> NodeOptions {
    let Platform { fs, clock, dialer, log, snapshot_log_bytes, history, streams, scrub, cache, .. } =
        platform;
    let as_member = |node: InitialNode| cluster::Node {
        id: NodeId::new(node.id),
        rpc_address: node.rpc_address,
        resp_address: node.resp_address,
        resp_tls_address: node.resp_tls_address,
        http_address: node.http_address,
        state: cluster::NodeState::Active,
    };
    NodeOptions {
        node_id: NodeId::new(config.node_id),
        role: match config.role {
            Role::Replica => rivermark_raft::Role::Replica,
            Role::Router => rivermark_raft::Role::Router,
        },
        fs,
        data_dir: config.data_dir.clone(),
        clock,
        dialer,
        initial: InitialCluster {
            nodes: config.bootstrap_nodes().into_iter().map(as_member).collect(),
            shards: config.shards,
            replication: config.bootstrap_replication(),
        },
        advertised: as_member(config.advertised()),
        bootstrap_delay: Duration::from_millis(config.bootstrap_delay_ms),
        discovery_name: Some(config.discovery_name.clone()).filter(|name| !name.is_empty()),
        zone: config.zone.trim().to_owned(),
        timing: Timing {
            heartbeat_ms: config.heartbeat_ms,
            election_min_ms: config.election_min_ms,
            election_max_ms: config.election_max_ms,
            lease_reads: config.lease_reads,
        },
        log,
        snapshot_log_bytes,
        scrub,
        compare_every: platform.compare_every,
        protocol_version: platform.protocol_version,
        history: HistoryOptions { memory_bytes: history_memory(config, history.memory_bytes), ..history },
        streams,
        effect_sink: Arc::clone(host) as _,
        cache,
    }
}

fn shard_clients(
    config: &Config,
    raft: &Arc<RaftNode>,
    host: &Arc<ShardHost>,
    counters: Arc<Counters>,
) -> Arc<ShardClients> {
    ShardClients::of_node(raft, host, ClientOptions::new(config.retry_ms_max), counters)
}
