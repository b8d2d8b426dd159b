//! Calls the nodes of a cluster, and retries while they are unavailable.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, join_all};
use rivermark_cluster::{Command, Recovery, Topology};
use rivermark_commands::Query;
use rivermark_commands::codec::WireValue;
use rivermark_commands::command::{Load, Merge, MergeResult};
use rivermark_raft::AdminClient;
use rivermark_types::limits::PEER_MESSAGE_BYTES_MAX;
use rivermark_types::{EntryId, NodeId};
use rivermark_wire::backup as wire;
use rivermark_wire::backup::backup_client::BackupClient;
use rivermark_wire::peer::StatusRequest;
use rivermark_wire::peer::peer_client::PeerClient;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use crate::arguments::{BackupArguments, ClusterArguments};
use crate::bucket::root_cause;
use crate::listing::{decoded, encoded};

const PAUSE: Duration = Duration::from_millis(100);
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

/// Connects to the cluster. It is not awaited if the command needs no cluster.
pub type ConnectFuture<'a> = LocalBoxFuture<'a, anyhow::Result<AdminClient>>;

/// Begins a connection, with the addresses and credentials that the files have now.
pub type Connect<'a> = &'a dyn Fn() -> ConnectFuture<'a>;

pub(crate) struct RemoteCluster {
    pub operator: AdminClient,
    /// Has every change that was acknowledged before the command began.
    pub topology: Topology,
    pub wait_max: Duration,
    /// Counts failed calls, and so selects the node for the next one.
    failed_calls: AtomicUsize,
}

impl RemoteCluster {
    pub fn new(operator: AdminClient, topology: Topology, wait_max: Duration) -> Self {
        Self { operator, topology, wait_max, failed_calls: AtomicUsize::new(0) }
    }

    pub async fn connect(
        connecting: ConnectFuture<'_>,
        arguments: &ClusterArguments,
    ) -> anyhow::Result<Self> {
        let operator = connecting.await?;
        operator.topology().await?;
        let wait_max = Duration::from_secs(arguments.wait_seconds);
        let mut retry_timeout = RetryTimeout { wait_max, since: Some(Instant::now()) };
        loop {
            match operator.current_topology().await {
                Ok(topology) => return Ok(Self::new(operator, topology, wait_max)),
                Err(error) => {
                    retry_timeout
                        .pause(&Status::unavailable(format!("the metadata shard has no leader: {error}")))
                        .await?
                }
            }
        }
    }

    /// A partial backup does not wait for the metadata shard. Nodes know its last state.
    pub async fn connect_for_backup(
        connecting: ConnectFuture<'_>,
        arguments: &BackupArguments,
    ) -> anyhow::Result<Self> {
        if !arguments.partial {
            return Self::connect(connecting, &arguments.cluster).await;
        }
        let operator = connecting.await?;
        let wait_max = Duration::from_secs(arguments.cluster.wait_seconds);
        let topology = operator.topology().await?;
        Ok(Self::new(operator, topology, wait_max))
    }

    pub fn cluster(&self) -> Bytes {
        self.topology.cluster_id().unwrap_or_default().to_be_bytes().to_vec().into()
    }

    pub fn retry_timeout(&self) -> RetryTimeout {
        RetryTimeout { wait_max: self.wait_max, since: None }
    }

    /// Calls one node, and names it in the error.
    pub async fn call<T>(
        &self,
        node: NodeId,
        call: impl AsyncFnOnce(BackupClient<Channel>) -> Result<Response<T>, Status>,
    ) -> Result<T, Status> {
        self.operator.check_node(node).await.map_err(|unusable| Status::aborted(unusable.to_string()))?;
        let channel = self
            .operator
            .channel(node)
            .ok_or_else(|| Status::unavailable(format!("node {node} has no address")))?;
        let client = BackupClient::new(channel).max_decoding_message_size(PEER_MESSAGE_BYTES_MAX);
        call(client).await.map(Response::into_inner).map_err(|status| node_error(node, &status))
    }

    async fn call_any<T>(
        &self,
        call: impl AsyncFn(BackupClient<Channel>) -> Result<Response<T>, Status>,
    ) -> anyhow::Result<T> {
        let nodes = self.topology.nodes();
        let mut retry_timeout = self.retry_timeout();
        loop {
            let node = nodes
                .keys()
                .nth(self.failed_calls.load(Ordering::Relaxed) % nodes.len())
                .expect("a cluster has nodes");
            match self.call(*node, &call).await {
                Ok(response) => return Ok(response),
                Err(status) => retry_timeout.pause(&status).await?,
            }
            self.failed_calls.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub async fn propose(&self, command: &Command) -> anyhow::Result<()> {
        self.operator.propose(command).await.map(drop).context("cannot change the cluster's metadata")
    }

    /// Whether a client without a password is refused. If no node answers, the safe assumption is that it is.
    pub async fn requires_password(&self) -> bool {
        if let Some(is_open) = self.topology.users().is_default_open() {
            return !is_open;
        }
        let has_password = async |node: &NodeId| {
            let mut client = PeerClient::new(self.operator.channel(*node)?);
            let status = tokio::time::timeout(STATUS_TIMEOUT, client.status(StatusRequest::default()));
            status.await.ok()?.ok()?.into_inner().has_password
        };
        let answers = Vec::from_iter(
            join_all(self.topology.nodes().keys().map(has_password)).await.into_iter().flatten(),
        );
        answers.is_empty() || answers.contains(&true)
    }

    /// How many of these encoded keys exist. Without any, all keys count.
    pub async fn count(&self, keys: Vec<Bytes>) -> anyhow::Result<u64> {
        let request = wire::CountRequest { cluster: self.cluster(), keys };
        Ok(self.call_any(async |mut node| node.count(request.clone()).await).await?.count)
    }

    /// Returns for each load how many records its stream has, or `None` if the key holds something else.
    pub async fn load(&self, loads: &[Load]) -> anyhow::Result<Vec<Option<u64>>> {
        let request =
            wire::LoadRequest { cluster: self.cluster(), loads: loads.iter().map(encoded).collect() };
        let held = self.call_any(async |mut node| node.load(request.clone()).await).await?.held;
        anyhow::ensure!(
            held.len() == loads.len(),
            "a node returned results for {} of {} restore commands",
            held.len(),
            loads.len()
        );
        Ok(held.into_iter().map(|held| u64::try_from(held).ok()).collect())
    }

    /// Deletes the temporary keys, and returns the first ids of the live streams.
    pub async fn prepare_merges(&self, merges: &[Merge]) -> anyhow::Result<Vec<Option<EntryId>>> {
        let request = self.merge_request(merges);
        let response = self.call_any(async |mut node| node.prepare_merge(request.clone()).await).await?;
        one_for_each(merges, &response.first_ids)
    }

    pub async fn merge(&self, merges: &[Merge]) -> anyhow::Result<Vec<MergeResult>> {
        let request = self.merge_request(merges);
        one_for_each(
            merges,
            &self.call_any(async |mut node| node.merge(request.clone()).await).await?.results,
        )
    }

    pub async fn inspect_lists<T: WireValue>(&self, queries: &[Query]) -> anyhow::Result<Vec<T>> {
        let request = wire::InspectListsRequest {
            cluster: self.cluster(),
            queries: queries.iter().map(encoded).collect(),
        };
        one_for_each(
            queries,
            &self.call_any(async |mut node| node.inspect_lists(request.clone()).await).await?.answers,
        )
    }

    fn merge_request(&self, merges: &[Merge]) -> wire::MergeRequest {
        wire::MergeRequest { cluster: self.cluster(), merges: merges.iter().map(encoded).collect() }
    }
}

fn one_for_each<T: WireValue>(requests: &[impl WireValue], results: &[Bytes]) -> anyhow::Result<Vec<T>> {
    let sent = requests.len();
    let received = results.len();
    anyhow::ensure!(sent == received, "a node returned results for {received} of {sent} streams");
    Ok(results.iter().map(decoded).collect::<Result<_, _>>()?)
}

pub(crate) fn node_error(node: NodeId, status: &Status) -> Status {
    match status.code() {
        Code::Unimplemented => {
            Status::failed_precondition(format!("node {node} runs an earlier release: upgrade it"))
        }
        // Only transport errors have a source.
        _ if std::error::Error::source(status).is_some() => {
            Status::aborted(format!("node {node} is not responding: {}", root_cause(status)))
        }
        code => Status::new(code, status.message()),
    }
}

/// Checks that the nodes know of the recoveries in the topology of the copy with this name. If only old voters respond, nothing else
/// shows that they are outdated.
pub(crate) fn check_recoveries(known: &[Recovery], of_copy: &Topology, name: &str) -> anyhow::Result<()> {
    for recovery in of_copy.recoveries() {
        if !known.iter().any(|it| it.shard == recovery.shard && it.term >= recovery.term) {
            bail!(
                "{name} is from after the recovery of shard {}, and no node that responds knows of that recovery: start node {}. If the \
                 cluster's disks were restored from before it, begin a new archive or a new full backup",
                recovery.shard,
                recovery.survivor.node()
            );
        }
    }
    Ok(())
}

/// Whether retrying cannot help.
pub(crate) fn is_permanent(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::InvalidArgument | Code::FailedPrecondition | Code::ResourceExhausted | Code::OutOfRange
    )
}

/// Limits how long consecutive failures are retried.
pub(crate) struct RetryTimeout {
    wait_max: Duration,
    since: Option<Instant>,
}

impl RetryTimeout {
    /// Waits until the next attempt is due.
    pub async fn pause(&mut self, failure: &Status) -> anyhow::Result<()> {
        if is_permanent(failure) {
            bail!("{}", failure.message());
        }
        if self.since.get_or_insert_with(Instant::now).elapsed() >= self.wait_max {
            bail!("gave up after {} s (--wait-seconds): {}", self.wait_max.as_secs(), failure.message());
        }
        tokio::time::sleep(PAUSE).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use rivermark_cluster::command::{Bootstrap, Recover};
    use rivermark_cluster::{Machine, Node, NodeState};
    use rivermark_types::{ReplicaId, ShardId, versions};

    use super::*;

    #[test]
    fn a_copy_from_after_a_recovery_is_continued_only_by_nodes_that_know_of_it() {
        let id = NodeId::new(1);
        let shard = ShardId::new(1);
        let nodes = vec![Node {
            id,
            rpc_address: "a:1".to_owned(),
            resp_address: "a:2".to_owned(),
            resp_tls_address: String::new(),
            http_address: String::new(),
            state: NodeState::Active,
        }];
        let bootstrap = Bootstrap { cluster_id: 7, nodes, shards: 1, replication: 1 };
        let recovery =
            Recovery { shard, number: 1, survivor: ReplicaId::new(id, 1), term: 9, ..Recovery::default() };
        let mut machine = Machine::new();
        for command in [
            Command::BootstrapAt { bootstrap, version: versions::PROTOCOL_VERSION },
            Command::MarkBootstrapped([shard].into()),
            Command::Recover(Box::new(Recover {
                recovery: recovery.clone(),
                replicas: vec![id],
                latest: None,
            })),
        ] {
            machine.apply(&command).into_result().expect("accepted");
        }
        let is_continued = |terms: &[u64]| {
            let known = Vec::from_iter(terms.iter().map(|&term| Recovery { term, ..recovery.clone() }));
            check_recoveries(&known, &machine.topology(), "the copy").is_ok()
        };
        assert_eq!([&[][..], &[8], &[9], &[10]].map(is_continued), [false, false, true, true]);
    }
}
