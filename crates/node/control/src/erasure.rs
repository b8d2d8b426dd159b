//! `rivermark erase-deleted`: removes the values of all removed entries from the files of all nodes.
//!
//! First each shard's leader removes them from the replicated state. Then each node replaces the files that were written before.
//! If replicas or files have moved between nodes or shards meanwhile, it begins again.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::try_join_all;
use rivermark_cluster::Topology;
use rivermark_output::printable;
use rivermark_raft::AdminClient;
use rivermark_types::{NodeId, ShardId, versions};
use rivermark_wire::peer as wire;
use rivermark_wire::peer::history_client::HistoryClient;
use serde::Serialize;
use tokio::time::{Instant, sleep};
use tonic::transport::Channel;
use tonic::{Code, Status};

const RETRY_AFTER: Duration = Duration::from_millis(200);
/// How long a shard may be without a leader that answers.
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);
const ATTEMPTS_MAX: u32 = 5;

/// What an erasure leaves on purpose.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub struct Erased {
    pub nodes: Vec<u64>,
    /// Groups keep their own copies of trimmed jobs until those are done.
    pub kept_jobs: Vec<KeptCopies>,
    pub dead_letters: Vec<KeptCopies>,
    pub kept_files: Vec<KeptFile>,
    /// The standbys that have copied the cluster. `None` while its version is too old to record them.
    pub standbys: Option<Vec<KeptStandby>>,
    /// The location of the cluster's archive.
    pub archive: Option<String>,
    /// The address of the source, if the cluster is a standby.
    pub source: Option<String>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct KeptStandby {
    /// The first 16 digits of its cluster id.
    pub cluster_id_prefix: String,
    pub follower_host: String,
    /// Its follower may have run for up to a day longer.
    pub seen_at_ms: u64,
}

/// Copies of entries, which removing the entries does not remove.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct KeptCopies {
    pub database: u32,
    pub stream: String,
    /// Absent for dead letters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    pub count: u64,
}

/// Log entries that a node has set aside for an operator.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct KeptFile {
    pub node: u64,
    pub path: String,
}

enum EraseFailure {
    /// Another attempt may succeed.
    Outdated(String),
    Final(String),
}

/// Erases what was removed before the call. `progress` gets a line for people at each step.
///
/// # Errors
/// The cause, and what to do about it. Some files may still have removed entries then.
pub async fn erase_deleted(
    admin: &AdminClient,
    wait_max: Duration,
    progress: &(dyn Fn(String) + Sync),
) -> Result<Erased, String> {
    let deadline = Instant::now() + wait_max;
    let mut attempts = 1..ATTEMPTS_MAX;
    loop {
        let topology = admin.current_topology().await.map_err(|error| error.to_string())?;
        admin.add_nodes_of(&topology);
        match (Attempt { admin, topology, deadline, progress }).run().await {
            Ok(erased) => return Ok(erased),
            Err(EraseFailure::Outdated(cause)) if attempts.next().is_some() => {
                progress(format!("starting over: {cause}"))
            }
            Err(EraseFailure::Outdated(cause)) => {
                return Err(format!("{cause}: try again when the cluster has settled"));
            }
            Err(EraseFailure::Final(cause)) => return Err(cause),
        }
    }
}

struct Attempt<'a> {
    admin: &'a AdminClient,
    topology: Topology,
    deadline: Instant,
    progress: &'a (dyn Fn(String) + Sync),
}

impl Attempt<'_> {
    async fn run(&self) -> Result<Erased, EraseFailure> {
        self.replicas().await?;
        let shards: Vec<ShardId> =
            self.topology.shards().keys().copied().filter(|id| *id != ShardId::METADATA).collect();
        (self.progress)(format!("reading the entries of {} shards", shards.len()));
        let responses = try_join_all(shards.iter().map(|shard| self.erase_shard(*shard))).await?;
        let last_attach =
            shards.iter().zip(&responses).map(|(id, response)| (id.get(), response.last_attach)).collect();
        // A shard may have received values from another one after its own part was done.
        let mut applied = BTreeMap::<u32, u64>::new();
        for (_, replica) in self.replicas().await? {
            let highest = applied.entry(replica.shard).or_default();
            *highest = replica.applied.max(*highest);
        }
        let request = wire::EraseFilesRequest {
            applied: applied.into_iter().collect(),
            last_attach,
            ..Default::default()
        };
        let mut erased = Erased::default();
        // One at a time, so that each shard has a quorum of nodes whose disks are not busy.
        for node in self.topology.nodes().keys().copied() {
            (self.progress)(format!("rewriting the files of node {node}"));
            let request = wire::EraseFilesRequest {
                hello: self.hello(node),
                timeout_ms: self.ms_left(),
                ..request.clone()
            };
            let response = self.client(node)?.erase_files(request).await;
            let paths =
                response.map_err(|status| failure(&format!("node {node}"), &status))?.into_inner().kept_files;
            erased.kept_files.extend(paths.into_iter().map(|path| KeptFile { node: node.get(), path }));
            erased.nodes.push(node.get());
        }
        let now =
            self.admin.current_topology().await.map_err(|error| EraseFailure::Final(error.to_string()))?;
        if now.shards() != self.topology.shards() || !now.nodes().keys().eq(self.topology.nodes().keys()) {
            return Err(EraseFailure::Outdated("replicas or slots have moved meanwhile".to_owned()));
        }
        self.name_other_copies(&now, &mut erased).await?;
        for response in responses {
            erased.kept_jobs.extend(response.jobs.iter().map(|kept| from_wire(kept, Some(&kept.group))));
            erased.dead_letters.extend(response.dead_letters.iter().map(|kept| from_wire(kept, None)));
        }
        Ok(erased)
    }

    async fn name_other_copies(&self, topology: &Topology, erased: &mut Erased) -> Result<(), EraseFailure> {
        let standbys = topology.known_standbys().iter().map(|standby| KeptStandby {
            cluster_id_prefix: format!("{:016x}", standby.id),
            follower_host: standby.follower_host.clone(),
            seen_at_ms: standby.seen_at.get(),
        });
        erased.standbys = (topology.version() >= versions::KNOWN_STANDBYS).then(|| standbys.collect());
        let role = topology.standby();
        erased.source = role.is_read_only().then(|| role.source.address.clone());
        let metadata = self
            .replicas()
            .await?
            .into_iter()
            .filter(|(_, replica)| replica.shard == ShardId::METADATA.get());
        let latest = metadata.max_by_key(|(_, replica)| replica.applied);
        erased.archive = latest.and_then(|(_, replica)| replica.archive).map(|archive| archive.location);
        Ok(())
    }

    /// The replicas of all nodes, which must all answer.
    async fn replicas(&self) -> Result<Vec<(NodeId, wire::ReplicaStatus)>, EraseFailure> {
        let mut statuses = self.admin.statuses().await;
        let mut replicas = Vec::new();
        for node in self.topology.nodes().keys() {
            let status = statuses.remove(node).flatten().ok_or_else(|| {
                EraseFailure::Final(format!(
                    "node {node} does not answer, and its files may have removed entries: start it, or remove it with \
                     `rivermark cluster remove-node {node}` and destroy its disk"
                ))
            })?;
            self.admin
                .check_node(*node)
                .await
                .map_err(|unusable| EraseFailure::Final(unusable.to_string()))?;
            replicas.extend(status.replicas.into_iter().map(|replica| (*node, replica)));
        }
        Ok(replicas)
    }

    async fn erase_shard(&self, shard: ShardId) -> Result<wire::EraseShardResponse, EraseFailure> {
        let mut failing_since = None;
        loop {
            let leads = |(node, replica): &(NodeId, wire::ReplicaStatus)| {
                replica.shard == shard.get() && replica.leader == node.get()
            };
            let status = match self.replicas().await?.into_iter().find(leads) {
                Some((node, _)) => {
                    let request = wire::EraseShardRequest {
                        hello: self.hello(node),
                        shard: shard.get(),
                        timeout_ms: self.ms_left(),
                    };
                    match self.client(node)?.erase_shard(request).await {
                        Ok(response) => return Ok(response.into_inner()),
                        Err(status) => status,
                    }
                }
                None if self.admin.topology().await.is_ok_and(|now| now.shard(shard).is_none()) => {
                    Status::aborted("the shard has been removed")
                }
                None => Status::unavailable("there is none"),
            };
            let has_failed_for = failing_since.get_or_insert_with(Instant::now).elapsed();
            if status.code() != Code::Unavailable || has_failed_for >= LEADER_TIMEOUT || self.ms_left() == 0 {
                return Err(failure(&format!("the leader of shard {shard}"), &status));
            }
            sleep(RETRY_AFTER).await;
        }
    }

    fn client(&self, node: NodeId) -> Result<HistoryClient<Channel>, EraseFailure> {
        let channel = self
            .admin
            .channel(node)
            .ok_or_else(|| EraseFailure::Final(format!("node {node} has no valid address")))?;
        Ok(HistoryClient::new(channel).max_decoding_message_size(usize::MAX))
    }

    fn hello(&self, node: NodeId) -> Option<wire::Hello> {
        let cluster_id = self.topology.cluster_id()?.to_be_bytes().to_vec().into();
        Some(wire::Hello { from_node: 0, to_node: node.get(), cluster_id })
    }

    fn ms_left(&self) -> u64 {
        u64::try_from(self.deadline.saturating_duration_since(Instant::now()).as_millis()).unwrap_or(u64::MAX)
    }
}

fn failure(who: &str, status: &Status) -> EraseFailure {
    let cause = format!("{who}: {}", status.message());
    match status.code() {
        Code::Aborted => EraseFailure::Outdated(cause),
        _ if std::error::Error::source(status).is_some() => {
            EraseFailure::Outdated(format!("the connection to {who} was lost"))
        }
        Code::DeadlineExceeded => {
            EraseFailure::Final(format!("{cause}: run the command again, with more --wait-seconds"))
        }
        _ => EraseFailure::Final(cause),
    }
}

fn from_wire(kept: &wire::KeptCopies, group: Option<&[u8]>) -> KeptCopies {
    KeptCopies {
        database: kept.database,
        stream: printable(&kept.key),
        group: group.map(printable),
        count: kept.count,
    }
}
