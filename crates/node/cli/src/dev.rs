//! `rivermark dev`: a whole cluster on this machine, made of real `rivermark server` processes.
//!
//! The nodes end with this process: by SIGTERM if it exits normally, otherwise by the kernel's parent-death
//! signal. A node that dies is reported and not restarted, so that a failover can be watched.

mod access;
mod certificates;
mod directory;
mod report;
mod shards;

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{ExitCode, ExitStatus};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rivermark_config::local::{self, HTTP_PORT_OFFSET, RPC_PORT_OFFSET, SHUTDOWN_MS_MAX};
use rivermark_config::{ClientListScope, Config, InitialNode, Role};
use rivermark_dial::http::http_get;
use rivermark_input::ConnectionArguments;
use rivermark_output::shell::quote;
use rivermark_output::{say, say_err};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};

use self::access::{Access, advertised_host, password_variables};
use self::certificates::{Certificates, Pair};
use self::directory::{DataDirectory, ROUTER, SECRET};
use self::report::{NodeReport, Report, TlsReport};
use crate::args::DevArguments;
use crate::table::ReportFormat;

const TLS_PORT_OFFSET: u16 = 1_000;
const KILL_AFTER: Duration = Duration::from_secs(5);
const READY_POLL: Duration = Duration::from_millis(50);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
const REPLICATION_MAX: u32 = 3;
/// The router has the id and the port of the one in the Compose file, unless a node has them.
const ROUTER_ID: u64 = 100;
const ROUTER_PORT_OFFSET: u16 = 11;

struct Node {
    id: u64,
    role: Role,
    bind: IpAddr,
    port: u16,
    data_dir: PathBuf,
    config: PathBuf,
    log: PathBuf,
}

impl Node {
    fn listen_address(&self, offset: u16) -> SocketAddr {
        let host = if offset == RPC_PORT_OFFSET { Ipv4Addr::LOCALHOST.into() } else { self.bind };
        SocketAddr::new(host, self.port + offset)
    }

    fn address(&self, offset: u16) -> String {
        let listen = self.listen_address(offset);
        SocketAddr::new(advertised_host(listen.ip()), listen.port()).to_string()
    }

    fn connection(&self) -> ConnectionArguments {
        ConnectionArguments {
            address: Some(self.address(HTTP_PORT_OFFSET)),
            config: Some(self.config.clone()),
            ..ConnectionArguments::default()
        }
    }
}

struct Running {
    node: Node,
    pid: u32,
}

type Exits = FuturesUnordered<std::pin::Pin<Box<dyn Future<Output = (usize, ExitStatus)>>>>;

/// Runs the cluster until a signal, or until its last node has died.
///
/// # Errors
/// Ports are in use, the data directory was created with other options, or a node cannot be started.
pub async fn run(arguments: DevArguments) -> anyhow::Result<ExitCode> {
    let is_certified = advertised_host(arguments.bind) == Ipv4Addr::LOCALHOST;
    if arguments.tls && !is_certified {
        bail!("the certificates of --tls are issued for 127.0.0.1: use --bind 127.0.0.1 or 0.0.0.0");
    }
    let mut directory = DataDirectory::open(&arguments)?;
    let data_dir = directory.path.clone();
    // Nodes with certificates need no secret.
    let secret = Some(data_dir.join(SECRET)).filter(|file| !arguments.tls && file.exists());
    let nodes = plan(&arguments, &data_dir);
    check_ports(&nodes, arguments.tls, directory.is_unused)?;
    let certificates =
        arguments.tls.then(|| Certificates::prepare(&data_dir, arguments.nodes)).transpose()?;
    for node in &nodes {
        let config = configure(node, &nodes, &arguments, directory.shards(), certificates.as_ref());
        let config = Config { cluster_secret_file: secret.clone().unwrap_or_default(), ..config };
        std::fs::write(&node.config, toml_edit::ser::to_string_pretty(&config)?)
            .with_context(|| format!("cannot write {}", node.config.display()))?;
    }
    Access::warn(arguments.bind);
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let exits = Exits::new();
    let mut running = Vec::new();
    for (index, node) in nodes.into_iter().enumerate() {
        let mut child = spawn(&node)?;
        let pid = child.id().context("a child just started has an id")?;
        running.push(Running { node, pid });
        exits.push(Box::pin(async move {
            let status = child.wait().await.unwrap_or_else(|error| panic!("waiting for a child: {error}"));
            (index, status)
        }));
    }
    let mut cluster = Cluster { running, certificates, exits, format: arguments.format };
    let code = tokio::select! {
        outcome = cluster.serve(&mut directory, arguments.shards) => outcome,
        _ = terminate.recv() => Ok(ExitCode::SUCCESS),
        _ = interrupt.recv() => Ok(ExitCode::SUCCESS),
    };
    cluster.stop().await;
    // A client may have written just before a signal.
    directory.is_unused &= code.is_err();
    code
}

struct Cluster {
    running: Vec<Running>,
    certificates: Option<Certificates>,
    exits: Exits,
    format: ReportFormat,
}

impl Cluster {
    /// Announces that the cluster is ready, then reports nodes that die, until none is left.
    async fn serve(
        &mut self,
        directory: &mut DataDirectory,
        wanted_shards: Option<u32>,
    ) -> anyhow::Result<ExitCode> {
        let addresses: Vec<String> =
            self.running.iter().map(|node| node.node.address(HTTP_PORT_OFFSET)).collect();
        tokio::select! {
            () = all_ready(&addresses) => {}
            Some((index, status)) = self.exits.next() => {
                let node = &self.running[index].node;
                let tail = local::log_tail(&node.log);
                let id = node.id;
                let log = node.log.display();
                bail!("node {id} exited before it was ready ({status}). Last lines of {log}:\n{tail}");
            }
        }
        directory.is_unused = false;
        self.finish_upgrade().await;
        let connections: Vec<_> = self.running.iter().map(|running| running.node.connection()).collect();
        let shards = shards::settle(&connections, directory, wanted_shards).await;
        say!("{}", self.report(shards).render(self.format)?);
        tokio::select! {
            () = shards::report_crossings(&connections) => unreachable!("it polls until it is cancelled"),
            code = self.report_exits() => Ok(code),
        }
    }

    async fn report_exits(&mut self) -> ExitCode {
        while let Some((index, status)) = self.exits.next().await {
            let Running { node, pid } = &self.running[index];
            say_err!("node {} (pid {pid}) exited: {status}. {} still running.", node.id, self.exits.len());
            // Shows the program as it was called, because it may not be on the PATH.
            let program = std::env::args().next().unwrap_or_else(|| "rivermark".to_owned());
            say_err!("restart it with: {} server --config {}", quote(program), quote(&node.config));
        }
        say_err!("all nodes have exited; their logs are next to {}", self.running[0].node.log.display());
        ExitCode::FAILURE
    }

    /// All nodes run this binary, so nobody has to decide when. The cluster also serves if this fails.
    async fn finish_upgrade(&self) {
        match crate::operate::finish_upgrade_if_needed(&self.running[0].node.connection()).await {
            Ok(true) => say_err!("upgraded the cluster: earlier releases can no longer open its data"),
            Ok(false) => {}
            Err(error) => {
                say_err!("cannot finish the upgrade: {error:#}. Run `rivermark cluster finish-upgrade`")
            }
        }
    }

    async fn stop(mut self) {
        self.signal_all(Signal::TERM);
        let drained = async { while self.exits.next().await.is_some() {} };
        if tokio::time::timeout(KILL_AFTER, drained).await.is_err() {
            self.signal_all(Signal::KILL);
            while self.exits.next().await.is_some() {}
        }
    }

    /// The future of a node's exit reaps its process. Process ids are only signalled while that future is pending.
    fn signal_all(&self, signal: Signal) {
        for Running { pid, .. } in &self.running {
            let Some(process) = i32::try_from(*pid).ok().and_then(Pid::from_raw) else { continue };
            if is_own_child(*pid) {
                let _ = kill_process(process, signal);
            }
        }
    }

    fn report(&self, shards: Option<usize>) -> Report {
        let row = |Running { node, pid }: &Running| NodeReport {
            id: node.id,
            pid: *pid,
            resp_address: node.address(0),
            tls_address: self.certificates.as_ref().map(|_| node.address(TLS_PORT_OFFSET)),
            rpc_address: node.address(RPC_PORT_OFFSET),
            http_address: node.address(HTTP_PORT_OFFSET),
            data_dir: node.data_dir.clone(),
            config: node.config.clone(),
            log: node.log.clone(),
        };
        let tls = self.certificates.as_ref().map(|certificates| {
            let Pair { certificate, key } = certificates.client();
            TlsReport { authority: certificates.authority(), certificate, key }
        });
        let rows = |role| self.running.iter().filter(move |running| running.node.role == role).map(row);
        Report { nodes: rows(Role::Replica).collect(), router: rows(Role::Router).next(), shards, tls }
    }
}

/// The kernel may have given the id to another process after ours was reaped.
fn is_own_child(pid: u32) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/stat"))
        .ok()
        .and_then(|stat| {
            let after_name = stat.rsplit_once(") ")?.1.to_owned();
            after_name.split(' ').nth(1)?.parse::<u32>().ok()
        })
        .is_some_and(|parent| parent == std::process::id())
}

/// The nodes, and then the router.
fn plan(arguments: &DevArguments, data_dir: &Path) -> Vec<Node> {
    let node = |id, role, port_offset: u16, name: &str| Node {
        id,
        role,
        bind: arguments.bind,
        port: arguments.port + port_offset,
        data_dir: data_dir.join(name),
        config: data_dir.join(format!("{name}.toml")),
        log: data_dir.join(format!("{name}.log")),
    };
    let count = arguments.nodes;
    let mut nodes: Vec<Node> =
        (1..=count).map(|id| node(id.into(), Role::Replica, id - 1, &format!("node-{id}"))).collect();
    if arguments.router {
        let id = ROUTER_ID.max(u64::from(count) + 1);
        nodes.push(node(id, Role::Router, ROUTER_PORT_OFFSET.max(count), ROUTER));
    }
    nodes
}

fn check_ports(nodes: &[Node], tls: bool, is_new: bool) -> anyhow::Result<()> {
    let remedy = if is_new {
        "try another --port"
    } else {
        "stop the program that has it, or try another --port with another --data-dir"
    };
    let mut ports = vec![(0, "RESP"), (RPC_PORT_OFFSET, "node RPC"), (HTTP_PORT_OFFSET, "HTTP")];
    if tls {
        ports.push((TLS_PORT_OFFSET, "RESP over TLS"));
    }
    for node in nodes {
        for (offset, purpose) in &ports {
            let address = node.listen_address(*offset);
            let Err(error) = TcpListener::bind(address) else { continue };
            let advice = if error.kind() == std::io::ErrorKind::AddrNotAvailable {
                format!("{} is not an address of this machine; try another --bind", address.ip())
            } else {
                let port = address.port();
                format!("port {port} ({purpose} of node {}) is not available; {remedy}", node.id)
            };
            return Err(error).context(advice);
        }
    }
    Ok(())
}

fn threads_per_node(nodes: u16) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    (cores / usize::from(nodes)).max(1)
}

fn configure(
    node: &Node,
    nodes: &[Node],
    arguments: &DevArguments,
    shards: u32,
    certificates: Option<&Certificates>,
) -> Config {
    let initial_nodes = nodes
        .iter()
        .filter(|node| node.role == Role::Replica)
        .map(|node| InitialNode {
            id: node.id,
            rpc_address: node.address(RPC_PORT_OFFSET),
            resp_address: node.address(0),
            resp_tls_address: certificates.map(|_| node.address(TLS_PORT_OFFSET)).unwrap_or_default(),
            http_address: node.address(HTTP_PORT_OFFSET),
        })
        .collect();
    let mut config = Config {
        node_id: node.id,
        role: node.role,
        data_dir: node.data_dir.clone(),
        bind: node.bind,
        port: node.port,
        rpc_address: node.listen_address(RPC_PORT_OFFSET),
        http_address: node.listen_address(HTTP_PORT_OFFSET),
        initial_nodes,
        shards,
        replication: REPLICATION_MAX.min(u32::from(arguments.nodes)),
        lease_reads: arguments.lease_reads,
        shutdown_ms_max: SHUTDOWN_MS_MAX,
        io_threads: arguments.io_threads.map_or_else(|| threads_per_node(arguments.nodes), usize::from),
        log_level: arguments.log_level.clone(),
        ..Access::of(node.bind).defaults()
    };
    let is_router = node.role == Role::Router;
    if is_router {
        // BullMQ then finds the workers behind other routers too.
        config.client_list_scope = ClientListScope::Cluster;
    }
    if let Some(certificates) = certificates {
        // All certificates are issued for the same address.
        let Pair { certificate, key } = certificates.node(if is_router { 1 } else { node.id });
        config.tls_port = node.port + TLS_PORT_OFFSET;
        config.tls_cert_file = certificate;
        config.tls_key_file = key;
        config.tls_ca_cert_file = certificates.authority();
        config.tls_cluster = true;
    }
    config
}

fn spawn(node: &Node) -> anyhow::Result<Child> {
    let mut command = Command::from(local::server(&node.config, &node.log)?);
    command.envs(password_variables()).kill_on_drop(true);
    command.spawn().with_context(|| format!("cannot start node {}", node.id))
}

async fn all_ready(addresses: &[String]) {
    let started = Instant::now();
    let mut reported = Duration::ZERO;
    for address in addresses {
        while let Some(reason) = not_ready_reason(address).await {
            if started.elapsed() > reported + PROGRESS_INTERVAL {
                reported = started.elapsed();
                say_err!("still waiting for {address} ({} s): {reason}", reported.as_secs());
            }
            tokio::time::sleep(READY_POLL).await;
        }
    }
}

async fn not_ready_reason(address: &str) -> Option<String> {
    match http_get(address, "/readyz", Duration::from_secs(1)).await {
        Ok((status, _)) if status.is_success() => None,
        Ok((_, body)) => Some(String::from_utf8_lossy(&body).trim().to_owned()),
        Err(error) => Some(format!("{error:#}")),
    }
}
