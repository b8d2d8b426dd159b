//! A cluster of real `rivermark` processes, started as the README describes.

use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

pub use crate::binary::binary;
use crate::ports::free_base;
use crate::resp::{Connection, Reply};

/// `rivermark dev` and its nodes. Nodes are numbered from 0, like their ports.
pub struct Cluster {
    base: u16,
    nodes: u16,
    tls: bool,
    dev: Option<Child>,
    restarted: Vec<Child>,
    /// The process id of each node.
    pids: Vec<u32>,
    directory: TempDir,
    /// The program that nodes run.
    program: PathBuf,
    /// What the nodes' configurations have beyond what `rivermark dev` writes.
    settings: toml::Table,
}

/// A node that is not one of the initial nodes.
#[derive(Clone, Copy, Debug)]
pub struct ExtraNode {
    pub port: u16,
    pub http_port: u16,
    pub pid: u32,
}

impl Cluster {
    /// Starts a cluster with new data, and waits until it is ready.
    ///
    /// # Panics
    /// If it is not ready within a minute.
    pub fn start(nodes: u16, shards: u16) -> Self {
        Self::make(nodes, shards, false)
    }

    /// Like [`start`](Self::start), with settings for every node, as lines of its configuration file.
    pub fn start_with(nodes: u16, shards: u16, settings: &str) -> Self {
        let mut cluster = Self::prepare(nodes, false, binary());
        cluster.settings = settings.parse().expect("the settings are TOML");
        cluster.run_dev(shards);
        cluster
    }

    /// Like [`start`](Self::start), with TLS for clients and between the nodes.
    pub fn start_tls(nodes: u16, shards: u16) -> Self {
        Self::make(nodes, shards, true)
    }

    fn make(nodes: u16, shards: u16, tls: bool) -> Self {
        let mut cluster = Self::prepare(nodes, tls, binary());
        if let Ok(bytes) = std::env::var("RIVERMARK_TEST_HISTORY_MEMORY") {
            cluster.settings.insert("history-memory".to_owned(), bytes.into());
            // Without this, the least is 16mb.
            cluster.settings.insert("enable-debug-command".to_owned(), "local".into());
        }
        cluster.run_dev(shards);
        cluster
    }

    fn prepare(nodes: u16, tls: bool, program: PathBuf) -> Self {
        let offsets: Vec<u16> = (0..nodes).flat_map(|n| [n, n + 1000, n + 2000, n + 10_000]).collect();
        let directory = TempDir::new().expect("a temporary directory");
        let base = free_base(&offsets);
        let dev = None;
        let restarted = Vec::new();
        let pids = Vec::new();
        Self { base, nodes, tls, dev, restarted, pids, directory, program, settings: toml::Table::new() }
    }

    /// Like [`start`](Self::start), with a different build than the one under test.
    pub fn start_build(program: &Path, nodes: u16, shards: u16) -> Self {
        let mut cluster = Self::prepare(nodes, false, program.to_owned());
        cluster.run_dev(shards);
        cluster
    }

    /// Starts a cluster with the data of an earlier one, which `unpack` writes to the subdirectory `data` of its argument. The
    /// ports are free ones, so the nodes find each other at new addresses.
    pub fn resume(nodes: u16, shards: u16, unpack: impl FnOnce(&Path)) -> Self {
        let mut cluster = Self::prepare(nodes, false, binary());
        unpack(cluster.directory.path());
        // With this file, `dev` would insist on the earlier ports.
        let options = format!("nodes = {nodes}\nport = {}\nshards = {shards}\n", cluster.base);
        fs::write(cluster.data().join("dev.toml"), options).expect("the directory is ours");
        cluster.run_dev(shards);
        cluster
    }

    /// Sets the program that nodes run from now on.
    pub fn use_build(&mut self, program: &Path) {
        program.clone_into(&mut self.program);
    }

    /// Starts `rivermark dev` with the existing data, and waits until it is ready.
    ///
    /// # Panics
    /// If it is not ready within a minute.
    pub fn run_dev(&mut self, shards: u16) {
        let log = fs::File::options()
            .create(true)
            .append(true)
            .open(self.directory.path().join("dev.log"))
            .expect("a log file");
        let mut dev = Command::new(&self.program)
            .args(["dev", "--format", "json", "--nodes", &self.nodes.to_string()])
            .args(["--port", &self.base.to_string(), "--shards", &shards.to_string(), "--data-dir"])
            .arg(self.data())
            .args(self.tls.then_some("--tls"))
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()
            .expect("the binary is built");
        let stdout = dev.stdout.take().expect("stdout is piped");
        self.dev = Some(dev);
        let (sender, ready) = mpsc::channel();
        std::thread::spawn(move || {
            let mut report = String::new();
            if BufReader::new(stdout).read_line(&mut report).is_ok() {
                let _ = sender.send(report);
            }
        });
        match ready.recv_timeout(Duration::from_secs(60)).ok().and_then(|report| pids_of(&report)) {
            Some(pids) => self.pids = pids,
            None => {
                let tail = tail(&self.directory.path().join("dev.log"));
                panic!("the cluster was not ready within a minute:\n{tail}");
            }
        }
        assert_eq!(self.pids.len(), usize::from(self.nodes), "the report names every node's process");
        // `dev` passes on no settings, and some take effect only at a start.
        if !self.settings.is_empty() {
            self.kill_all();
            for node in 0..self.nodes {
                self.configure(node, |config| config.extend(self.settings.clone()));
            }
            self.restart_all();
        }
    }

    /// Starts all nodes again after they were stopped, and waits until they are ready.
    pub fn restart_all(&mut self) {
        for node in 0..self.nodes {
            self.start_again(node);
        }
        self.wait_until("all nodes are ready", |cluster| {
            (0..cluster.nodes).all(|node| http_get(cluster.http_port(node), "/readyz").is_ok())
        });
    }

    /// The sum of a node's values of a metric, over all labels.
    ///
    /// # Panics
    /// If the node does not answer, or has no such metric.
    pub fn metric(&self, node: u16, name: &str) -> f64 {
        let text = http_get(self.http_port(node), "/metrics").expect("the node serves its metrics");
        assert!(text.contains(&format!("# TYPE {name} ")), "node {node} has no metric {name}");
        let lines =
            text.lines().filter(|line| line.starts_with(name) && line[name.len()..].starts_with([' ', '{']));
        lines
            .map(|line| line.rsplit(' ').next().and_then(|value| value.parse::<f64>().ok()).expect(line))
            .sum()
    }

    pub fn port(&self, node: u16) -> u16 {
        self.base + node
    }

    pub fn tls_port(&self, node: u16) -> u16 {
        self.base + 1000 + node
    }

    pub fn http_port(&self, node: u16) -> u16 {
        self.base + 2000 + node
    }

    pub fn pid(&self, node: u16) -> u32 {
        self.pids[usize::from(node)]
    }

    /// `kill -9` of a node.
    pub fn kill(&self, node: u16) {
        self.signal(node, Signal::KILL);
    }

    pub fn signal(&self, node: u16, signal: Signal) {
        let pid = i32::try_from(self.pid(node)).ok().and_then(Pid::from_raw).expect("a pid is positive");
        let _ = kill_process(pid, signal);
    }

    /// Signals the process that was started last, such as a router.
    pub fn signal_newest(&self, signal: Signal) {
        let _ = kill_process(Pid::from_child(self.restarted.last().expect("one was started")), signal);
    }

    /// Changes a node's configuration, from its next start on.
    pub fn configure(&self, node: u16, change: impl FnOnce(&mut toml::Table)) {
        let path = self.data().join(format!("node-{}.toml", node + 1));
        let text = fs::read_to_string(&path).expect("dev wrote it");
        let mut config: toml::Table = text.parse().expect("dev wrote TOML");
        change(&mut config);
        fs::write(&path, config.to_string()).expect("the directory is ours");
    }

    /// Starts a stopped node again with its data, as an operator would, and waits until it serves. The old process has
    /// to exit first, which after SIGTERM takes as long as its leadership transfer.
    pub fn restart(&mut self, node: u16) {
        self.start_again(node);
        self.wait_for_service(node);
    }

    /// Waits until a node serves, which requires a quorum.
    pub fn wait_for_service(&self, node: u16) {
        let ping = || Connection::open(self.port(node)).and_then(|mut client| client.command(&["PING"]));
        let serves = self.poll_until(|_| ping().is_ok_and(|reply| !reply.is_error()));
        assert!(
            serves,
            "node {node} answers {:?}:\n{}",
            ping(),
            tail(&self.data().join(format!("node-{}.log", node + 1)))
        );
    }

    /// Like [`restart`](Self::restart), but waits only until the node listens, not until it serves.
    pub fn start_again(&mut self, node: u16) {
        self.wait_for_exit(node);
        let id = node + 1;
        let log = fs::File::options()
            .create(true)
            .append(true)
            .open(self.data().join(format!("node-{id}.log")))
            .expect("a log");
        let child = Command::new(&self.program)
            .args(["server", "--config"])
            .arg(self.data().join(format!("node-{id}.toml")))
            .stdout(log.try_clone().expect("a second handle"))
            .stderr(log)
            .spawn()
            .expect("the binary is built");
        self.pids[usize::from(node)] = child.id();
        self.restarted.push(child);
        self.wait_until("the node listens", |cluster| Connection::open(cluster.port(node)).is_ok());
    }

    /// Waits until the process of a node that was signalled to stop has exited.
    ///
    /// # Panics
    /// If that takes longer than half a minute.
    pub fn wait_for_exit(&mut self, node: u16) {
        let pid = self.pid(node);
        let deadline = Instant::now() + Duration::from_secs(30);
        while Path::new(&format!("/proc/{pid}")).exists() {
            assert!(Instant::now() < deadline, "node {node} did not exit");
            // A node started here is a child of this process, and stays a zombie until it is waited for.
            for child in &mut self.restarted {
                let _ = child.try_wait();
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Starts a node without replicas beside the others. Returns its RESP port.
    pub fn start_router(&mut self) -> u16 {
        let port = self.start_router_with(|_| {});
        self.wait_until("the router answers", |_| {
            Connection::open(port).and_then(|mut c| c.command(&["PING"])).is_ok_and(|r| !r.is_error())
        });
        port
    }

    /// Starts a node that could hold replicas, but does not belong to the cluster yet.
    pub fn start_node(&mut self, id: u16) -> ExtraNode {
        self.start_node_with(id, |_| {})
    }

    /// Like [`start_node`](Self::start_node), with a changed configuration.
    pub fn start_node_with(&mut self, id: u16, change: impl FnOnce(&mut toml::Table)) -> ExtraNode {
        let port = self.start_router_with(|config| {
            config.insert("node-id".to_owned(), i64::from(id).into());
            config.insert("role".to_owned(), "replica".into());
            change(config);
        });
        self.wait_until("the new node answers", |_| Connection::open(port).is_ok());
        let pid = self.restarted.last().expect("it was started last").id();
        ExtraNode { port, http_port: port + 2000, pid }
    }

    /// Kills a node that no longer belongs to the cluster.
    pub fn end(&mut self, extra: ExtraNode) {
        for child in self.restarted.extract_if(.., |child| child.id() == extra.pid) {
            let mut child = child;
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Runs `rivermark cluster …` through the first node.
    pub fn operate(&self, arguments: &[&str]) -> Output {
        let address = format!("127.0.0.1:{}", self.http_port(0));
        Command::new(binary())
            .arg("cluster")
            .args(arguments)
            .args(["--address", &address])
            .output()
            .expect("the binary runs")
    }

    /// Like [`start_router`](Self::start_router), with a changed configuration. The node listens when this
    /// returns, but may not know the cluster yet.
    pub fn start_router_with(&mut self, change: impl FnOnce(&mut toml::Table)) -> u16 {
        let port = free_base(&[0, 1000, 2000, 10_000]);
        let text = fs::read_to_string(self.data().join("node-1.toml")).expect("dev wrote it");
        let mut config: toml::Table = text.parse().expect("dev wrote TOML");
        let address = |port: u16| toml::Value::from(format!("127.0.0.1:{port}"));
        config.insert("node-id".to_owned(), 100.into());
        config.insert("role".to_owned(), "router".into());
        config.insert(
            "data-dir".to_owned(),
            self.data().join(format!("router-{port}")).to_string_lossy().into_owned().into(),
        );
        config.insert("port".to_owned(), i64::from(port).into());
        config.insert("rpc-address".to_owned(), address(port + 10_000));
        config.insert("http-address".to_owned(), address(port + 2000));
        if self.tls {
            config.insert("tls-port".to_owned(), i64::from(port + 1000).into());
        }
        change(&mut config);
        let path = self.data().join(format!("router-{port}.toml"));
        fs::write(&path, config.to_string()).expect("the directory is ours");
        let log_path = self.data().join(format!("router-{port}.log"));
        let log = fs::File::create(&log_path).expect("a log");
        let child = Command::new(&self.program)
            .args(["server", "--config"])
            .arg(&path)
            .stdout(log.try_clone().expect("a second handle"))
            .stderr(log)
            .spawn()
            .expect("the binary is built");
        self.restarted.push(child);
        let listens = self.poll_until(|_| Connection::open(port).is_ok());
        assert!(listens, "the node at port {port} does not listen:\n{}", tail(&log_path));
        port
    }

    pub fn connect(&self, node: u16) -> Connection {
        Connection::open(self.port(node)).unwrap_or_else(|error| panic!("node {node}: {error}"))
    }

    /// The output of `rivermark cluster status --format json` for a node.
    pub fn status(&self, node: u16) -> serde_json::Value {
        let output = Command::new(binary())
            .args(["cluster", "status", "--format", "json", "--address"])
            .arg(format!("127.0.0.1:{}", self.http_port(node)))
            .output()
            .expect("the binary runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice(&output.stdout).expect("status is JSON")
    }

    /// The output of `rivermark doctor --format json`, or `None` if this node is unreachable.
    pub fn doctor(&self, node: u16) -> Option<serde_json::Value> {
        doctor(self.http_port(node))
    }

    /// Checks that all replicas of every shard hold the same state, and that none is missing.
    ///
    /// # Panics
    /// If two differ, or if one returns no digest within 30 seconds.
    pub fn assert_replicas_agree(&self) {
        self.wait_until("all replicas return a digest", |cluster| {
            let Some(report) = cluster.doctor(0) else { return false };
            assert_eq!(report["replicas_differ"], false, "{report:#}");
            let shards = report["shards"].as_array().map(Vec::as_slice).unwrap_or_default();
            let compared = |shard: &serde_json::Value| {
                let replicas = shard["replicas"].as_array().map(Vec::as_slice).unwrap_or_default();
                !replicas.is_empty() && replicas.iter().all(|replica| replica["digest"].is_string())
            };
            !shards.is_empty() && shards.iter().all(compared)
        });
    }

    /// Waits until `rivermark doctor` finds nothing wrong: every node answers, and every replica has caught
    /// up.
    ///
    /// # Panics
    /// If that takes longer than half a minute.
    pub fn wait_until_healthy(&self) {
        let mut report = None;
        let is_sound = self.poll_until(|cluster| {
            report = (0..cluster.nodes).find_map(|node| cluster.doctor(node));
            report.as_ref().is_some_and(|report| report["is_sound"] == true)
        });
        assert!(
            is_sound,
            "the cluster is not healthy: {:?}",
            report.map(|report| report["findings"].to_string())
        );
    }

    /// Like [`Self::wait_until_healthy`], and until no leadership is left to transfer.
    pub fn wait_until_balanced(&self) {
        self.wait_until_healthy();
        self.wait_until("the preferred nodes lead", |it| {
            let is_balanced = |shard: &serde_json::Value| shard["leader"] == shard["replicas"][0]["node"];
            it.status(0)["shards"].as_array().is_some_and(|shards| shards.iter().all(is_balanced))
        });
    }

    /// Waits until `cluster status` shows that the replicas of a restarted node have caught up.
    pub fn wait_until_caught_up(&self, node: u16) {
        self.wait_until("the restarted node catches up", |cluster| {
            let status = cluster.status((node + 1) % cluster.nodes);
            let Some(shards) = status["shards"].as_array() else { return false };
            shards.iter().all(|shard| {
                let Some(replicas) = shard["replicas"].as_array() else { return false };
                let applied = |id: u64| {
                    replicas
                        .iter()
                        .find(|r| r["node"].as_u64() == Some(id))
                        .and_then(|r| r["applied"].as_u64())
                };
                shard["leader"]
                    .as_u64()
                    .and_then(applied)
                    .is_some_and(|a| applied(u64::from(node) + 1) == Some(a))
            })
        });
    }

    /// Waits for a condition for at most 30 seconds.
    ///
    /// # Panics
    /// If the condition is not met in time.
    pub fn wait_until(&self, what: &str, condition: impl FnMut(&Self) -> bool) {
        assert!(self.poll_until(condition), "timed out waiting until: {what}");
    }

    pub fn poll_until(&self, mut condition: impl FnMut(&Self) -> bool) -> bool {
        let deadline = Instant::now() + Duration::from_secs(30);
        while !condition(self) {
            if Instant::now() >= deadline {
                return false;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        true
    }

    /// Kills every process and forgets it; the data stays.
    pub fn kill_all(&mut self) {
        self.kill_processes();
        // A killed process holds its ports until the kernel has cleaned it up.
        self.wait_until("the nodes are gone", |cluster| {
            cluster.pids.iter().all(|pid| !Path::new(&format!("/proc/{pid}")).exists())
        });
    }

    fn kill_processes(&mut self) {
        // No process ids are known if `dev` did not get that far; its nodes then end with it.
        for node in 0..u16::try_from(self.pids.len()).expect("as many as nodes") {
            self.kill(node);
        }
        if let Some(mut dev) = self.dev.take() {
            let _ = dev.kill();
            let _ = dev.wait();
        }
        for mut child in self.restarted.drain(..) {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// The directory that contains the nodes' data directories.
    pub fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    /// What a node has logged so far.
    ///
    /// # Panics
    /// The node has never run.
    pub fn log(&self, node: u16) -> String {
        std::fs::read_to_string(self.data().join(format!("node-{}.log", node + 1)))
            .expect("the node has a log")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // A second panic would abort the process and hide the message of the first.
            self.kill_processes();
            return;
        }
        let report = (0..self.nodes).find_map(|node| self.doctor(node));
        self.kill_all();
        // Whatever a test did, replicas must not differ.
        if let Some(report) = report {
            assert_eq!(report["replicas_differ"], false, "{report:#}");
        }
    }
}

/// The output of `rivermark doctor --format json` for an HTTP port, or `None` if no node answers there or
/// there is no binary.
pub fn doctor(http_port: u16) -> Option<serde_json::Value> {
    let output = Command::new(binary())
        .args(["doctor", "--format", "json", "--address"])
        .arg(format!("127.0.0.1:{http_port}"))
        .output()
        .ok()?;
    serde_json::from_slice(&output.stdout).ok()
}

/// The body of the response to a GET at a port on loopback.
///
/// # Errors
/// If there is no response, or its status is not 200.
pub fn http_get(port: u16, route: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(Duration::from_secs(30)))?;
    stream.write_all(format!("GET {route} HTTP/1.0\r\nHost: localhost:{port}\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    match response.split_once("\r\n\r\n") {
        Some((head, body)) if head.split(' ').nth(1) == Some("200") => Ok(body.to_owned()),
        _ => Err(io::Error::other(format!("GET {route}: {response}"))),
    }
}

/// The standard output of a command that must have succeeded.
pub fn expect_success(output: &Output) -> String {
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{printed}{}", String::from_utf8_lossy(&output.stderr));
    printed
}

/// The text of a reply.
///
/// # Panics
/// If the reply is an error or has no text.
pub fn text_of(reply: &Reply) -> String {
    reply.text().unwrap_or_else(|| panic!("not a string: {reply:?}"))
}

/// The last few kilobytes of a log.
fn tail(path: &Path) -> String {
    let log = fs::read(path).unwrap_or_default();
    String::from_utf8_lossy(&log[log.len().saturating_sub(4000)..]).into_owned()
}

/// The process ids in the output of `rivermark dev --format json`.
fn pids_of(report: &str) -> Option<Vec<u32>> {
    let report: serde_json::Value = serde_json::from_str(report).ok()?;
    let pid = |node: &serde_json::Value| node["pid"].as_u64().and_then(|pid| u32::try_from(pid).ok());
    report["nodes"].as_array()?.iter().map(pid).collect()
}
