//! The servers of a benchmark, and what they use.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::report::{Cost, REFERENCE};
use super::traffic::{Traffic, messages_between, traffic};
use crate::measure::launchers::Disk;
use crate::measure::leaders::client_ports;
use crate::measure::process::Process;
use crate::measure::resp::Connection;
use crate::measure::servers::{
    NATS_PORT, NatsSync, REDIS_PORT, REPLICATED_REDIS_PORT, RIVERMARK_PORT, Server, info, start_cluster_at,
    start_nats, start_redis_with, start_replicated_redis,
};
use crate::tools::{NEWEST_REDIS, PYTHON_BENCH};

/// A server or a cluster, stopped when this value is dropped.
pub struct Target {
    pub name: String,
    /// For `--target` of `rivermark bench`.
    pub argument: String,
    servers: Vec<Server>,
    kind: Kind,
}

/// With the port of the first node.
#[derive(Clone, Copy)]
enum Kind {
    Rivermark(u16),
    Redis(u16),
    Other,
}

/// Totals since a target started.
pub struct Usage {
    cpu_seconds: f64,
    log_entries: Option<u64>,
    traffic: Traffic,
}

impl Usage {
    /// What each of the operations since `before` has cost.
    pub fn cost_since(&self, before: &Self, operations: u64) -> Cost {
        let each = |total: f64| (operations > 0).then(|| total / operations as f64);
        let log_entries =
            self.log_entries.zip(before.log_entries).map(|(now, then)| now.saturating_sub(then));
        Cost {
            cpu_us: each((self.cpu_seconds - before.cpu_seconds) * 1e6),
            log_entries: log_entries.and_then(|total| each(total as f64)),
            messages: each(messages_between(&before.traffic, &self.traffic) as f64),
        }
    }
}

impl Target {
    pub fn usage(&self) -> Result<Usage> {
        let pids =
            self.servers.iter().flat_map(|server| server.node_pids.iter().copied().chain([server.pid()]));
        let pids: Vec<u32> = pids.collect();
        let cpu_seconds =
            pids.iter().map(|pid| Process(*pid).cpu_seconds_with_children()).sum::<Result<_>>()?;
        let log_entries = match self.kind {
            Kind::Rivermark(port) => Some(applied_log_entries(port)?),
            Kind::Redis(_) | Kind::Other => None,
        };
        Ok(Usage { cpu_seconds, log_entries, traffic: traffic(&pids)? })
    }

    /// Deletes all streams, so that one use does not pay for those of another.
    pub fn reset(&self, pipeline_order: &str) -> Result<()> {
        let (Kind::Rivermark(port) | Kind::Redis(port)) = self.kind else { return Ok(()) };
        let mut connection = Connection::open(port)?;
        connection.call("FLUSHALL")?;
        if let Kind::Rivermark(_) = self.kind
            && let Err(error) = connection.call(&format!("CONFIG SET pipeline-order {pipeline_order}"))
        {
            // A baseline may lack the value.
            println!("{} keeps its pipeline-order: {error:#}", self.name);
        }
        Ok(())
    }
}

/// The log entries of all shards that the node has a replica of.
fn applied_log_entries(port: u16) -> Result<u64> {
    let replication = info(port, "replication")?;
    let offset = replication.lines().find_map(|line| line.strip_prefix("master_repl_offset:"));
    Ok(offset.context("INFO has no master_repl_offset")?.parse()?)
}

/// A cluster, and where its clients connect.
#[derive(Clone, Copy)]
pub struct Layout {
    pub nodes: u16,
    pub shards: u16,
    pub lease_reads: bool,
    pub io_threads: Option<u16>,
    /// Whether the clients of a single shard are spread over the nodes, as a load balancer would do.
    pub uses_any_node: bool,
}

/// Starts targets on the same kind of disk.
pub struct Targets {
    pub started: Vec<Target>,
    data: PathBuf,
    disk: Disk,
    next_cluster_port: u16,
}

impl Targets {
    pub fn new(data: PathBuf, disk: Disk) -> Self {
        Self { started: Vec::new(), data, disk, next_cluster_port: RIVERMARK_PORT }
    }

    fn add(&mut self, name: &str, address: &str, servers: Vec<Server>, kind: Kind) {
        self.started.push(Target {
            name: name.to_owned(),
            argument: format!("{name}={address}"),
            servers,
            kind,
        });
    }

    pub fn start_rivermark(&mut self, name: &str, binary: &Path, layout: Layout) -> Result<()> {
        let Layout { nodes, shards, lease_reads, io_threads, uses_any_node } = layout;
        let mut dev = self.disk.command(binary);
        dev.arg("dev").args(lease_reads.then_some("--lease-reads"));
        dev.args(io_threads.map(|threads| format!("--io-threads={threads}")));
        let first = self.next_cluster_port;
        let cluster = start_cluster_at(first, dev, &self.data.join(name), nodes, shards)?;
        self.next_cluster_port += nodes;
        let mut ports = client_ports(binary, first, nodes, shards)?;
        if uses_any_node {
            ports = (first..first + nodes).collect();
        }
        let addresses: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        self.add(name, &addresses.join(","), vec![cluster], Kind::Rivermark(first));
        Ok(())
    }

    pub fn start_redis(&mut self) -> Result<()> {
        let program = NEWEST_REDIS.find()?;
        let command = || self.disk.command(&program);
        let single = start_redis_with(command(), &self.data.join("redis"), REDIS_PORT, &[])?;
        let port = REPLICATED_REDIS_PORT;
        let replicated = start_replicated_redis(command, &self.data.join("replicated-redis"), port, port)?;
        let about = info(REDIS_PORT, "server")?;
        let version = about.lines().find_map(|line| line.strip_prefix("redis_version:"));
        println!("comparing with redis-server {}", version.context("INFO has no redis_version")?);
        self.add("redis-1-disk", &format!("127.0.0.1:{REDIS_PORT}"), vec![single], Kind::Redis(REDIS_PORT));
        self.add(REFERENCE, &format!("127.0.0.1:{port}?wait=1"), replicated, Kind::Redis(port));
        Ok(())
    }

    pub fn start_nats(&mut self) -> Result<()> {
        let program = PYTHON_BENCH.find()?.with_file_name("nats-server");
        let kinds = [
            ("jetstream-1-disk", 1, NatsSync::Always),
            ("jetstream-3-lazy", 3, NatsSync::Lazy),
            ("jetstream-2-disks", 3, NatsSync::Always),
        ];
        for (port, (name, nodes, sync)) in (NATS_PORT..).step_by(10).zip(kinds) {
            let command = || self.disk.command(&program);
            let (servers, addresses) = start_nats(command, &self.data.join(name), port, nodes, sync, Ok)?;
            self.add(name, &format!("nats://{addresses}?replicas={nodes}"), servers, Kind::Other);
        }
        Ok(())
    }
}
