//! The point of a backup, and the calls that read its shards. `export.rs` is the nodes' side.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::pending;
use futures_util::{StreamExt, stream};
use rivermark_types::{NodeId, ShardId, UnixMillis};
use rivermark_wire::backup as wire;
use rivermark_wire::backup::export_response::Part;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::packing::Piece;
use crate::remote::{RemoteCluster, is_permanent, node_error};

/// The longest that one attempt blocks a write, even if the caller stops or dies.
pub(crate) const WRITE_PAUSE_MAX: Duration = Duration::from_millis(500);
/// A failed attempt has blocked moves or writes. They get this many times as long to catch up, counting at most one full pause.
pub(crate) const RECOVERY_FACTOR: u32 = 4;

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

pub(crate) fn is_down(failure: &Status) -> bool {
    !is_permanent(failure) && failure.message().starts_with(CANNOT_READ)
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
