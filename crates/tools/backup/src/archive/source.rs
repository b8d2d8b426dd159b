//! The cluster, as its archiver sees it.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use anyhow::{Context, anyhow};
use bytes::Bytes;
use rivermark_cluster::Topology;
use rivermark_commands::codec::WireValue;
use rivermark_commands::point::{Page, PointError, ReadRequest, Selection};
use rivermark_raft::AdminClient;
use rivermark_standby::messages::{Point, PointRequest, open_reply, seal};
use rivermark_wire::backup as wire;
use rivermark_wire::backup::backup_client::BackupClient;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Response, Status};

use crate::remote::RemoteCluster;

const CALL_TIMEOUT: Duration = Duration::from_secs(8);
/// Short enough that another node gets a report before another archiver may take over.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// A full copy takes long, and goes on through any node while the leaders keep its point.
const READ_ATTEMPTS: usize = 3;

/// Each call may be repeated after an error.
pub(super) trait Source {
    /// The cluster's id, as points have it.
    fn cluster_id(&self) -> Bytes;

    /// The latest that a point has come with.
    fn metadata(&self) -> Metadata;

    async fn take(&self, request: &PointRequest) -> anyhow::Result<Point>;

    async fn read(&self, request: &ReadRequest) -> anyhow::Result<Page>;

    /// Returns the archiver because of which the report is refused.
    async fn report(&self, report: wire::ArchiveReport) -> Result<Option<wire::OtherArchiver>, Status>;
}

/// Asks for a point of all keys, without a previous one.
pub(super) fn point_request(reader: u64) -> PointRequest {
    PointRequest { reader, previous: 0, selection: Selection::default(), failures: 0, keep: None }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Metadata {
    pub epoch: u64,
    pub version: u32,
    pub topology: Bytes,
}

pub(super) struct RemoteSource {
    remote: RemoteCluster,
    topology: RefCell<Topology>,
    /// As a node has encoded it. After an upgrade of the cluster, it may have fields that this release does not know.
    encoded: RefCell<Bytes>,
    /// Selects the node for the next call.
    failures: Cell<usize>,
}

impl RemoteSource {
    pub fn new(remote: RemoteCluster) -> Self {
        Self {
            topology: remote.topology.clone().into(),
            encoded: RefCell::default(),
            failures: Cell::new(0),
            remote,
        }
    }

    pub fn into_operator(self) -> AdminClient {
        self.remote.operator
    }

    async fn call<T>(
        &self,
        limit: Duration,
        call: impl AsyncFnOnce(BackupClient<Channel>) -> Result<Response<T>, Status>,
    ) -> Result<T, Status> {
        let failures = self.failures.get();
        let nodes = Vec::from_iter(self.topology.borrow().nodes().keys().copied());
        let node = nodes[failures % nodes.len()];
        let result = timeout(limit, self.remote.call(node, call)).await;
        let result =
            result.unwrap_or_else(|_| Err(Status::unavailable(format!("node {node} is not responding"))));
        if result.is_err() {
            // Concurrent calls that fail at one node must not skip the next.
            self.failures.set(self.failures.get().max(failures + 1));
        }
        result
    }

    fn request(&self, request: &impl WireValue) -> wire::PointRequest {
        let epoch = if self.encoded.borrow().is_empty() { 0 } else { self.topology.borrow().epoch() };
        wire::PointRequest { cluster: self.remote.cluster(), sealed: seal(request), epoch }
    }

    fn note_topology(&self, encoded: Bytes) -> anyhow::Result<()> {
        let topology =
            Topology::decode(&encoded).context("cannot read the cluster's metadata: upgrade the archiver")?;
        let mut known = self.topology.borrow_mut();
        if topology.epoch() >= known.epoch() {
            self.remote.operator.follow_nodes(&known, &topology);
            *known = topology;
            self.encoded.replace(encoded);
        }
        Ok(())
    }
}

impl Source for RemoteSource {
    fn cluster_id(&self) -> Bytes {
        format!("{:032x}", self.remote.topology.cluster_id().unwrap_or(0)).into()
    }

    fn metadata(&self) -> Metadata {
        let topology = self.topology.borrow();
        Metadata {
            epoch: topology.epoch(),
            version: topology.version(),
            topology: self.encoded.borrow().clone(),
        }
    }

    async fn take(&self, request: &PointRequest) -> anyhow::Result<Point> {
        let response =
            self.call(CALL_TIMEOUT, async |mut node| node.take_point(self.request(request)).await).await;
        let response = response.map_err(|status| anyhow!("{}", status.message()))?;
        if !response.topology.is_empty() {
            self.note_topology(response.topology)?;
        }
        anyhow::ensure!(!self.encoded.borrow().is_empty(), "a node has outdated metadata");
        Ok(open(&response.sealed)??)
    }

    async fn read(&self, request: &ReadRequest) -> anyhow::Result<Page> {
        let mut failures = 0;
        loop {
            match self.call(CALL_TIMEOUT, async |mut node| node.read_point(self.request(request)).await).await
            {
                Ok(response) => match open(&response.sealed)? {
                    Err(PointError::Pending) => {}
                    page => return Ok(page?),
                },
                Err(status) if failures + 1 == READ_ATTEMPTS => anyhow::bail!("{}", status.message()),
                Err(_) => failures += 1,
            }
        }
    }

    async fn report(&self, report: wire::ArchiveReport) -> Result<Option<wire::OtherArchiver>, Status> {
        let report = wire::ArchiveReport { cluster: self.remote.cluster(), ..report };
        Ok(self.call(REPORT_TIMEOUT, async |mut node| node.report_archive(report).await).await?.other)
    }
}

fn open<T: WireValue>(sealed: &Bytes) -> anyhow::Result<Result<T, PointError>> {
    open_reply(sealed).context("a reply was damaged on its way")
}
