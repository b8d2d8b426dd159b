//! Runs one failover after another. The victim is a leader when the fault is injected, and clients are connected to the
//! other nodes.

use std::fmt;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;
use rivermark_tests::corruption::all_vote;
use rivermark_tests::{Cluster, ExtraNode};
use rustix::process::Signal;
use serde::Serialize;

use crate::load::{Load, LoadShape, WriterLog, compare, fill, key};

const REPLICATION: usize = 3;
/// Load before each failover, for comparison.
const BASELINE_PERIOD: Duration = Duration::from_millis(1500);
/// Load after each failover, so that the recovery is measured.
const RECOVERY_PERIOD: Duration = Duration::from_millis(1500);
const TIMEOUT: Duration = Duration::from_secs(120);

/// The kind of failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum FailoverKind {
    /// `kill -9`.
    Kill,
    /// SIGTERM, then a restart with its data until it leads again, as in a rolling restart.
    Restart,
    /// `cluster transfer-leader`.
    Transfer,
    /// `cluster remove-node`, which drains it, while a new node takes its place.
    Remove,
    /// `kill -9`, then a restart with an empty directory until the node votes again.
    LoseDisk,
}

impl fmt::Display for FailoverKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.to_possible_value().expect("every kind has a name");
        f.pad(name.get_name())
    }
}

/// The impact of one failover on clients.
#[derive(Clone, Debug, Serialize)]
pub struct Trial {
    /// The longest time that any client waited for one reply, during or after the failover.
    pub pause_ms: f64,
    /// The same before the failover, as a baseline.
    pub calm_ms: f64,
    pub acknowledged: usize,
    /// Error replies and broken connections.
    pub errors: Vec<String>,
    /// Acknowledged entries that are missing.
    pub lost: usize,
    /// Entries that exist more than once, or under an id that was never acknowledged.
    pub doubled: usize,
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pause_ms, calm_ms, acknowledged, errors, lost, doubled } = self;
        write!(
            f,
            "pause {pause_ms:>7.1} ms (before {calm_ms:>6.1} ms), {acknowledged} entries, {} errors, {lost} lost, {doubled} duplicated",
            errors.len()
        )?;
        errors.iter().take(3).try_for_each(|error| write!(f, "\n     {error}"))
    }
}

/// A cluster, and the nodes that take turns as the victim.
pub struct TestCluster {
    kind: FailoverKind,
    cluster: Cluster,
    /// Node ids, with the processes of nodes that joined after the bootstrap.
    members: Vec<(u16, Option<ExtraNode>)>,
}

impl TestCluster {
    /// Starts a cluster for failovers of one kind, and writes this many MiB of entries to it.
    pub fn start(kind: FailoverKind, nodes: u16, mib: usize) -> Result<Self> {
        // A shard for each node, so that every node leads one.
        let cluster = Cluster::start(nodes, nodes);
        fill(&mut cluster.connect(0), mib)?;
        Ok(Self { kind, cluster, members: (1..=nodes).map(|id| (id, None)).collect() })
    }

    /// Runs one failover under load.
    pub fn run(&mut self, number: usize, shape: LoadShape) -> Result<Trial> {
        // The first node reports the cluster's state, so it is never the one that is removed.
        let at = if self.kind == FailoverKind::Remove { 1 } else { number % self.members.len() };
        let (victim, _) = self.members[at];
        let spare = (self.kind == FailoverKind::Remove).then(|| self.add_spare(number)).transpose()?;
        self.wait_until_leading(victim)?;
        let ports: Vec<u16> = self
            .members
            .iter()
            .filter(|(id, _)| *id != victim)
            .map(|(id, extra)| extra.map_or_else(|| self.cluster.port(id - 1), |extra| extra.port))
            .collect();
        let load = Load::start(shape, &ports);
        sleep(BASELINE_PERIOD);
        let before = Instant::now();
        self.inject(victim)?;
        // The pause ends with the last connection's reply, and `finish` waits for all of them.
        sleep(RECOVERY_PERIOD);
        let seen = load.finish();
        let mut connection = rivermark_tests::Connection::open(ports[0])?;
        let difference = compare(&mut connection, &seen)?;
        let written = (0..shape.connections).map(key);
        let removed =
            connection.command(&std::iter::once("UNLINK".to_owned()).chain(written).collect::<Vec<_>>())?;
        ensure!(!removed.is_error(), "UNLINK: {removed:?}");
        if self.kind == FailoverKind::Kill {
            self.cluster.restart(victim - 1);
        }
        if let Some(spare) = spare {
            // As an operator would, once the node no longer belongs to the cluster.
            match self.members.remove(at) {
                (_, Some(extra)) => self.cluster.end(extra),
                (initial, None) => self.cluster.kill(initial - 1),
            }
            self.members.push(spare);
        }
        Ok(Trial {
            pause_ms: longest(&seen, |timing| timing.replied > before),
            calm_ms: longest(&seen, |timing| timing.replied <= before),
            acknowledged: seen.iter().map(|seen| seen.acknowledged.len()).sum(),
            errors: seen.into_iter().flat_map(|seen| seen.errors).collect(),
            lost: difference.lost,
            doubled: difference.doubled,
        })
    }

    fn inject(&mut self, victim: u16) -> Result<()> {
        match self.kind {
            FailoverKind::Kill => self.cluster.kill(victim - 1),
            FailoverKind::Restart => {
                self.cluster.signal(victim - 1, Signal::TERM);
                self.cluster.restart(victim - 1);
                self.wait_until_leading(victim)?;
            }
            FailoverKind::Transfer => {
                let (shard, _) = self.shards_led_by(victim).into_iter().next().expect("waited for above");
                let target = self.other_replica(shard, victim).context("the shard has no other replica")?;
                self.operate(&["transfer-leader", &shard.to_string(), &target.to_string()])?;
            }
            FailoverKind::Remove => self.operate(&["remove-node", &victim.to_string()])?,
            FailoverKind::LoseDisk => {
                self.cluster.kill(victim - 1);
                self.cluster.wait_for_exit(victim - 1);
                std::fs::remove_dir_all(self.cluster.data().join(format!("node-{victim}")))?;
                self.cluster.restart(victim - 1);
                let deadline = Instant::now() + TIMEOUT;
                while !all_vote(&self.cluster.status(0)) {
                    ensure!(
                        Instant::now() < deadline,
                        "timed out waiting for node {victim} to become a voter"
                    );
                    sleep(Duration::from_millis(100));
                }
            }
        }
        Ok(())
    }

    /// Adds a new node, without replicas, to the cluster.
    fn add_spare(&mut self, number: usize) -> Result<(u16, Option<ExtraNode>)> {
        let node_count = u16::try_from(self.members.len())?;
        let id = node_count + 1 + u16::try_from(number)?;
        let spare = self.cluster.start_node(id);
        self.operate(&["add-node", &format!("127.0.0.1:{}", spare.http_port)])?;
        Ok((id, Some(spare)))
    }

    fn operate(&self, arguments: &[&str]) -> Result<()> {
        let output = self.cluster.operate(arguments);
        if !output.status.success() {
            bail!("{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        }
        Ok(())
    }

    /// The stream shards that a node leads, each with the number of replicas that have caught up.
    fn shards_led_by(&self, node: u16) -> Vec<(u64, usize)> {
        let status = self.cluster.status(0);
        let shards = status["shards"].as_array().cloned().unwrap_or_default();
        let of_node = shards.iter().filter(|shard| {
            shard["id"].as_u64() != Some(0) && shard["leader"].as_u64() == Some(u64::from(node))
        });
        of_node
            .filter_map(|shard| {
                let replicas = shard["replicas"].as_array()?;
                let caught_up =
                    replicas.iter().filter(|replica| replica["lag"].as_u64().is_none_or(|lag| lag < 64));
                Some((shard["id"].as_u64()?, caught_up.count()))
            })
            .collect()
    }

    /// Another node that holds a replica of the shard.
    fn other_replica(&self, shard: u64, except: u16) -> Option<u64> {
        let status = self.cluster.status(0);
        let shard = status["shards"].as_array()?.iter().find(|found| found["id"] == shard)?;
        let mut holders = shard["replicas"].as_array()?.iter().filter_map(|replica| replica["node"].as_u64());
        holders.find(|node| *node != u64::from(except))
    }

    /// Leadership returns to the preferred node once the cluster has been stable for a while.
    fn wait_until_leading(&self, node: u16) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        while !self.shards_led_by(node).iter().any(|(_, caught_up)| *caught_up == REPLICATION) {
            ensure!(Instant::now() < deadline, "timed out waiting for node {node} to lead a shard");
            sleep(Duration::from_millis(100));
        }
        Ok(())
    }
}

fn longest(seen: &[WriterLog], counts: impl Fn(&crate::load::RoundTrip) -> bool) -> f64 {
    let timing = seen.iter().flat_map(|seen| &seen.timing).filter(|timing| counts(timing));
    timing.map(|timing| (timing.replied - timing.sent).as_secs_f64() * 1000.0).fold(0.0, f64::max)
}
