//! The composition of `deploy/compose`. Faults are injected through the container engine, and from the host
//! through its side of the network and the disks.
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
use rivermark_tests::compose::{Changes, SERVICES};
use rivermark_tests::corruption::damage;
use rivermark_tests::{Compose, Connection};

use crate::directories;
use crate::test_cluster::{COPY_AGE, Kind, Rig, wait_until_whole};

const NODES: u16 = 3;
const ROUTER: u16 = 3;
/// Room for log files in use and kept for reuse, two snapshots per shard, and what a fault writes.
const DISK_MIB: u64 = 1024;
const SKEW_MS: i64 = 30_000;
/// Values written while a disk is full: more than the log file in use has room for.
const PRESSURE_VALUES: usize = 160;
const PRESSURE_VALUE_BYTES: usize = 512 * 1024;
const STOP_SECONDS: &str = "20";
/// Delays everything that a slow node sends.
const LATE: &str = "netem delay 150ms 50ms";
/// For kernels that cannot delay packets: a line so narrow that packets wait as long.
const NARROW: &str = "tbf rate 1mbit burst 8kb latency 200ms";

const KINDS: &[(Kind, u32)] = &[
    (Kind::Kill, 6),
    (Kind::Pause, 4),
    (Kind::Terminate, 3),
    (Kind::KillAll, 2),
    (Kind::RollingRestart, 2),
    (Kind::Disconnect, 3),
    (Kind::OneWay, 4),
    (Kind::Lossy, 3),
    (Kind::Slow, 3),
    (Kind::Decay, 3),
    (Kind::DiskLost, 3),
    (Kind::FillingInterrupted, 3),
    (Kind::FolderPutBack, 3),
    (Kind::DiskFull, 2),
    (Kind::ClockSkew, 3),
    (Kind::Newcomer, 2),
];

pub struct Containers {
    // Dropped before the disks, which cannot be taken away from running containers.
    composition: Compose,
    disks: Vec<Disk>,
    image: String,
    next_id: u16,
    /// Chooses the bits that flip.
    random: StdRng,
}

/// A file system in a file, mounted at `folder`.
struct Disk {
    folder: PathBuf,
}

impl Disk {
    fn make(folder: PathBuf) -> Result<Self> {
        let image = folder.with_extension("img");
        fs::create_dir_all(&folder)?;
        File::create(&image)?.set_len(DISK_MIB * 1024 * 1024)?;
        run(Command::new("mkfs.ext4").args(["-q", "-m", "0"]).arg(&image))?;
        run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(&folder))?;
        let disk = Self { folder };
        disk.give_to_node()?;
        Ok(disk)
    }

    /// Makes the image's user the owner of everything on the disk.
    fn give_to_node(&self) -> Result<()> {
        run(Command::new("chown").args(["--recursive", "10001:10001"]).arg(&self.folder)).map(drop)
    }

    fn filler(&self) -> PathBuf {
        self.folder.join("filler")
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
        if let Err(error) = run(Command::new("umount").arg(&self.folder)) {
            eprintln!("{error:#}");
        }
        let _ = fs::remove_file(self.folder.with_extension("img"));
    }
}

impl Containers {
    /// Starts the composition with this image, and with disks in `folder`.
    ///
    /// # Errors
    /// If this process may not mount file systems.
    pub fn start(image: &str, folder: &Path) -> Result<Self> {
        let folder = folder.join("disks");
        fs::create_dir_all(&folder)?;
        let folder = folder.canonicalize()?;
        let disks =
            (0..NODES).map(|node| Disk::make(folder.join(node.to_string()))).collect::<Result<_>>()?;
        let changes = Changes {
            file: Path::new(env!("CARGO_MANIFEST_DIR")).join("cluster/compose.yml"),
            variables: vec![("CHAOS_DISKS".to_owned(), folder.display().to_string())],
        };
        let composition = Compose::start_changed(image, Some(changes));
        Ok(Self { composition, disks, image: image.to_owned(), next_id: 4, random: StdRng::seed_from_u64(0) })
    }

    fn docker(&self, arguments: &[&str], node: u16) -> Result<String> {
        let container = self.composition.container(SERVICES[usize::from(node)]);
        run(Command::new("docker").args(arguments).arg(container))
    }

    fn lose_disk(&self, node: u16) -> Result<()> {
        self.docker(&["kill"], node)?;
        Ok(directories::empty(&self.disks[usize::from(node)].folder)?)
    }

    /// Starts nodes that are down, and waits until all are healthy.
    fn bring_back(&self) -> Result<()> {
        for node in 0..NODES {
            self.docker(&["start"], node)?;
        }
        self.composition.wait_until_healthy(&SERVICES);
        Ok(())
    }

    fn address(&self, node: u16) -> Result<String> {
        let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
        Ok(self.docker(&["inspect", "--format", format], node)?.trim().to_owned())
    }

    /// A command to which a program of the host can be appended, to run in a node's own network.
    fn in_network(&self, node: u16) -> Result<Command> {
        let pid = self.docker(&["inspect", "--format", "{{.State.Pid}}"], node)?;
        let mut command = Command::new("nsenter");
        command.args(["--net", "--target", pid.trim()]);
        Ok(command)
    }

    /// Loads these rules into the packet filter of a node's own network.
    fn filter(&self, node: u16, rules: &str) -> Result<()> {
        let mut nft = self
            .in_network(node)?
            .args(["nft", "-f", "-"])
            .stdin(Stdio::piped())
            .spawn()
            .context("nsenter")?;
        nft.stdin.take().context("stdin is piped")?.write_all(rules.as_bytes())?;
        ensure!(nft.wait()?.success(), "nft refused:\n{rules}");
        Ok(())
    }

    /// Changes the queue of packets that the node sends, with arguments for `tc qdisc`.
    fn slow_down(&self, node: u16, change: &str) -> Result<()> {
        run(self.in_network(node)?.args(["tc", "qdisc"]).args(change.split(' '))).map(drop)
    }

    fn drop_packets(&self, node: u16, kind: Kind) -> Result<()> {
        let others = (0..NODES).filter(|other| *other != node);
        let addresses = others.map(|other| self.address(other)).collect::<Result<Vec<_>>>()?;
        let chain = |hook, rule: &str| {
            format!("chain {hook} {{ type filter hook {hook} priority 0; {rule} drop; }}\n")
        };
        let chains = if kind == Kind::OneWay {
            chain("input", &format!("ip saddr {}", addresses[0]))
        } else {
            let (all, some) = (addresses.join(", "), "numgen random mod 100 < 20");
            chain("input", &format!("ip saddr {{ {all} }} {some}"))
                + &chain("output", &format!("ip daddr {{ {all} }} {some}"))
        };
        self.filter(node, &format!("table ip chaos {{\n{chains}}}\n"))
    }

    fn skew(&self, node: u16, skew_ms: i64) -> Result<()> {
        let skewed = Connection::open(self.composition.port(node))?.command(&[
            "DEBUG",
            "SET-CLOCK-SKEW",
            &skew_ms.to_string(),
        ])?;
        ensure!(!skewed.is_error(), "{skewed:?}");
        Ok(())
    }

    /// Writes more than the log on a full disk can take. Replies do not matter here, since other clients
    /// check theirs.
    fn press(&self, node: u16) -> Result<()> {
        let mut connection = Connection::open(self.composition.port((node + 1) % NODES))?;
        let value = "x".repeat(PRESSURE_VALUE_BYTES);
        for number in 0..PRESSURE_VALUES {
            let key = format!("ballast:{}", number % 8);
            connection.command(&["XADD", &key, "MAXLEN", "1", "*", "value", &value])?;
        }
        Ok(())
    }

    fn newcomer(&self) -> String {
        format!("{}-{}", self.composition.container("newcomer"), self.next_id)
    }

    fn operate(&self, arguments: &[&str]) -> Result<()> {
        let node = self.composition.container(SERVICES[0]);
        run(Command::new("docker").args(["exec", &node, "/rivermark", "cluster"]).args(arguments)).map(drop)
    }

    fn add_newcomer(&self) -> Result<()> {
        let (name, id) = (self.newcomer(), self.next_id);
        let host = format!("newcomer-{id}");
        let settings = [("RESP", 6379), ("RPC", 16379), ("HTTP", 8379)]
            .map(|(what, port)| format!("RIVERMARK_ADVERTISE_{what}_ADDRESS={host}:{port}"));
        let configuration = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/compose/rivermark.toml");
        let mut start = Command::new("docker");
        start.args(["run", "--detach", "--name", &name, "--network", &self.composition.network()]);
        start.args(["--network-alias", &host, "--env", &format!("RIVERMARK_NODE_ID={id}")]);
        for setting in &settings {
            start.args(["--env", setting]);
        }
        start.args(["--env", "RIVERMARK_CLUSTER_SECRET_FILE=/secret/cluster-secret"]);
        start.args(["--volume", &format!("{}:/secret:ro", self.composition.secret())]);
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
        // The new node does not belong to the composition, which could not remove the network while the node
        // uses it.
        let _ = Command::new("docker").args(["rm", "--force", "--volumes", &self.newcomer()]).output();
    }
}

impl Rig for Containers {
    fn ports(&self) -> Vec<u16> {
        (0..=ROUTER).map(|service| self.composition.port(service)).collect()
    }

    fn http_ports(&self) -> Vec<u16> {
        (0..=ROUTER).map(|service| self.composition.http_port(service)).collect()
    }

    fn kinds(&self) -> &'static [(Kind, u32)] {
        KINDS
    }

    fn inject(&mut self, kind: Kind, node: u16) -> Result<()> {
        match kind {
            Kind::Kill => self.docker(&["kill"], node).map(drop),
            Kind::KillAll => (0..NODES).try_for_each(|node| self.docker(&["kill"], node).map(drop)),
            Kind::Pause => self.docker(&["pause"], node).map(drop),
            Kind::Terminate => self.docker(&["stop", "--time", STOP_SECONDS], node).map(drop),
            Kind::RollingRestart => (0..NODES).try_for_each(|node| {
                self.docker(&["restart", "--time", STOP_SECONDS], node)?;
                self.composition.wait_until_healthy(&SERVICES);
                Ok(())
            }),
            Kind::Disconnect => {
                self.docker(&["network", "disconnect", &self.composition.network()], node).map(drop)
            }
            Kind::OneWay | Kind::Lossy => self.drop_packets(node, kind),
            Kind::Slow => self
                .slow_down(node, &format!("add dev eth0 root {LATE}"))
                .or_else(|_| self.slow_down(node, &format!("add dev eth0 root {NARROW}"))),
            Kind::Decay => {
                self.docker(&["stop", "--time", STOP_SECONDS], node)?;
                println!("{}", damage(&self.disks[usize::from(node)].folder, &mut self.random));
                Ok(())
            }
            Kind::DiskLost => self.lose_disk(node),
            Kind::FillingInterrupted => {
                self.lose_disk(node)?;
                self.docker(&["start"], node)?;
                self.docker(&["kill"], (node + 1) % NODES).map(drop)
            }
            Kind::FolderPutBack => {
                let folder = self.disks[usize::from(node)].folder.clone();
                let copy = folder.with_extension("copy");
                self.docker(&["stop", "--time", STOP_SECONDS], node)?;
                directories::replace(&copy, &folder)?;
                self.bring_back()?;
                wait_until_whole(self.composition.http_port(node))?;
                sleep(COPY_AGE);
                self.docker(&["kill"], node)?;
                directories::replace(&folder, &copy)?;
                self.disks[usize::from(node)].give_to_node()
            }
            Kind::DiskFull => {
                self.disks[usize::from(node)].fill()?;
                self.press(node)
            }
            Kind::ClockSkew => self.skew(node, if node.is_multiple_of(2) { SKEW_MS } else { -SKEW_MS }),
            Kind::Newcomer => self.add_newcomer(),
        }
    }

    fn heal(&mut self, kind: Kind, node: u16) -> Result<()> {
        match kind {
            Kind::Pause => drop(self.docker(&["unpause"], node)?),
            Kind::Disconnect => {
                let (alias, network) = (SERVICES[usize::from(node)], self.composition.network());
                self.docker(&["network", "connect", "--alias", alias, &network], node)?;
                // The published port is lost with the network, and comes back with a restart.
                self.docker(&["restart", "--time", STOP_SECONDS], node)?;
            }
            Kind::OneWay | Kind::Lossy => self.filter(node, "delete table ip chaos\n")?,
            Kind::Slow => self.slow_down(node, "del dev eth0 root")?,
            Kind::Decay | Kind::DiskLost | Kind::FillingInterrupted | Kind::FolderPutBack => {
                self.bring_back()?;
                wait_until_whole(self.composition.http_port((node + 1) % NODES))?;
            }
            Kind::DiskFull => fs::remove_file(self.disks[usize::from(node)].filler())?,
            Kind::ClockSkew => self.skew(node, 0)?,
            Kind::Newcomer => {
                self.operate(&["remove-node", &self.next_id.to_string()])?;
                run(Command::new("docker").args(["rm", "--force", "--volumes", &self.newcomer()]))?;
                self.next_id += 1;
            }
            Kind::Kill | Kind::KillAll | Kind::Terminate | Kind::RollingRestart => {}
        }
        self.bring_back()
    }

    fn doctor(&self) -> Option<serde_json::Value> {
        let node = self.composition.container(SERVICES[0]);
        let output =
            Command::new("docker").args(["exec", &node, "/rivermark", "doctor", "--format", "json"]).output();
        serde_json::from_slice(&output.ok()?.stdout).ok()
    }

    fn keep_logs(&self, folder: &Path) -> Result<()> {
        for service in SERVICES {
            let log = File::create(folder.join(format!("{service}.log")))?;
            let mut logs = Command::new("docker");
            logs.arg("logs").arg(self.composition.container(service)).stdout(log.try_clone()?).stderr(log);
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
