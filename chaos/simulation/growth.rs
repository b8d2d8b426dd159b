//! Grows a cluster from three nodes to many with one goal, without faults, and counts what its nodes send each other.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use futures_util::future::try_join;
use rivermark_checkers::keyspace::PipelineOrder;
use rivermark_cluster::{Command, GoalChange};
use rivermark_inspect::status::ClusterStatus;
use rivermark_raft::AdminClient;
use rivermark_tests::Reply;
use tokio::time::{Instant, sleep};

use crate::clients::connect;
use crate::cluster::{ClusterSpec, Machine, name};
use crate::final_checks::{ask, get_json, get_text};
use crate::goals::is_reached;
use crate::history::HistorySizes;
use crate::network::TRAFFIC;
use crate::operator::{cluster_id, operator};
use crate::world::{CLIENTS, World, new_sim};

const INITIAL_NODES: u64 = 3;
const LATENCY_MAX: Duration = Duration::from_millis(1);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const STAGE_TIMEOUT: Duration = Duration::from_secs(180);
/// A multiple of the interval of health checks, the longest that recurs.
const IDLE_WINDOW: Duration = Duration::from_secs(4);
const STREAMS: usize = 100;
/// Users make the topology large, and must not be sent with each epoch.
const USERS: usize = 10;
const USER_BYTES: usize = 15_000;

#[derive(Clone, Copy, Args)]
pub struct GrowthArguments {
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u64).range(4..=256))]
    nodes: u64,
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=1024))]
    shards: u32,
}

/// # Errors
/// The goal is not reached, a write fails or is lost, or an epoch costs a node more than one topology.
pub fn run(arguments: GrowthArguments) -> Result<()> {
    let spec = ClusterSpec {
        nodes: INITIAL_NODES,
        shards: arguments.shards,
        replication: 3,
        lease_reads: false,
        scrubs: false,
        pipeline_order: PipelineOrder::Default,
        history: HistorySizes::new(arguments.seed),
        zones: 3,
        version: rivermark_types::versions::PROTOCOL_VERSION,
        is_observed: false,
        features: Default::default(),
    };
    let machines: Vec<Arc<Machine>> = (1..=arguments.nodes).map(|id| Machine::new(id, spec)).collect();
    let mut sim = new_sim(arguments.seed, LATENCY_MAX);
    for machine in machines.iter().cloned() {
        sim.host(name(machine.id), move || Arc::clone(&machine).run());
    }
    sim.client(CLIENTS, async move { Ok(grow(arguments.nodes).await?) });
    let mut world = World::new(sim, arguments.seed, machines, LATENCY_MAX);
    while !world.step().map_err(|error| anyhow!(error))? {
        world
            .machines
            .iter()
            .find_map(|machine| machine.exit_reason())
            .map_or(Ok(()), |reason| Err(anyhow!(reason)))?;
    }
    Ok(())
}

async fn grow(nodes: u64) -> Result<()> {
    println!("leaders are even {:.1?} after the start", wait_for_even_leaders().await?);
    let operator = operator(cluster_id().await?, INITIAL_NODES);
    let mut connection = connect(1).await?;
    for user in 0..USERS {
        ask(
            &mut connection,
            &["ACL", "SETUSER", &format!("user-{user}"), &format!("~{}", "k".repeat(USER_BYTES))],
        )
        .await?;
    }
    sleep(POLL_INTERVAL).await;
    let before = operator.topology().await?;
    let received = topology_bytes(nodes).await?;
    let meter = Meter::start();
    let is_over = Cell::new(false);
    let ((), longest_wait) = try_join(scale(&operator, nodes, &is_over), write(&is_over)).await?;
    meter.print("growing", nodes);
    println!("the longest wait of a writer: {longest_wait:.1?}");
    let after = operator.topology().await?;
    let epochs = after.epoch() - before.epoch();
    let size = after.encode_without_users().len() as u64;
    let most =
        topology_bytes(nodes).await?.iter().zip(received).map(|(now, then)| now - then).max().unwrap_or(0);
    println!(
        "{epochs} epochs of a topology of {size} B, and {} B with users; a node received at most {most} B",
        after.encode().len()
    );
    ensure!(most <= epochs * size, "an epoch has cost a node more than one topology");
    println!("leaders are even {:.1?} later", wait_for_even_leaders().await?);
    let meter = Meter::start();
    sleep(IDLE_WINDOW).await;
    meter.print("idle", nodes);
    Ok(())
}

async fn scale(operator: &AdminClient, nodes: u64, is_over: &Cell<bool>) -> Result<()> {
    let deadline = Instant::now() + STAGE_TIMEOUT;
    operator.propose(&Command::SetGoal(GoalChange::Scale(nodes))).await?;
    // The status is asked for, not the topology, whose users would be most of the traffic.
    while !get_json::<ClusterStatus>(1, "/v1/status")
        .await
        .is_ok_and(|status| status.goal.is_none() && status.nodes.len() as u64 == nodes)
    {
        ensure!(Instant::now() < deadline, "the goal was not reached: {}", get_text(1, "/v1/status").await?);
        sleep(POLL_INTERVAL).await;
    }
    is_over.set(true);
    ensure!(is_reached(&operator.topology().await?, nodes), "the replicas are not spread over the zones");
    Ok(())
}

/// Adds entries to streams of many shards in turn, and checks that each has them all. Returns the longest wait.
async fn write(is_over: &Cell<bool>) -> Result<Duration> {
    let mut connection = connect(2).await?;
    let mut lengths = [0; STREAMS];
    let mut longest = Duration::ZERO;
    for stream in (0..STREAMS).cycle().take_while(|_| !is_over.get()) {
        let sent = Instant::now();
        ask(&mut connection, &["XADD", &format!("stream-{stream}"), "*", "f", "v"]).await?;
        lengths[stream] += 1;
        longest = longest.max(sent.elapsed());
    }
    for (stream, length) in lengths.into_iter().enumerate() {
        let found = ask(&mut connection, &["XLEN", &format!("stream-{stream}")]).await?;
        ensure!(found == Reply::Integer(length), "stream {stream} has {found:?} of {length} entries");
    }
    Ok(longest)
}

async fn wait_for_even_leaders() -> Result<Duration> {
    let started = Instant::now();
    loop {
        if let Ok(status) = get_json::<ClusterStatus>(1, "/v1/status").await {
            let led =
                || status.nodes.iter().map(|node| node.leads.iter().filter(|shard| **shard != 0).count());
            if status.healthy && led().max() <= led().min().map(|least| least + 1) {
                return Ok(started.elapsed());
            }
            ensure!(
                started.elapsed() < STAGE_TIMEOUT,
                "nodes lead {:?}; {:?}",
                led().collect::<Vec<_>>(),
                status.findings
            );
        }
        ensure!(started.elapsed() < 2 * STAGE_TIMEOUT, "the first node does not respond");
        sleep(POLL_INTERVAL).await;
    }
}

/// What each node has received so far.
async fn topology_bytes(nodes: u64) -> Result<Vec<u64>> {
    let mut all = Vec::new();
    for node in 1..=nodes {
        let metrics = get_text(node, "/metrics").await?;
        let value =
            metrics.lines().find_map(|line| line.strip_prefix("rivermark_topology_received_bytes_total "));
        all.push(value.context("the metric is missing")?.parse()?);
    }
    Ok(all)
}

struct Meter {
    started: Instant,
    traffic: [u64; 2],
}

impl Meter {
    fn start() -> Self {
        Self {
            started: Instant::now(),
            traffic: TRAFFIC.each_ref().map(|count| count.load(Ordering::Relaxed)),
        }
    }

    fn print(&self, stage: &str, nodes: u64) {
        let now = Self::start().traffic;
        let seconds = self.started.elapsed().as_secs_f64();
        let [messages, bytes] = [0, 1].map(|index| (now[index] - self.traffic[index]) as f64);
        let [rate, byte_rate] = [messages, bytes].map(|count| count / seconds / nodes as f64);
        println!(
            "{stage}: {seconds:.1} s, {messages} messages, {bytes} B; each node sends {rate:.0} messages and {byte_rate:.0} B a second"
        );
    }
}
