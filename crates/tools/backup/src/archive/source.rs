//! The cluster, as its archiver sees it.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use bytes::Bytes;
use rivermark_cluster::{Recovery, Topology};
use rivermark_commands::codec::WireValue;
use rivermark_commands::point::{Page, PointError, ReadRequest, Selection};
use rivermark_output::say_err;
use rivermark_raft::AdminClient;
use rivermark_standby::messages::{Point, PointRequest, open_reply, seal};
use rivermark_wire::backup as wire;
use rivermark_wire::backup::backup_client::BackupClient;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Response, Status};

use crate::remote::{Connect, RemoteCluster, is_permanent};

const CALL_TIMEOUT: Duration = Duration::from_secs(8);
/// Short enough that another node gets a report before another archiver may take over.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// A full copy takes long, and goes on through any node while the leaders keep its point.
const READ_ATTEMPTS: usize = 3;
/// The archiver connects again once no call has succeeded for this long.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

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
    pub recoveries: Vec<Recovery>,
}

pub(super) struct RemoteSource {
    /// Replaced when the archiver connects again.
    remote: RefCell<Rc<RemoteCluster>>,
    topology: RefCell<Topology>,
    /// As a node has encoded it. After an upgrade of the cluster, it may have fields that this release does not know.
    encoded: RefCell<Bytes>,
    /// Selects the node for the next call.
    failures: Cell<usize>,
    /// The same count when the archiver last asked all nodes for their topologies.
    failures_at_survey: Cell<usize>,
    successes: Cell<u64>,
    /// Why the last call has failed. `None` if it has succeeded.
    last_failure: RefCell<Option<String>>,
}

impl RemoteSource {
    pub fn new(remote: RemoteCluster) -> Self {
        Self {
            topology: remote.topology.clone().into(),
            encoded: RefCell::default(),
            failures: Cell::new(0),
            failures_at_survey: Cell::new(0),
            successes: Cell::new(0),
            last_failure: RefCell::default(),
            remote: RefCell::new(Rc::new(remote)),
        }
    }

    pub fn into_operator(self) -> AdminClient {
        Rc::into_inner(self.remote.into_inner()).expect("no call is in progress").operator
    }

    fn remote(&self) -> Rc<RemoteCluster> {
        Rc::clone(&self.remote.borrow())
    }

    /// Tells the cluster if it can, because nobody may be reading the output of a service that keeps failing.
    pub async fn report_failed_start(&self, location: String, problem: String) {
        let request = wire::FailedStart { cluster: self.remote().cluster(), location, problem };
        let nodes = self.topology.borrow().nodes().len();
        for _ in 0..nodes {
            match self
                .call(REPORT_TIMEOUT, async |mut node| node.report_failed_start(request.clone()).await)
                .await
            {
                Err(status) if !is_permanent(&status) => {}
                _ => return,
            }
        }
    }

    /// While calls fail, reads the addresses, the secret and the certificates again. They may have been replaced since the start.
    pub async fn reconnect_after_failures(&self, connect: Connect<'_>) -> Infallible {
        let mut printed = String::new();
        loop {
            let successes = self.successes.get();
            sleep(RECONNECT_INTERVAL).await;
            let Some(failure) =
                self.last_failure.borrow().clone().filter(|_| self.successes.get() == successes)
            else {
                printed.clear();
                continue;
            };
            let problem = match timeout(CONNECT_TIMEOUT, self.reconnect(connect)).await {
                Ok(Ok(())) => continue,
                Ok(Err(error)) => format!("{failure}. Connecting again has failed too: {error:#}"),
                Err(_) => failure,
            };
            if problem != printed {
                say_err!("retrying: {problem}");
                printed = problem;
            }
        }
    }

    async fn reconnect(&self, connect: Connect<'_>) -> anyhow::Result<()> {
        let operator = connect().await?;
        let topology = operator.topology().await?;
        let earlier = self.remote();
        anyhow::ensure!(
            topology.cluster_id() == earlier.topology.cluster_id(),
            "another cluster answers at the address. To archive that one, start the archiver with a new directory or prefix"
        );
        operator.note_recoveries(&self.topology.borrow());
        self.remote.replace(Rc::new(RemoteCluster::new(operator, topology.clone(), earlier.wait_max)));
        // Every node that was known may have been replaced.
        if topology.epoch() > self.topology.borrow().epoch() {
            self.encoded.replace(topology.encode());
            self.topology.replace(topology);
        }
        Ok(())
    }

    async fn call<T>(
        &self,
        limit: Duration,
        call: impl AsyncFnOnce(BackupClient<Channel>) -> Result<Response<T>, Status>,
    ) -> Result<T, Status> {
        let failures = self.failures.get();
        let nodes = Vec::from_iter(self.topology.borrow().nodes().keys().copied());
        let node = nodes[failures % nodes.len()];
        let result = timeout(limit, self.remote().call(node, call)).await;
        let result =
            result.unwrap_or_else(|_| Err(Status::unavailable(format!("node {node} is not responding"))));
        if result.is_err() {
            // Concurrent calls that fail at one node must not skip the next.
            self.failures.set(self.failures.get().max(failures + 1));
        } else {
            self.successes.update(|count| count + 1);
        }
        self.last_failure.replace(result.as_ref().err().map(|status| status.message().to_owned()));
        result
    }

    /// A failure turns the archiver to another node, which may have missed a recovery. Only the other nodes can tell.
    async fn survey_after_failures(&self) {
        let failures = self.failures.get();
        if self.failures_at_survey.replace(failures) != failures {
            // If no node responds, the next call fails too.
            let _ = self.remote().operator.topology().await;
        }
    }

    fn request(&self, request: &impl WireValue) -> wire::PointRequest {
        let epoch = if self.encoded.borrow().is_empty() { 0 } else { self.topology.borrow().epoch() };
        wire::PointRequest { cluster: self.remote().cluster(), sealed: seal(request), epoch }
    }

    fn note_topology(&self, encoded: Bytes) -> anyhow::Result<()> {
        let topology =
            Topology::decode(&encoded).context("cannot read the cluster's metadata: upgrade the archiver")?;
        let mut known = self.topology.borrow_mut();
        if topology.epoch() >= known.epoch() {
            self.remote().operator.follow_nodes(&known, &topology);
            self.remote().operator.note_recoveries(&topology);
            *known = topology;
            self.encoded.replace(encoded);
        }
        Ok(())
    }
}

impl Source for RemoteSource {
    fn cluster_id(&self) -> Bytes {
        format!("{:032x}", self.remote().topology.cluster_id().unwrap_or(0)).into()
    }

    fn metadata(&self) -> Metadata {
        let topology = self.topology.borrow();
        Metadata {
            epoch: topology.epoch(),
            version: topology.version(),
            topology: self.encoded.borrow().clone(),
            recoveries: topology.recoveries().cloned().collect(),
        }
    }

    async fn take(&self, request: &PointRequest) -> anyhow::Result<Point> {
        self.survey_after_failures().await;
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
        let report = wire::ArchiveReport { cluster: self.remote().cluster(), ..report };
        Ok(self.call(REPORT_TIMEOUT, async |mut node| node.report_archive(report).await).await?.other)
    }
}

fn open<T: WireValue>(sealed: &Bytes) -> anyhow::Result<Result<T, PointError>> {
    open_reply(sealed).context("a reply was damaged on its way")
}
