//! Servers that are started for a measurement and stopped after it.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

pub const REDIS_PORT: u16 = 27_379;
/// The port of the redis-server with replicas, which take the two ports after it.
pub const REPLICATED_REDIS_PORT: u16 = 27_389;
/// The port of a cluster's first node; the others take the ports after it.
pub const RIVERMARK_PORT: u16 = 1_479;

/// The port of the first NATS server. Each server takes two ports: one for clients, then one for the
/// cluster's routes.
pub const NATS_PORT: u16 = 27_579;

/// A running server, stopped when this value is dropped.
pub struct Server {
    child: Child,
    /// Process ids of a cluster's nodes; empty for other servers.
    pub node_pids: Vec<u32>,
}

impl Server {
    pub fn spawn(command: &mut Command) -> Result<Self> {
        let child =
            command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().context("starting a server")?;
        Ok(Self { child, node_pids: Vec::new() })
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // SIGTERM first, so that `dev` stops its children.
        if let Some(pid) = i32::try_from(self.child.id()).ok().and_then(rustix::process::Pid::from_raw) {
            let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
        }
        let deadline = Instant::now() + Duration::from_secs(10);
        while Instant::now() < deadline {
            if matches!(self.child.try_wait(), Ok(Some(_))) {
                return;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Starts a redis-server with two replicas, each of which syncs every write, and waits until the replicas
/// follow.
pub fn start_replicated_redis(
    program: impl Fn() -> Command,
    directory: &Path,
    port: u16,
    port_for_replicas: u16,
) -> Result<Vec<Server>> {
    let mut servers = vec![start_redis_with(program(), &directory.join("primary"), port, &[])?];
    let primary = port_for_replicas.to_string();
    for number in 1..=2 {
        let follow = ["--replicaof", "127.0.0.1", &primary];
        servers.push(start_redis_with(
            program(),
            &directory.join(format!("replica-{number}")),
            port + number,
            &follow,
        )?);
    }
    wait_until("timed out waiting for the replicas of redis-server", || {
        info(port, "replication").is_ok_and(|reply| reply.matches("state=online").count() == 2)
    })?;
    Ok(servers)
}

/// Starts a redis-server with a command that ends in the program, and with more options.
pub fn start_redis_with(mut program: Command, directory: &Path, port: u16, more: &[&str]) -> Result<Server> {
    std::fs::create_dir_all(directory)?;
    let child = program
        .args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--save", ""])
        .args(["--appendonly", "yes", "--appendfsync", "always", "--repl-diskless-sync-delay", "0"])
        .args(more)
        .arg("--dir")
        .arg(directory)
        .stdout(Stdio::null())
        .spawn()
        .context("starting redis-server")?;
    let server = Server { child, node_pids: Vec::new() };
    wait_until("timed out waiting for redis-server", || TcpStream::connect(("127.0.0.1", port)).is_ok())?;
    Ok(server)
}

/// Starts a cluster of NATS servers with JetStream, or a single one. Returns them and the host:port of each,
/// separated by commas. `reached_at` returns the port at which the others reach the route on a port.
pub fn start_nats(
    program: impl Fn() -> Command,
    directory: &Path,
    port: u16,
    nodes: u16,
    sync: NatsSync,
    reached_at: impl Fn(u16) -> Result<u16>,
) -> Result<(Vec<Server>, String)> {
    let client = |node: u16| port + 2 * node;
    let route_ports = (0..nodes).map(|node| reached_at(client(node) + 1)).collect::<Result<Vec<_>>>()?;
    let routes: Vec<String> =
        route_ports.iter().map(|port| format!("nats-route://127.0.0.1:{port}")).collect();
    let mut servers = Vec::new();
    for node in 0..nodes {
        let data = directory.join(node.to_string());
        std::fs::create_dir_all(&data)?;
        let interval = if sync == NatsSync::Always { "sync_interval: always" } else { "" };
        let mut configuration = format!(
            "listen: \"127.0.0.1:{}\"\nserver_name: n{node}\njetstream {{ store_dir: {:?}\n{interval} }}\n",
            client(node),
            data.display().to_string()
        );
        if nodes > 1 {
            let listen = format!(
                "listen: \"127.0.0.1:{}\"\nadvertise: \"127.0.0.1:{}\"",
                client(node) + 1,
                route_ports[usize::from(node)]
            );
            configuration +=
                &format!("cluster {{ name: bench\n{listen}\nroutes: [{}] }}\n", routes.join(", "));
        }
        let file = data.join("nats.conf");
        std::fs::write(&file, configuration)?;
        let child = program().arg("--config").arg(&file).stderr(Stdio::null()).spawn();
        servers.push(Server { child: child.context("starting nats-server")?, node_pids: Vec::new() });
        wait_until("timed out waiting for nats-server", || {
            TcpStream::connect(("127.0.0.1", client(node))).is_ok()
        })?;
    }
    let addresses: Vec<String> = (0..nodes).map(|node| format!("127.0.0.1:{}", client(node))).collect();
    Ok((servers, addresses.join(",")))
}

/// When NATS syncs writes to disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NatsSync {
    /// Every two minutes, which is its default.
    Lazy,
    /// Before it acknowledges a write.
    Always,
}

/// A section of the INFO reply of a server on this machine.
pub fn info(port: u16, section: &str) -> Result<String> {
    let mut connection = TcpStream::connect(("127.0.0.1", port))?;
    connection.write_all(format!("INFO {section}\r\nQUIT\r\n").as_bytes())?;
    let mut reply = String::new();
    connection.read_to_string(&mut reply)?;
    Ok(reply)
}

/// Waits for at most a minute.
pub fn wait_until(timeout_message: &'static str, mut condition: impl FnMut() -> bool) -> Result<()> {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        if Instant::now() > deadline {
            bail!(timeout_message);
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

/// The `--target` argument of `rivermark bench` for the cluster started here.
pub fn rivermark_target(nodes: u16) -> String {
    let addresses = (0..nodes).map(|node| format!("127.0.0.1:{}", RIVERMARK_PORT + node));
    format!("rivermark={}", addresses.collect::<Vec<_>>().join(","))
}

/// Starts a cluster and waits until it is ready.
pub fn start_rivermark(binary: &Path, directory: &Path, nodes: u16, shards: u16) -> Result<Server> {
    let mut dev = Command::new(binary);
    dev.arg("dev");
    start_cluster(dev, directory, nodes, shards)
}

/// Like [`start_rivermark`], with a command that ends in `rivermark dev` and may already have options.
pub fn start_cluster(dev: Command, directory: &Path, nodes: u16, shards: u16) -> Result<Server> {
    start_cluster_at(RIVERMARK_PORT, dev, directory, nodes, shards)
}

/// Like [`start_cluster`], with the port of the first node.
pub fn start_cluster_at(
    port: u16,
    mut dev: Command,
    directory: &Path,
    nodes: u16,
    shards: u16,
) -> Result<Server> {
    let mut child = dev
        .args(["--format", "json", "--port", &port.to_string()])
        .args(["--nodes", &nodes.to_string(), "--shards", &shards.to_string(), "--data-dir"])
        .arg(directory)
        .stdout(Stdio::piped())
        .spawn()
        .context("starting rivermark dev")?;
    let stdout = child.stdout.take().context("stdout is piped")?;
    let mut server = Server { child, node_pids: Vec::new() };
    let mut report = String::new();
    BufReader::new(stdout).read_line(&mut report)?;
    server.node_pids = pids_of(&report).context("the cluster did not become ready")?;
    Ok(server)
}

/// The process ids in the output of `rivermark dev --format json`.
fn pids_of(report: &str) -> Option<Vec<u32>> {
    let report: serde_json::Value = serde_json::from_str(report).ok()?;
    let pid = |node: &serde_json::Value| node["pid"].as_u64().and_then(|pid| u32::try_from(pid).ok());
    report["nodes"].as_array()?.iter().map(pid).collect()
}
