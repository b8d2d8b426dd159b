//! A node's side of reading one shard of a point as the records of a backup. `point.rs` is the caller's side.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::Blobs;
use rivermark_commands::command::{MessageId, ShardPair};
use rivermark_raft::mutants::{self, Mutant};
use rivermark_raft::{Need, PinnedBlobs, RaftNode, ReadColdError, is_offloading_disabled};
use rivermark_shards::{BackupShard, Image};
use rivermark_stream::OutboxMessage;
use rivermark_types::ShardId;
use rivermark_wire::backup as wire;
use rivermark_wire::backup::export_response::{End, Part, Prepared};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tonic::{Code, Status, Streaming};

use crate::access::ShardAccess;
use crate::listing::decode_listing;
use crate::packing::{Damage, cut};

pub(crate) const DISCONNECTED: &str = "the backup client disconnected";
/// A backup recognizes a revocation by these ends of its message.
const REVOCATIONS: [(Need, &str); 3] = [
    (Need::Memory, "is too low on memory to keep the data that was overwritten since the backup began"),
    (Need::Disk, "is too low on disk space to keep the data that was deleted since the backup began"),
    (Need::Erasure, "is erasing data that was deleted since the backup began"),
];

pub(crate) type ExportResult = Result<wire::ExportResponse, Status>;

pub(crate) struct Export {
    pub raft: Arc<RaftNode>,
    pub shard: ShardId,
    pub requests: Streaming<wire::ExportRequest>,
    pub out: mpsc::Sender<ExportResult>,
}

impl Export {
    /// Takes over the shard's part of a point, which the call's first request has named.
    pub async fn claim(&mut self, shards: &Arc<dyn ShardAccess>, point: u64) -> Result<BackupShard, Status> {
        let gone = || Status::unavailable(format!("node {} has given up the point", self.raft.node_id()));
        let point = shards.claim_point(self.shard, point).ok_or_else(gone)?;
        self.send(Part::Prepared(Prepared {})).await?;
        Ok(point)
    }

    /// Serves the rest of the call.
    pub async fn run(mut self, mut point: BackupShard) -> Result<(), Status> {
        let known = loop {
            // The caller reads only a few shards at a time, so this may take long.
            let request = unless_revoked(&self.raft, &point.image, self.requests.message()).await??;
            let Some(request) = request else { return Ok(()) };
            if request.parts.is_empty() {
                break request.known;
            }
            point.incoming.extend(request.parts.into_iter().map(part_from_wire));
        };
        if mutants::is_on(Mutant::SkipCompletion) {
            point.incoming.clear();
        }
        if mutants::is_on(Mutant::BackUpVisibleKeys) {
            point.committed = Default::default();
        }
        if is_offloading_disabled() {
            return self.send_inline(point, known).await;
        }
        let runtime = Handle::current();
        let Self { mut requests, out, raft, shard } = self;
        rivermark_fs::spawn_in_background("backup", move || {
            let image = &point.image;
            let next_known =
                || runtime.block_on(unless_revoked(&raft, image, requests.message())).ok()?.ok()?;
            let known =
                std::iter::once(known).chain(std::iter::from_fn(next_known).map(|request| request.known));
            let mut send = |part| {
                let sent = runtime.block_on(unless_revoked(&raft, image, out.send(Ok(response(part)))));
                sent.map_err(|status| io::Error::other(status.message()))?.map_err(io::Error::other)
            };
            let blobs = image.blobs.clone().repairing(runtime.clone());
            if let Err(error) = send_pieces(&point, &blobs, known, &mut send) {
                let status = runtime.block_on(failure(error, &image.blobs, &raft, shard));
                // A slow caller may take long to get to the error.
                drop((blobs, point));
                drop(out.blocking_send(Err(status)));
            }
        })?;
        Ok(())
    }

    /// A simulation has no threads, so all pieces are made before the first is sent.
    async fn send_inline(mut self, point: BackupShard, first_known: Bytes) -> Result<(), Status> {
        let image = &point.image;
        let mut known = vec![first_known];
        let mut parts = Vec::new();
        while let Some(request) = unless_revoked(&self.raft, image, self.requests.message()).await?? {
            known.push(request.known);
        }
        let made = send_pieces(&point, &image.blobs, known.into_iter(), &mut |part| {
            parts.push(part);
            Ok(())
        });
        if let Err(error) = made {
            return Err(failure(error, &image.blobs, &self.raft, self.shard).await);
        }
        let raft = Arc::clone(&self.raft);
        for part in parts {
            unless_revoked(&raft, image, self.send(part)).await??;
        }
        Ok(())
    }

    pub async fn send(&mut self, part: Part) -> Result<(), Status> {
        self.out.send(Ok(response(part))).await.map_err(|_| Status::cancelled(DISCONNECTED))
    }
}

async fn unless_revoked<T>(
    raft: &RaftNode,
    image: &Image,
    work: impl Future<Output = T>,
) -> Result<T, Status> {
    tokio::select! {
        biased;
        need = image.held.revoked() => {
            let (_, what) = REVOCATIONS.iter().find(|(known, _)| *known == need).expect("every need has a message");
            Err(Status::unavailable(format!("node {} {what}", raft.node_id())))
        }
        done = work => Ok(done),
    }
}

/// What a node has needed, if that is why an export has failed.
pub(crate) fn revocation(status: &Status) -> Option<Need> {
    let is_given = |what: &str| status.code() == Code::Unavailable && status.message().ends_with(what);
    REVOCATIONS.iter().find(|(_, what)| is_given(what)).map(|(need, _)| *need)
}

fn send_pieces(
    point: &BackupShard,
    blobs: &dyn Blobs,
    known: impl Iterator<Item = Bytes>,
    send: &mut dyn FnMut(Part) -> io::Result<()>,
) -> io::Result<()> {
    let BackupShard { image, moment, incoming, committed } = point;
    let damaged = |missing| io::Error::other(Damage::in_machine(&image.machine, missing, blobs));
    let machine = image.machine.at_committed_point(committed, blobs).map_err(damaged)?;
    let machine = machine.ok_or_else(|| io::Error::other("the standby's keys do not fit its last point"))?;
    let incoming = incoming.iter().map(|(id, part)| (*id, OutboxMessage::Part(part.clone()))).collect();
    let snapshot = machine.complete(*moment, incoming, blobs).map_err(damaged)?.snapshot;
    // A listing that does not arrive only makes the backup larger.
    let known = known.flat_map(decode_listing).map_while(Result::ok);
    cut(snapshot.stream_images(), known, blobs, &mut |piece| {
        send(Part::Piece(wire::Piece {
            checksum: piece.checksum(),
            data: piece.data,
            listing: piece.listing,
        }))
    })?;
    send(Part::End(End {}))
}

/// The caller tries again, unless entries are lost.
async fn failure(error: io::Error, blobs: &PinnedBlobs, raft: &RaftNode, shard: ShardId) -> Status {
    let Some(damage) = Damage::behind(&error) else { return Status::unavailable(error.to_string()) };
    match blobs.read(damage.blob, |blob, blobs| blobs.get(*blob)).await {
        // The replica's files were deleted with it, and the entries are on another node or in another shard.
        _ if raft.replica(shard).is_none() => {
            Status::unavailable(format!("a replica of shard {shard} was removed while it was read"))
        }
        Ok(_) => Status::unavailable(format!("{damage} had to be repaired")),
        Err(ReadColdError::Unavailable) => {
            Status::unavailable(format!("{damage} are damaged, and no replica that has them responds"))
        }
        Err(ReadColdError::Lost(..)) => Status::failed_precondition(format!(
            "{damage} are damaged on every replica: restore or trim them, or delete them with XDELDAMAGED, and back up again. To save everything else as it \
             is, stop the nodes and use --folder with --partial"
        )),
    }
}

fn response(part: Part) -> wire::ExportResponse {
    wire::ExportResponse { part: Some(part) }
}

/// Only the previous release's command sends parts of transactions.
fn part_from_wire(part: wire::TransactionPart) -> (MessageId, Bytes) {
    let shard_pair = ShardPair { from: ShardId::new(part.from_shard), to: ShardId::new(part.to_shard) };
    (MessageId { shard_pair, number: part.number }, part.packed)
}
