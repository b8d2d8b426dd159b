//! Calls the nodes of a cluster, and waits for those that are away.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use rivermark_cluster::{Command, Topology, versions};
use rivermark_commands::command::Load;
use rivermark_raft::Operator;
use rivermark_types::NodeId;
use rivermark_types::limits::PEER_MESSAGE_BYTES_MAX;
use rivermark_wire::backup as wire;
use rivermark_wire::backup::backup_client::BackupClient;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use crate::arguments::ClusterArguments;
use crate::catalog::encoded;

const PAUSE: Duration = Duration::from_millis(100);

/// Finds the cluster. It is not awaited if the command needs none.
pub type Connecting<'a> = LocalBoxFuture<'a, anyhow::Result<Operator>>;

pub(crate) struct Remote {
    pub operator: Operator,
    /// Has every change that was acknowledged before the command began.
    pub topology: Topology,
    wait_max: Duration,
    /// Counts failed calls, and so selects the node for the next one.
    turn: AtomicUsize,
}

impl Remote {
    pub async fn connect(connecting: Connecting<'_>, arguments: &ClusterArguments) -> anyhow::Result<Self> {
        let operator = connecting.await?;
        operator.topology().await?;
        let wait_max = Duration::from_secs(arguments.wait_seconds);
        let mut patience = Patience { wait_max, since: Some(Instant::now()) };
        loop {
            match operator.current_topology().await {
                Ok(topology) => return Ok(Self { operator, topology, wait_max, turn: AtomicUsize::new(0) }),
                Err(error) => {
                    patience
                        .pause(&Status::unavailable(format!("the cluster's metadata has no leader: {error}")))
                        .await?
                }
            }
        }
    }

    pub fn cluster(&self) -> Bytes {
        self.topology.cluster_id().unwrap_or_default().to_be_bytes().to_vec().into()
    }

    pub fn patience(&self) -> Patience {
        Patience { wait_max: self.wait_max, since: None }
    }

    /// Calls one node, and names it in the error.
    pub async fn call<T>(
        &self,
        node: NodeId,
        call: impl AsyncFnOnce(BackupClient<Channel>) -> Result<Response<T>, Status>,
    ) -> Result<T, Status> {
        let channel = self
            .operator
            .channel(node)
            .ok_or_else(|| Status::unavailable(format!("node {node} has no address")))?;
        let client = BackupClient::new(channel).max_decoding_message_size(PEER_MESSAGE_BYTES_MAX);
        call(client).await.map(Response::into_inner).map_err(|status| of_node(node, &status))
    }

    async fn call_any<T>(
        &self,
        call: impl AsyncFn(BackupClient<Channel>) -> Result<Response<T>, Status>,
    ) -> anyhow::Result<T> {
        let (nodes, mut patience) = (self.topology.nodes(), self.patience());
        loop {
            let node = nodes
                .keys()
                .nth(self.turn.load(Ordering::Relaxed) % nodes.len())
                .expect("a cluster has nodes");
            match self.call(*node, &call).await {
                Ok(answer) => return Ok(answer),
                Err(status) => patience.pause(&status).await?,
            }
            self.turn.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Makes sure that all nodes know the commands of backups and restores.
    pub async fn enable(&self) -> anyhow::Result<()> {
        if self.topology.version() < versions::BACKUPS {
            self.call_any(async |mut node| {
                node.enable(wire::EnableRequest { cluster: self.cluster() }).await
            })
            .await?;
        }
        Ok(())
    }

    pub async fn propose(&self, command: &Command) -> anyhow::Result<()> {
        self.operator.propose(command).await.map(drop).context("cannot change the cluster's metadata")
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
            "a node answered {} of {} commands",
            held.len(),
            loads.len()
        );
        Ok(held.into_iter().map(|held| u64::try_from(held).ok()).collect())
    }
}

pub(crate) fn of_node(node: NodeId, status: &Status) -> Status {
    match status.code() {
        Code::Unimplemented => {
            Status::failed_precondition(format!("node {node} runs an earlier release: upgrade it"))
        }
        // Only errors of the connection have a source.
        _ if std::error::Error::source(status).is_some() => {
            Status::aborted(format!("node {node} does not answer"))
        }
        code => Status::new(code, status.message()),
    }
}

/// Whether trying again cannot help.
pub(crate) fn is_final(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::InvalidArgument | Code::FailedPrecondition | Code::ResourceExhausted | Code::OutOfRange
    )
}

/// Bounds how long failures may follow each other.
pub(crate) struct Patience {
    wait_max: Duration,
    since: Option<Instant>,
}

impl Patience {
    /// Returns when it is time to try again.
    pub async fn pause(&mut self, failure: &Status) -> anyhow::Result<()> {
        if is_final(failure) {
            bail!("{}", failure.message());
        }
        if self.since.get_or_insert_with(Instant::now).elapsed() >= self.wait_max {
            bail!("gave up after {} s (--wait-seconds): {}", self.wait_max.as_secs(), failure.message());
        }
        tokio::time::sleep(PAUSE).await;
        Ok(())
    }
}
