//! Has the cluster take the point of a backup, and opens its shards for reading. `export.rs` is the nodes' side.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{pending, try_join_all};
use futures_util::{StreamExt, stream};
use rivermark_cluster::Topology;
use rivermark_types::{NodeId, SLOT_COUNT, ShardId, UnixMillis, versions};
use rivermark_wire::backup as wire;
use rivermark_wire::backup::export_response::Part;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::packing::Piece;
use crate::previous_release::capture::take_images;
use crate::remote::{RemoteCluster, is_permanent, node_error};

/// The longest that one attempt blocks a write, even if the caller stops or dies.
pub(crate) const WRITE_PAUSE_MAX: Duration = Duration::from_millis(500);
/// A failed attempt has blocked moves or writes. They get this many times as long to catch up, counting at most one full pause.
pub(crate) const RECOVERY_FACTOR: u32 = 4;
/// A partial backup waits this long for a shard, so that an election does not make it partial.
const SHARD_AWAITED_FOR: Duration = Duration::from_secs(5);

pub(crate) const CANNOT_READ: &str = "cannot read shard";
pub(crate) const STILL_MIGRATING: &str =
    "slots are migrating between shards: `rivermark cluster status` shows what the migration waits for";
pub(crate) const NOT_ONE_INSTANT: &str = "the cluster is a standby that cannot show its source at one instant, because its copy is \
    incomplete or was made key by key, or because a node runs release 0.6.0. Back up the source, or save the copy as it is with --partial";

/// The state of all shards at one instant, which the nodes keep until its readers are dropped.
pub(crate) struct TakenPoint {
    pub shards: Vec<ShardReader>,
    pub moment: UnixMillis,
    pub has_values: bool,
    /// Only a partial backup of a standby may be otherwise.
    pub is_one_instant: bool,
    pub missing_shards: Vec<u32>,
    /// The shard of each slot.
    pub owners: Vec<ShardId>,
}

/// `topology` is the latest that the caller knows.
pub(crate) async fn take_point(
    remote: &RemoteCluster,
    topology: &mut Topology,
    may_be_partial: bool,
) -> anyhow::Result<TakenPoint> {
    let mut retry_timeout = remote.retry_timeout();
    let started = Instant::now();
    let mut request =
        wire::BackupPointRequest { cluster: remote.cluster(), reader: rand::random(), ..Default::default() };
    loop {
        request.may_leave_out_shards =
            may_be_partial && started.elapsed() >= SHARD_AWAITED_FOR.min(remote.wait_max);
        let attempt = if topology.version() >= versions::BACKUPS_FROM_POINTS {
            attempt(remote, topology, &request).await
        } else {
            take_images(remote, topology, may_be_partial, request.may_leave_out_shards).await
        };
        let failure = match attempt {
            Ok(point) if point.is_one_instant || may_be_partial => return Ok(point),
            Ok(_) => anyhow::bail!(NOT_ONE_INSTANT),
            Err(status) => status,
        };
        match retry_timeout.pause(&failure).await {
            Err(error) if !may_be_partial && is_down(&failure) => {
                anyhow::bail!("{error}. To save the other shards, add --partial")
            }
            // The wait has ended before the first attempt that may leave shards out.
            Err(_) if is_down(&failure) && !request.may_leave_out_shards => {}
            paused => paused?,
        }
        request.failures += 1;
        // Replicas and slots may have moved, also to new nodes.
        if let Ok(latest) = remote.operator.topology().await {
            remote.operator.add_nodes_of(&latest);
            *topology = latest;
        }
    }
}

pub(crate) fn is_down(failure: &Status) -> bool {
    !is_permanent(failure) && failure.message().starts_with(CANNOT_READ)
}

/// Any node can take the point. Each failure turns to the next one.
async fn attempt(
    remote: &RemoteCluster,
    topology: &Topology,
    request: &wire::BackupPointRequest,
) -> Result<TakenPoint, Status> {
    let nodes = topology.nodes();
    let node = *nodes.keys().nth(request.failures as usize % nodes.len()).expect("a cluster has nodes");
    let began = Instant::now();
    let point = remote.call(node, async |mut client| client.take_backup_point(request.clone()).await).await;
    if point.as_ref().is_err_and(|status| status.code() == tonic::Code::Unavailable && !is_down(status)) {
        sleep(began.elapsed().min(WRITE_PAUSE_MAX) * RECOVERY_FACTOR).await;
    }
    let point = point?;
    let mut owners = vec![ShardId::METADATA; usize::from(SLOT_COUNT)];
    for part in &point.shards {
        for range in &part.slots {
            let slots = owners
                .get_mut(range.first as usize..=range.last as usize)
                .ok_or_else(|| bad_response(node))?;
            slots.fill(ShardId::new(part.shard));
        }
    }
    let open = async |part: &wire::BackupPointShard| {
        let first = wire::ExportRequest { point: point.id, ..Default::default() };
        let reader =
            ShardReader::open(remote, ShardId::new(part.shard), NodeId::new(part.node), first).await?;
        Ok::<_, Status>(ShardReader { bytes: part.bytes, ..reader })
    };
    Ok(TakenPoint {
        shards: try_join_all(point.shards.iter().map(open)).await?,
        moment: UnixMillis::new(point.moment_ms),
        has_values: point.has_values,
        is_one_instant: point.is_one_instant,
        missing_shards: point.missing_shards.clone(),
        owners,
    })
}

/// The call that reads one shard.
pub(crate) struct ShardReader {
    pub shard: ShardId,
    pub node: NodeId,
    /// About how many bytes of records it has.
    pub bytes: u64,
    /// Only the previous release needs any.
    pub before_listings: Vec<wire::ExportRequest>,
    requests: mpsc::Sender<wire::ExportRequest>,
    responses: Streaming<wire::ExportResponse>,
}

impl ShardReader {
    pub async fn open(
        remote: &RemoteCluster,
        shard: ShardId,
        node: NodeId,
        first: wire::ExportRequest,
    ) -> Result<Self, Status> {
        let first = wire::ExportRequest { cluster: remote.cluster(), shard: shard.get(), ..first };
        let (requests, later) = mpsc::channel(1);
        let outgoing = stream::iter([first]).chain(ReceiverStream::new(later));
        let responses = remote.call(node, async |mut client| client.export(outgoing).await).await?;
        let mut reader = Self { shard, node, bytes: 0, before_listings: Vec::new(), requests, responses };
        let Part::Prepared(_) = reader.next_part().await? else { return Err(bad_response(node)) };
        Ok(reader)
    }

    pub async fn send(&mut self, request: wire::ExportRequest) {
        // If the call has ended, its responses say why.
        drop(self.requests.send(request).await);
    }

    pub async fn next_part(&mut self) -> Result<Part, Status> {
        next_part(self.node, &mut self.responses).await
    }

    /// Passes on the pieces that are not in these listings.
    pub async fn read(
        self,
        listings: impl Iterator<Item = Bytes>,
        pieces: &mpsc::Sender<(ShardId, Piece)>,
    ) -> Result<(), Status> {
        let Self { shard, node, before_listings, requests, responses, .. } = self;
        let known = listings.map(|known| wire::ExportRequest { known, ..Default::default() });
        let sending = async move {
            for request in before_listings.into_iter().chain(known) {
                if requests.send(request).await.is_err() {
                    break;
                }
            }
            drop(requests);
            pending().await
        };
        tokio::select! {
            biased;
            received = receive(node, shard, responses, pieces) => received,
            never = sending => never,
        }
    }
}

async fn receive(
    node: NodeId,
    shard: ShardId,
    mut responses: Streaming<wire::ExportResponse>,
    pieces: &mpsc::Sender<(ShardId, Piece)>,
) -> Result<(), Status> {
    loop {
        match next_part(node, &mut responses).await? {
            Part::Piece(wire::Piece { data, listing, checksum }) => {
                let piece = Piece { data, listing };
                if piece.checksum() != checksum {
                    return Err(bad_response(node));
                }
                pieces
                    .send((shard, piece))
                    .await
                    .map_err(|_| Status::cancelled("the backup file can no longer be written"))?;
            }
            Part::End(_) => return Ok(()),
            _ => return Err(bad_response(node)),
        }
    }
}

async fn next_part(node: NodeId, responses: &mut Streaming<wire::ExportResponse>) -> Result<Part, Status> {
    let response = responses.message().await.map_err(|status| node_error(node, &status))?;
    response.and_then(|response| response.part).ok_or_else(|| bad_response(node))
}

pub(crate) fn bad_response(node: NodeId) -> Status {
    Status::data_loss(format!("received a corrupt or incomplete response from node {node}"))
}
