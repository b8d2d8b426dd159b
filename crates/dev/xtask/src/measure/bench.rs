//! `cargo xtask bench` measures Rivermark against comparable servers (peers), in one run and on fresh data.
//!
//! The Redis peers are a server that syncs every write (`redis-1-disk`), and one with two replicas that do so
//! too, where each pipeline ends with WAIT 1 (`redis-2-disks`). The NATS peers are JetStream on one node that
//! syncs every write, and on three nodes that sync either lazily or on every write. RabbitMQ has quorum queues on
//! three nodes. The skeletons do nothing but the system calls of the write path.

mod chart;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Result, bail};
use clap::{Args, ValueEnum};

use crate::measure::servers::{
    NATS_PORT, NatsSync, REDIS_PORT, REPLICATED_REDIS_PORT, SKELETON_PORT, Server, rivermark_target,
    start_cluster, start_nats, start_rabbitmq, start_redis, start_replicated_redis, start_skeleton,
};
use crate::prerequisites::{ensure_debian_program, ensure_python};
use crate::workspace::{Profile, build, built, cargo, remove_directory, root, target_directory};

#[derive(Args)]
pub struct BenchArguments {
    /// Peers to compare with, separated by commas.
    #[arg(long, value_enum, value_delimiter = ',', default_values = ["redis"])]
    against: Vec<Peer>,
    /// Nodes of the cluster under test; with one node there is a single replica.
    #[arg(long, default_value_t = 3)]
    nodes: u16,
    /// Shards of the cluster under test.
    #[arg(long, default_value_t = 3)]
    shards: u16,
    /// Let the cluster's leaders serve reads under a lease.
    #[arg(long)]
    lease_reads: bool,
    /// Measure this binary instead of building one.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Also draw the table into this SVG file.
    #[arg(long)]
    chart: Option<PathBuf>,
    /// Passed on to `rivermark bench`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Peer {
    /// Debian's redis-server.
    Redis,
    /// nats-server with JetStream.
    Nats,
    /// RabbitMQ 4, from the PATH.
    Rabbitmq,
    /// Only the sockets, writes and syncs of three nodes. For writes of the default size.
    Skeleton,
}

/// The peers that run, and a `--target` argument of `rivermark bench` for each server under test.
#[derive(Default)]
struct Peers {
    servers: Vec<Server>,
    targets: Vec<String>,
}

/// Builds Rivermark, starts all servers, measures them and stops them.
pub fn run(arguments: &BenchArguments) -> Result<()> {
    // Builds differ in speed by up to a third, so a result means little unless its build is known.
    let (binary, build_kind) = match &arguments.binary {
        Some(binary) => (binary.clone(), "as given"),
        None => (build(Profile::Release, "rivermark")?, "a release build; shipped builds are faster"),
    };
    let all_use_resp = arguments.against.iter().all(|peer| matches!(peer, Peer::Redis | Peer::Skeleton));
    let generator = if all_use_resp { binary.clone() } else { build_example("peers", &["--all-features"])? };
    println!("measuring {}, {build_kind}", binary.display());
    let data = target_directory().join("bench-data");
    remove_directory(&data)?;
    let mut peers = Peers::default();
    if arguments.against.contains(&Peer::Redis) {
        peers.start_redis(&data)?;
    }
    if arguments.against.contains(&Peer::Nats) {
        peers.start_nats(&data)?;
    }
    if arguments.against.contains(&Peer::Rabbitmq) {
        let (servers, addresses) = start_rabbitmq(&data.join("rabbitmq"))?;
        peers.servers.extend(servers);
        peers.targets.push(format!("rabbitmq-2-disks=amqp://{addresses}"));
    }
    if arguments.against.contains(&Peer::Skeleton) {
        peers.start_skeletons(&data)?;
    }
    let mut dev = Command::new(&binary);
    dev.arg("dev").args(arguments.lease_reads.then_some("--lease-reads"));
    let _rivermark = start_cluster(dev, &data.join("rivermark"), arguments.nodes, arguments.shards)?;
    peers.targets.push(rivermark_target(arguments.nodes));
    let targets = peers.targets.iter().flat_map(|target| ["--target", target]);
    let mut load = Command::new(generator);
    load.arg("bench").args(targets).args(&arguments.rest).stderr(Stdio::inherit());
    let output =
        load.stdout(if arguments.chart.is_some() { Stdio::piped() } else { Stdio::inherit() }).output()?;
    if !output.status.success() {
        bail!("`rivermark bench` failed");
    }
    let table = String::from_utf8(output.stdout)?;
    print!("{table}");
    arguments.chart.as_ref().map_or(Ok(()), |file| chart::draw(file, &table))
}

fn build_example(name: &str, flags: &[&str]) -> Result<PathBuf> {
    let mut command = cargo(&root());
    command.args(["build", "--release", "-p", "rivermark-bench", "--example", name]).args(flags);
    if !command.status()?.success() {
        bail!("cannot build the example {name}");
    }
    Ok(built(Profile::Release, &format!("examples/{name}")))
}

impl Peers {
    fn start_redis(&mut self, data: &Path) -> Result<()> {
        ensure_debian_program("redis-server", "redis-server").map_err(anyhow::Error::msg)?;
        self.servers.push(start_redis(&data.join("redis"), REDIS_PORT)?);
        self.servers.extend(start_replicated_redis(&data.join("replicated-redis"), REPLICATED_REDIS_PORT)?);
        self.targets.push(format!("redis-1-disk=127.0.0.1:{REDIS_PORT}"));
        self.targets.push(format!("redis-2-disks=127.0.0.1:{REPLICATED_REDIS_PORT}?wait=1"));
        Ok(())
    }

    fn start_skeletons(&mut self, data: &Path) -> Result<()> {
        let program = build_example("skeleton", &[])?;
        let kinds = [
            ("skeleton", "--shards 3"),
            ("skeleton-inline", "--shards 3 --inline"),
            ("skeleton-1-shard", "--shards 1"),
        ];
        for (port, (name, flags)) in (SKELETON_PORT..).step_by(10).zip(kinds) {
            let (server, addresses) = start_skeleton(&program, &data.join(name), port, flags)?;
            self.servers.push(server);
            self.targets.push(format!("{name}={addresses}"));
        }
        Ok(())
    }

    fn start_nats(&mut self, data: &Path) -> Result<()> {
        let requirements = root().join("crates/tools/bench/requirements.txt");
        let python = ensure_python(&target_directory().join("bench-python"), &requirements);
        let program = python.map_err(anyhow::Error::msg)?.with_file_name("nats-server");
        let kinds = [
            ("jetstream-1-disk", 1, NatsSync::Always),
            ("jetstream-3-lazy", 3, NatsSync::Lazy),
            ("jetstream-2-disks", 3, NatsSync::Always),
        ];
        for (port, (name, nodes, sync)) in (NATS_PORT..).step_by(10).zip(kinds) {
            let (servers, addresses) = start_nats(&program, &data.join(name), port, nodes, sync)?;
            self.servers.extend(servers);
            self.targets.push(format!("{name}=nats://{addresses}?replicas={nodes}"));
        }
        Ok(())
    }
}
