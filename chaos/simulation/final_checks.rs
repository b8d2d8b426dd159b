//! The final checks of a run: what clients see once faults are healed and groups drained, and what the replicas hold.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rivermark_control::health::doctor::DoctorReport;
use rivermark_dial::http::get_over;
use rivermark_fs::SimulatedFileSystem;
use rivermark_oracle::Observation;
use rivermark_oracle::observation::{Drained, FinalGroup, FinalPending, FinalStream, ReplicaDigest};
use rivermark_oracle::operation::Entry;
use rivermark_raft::Replica;
use rivermark_stream::invariants;
use rivermark_tests::Reply as Wire;
use rivermark_types::EntryId;
use rivermark_workload::replies::{entries, field, id, pending_entry};
use rivermark_workload::{Connection, GROUP};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout};

use crate::clients::{STREAMS, connect};
use crate::cluster::{ClusterSpec, HTTP_PORT, Machine, host};
use crate::history::blobs::DiskBlobs;
use crate::network::SimulatedSocket;

const RESTART_TIMEOUT: Duration = Duration::from_secs(30);
const RESTART_PAUSE: Duration = Duration::from_millis(200);
const PAGE: &str = "1000";
/// How long a healed cluster may take until doctor has no findings.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
const DOCTOR_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Reads the final state through every node. Returns the first node's state, and how the others differ from it.
///
/// # Errors
/// If a node does not reply, or a group is missing.
pub async fn observe(nodes: u64) -> Result<(Observation, Vec<String>)> {
    let first = streams(&mut connect(1).await?).await.context("node 1")?;
    let mut differences = Vec::new();
    for node in 2..=nodes {
        let other = streams(&mut connect(node).await?).await.with_context(|| format!("node {node}"))?;
        let differing = STREAMS.iter().filter(|key| first.get(**key) != other.get(**key));
        differences.extend(
            differing.map(|key| format!("nodes 1 and {node} return different final states for {key}")),
        );
    }
    Ok((Observation { streams: first, ..Observation::default() }, differences))
}

/// Checks the stream machine of every running replica. A violation is recorded on its node, and ends the run.
pub fn check_invariants(machines: &[Arc<Machine>], when: &str) {
    for machine in machines {
        machine.check_invariants(when);
    }
}

/// Describes the first invariant that one of a node's replicas breaks, if any.
pub fn broken_invariant(replicas: &[Arc<Replica>], disk: SimulatedFileSystem) -> Option<String> {
    let blobs = DiskBlobs::new(disk);
    replicas.iter().find_map(|replica| {
        let checked =
            replica.with_machine(|machine: &rivermark_stream::Machine| invariants::check(machine, &blobs));
        // Faults damage and remove blobs. Whether a node may lack one is for its `HistoryObserver` to say.
        let has_missed = blobs.take_missed();
        let violation = checked.err().filter(|_| !has_missed)?;
        Some(format!("shard {} breaks an invariant: {violation}", replica.shard()))
    })
}

/// The sets of nodes whose loss a healed cluster must tolerate: each node alone or, with five replicas, together with
/// the next one.
pub fn minorities(spec: &ClusterSpec) -> Vec<BTreeSet<u64>> {
    let minority = spec.minority() as u64;
    (0..spec.nodes)
        .map(|first| (first..first + minority).map(|node| node % spec.nodes + 1).collect())
        .collect()
}

/// Writes and reads while these nodes are down. Returns how the streams differ from those before, if they do.
///
/// # Errors
/// If the other nodes do not serve.
pub async fn check_without(
    down: &BTreeSet<u64>,
    before: &BTreeMap<String, FinalStream>,
) -> Result<Option<String>> {
    let node = (1..).find(|node| !down.contains(node)).context("no node is up")?;
    let deadline = Instant::now() + RECOVERY_TIMEOUT;
    let now = loop {
        match write_and_read(node).await {
            Ok(streams) => break streams,
            Err(error) if Instant::now() >= deadline => {
                return Err(error.context(format!("with nodes {down:?} down")));
            }
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    };
    let differing = STREAMS.iter().find(|key| now.get(**key) != before.get(**key));
    Ok(differing.map(|key| format!("with nodes {down:?} down, the final state of {key} differs")))
}

async fn write_and_read(node: u64) -> Result<BTreeMap<String, FinalStream>> {
    let mut connection = connect(node).await?;
    for key in STREAMS {
        // In the same shard as the stream.
        ask(&mut connection, &["XADD", &format!("{{{key}}}:after"), "*", "f", "v"]).await?;
    }
    streams(&mut connection).await
}

/// Runs doctor until it has no findings, and returns the digests of the replicas.
///
/// # Errors
/// If findings remain.
pub async fn run_doctor() -> Result<Vec<ReplicaDigest>> {
    let deadline = Instant::now() + RECOVERY_TIMEOUT;
    loop {
        let found = match timeout(DOCTOR_TIMEOUT, get_json::<DoctorReport>(1, "/v1/doctor")).await {
            Ok(Ok(report)) if report.is_sound || report.replicas_differ => return Ok(digests(&report)),
            Ok(Ok(report)) => format!("{:?}", report.findings),
            Ok(Err(error)) => format!("{error:#}"),
            Err(_) => "no response".to_owned(),
        };
        if Instant::now() >= deadline {
            bail!("doctor still has findings after all faults were healed: {found}");
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// A node's response to a GET request.
pub async fn get_json<T: DeserializeOwned>(node: u64, path: &str) -> Result<T> {
    Ok(serde_json::from_str(&get_text(node, path).await?)?)
}

pub async fn get_text(node: u64, path: &str) -> Result<String> {
    let address = host(node, HTTP_PORT);
    let socket = SimulatedSocket::connect(&address).await?;
    let (status, body) = get_over(socket, &address, path).await?;
    if !status.is_success() {
        bail!("{status}");
    }
    Ok(String::from_utf8_lossy(&body).into_owned())
}

fn digests(report: &DoctorReport) -> Vec<ReplicaDigest> {
    let mut digests = Vec::new();
    for shard in &report.shards {
        digests.extend(shard.replicas.iter().filter_map(|replica| {
            Some(ReplicaDigest {
                shard: shard.id,
                node: replica.node,
                applied: shard.index?,
                digest: replica.digest.clone()?,
            })
        }));
    }
    digests
}

async fn streams(connection: &mut Connection) -> Result<BTreeMap<String, FinalStream>> {
    let mut streams = BTreeMap::new();
    for key in STREAMS {
        let groups = BTreeMap::from([(GROUP.to_owned(), group(connection, key).await?)]);
        let entries = all_entries(connection, key).await?;
        streams.insert((*key).to_owned(), FinalStream { entries, groups });
    }
    Ok(streams)
}

/// Sends a command, and treats an error reply as an error.
pub async fn ask(connection: &mut Connection, words: &[&str]) -> Result<Wire> {
    match connection.command(words).await? {
        Wire::Error(error) => bail!("{}: {error}", words.join(" ")),
        reply => Ok(reply),
    }
}

/// Like [`ask`], on a new connection to the first node.
pub async fn send(command: &[&str]) -> Result<Wire> {
    ask(&mut connect(1).await?, command).await
}

/// Repeats a command while nodes start again.
pub async fn retry(command: &[&str]) -> Result<Wire> {
    let deadline = Instant::now() + RESTART_TIMEOUT;
    loop {
        match send(command).await {
            Err(_) if Instant::now() < deadline => sleep(RESTART_PAUSE).await,
            ended => return ended,
        }
    }
}

async fn all_entries(connection: &mut Connection, key: &str) -> Result<Vec<Entry>> {
    let mut found: Vec<Entry> = Vec::new();
    let mut start = Some(EntryId::MIN);
    while let Some(from) = start {
        let reply = ask(connection, &["XRANGE", key, &from.to_string(), "+", "COUNT", PAGE]).await?;
        let page = entries(&reply).with_context(|| format!("XRANGE {key}: {reply:?}"))?;
        start = page.last().and_then(|entry| entry.id.successor());
        found.extend(page);
    }
    Ok(found)
}

async fn group(connection: &mut Connection, key: &str) -> Result<FinalGroup> {
    let reply = ask(connection, &["XINFO", "GROUPS", key]).await?;
    let last_delivered =
        last_delivered(&reply).with_context(|| format!("{key} has lost its group: {reply:?}"))?;
    let mut pending: Vec<FinalPending> = Vec::new();
    let mut start = Some(EntryId::MIN);
    while let Some(from) = start {
        let reply = ask(connection, &["XPENDING", key, GROUP, &from.to_string(), "+", PAGE]).await?;
        let page: Option<Vec<FinalPending>> = reply.items().iter().map(pending_entry).collect();
        let page = page.with_context(|| format!("XPENDING {key}: {reply:?}"))?;
        start = page.last().and_then(|entry| entry.id.successor());
        pending.extend(page);
    }
    Ok(FinalGroup { last_delivered, drained: Drained::Yes, pending })
}

fn last_delivered(reply: &Wire) -> Option<EntryId> {
    let groups = reply.items().iter();
    let mut matching =
        groups.filter(|group| field(group, "name").and_then(Wire::text).as_deref() == Some(GROUP));
    id(field(matching.next()?, "last-delivered-id")?)
}
