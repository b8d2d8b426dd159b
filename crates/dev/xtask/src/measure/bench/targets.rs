//! The servers of a benchmark, and what they use.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::measure::launchers::Disk;
use crate::measure::leaders::{sleep, wait_for_balance};
use crate::measure::process::Process;
use crate::measure::servers::{
    NATS_PORT, NatsSync, REDIS_PORT, REPLICATED_REDIS_PORT, RIVERMARK_PORT, Server, info, start_cluster_at,
    start_nats, start_rabbitmq, start_redis_with, start_replicated_redis, xadds,
};
use crate::tools::{NEWEST_REDIS, PYTHON_BENCH};

/// A server or a cluster, stopped when this value is dropped.
pub struct Target {
    pub name: String,
    /// For `--target` of `rivermark bench`.
    pub argument: String,
    servers: Vec<Server>,
    /// The ports at which clients send XADD. Empty for other protocols.
    ports: Vec<u16>,
}

/// Totals since a target started.
#[derive(Clone, Copy)]
pub struct Usage {
    cpu_seconds: f64,
    writes: u64,
}

impl Usage {
    /// `None` if nothing was written since `before`.
    pub fn cpu_us_per_write(self, before: Self) -> Option<f64> {
        let writes = self.writes.checked_sub(before.writes).filter(|writes| *writes > 0)?;
        Some((self.cpu_seconds - before.cpu_seconds) * 1e6 / writes as f64)
    }
}

impl Target {
    /// `None` for a server that does not count XADDs.
    pub fn usage(&self) -> Result<Option<Usage>> {
        if self.ports.is_empty() {
            return Ok(None);
        }
        let pids =
            self.servers.iter().flat_map(|server| server.node_pids.iter().copied().chain([server.pid()]));
        let cpu_seconds = pids.map(|pid| Process(pid).cpu_seconds_with_children()).sum::<Result<_>>()?;
        let writes = self.ports.iter().map(|port| xadds(*port)).sum::<Result<_>>()?;
        Ok(Some(Usage { cpu_seconds, writes }))
    }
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

    fn add(&mut self, name: &str, address: &str, servers: Vec<Server>, ports: Vec<u16>) {
        self.started.push(Target {
            name: name.to_owned(),
            argument: format!("{name}={address}"),
            servers,
            ports,
        });
    }

    pub fn start_rivermark(
        &mut self,
        name: &str,
        binary: &Path,
        nodes: u16,
        shards: u16,
        lease_reads: bool,
    ) -> Result<()> {
        let mut dev = self.disk.command(binary);
        dev.arg("dev").args(lease_reads.then_some("--lease-reads"));
        let first = self.next_cluster_port;
        let cluster = start_cluster_at(first, dev, &self.data.join(name), nodes, shards)?;
        self.next_cluster_port += nodes;
        wait_for_balance(binary, first, nodes, sleep)?;
        let ports: Vec<u16> = (first..first + nodes).collect();
        let addresses: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        self.add(name, &addresses.join(","), vec![cluster], ports);
        Ok(())
    }

    pub fn start_redis(&mut self) -> Result<()> {
        let program = NEWEST_REDIS.find()?;
        let command = || self.disk.command(&program);
        let single = start_redis_with(command(), &self.data.join("redis"), REDIS_PORT, &[])?;
        let port = REPLICATED_REDIS_PORT;
        let replicated = start_replicated_redis(command, &self.data.join("replicated-redis"), port)?;
        let about = info(REDIS_PORT, "server")?;
        let version = about.lines().find_map(|line| line.strip_prefix("redis_version:"));
        println!("comparing with redis-server {}", version.context("INFO has no redis_version")?);
        self.add("redis-1-disk", &format!("127.0.0.1:{REDIS_PORT}"), vec![single], vec![REDIS_PORT]);
        self.add("redis-2-disks", &format!("127.0.0.1:{port}?wait=1"), replicated, vec![port]);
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
            let (servers, addresses) = start_nats(command, &self.data.join(name), port, nodes, sync)?;
            self.add(name, &format!("nats://{addresses}?replicas={nodes}"), servers, Vec::new());
        }
        Ok(())
    }

    pub fn start_rabbitmq(&mut self) -> Result<()> {
        let (servers, addresses) = start_rabbitmq(&self.disk, &self.data.join("rabbitmq"))?;
        self.add("rabbitmq-2-disks", &format!("amqp://{addresses}"), servers, Vec::new());
        Ok(())
    }
}
