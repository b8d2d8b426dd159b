//! Delivers the stream of a RENAME or COPY. A large RENAME shares its files if the receiver's nodes all have the sender too. Any other
//! stream is copied in pieces, as long as the receiver's disks have space for the rest.
//!
//! Copies that shared files for good would take their space later, when they are changed or a node is rebuilt, and nothing can be
//! refused then.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use rivermark_commands::command::{IfExists, MessageId, MoveKind, OutboxCommand, ShardPair};
use rivermark_commands::{Outcome, Rejection, Tiered};
use rivermark_raft::{PinnedBlobs, ReadColdError, Replica};
use rivermark_shards::Unavailable;
use rivermark_stream::{LeavingStream, Machine, StreamPieces};
use rivermark_types::{BlobRef, NodeId};
use rivermark_wire::peer as wire;
use rivermark_wire::peer::history_client::HistoryClient;
use tokio::time::timeout;

use crate::cluster::handle::ClusterHandle;
use crate::cluster::shards::Shards;

/// A smaller stream fits into any node's reserve.
const CHECKED_BYTES_MIN: u64 = 16 << 20;
/// How much is copied between two checks of the disks.
const CHECK_INTERVAL_BYTES: u64 = 64 << 20;
/// Linked files are followed by a full collection of the receiver, which costs about as much as copying this part of it.
const SHARED_PART_MIN: u64 = 50;
/// A node has to take a snapshot before it has linked a stream, and reads its sections.
const LINK_TIMEOUT: Duration = Duration::from_secs(5);
const LINKED_BYTES_PER_SECOND_MIN: u64 = 200 << 20;

/// How many more bytes a node may write; `None` if it has no limit, or does not answer.
pub type DiskRoom = Box<dyn Fn(NodeId) -> BoxFuture<'static, Option<u64>> + Send + Sync>;

#[derive(Clone, Copy)]
pub(super) struct Transfer<'a> {
    pub cluster: &'a ClusterHandle,
    pub shards: &'a Shards,
    pub disk_room: &'a DiskRoom,
    pub message_id: MessageId,
}

/// Returns the replica that sends the message, if it leads on this node.
pub(super) fn sender(shards: &Shards, message_id: MessageId) -> Option<Arc<Replica>> {
    shards.host.led_replicas().into_iter().find(|replica| replica.shard() == message_id.shard_pair.from)
}

impl Transfer<'_> {
    /// Returns why the receiver has not taken the stream, if it has not.
    pub async fn deliver(
        self,
        stream: Arc<LeavingStream>,
        blobs: &PinnedBlobs,
    ) -> Result<Option<Rejection>, Unavailable> {
        match self.share(&stream).await? {
            Outcome::Done => Ok(None),
            Outcome::Rejected(rejection) => Ok(Some(rejection)),
            _ => self.copy(stream, blobs).await,
        }
    }

    /// Refuses a stream of this size before it leaves its key, unless it will probably fit.
    pub async fn lack_of_space(self, kind: MoveKind, bytes: u64) -> Option<Rejection> {
        if self.may_share(kind, bytes) { None } else { Box::pin(self.lack_of_space_for_copy(bytes)).await }
    }

    fn receivers(self) -> Vec<NodeId> {
        let topology = self.shards.topology();
        topology.shard(self.message_id.shard_pair.to).map(|shard| shard.replicas.to_vec()).unwrap_or_default()
    }

    fn may_share(self, kind: MoveKind, bytes: u64) -> bool {
        let ShardPair { from, to } = self.message_id.shard_pair;
        let topology = self.shards.topology();
        let raft = &self.cluster.raft;
        let stays = || {
            topology
                .shard(from)
                .is_some_and(|from| self.receivers().iter().all(|node| from.replicas.contains(node)))
        };
        let stored = || raft.replica(to).map_or(0, |replica| replica.with_machine(Machine::footprint).cold);
        kind == MoveKind::Rename
            && bytes >= raft.history_file_bytes() / 4
            && bytes >= stored() / SHARED_PART_MIN
            && stays()
    }

    /// Moves a stream together with its files. `Nil` if the stream has to be copied.
    async fn share(self, stream: &LeavingStream) -> Result<Outcome, Unavailable> {
        let Self { shards, message_id, .. } = self;
        let is_shared = self.may_share(stream.kind(), stream.entry_bytes())
            && self.receivers().iter().all(|node| self.is_up(*node));
        if !is_shared {
            return Ok(Outcome::Nil);
        }
        let Some(records) = stream.shared_records() else {
            return Ok(Outcome::Nil);
        };
        shards.announce_version(message_id.shard_pair.to).await;
        let attempt = match shards.transfer(OutboxCommand::AttachStream { message_id, records }).await? {
            Outcome::Integer(attempt) => attempt.unsigned_abs(),
            other => return Ok(other),
        };
        let receivers = self.receivers();
        let links = join_all(receivers.iter().map(|node| self.link(*node, attempt)));
        let time = LINK_TIMEOUT + Duration::from_secs(stream.entry_bytes() / LINKED_BYTES_PER_SECOND_MIN);
        let is_linked = timeout(time, links).await.is_ok_and(|links| links.iter().all(Option::is_some));
        let leader = self.cluster.raft.leader_of(message_id.shard_pair.to);
        // A replica that is moving away may still lead. It would try the next commands on the stream before it has fetched its entries.
        if is_linked && leader.is_some_and(|leader| receivers.contains(&leader)) {
            shards.transfer(OutboxCommand::CommitStream { message_id, attempt }).await
        } else {
            tracing::warn!(shard = %message_id.shard_pair.to, "not all replicas have linked a stream's files, so it is copied");
            Ok(Outcome::Nil)
        }
    }

    fn is_up(self, node: NodeId) -> bool {
        node == self.cluster.id() || self.cluster.raft.peers_up().borrow().contains(&node)
    }

    async fn link(self, node: NodeId, attempt: u64) -> Option<()> {
        let ShardPair { from, to } = self.message_id.shard_pair;
        let raft = &self.cluster.raft;
        if node == self.cluster.id() {
            return raft.replica(to)?.link_provisional(from, attempt).await.then_some(());
        }
        let cluster_id = self.shards.topology().cluster_id()?.to_be_bytes().to_vec().into();
        let hello = Some(wire::Hello { from_node: self.cluster.id().get(), to_node: node.get(), cluster_id });
        let request = wire::LinkStreamRequest { hello, sender: from.get(), receiver: to.get(), attempt };
        let response = HistoryClient::new(raft.peers().channel(node)?).link_stream(request).await.ok()?;
        response.into_inner().is_linked.then_some(())
    }

    async fn copy(
        self,
        stream: Arc<LeavingStream>,
        blobs: &PinnedBlobs,
    ) -> Result<Option<Rejection>, Unavailable> {
        let message_id = self.message_id;
        let if_exists = stream.if_exists();
        let mut left = stream.entry_bytes();
        let mut arrived = 0;
        let mut checked_at = u64::MAX;
        let mut pieces = StreamPieces::new(stream);
        for index in 0.. {
            let piece;
            (pieces, piece) = match blobs.read(pieces, |pieces, blobs| pieces.next(blobs)).await {
                Ok((pieces, Some(piece))) => (pieces, piece),
                Err(ReadColdError::Lost(_, blob)) => {
                    return self.abort(if_exists, self.damage_at(blob).await).await;
                }
                Ok((_, None)) | Err(ReadColdError::Unavailable) => break,
            };
            // The first piece finds out how far a former leader has come.
            if index >= arrived && index > 0 && checked_at - left >= CHECK_INTERVAL_BYTES {
                checked_at = left;
                if let Some(rejection) = self.lack_of_space_for_copy(left).await {
                    return self.abort(if_exists, Some(rejection)).await;
                }
            }
            left = left.saturating_sub(piece.len() as u64);
            if index < arrived {
                tokio::task::yield_now().await;
                continue;
            }
            match self
                .shards
                .transfer(OutboxCommand::ReceivePiece { message_id, index, piece, if_exists })
                .await?
            {
                Outcome::Integer(pieces) => arrived = pieces.unsigned_abs(),
                Outcome::Done => return Ok(None),
                Outcome::Rejected(rejection) => return Ok(Some(rejection)),
                _ => break,
            }
        }
        Err(Unavailable::OutcomeUnknown)
    }

    /// Returns the rejection if a copy would not fit on the receiver's disks. The entries are expected to compress as well as those
    /// on this node.
    async fn lack_of_space_for_copy(self, entry_bytes: u64) -> Option<Rejection> {
        if entry_bytes < CHECKED_BYTES_MIN {
            return None;
        }
        let stats = self.cluster.raft.history_stats();
        let on_disk =
            (u128::from(entry_bytes) * u128::from(stats.file_bytes)).checked_div(stats.cold_bytes.into());
        let bytes = on_disk.map_or(entry_bytes, |bytes| bytes.min(entry_bytes.into()) as u64);
        let if_short = async |node: NodeId| {
            (self.disk_room)(node).await.filter(|room| *room < bytes).map(|_| node.get())
        };
        let node = join_all(self.receivers().into_iter().map(if_short)).await.into_iter().flatten().next()?;
        Some(Rejection::NoDiskSpace { node, bytes })
    }

    async fn damage_at(self, lost: BlobRef) -> Option<Rejection> {
        let (copy, blobs) = sender(self.shards, self.message_id)?.with_pinned(Machine::clone);
        let (_, found) = blobs.read(copy, move |copy, blobs| Ok(copy.locate(lost, blobs))).await.ok()?;
        found.map(|at| Rejection::EntriesDamaged(at.first, at.last))
    }

    /// An empty piece makes the receiver drop what it has, unless a former leader has delivered all of it.
    async fn abort(
        self,
        if_exists: IfExists,
        cause: Option<Rejection>,
    ) -> Result<Option<Rejection>, Unavailable> {
        let message_id = self.message_id;
        match self
            .shards
            .transfer(OutboxCommand::ReceivePiece { message_id, index: 0, piece: Bytes::new(), if_exists })
            .await?
        {
            Outcome::Done => Ok(None),
            Outcome::Rejected(rejection) => {
                // The move's client may have given up waiting.
                tracing::error!(shard = %message_id.shard_pair.from, ?cause, "a RENAME or COPY to another shard is undone");
                Ok(Some(cause.unwrap_or(rejection)))
            }
            _ => Err(Unavailable::OutcomeUnknown),
        }
    }
}
