//! Nodes that are configured one by one, as an operator does it.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Output};
use std::time::{Duration, Instant};

use rivermark_tests::cluster::binary;
use rivermark_tests::ports::free_ports;
use rivermark_tests::{Connection, Reply};
use serde_json::Value;
use tempfile::TempDir;

const TIMEOUT: Duration = Duration::from_secs(60);
const NODES_MAX: usize = 6;

/// The addresses and data directories of up to six nodes, with ids from 1.
pub struct Site {
    directory: TempDir,
    /// RESP, RPC and HTTP.
    pub ports: [[u16; 3]; NODES_MAX],
    /// The ids in `initial-nodes`.
    pub initial: Vec<usize>,
    processes: BTreeMap<usize, Child>,
}

impl Site {
    pub fn new(initial: &[usize]) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let ports = [(); NODES_MAX].map(|()| free_ports());
        Self { directory, ports, initial: initial.to_vec(), processes: BTreeMap::new() }
    }

    /// A healthy cluster of these nodes, with one entry in the stream `orders`.
    pub fn bootstrap(initial: &[usize]) -> Self {
        let mut site = Self::new(initial);
        for node in initial.iter() {
            site.start(*node);
        }
        site.wait_until_healthy(initial[0]);
        site.add_order(initial[0]);
        site
    }

    pub fn data(&self, node: usize) -> PathBuf {
        self.directory.path().join(format!("node-{node}"))
    }

    pub fn http(&self, node: usize) -> String {
        format!("127.0.0.1:{}", self.ports[node - 1][2])
    }

    pub fn log(&self, node: usize) -> String {
        fs::read_to_string(self.data(node).with_extension("log")).unwrap_or_default()
    }

    pub fn start(&mut self, node: usize) {
        self.start_with(node, &[]);
    }

    pub fn start_with(&mut self, node: usize, flags: &[&str]) {
        let addresses = |node: usize| {
            format!(
                "rpc-address = '127.0.0.1:{}'\nhttp-address = '{}'\n",
                self.ports[node - 1][1],
                self.http(node)
            )
        };
        let data = self.data(node);
        let port = self.ports[node - 1][0];
        let replication = self.initial.len().min(3);
        let mut config = format!("node-id = {node}\ndata-dir = {data:?}\nport = {port}\n{}", addresses(node));
        config += &format!("shards = 2\nreplication = {replication}\n");
        for id in &self.initial {
            let resp = self.ports[id - 1][0];
            config += &format!(
                "[[initial-nodes]]\nid = {id}\nresp-address = '127.0.0.1:{resp}'\n{}",
                addresses(*id)
            );
        }
        let path = data.with_extension("toml");
        fs::write(&path, config).expect("the directory is ours");
        let log = fs::File::create(data.with_extension("log")).expect("a log");
        let mut server = Command::new(binary());
        server
            .args(["server", "--config"])
            .arg(path)
            .args(flags)
            .stdout(log.try_clone().expect("a handle"))
            .stderr(log);
        let earlier = self.processes.insert(node, server.spawn().expect("the binary is built"));
        assert!(earlier.is_none(), "node {node} was running");
    }

    pub fn kill(&mut self, node: usize) {
        let mut process = self.processes.remove(&node).expect("the node was started");
        process.kill().and_then(|()| process.wait()).expect("the process is ours");
    }

    pub fn lose_disk(&mut self, node: usize) {
        self.kill(node);
        fs::remove_dir_all(self.data(node)).expect("the directory is ours");
    }

    pub fn copy_from(&self, other: &Self, node: usize) {
        let copied = Command::new("cp")
            .args(["-a", "--sparse=always"])
            .arg(other.data(node))
            .arg(self.data(node))
            .status();
        assert!(copied.expect("cp runs").success());
    }

    pub fn is_running(&mut self, node: usize) -> bool {
        self.processes
            .get_mut(&node)
            .is_some_and(|process| process.try_wait().is_ok_and(|ended| ended.is_none()))
    }

    /// Waits until a node has failed, and returns its log.
    pub fn wait_for_failure(&mut self, node: usize) -> String {
        self.wait_until("the node exits", |site| !site.is_running(node));
        let mut process = self.processes.remove(&node).expect("the node was started");
        assert_eq!(process.wait().expect("the process is ours").code(), Some(1), "{}", self.log(node));
        self.log(node)
    }

    pub fn run(&self, via: usize, arguments: &[&str]) -> Output {
        Command::new(binary())
            .args(arguments)
            .args(["--address", &self.http(via)])
            .output()
            .expect("the binary runs")
    }

    pub fn operate(&self, via: usize, arguments: &[&str]) {
        let output = self.run(via, &[&["cluster"], arguments].concat());
        assert!(output.status.success(), "{arguments:?}: {output:?}");
    }

    /// Starts a node and adds it to the cluster.
    pub fn add(&mut self, node: usize, via: usize) {
        self.start(node);
        self.wait_until("the node listens", |site| Connection::open(site.ports[node - 1][0]).is_ok());
        self.operate(via, &["add-node", &self.http(node)]);
    }

    /// Why a node is not ready, or `None` if it is.
    pub fn unready(&self, node: usize) -> Option<String> {
        let output = self.run(node, &["health"]);
        (!output.status.success())
            .then(|| String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    }

    pub fn status(&self, node: usize) -> Value {
        serde_json::from_slice(&self.run(node, &["cluster", "status", "--format", "json"]).stdout)
            .unwrap_or_default()
    }

    pub fn wait_until_healthy(&mut self, via: usize) {
        self.wait_until("the cluster is healthy", |site| {
            let status = site.status(via);
            let mut nodes =
                status["nodes"].as_array().into_iter().flatten().filter_map(|node| node["id"].as_u64());
            status["healthy"] == true && nodes.all(|node| site.unready(node as usize).is_none())
        });
    }

    pub fn wait_until(&mut self, what: &str, mut holds: impl FnMut(&mut Self) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !holds(self) {
            let logs = || (1..=NODES_MAX).map(|node| self.log(node)).collect::<Vec<_>>().join("\n");
            assert!(Instant::now() < deadline, "timed out waiting until {what}:\n{}", logs());
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    fn command(&self, node: usize, words: &[&str]) -> Reply {
        Connection::open(self.ports[node - 1][0])
            .and_then(|mut client| client.command(words))
            .expect("a reply")
    }

    pub fn add_order(&self, via: usize) {
        let reply = self.command(via, &["XADD", "orders", "*", "n", "1"]);
        assert!(!reply.is_error(), "{reply:?}");
    }

    pub fn assert_orders(&self, via: usize, count: i64) {
        assert_eq!(self.command(via, &["XLEN", "orders"]), Reply::Integer(count));
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for process in self.processes.values_mut() {
            let _ = process.kill().and_then(|()| process.wait());
        }
    }
}
