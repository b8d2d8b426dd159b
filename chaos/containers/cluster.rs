//! The Compose cluster in `deploy/compose`. Faults are injected through the container engine, and through the host's
//! side of the network and the disks.
//!
//! Each node keeps its data on a small file system of its own, so that its disk can be filled.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::sleep;

use anyhow::{Context, Result, ensure};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rivermark_chaos::{disk, wait_until_recovered};
use rivermark_tests::compose::{Overrides, SERVICES};
use rivermark_tests::{Compose, Connection};

use crate::clients::runtime;
use crate::faults::FaultKind;

const NODES: u16 = 3;
const ROUTER: u16 = 3;
/// Enough for active and recycled log segments, two snapshots per shard, and the data that a fault writes.
const DISK_MIB: u64 = 1024;
const SKEW_MS: i64 = 30_000;
/// Values written while a disk is full: more than fit into the active log segment.
const PRESSURE_VALUES: usize = 160;
const PRESSURE_VALUE_BYTES: usize = 512 * 1024;
const STOP_SECONDS: &str = "20";
/// Delays everything that a slow node sends.
const DELAY_QDISC: &str = "netem delay 150ms 50ms";
/// For kernels without netem: a rate limit so low that packets queue for about as long.
const RATE_LIMIT_QDISC: &str = "tbf rate 1mbit burst 8kb latency 200ms";

/// The faults, with their relative frequencies.
pub const KINDS: &[(FaultKind, u32)] = &[
    (FaultKind::Kill, 6),
    (FaultKind::Pause, 4),
    (FaultKind::Terminate, 3),
    (FaultKind::KillAll, 2),
    (FaultKind::RollingRestart, 2),
    (FaultKind::Disconnect, 3),
    (FaultKind::OneWay, 4),
    (FaultKind::Lossy, 3),
    (FaultKind::Slow, 3),
    (FaultKind::Corruption, 3),
    (FaultKind::DiskLost, 3),
    (FaultKind::RebuildInterrupted, 3),
    (FaultKind::DirectoryRestored, 3),
    (FaultKind::DiskFull, 2),
    (FaultKind::ClockSkew, 3),
    (FaultKind::AddNode, 2),
];

pub struct Containers {
    // Dropped before the disks, which cannot be taken away from running containers.
    compose: Compose,
    disks: Vec<Disk>,
    image: String,
    next_id: u16,
    /// Chooses the bits that flip.
    random: StdRng,
}

/// A file system in a file, mounted at `directory`.
struct Disk {
    directory: PathBuf,
}

impl Disk {
    fn make(directory: PathBuf) -> Result<Self> {
        let image = directory.with_extension("img");
        fs::create_dir_all(&directory)?;
        File::create(&image)?.set_len(DISK_MIB * 1024 * 1024)?;
        run(Command::new("mkfs.ext4").args(["-q", "-m", "0"]).arg(&image))?;
        run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(&directory))?;
        let disk = Self { directory };
        disk.chown_to_node()?;
        Ok(disk)
    }

    /// Makes the image's user the owner of everything on the disk.
    fn chown_to_node(&self) -> Result<()> {
        run(Command::new("chown").args(["--recursive", "10001:10001"]).arg(&self.directory)).map(drop)
    }

    fn filler(&self) -> PathBuf {
        self.directory.join("filler")
    }

    /// Uses up all free space.
    fn fill(&self) -> Result<()> {
        let mut filler = File::create(self.filler())?;
        let block = vec![0; 1024 * 1024];
        while filler.write_all(&block).is_ok() {}
        filler.sync_all().or_else(|error| {
            let is_full = error.kind() == std::io::ErrorKind::StorageFull;
            if is_full { Ok(()) } else { Err(error) }
        })?;
        Ok(())
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if let Err(error) = run(Command::new("umount").arg(&self.directory)) {
            eprintln!("{error:#}");
        }
        let _ = fs::remove_file(self.directory.with_extension("img"));
    }
}

impl Containers {
    /// Starts the Compose cluster with this image, and with disks in `directory`.
    ///
    /// # Errors
    /// If this process may not mount file systems.
    pub fn start(image: &str, directory: &Path) -> Result<Self> {
        let directory = directory.join("disks");
        fs::create_dir_all(&directory)?;
        let directory = directory.canonicalize()?;
        let disks =
            (0..NODES).map(|node| Disk::make(directory.join(node.to_string()))).collect::<Result<_>>()?;
        let changes = Overrides {
            file: Path::new(env!("CARGO_MANIFEST_DIR")).join("containers/compose.yml"),
            variables: vec![("CHAOS_DISKS".to_owned(), directory.display().to_string())],
        };
        let compose = Compose::start_with_overrides(image, Some(changes));
        Ok(Self { compose, disks, image: image.to_owned(), next_id: 4, random: StdRng::seed_from_u64(0) })
    }

    fn docker(&self, arguments: &[&str], node: u16) -> Result<String> {
        let container = self.compose.container(SERVICES[usize::from(node)]);
        run(Command::new("docker").args(arguments).arg(container))
    }

    fn lose_disk(&self, node: u16) -> Result<()> {
        self.docker(&["kill"], node)?;
        Ok(disk::empty(&self.disks[usize::from(node)].directory)?)
    }

    /// Starts nodes that are down, and waits until all are healthy.
    fn start_all(&self) -> Result<()> {
        for node in 0..NODES {
            self.docker(&["start"], node)?;
        }
        self.compose.wait_until_healthy(&SERVICES);
        Ok(())
    }

    fn address(&self, node: u16) -> Result<String> {
        let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
        Ok(self.docker(&["inspect", "--format", format], node)?.trim().to_owned())
    }

    /// Builds a command that runs a host program, appended by the caller, in a node's network namespace.
    fn in_network_namespace(&self, node: u16) -> Result<Command> {
        let pid = self.docker(&["inspect", "--format", "{{.State.Pid}}"], node)?;
        let mut command = Command::new("nsenter");
        command.args(["--net", "--target", pid.trim()]);
        Ok(command)
    }

    /// Loads nftables rules into a node's network namespace.
    fn filter(&self, node: u16, rules: &str) -> Result<()> {
        let mut nft = self
            .in_network_namespace(node)?
            .args(["nft", "-f", "-"])
            .stdin(Stdio::piped())
            .spawn()
            .context("nsenter")?;
        nft.stdin.take().context("stdin is piped")?.write_all(rules.as_bytes())?;
        ensure!(nft.wait()?.success(), "nft rejected these rules:\n{rules}");
        Ok(())
    }

    /// Changes the node's egress queue, with arguments for `tc qdisc`.
    fn slow_down(&self, node: u16, change: &str) -> Result<()> {
        run(self.in_network_namespace(node)?.args(["tc", "qdisc"]).args(change.split(' '))).map(drop)
    }

    fn drop_packets(&self, node: u16, kind: FaultKind) -> Result<()> {
        let others = (0..NODES).filter(|other| *other != node);
        let addresses = others.map(|other| self.address(other)).collect::<Result<Vec<_>>>()?;
        let chain = |hook, rule: &str| {
            format!("chain {hook} {{ type filter hook {hook} priority 0; {rule} drop; }}\n")
        };
        let chains = if kind == FaultKind::OneWay {
            chain("input", &format!("ip saddr {}", addresses[0]))
        } else {
            let all = addresses.join(", ");
            let some = "numgen random mod 100 < 20";
            chain("input", &format!("ip saddr {{ {all} }} {some}"))
                + &chain("output", &format!("ip daddr {{ {all} }} {some}"))
        };
        self.filter(node, &format!("table ip chaos {{\n{chains}}}\n"))
    }

    fn skew(&self, node: u16, skew_ms: i64) -> Result<()> {
        let skewed = Connection::open(self.compose.port(node))?.command(&[
            "DEBUG",
            "SET-CLOCK-SKEW",
            &skew_ms.to_string(),
        ])?;
        ensure!(!skewed.is_error(), "{skewed:?}");
        Ok(())
    }

    /// Writes more than the log on a full disk can hold. The replies are ignored, since the other clients check theirs.
    fn write_ballast(&self, node: u16) -> Result<()> {
        let mut connection = Connection::open(self.compose.port((node + 1) % NODES))?;
        let value = "x".repeat(PRESSURE_VALUE_BYTES);
        for number in 0..PRESSURE_VALUES {
            let key = format!("ballast:{}", number % 8);
            connection.command(&["XADD", &key, "MAXLEN", "1", "*", "value", &value])?;
        }
        Ok(())
    }

    fn extra_node_name(&self) -> String {
        format!("{}-{}", self.compose.container("newcomer"), self.next_id)
    }

    fn operate(&self, arguments: &[&str]) -> Result<()> {
        let node = self.compose.container(SERVICES[0]);
        run(Command::new("docker").args(["exec", &node, "/rivermark", "cluster"]).args(arguments)).map(drop)
    }

    fn add_extra_node(&self) -> Result<()> {
        let name = self.extra_node_name();
        let id = self.next_id;
        let host = format!("newcomer-{id}");
        let settings = [("RESP", 6379), ("RPC", 16379), ("HTTP", 8379)]
            .map(|(what, port)| format!("RIVERMARK_ADVERTISE_{what}_ADDRESS={host}:{port}"));
        let configuration = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/compose/rivermark.toml");
        let mut start = Command::new("docker");
        start.args(["run", "--detach", "--name", &name, "--network", &self.compose.network()]);
        start.args(["--network-alias", &host, "--env", &format!("RIVERMARK_NODE_ID={id}")]);
        for setting in &settings {
            start.args(["--env", setting]);
        }
        start.args(["--env", "RIVERMARK_CLUSTER_SECRET_FILE=/secret/cluster-secret"]);
        start.args(["--volume", &format!("{}:/secret:ro", self.compose.secret())]);
        start
            .arg("--volume")
            .arg(format!("{}:/etc/rivermark.toml:ro", configuration.canonicalize()?.display()));
        run(start.args([&self.image, "server", "--config", "/etc/rivermark.toml"]))?;
        let mut tries = 0;
        while let Err(error) = self.operate(&["add-node", &format!("{host}:8379")]) {
            tries += 1;
            ensure!(tries < 50, "{error:#}");
            std::thread::sleep(std::time::Duration::from_millis(200));
        }
        self.operate(&["rebalance"])
    }
}

impl Drop for Containers {
    fn drop(&mut self) {
        // The new node is not part of the Compose project, whose network cannot be removed while the node uses it.
        let _ = Command::new("docker").args(["rm", "--force", "--volumes", &self.extra_node_name()]).output();
    }
}

/// Nodes are counted from 0.
impl Containers {
    pub fn ports(&self) -> Vec<u16> {
        (0..=ROUTER).map(|service| self.compose.port(service)).collect()
    }

    pub fn http_addresses(&self) -> Vec<String> {
        (0..NODES).map(|service| format!("127.0.0.1:{}", self.compose.http_port(service))).collect()
    }

    fn wait_until_rebuilt(&self) -> Result<()> {
        runtime()?.block_on(wait_until_recovered(&self.http_addresses(), || Ok(())))
    }

    pub fn inject(&mut self, kind: FaultKind, node: u16) -> Result<()> {
        match kind {
            FaultKind::Kill => self.docker(&["kill"], node).map(drop),
            FaultKind::KillAll => (0..NODES).try_for_each(|node| self.docker(&["kill"], node).map(drop)),
            FaultKind::Pause => self.docker(&["pause"], node).map(drop),
            FaultKind::Terminate => self.docker(&["stop", "--time", STOP_SECONDS], node).map(drop),
            FaultKind::RollingRestart => (0..NODES).try_for_each(|node| {
                self.docker(&["restart", "--time", STOP_SECONDS], node)?;
                self.compose.wait_until_healthy(&SERVICES);
                Ok(())
            }),
            FaultKind::Disconnect => {
                self.docker(&["network", "disconnect", &self.compose.network()], node).map(drop)
            }
            FaultKind::OneWay | FaultKind::Lossy => self.drop_packets(node, kind),
            FaultKind::Slow => self
                .slow_down(node, &format!("add dev eth0 root {DELAY_QDISC}"))
                .or_else(|_| self.slow_down(node, &format!("add dev eth0 root {RATE_LIMIT_QDISC}"))),
            FaultKind::Corruption => {
                self.docker(&["stop", "--time", STOP_SECONDS], node)?;
                println!("{}", disk::damage(&self.disks[usize::from(node)].directory, &mut self.random)?);
                Ok(())
            }
            FaultKind::DiskLost => self.lose_disk(node),
            FaultKind::RebuildInterrupted => {
                self.lose_disk(node)?;
                self.docker(&["start"], node)?;
                self.docker(&["kill"], (node + 1) % NODES).map(drop)
            }
            FaultKind::DirectoryRestored => {
                let directory = self.disks[usize::from(node)].directory.clone();
                let copy = directory.with_extension("copy");
                self.docker(&["stop", "--time", STOP_SECONDS], node)?;
                disk::replace(&copy, &directory)?;
                self.start_all()?;
                self.wait_until_rebuilt()?;
                sleep(disk::COPY_AGE);
                self.docker(&["kill"], node)?;
                disk::replace(&directory, &copy)?;
                self.disks[usize::from(node)].chown_to_node()
            }
            FaultKind::DiskFull => {
                self.disks[usize::from(node)].fill()?;
                self.write_ballast(node)
            }
            FaultKind::ClockSkew => self.skew(node, if node.is_multiple_of(2) { SKEW_MS } else { -SKEW_MS }),
            FaultKind::AddNode => self.add_extra_node(),
        }
    }

    /// All nodes serve when it returns.
    pub fn heal(&mut self, kind: FaultKind, node: u16) -> Result<()> {
        match kind {
            FaultKind::Pause => drop(self.docker(&["unpause"], node)?),
            FaultKind::Disconnect => {
                let alias = SERVICES[usize::from(node)];
                let network = self.compose.network();
                self.docker(&["network", "connect", "--alias", alias, &network], node)?;
                // The published port is lost with the network, and comes back with a restart.
                self.docker(&["restart", "--time", STOP_SECONDS], node)?;
            }
            FaultKind::OneWay | FaultKind::Lossy => self.filter(node, "delete table ip chaos\n")?,
            FaultKind::Slow => self.slow_down(node, "del dev eth0 root")?,
            FaultKind::Corruption
            | FaultKind::DiskLost
            | FaultKind::RebuildInterrupted
            | FaultKind::DirectoryRestored => {
                self.start_all()?;
                self.wait_until_rebuilt()?;
            }
            FaultKind::DiskFull => fs::remove_file(self.disks[usize::from(node)].filler())?,
            FaultKind::ClockSkew => self.skew(node, 0)?,
            FaultKind::AddNode => {
                self.operate(&["remove-node", &self.next_id.to_string()])?;
                run(Command::new("docker").args(["rm", "--force", "--volumes", &self.extra_node_name()]))?;
                self.next_id += 1;
            }
            FaultKind::Kill | FaultKind::KillAll | FaultKind::Terminate | FaultKind::RollingRestart => {}
        }
        self.start_all()
    }

    pub fn doctor(&self) -> Option<serde_json::Value> {
        let node = self.compose.container(SERVICES[0]);
        let output =
            Command::new("docker").args(["exec", &node, "/rivermark", "doctor", "--format", "json"]).output();
        serde_json::from_slice(&output.ok()?.stdout).ok()
    }

    pub fn save_logs(&self, directory: &Path) -> Result<()> {
        for service in SERVICES {
            let log = File::create(directory.join(format!("{service}.log")))?;
            let mut logs = Command::new("docker");
            logs.arg("logs").arg(self.compose.container(service)).stdout(log.try_clone()?).stderr(log);
            logs.status()?;
        }
        Ok(())
    }
}

/// Runs a command and returns its output.
fn run(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("{command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
