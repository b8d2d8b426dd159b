//! Fetches blobs from other replicas, and serves them. Frames travel as they lie in files.
//!
//! A replica that receives a snapshot fetches the blobs of it that it lacks, before it installs it. So a follower that was
//! away gets only the difference, an interrupted transfer continues under any leader, and a rebuilt replica keeps the files of
//! its predecessor.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use rivermark_commands::StateMachine;
use rivermark_history::{Frame, FrameSplitter, HistoryWriter, Marker, ShardHistory};
use rivermark_store::StoreError;
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_tasks::{offload, offload_detached};
use rivermark_types::limits::{PEER_MESSAGE_BYTES_MAX, SNAPSHOT_CHUNK_BYTES_MAX};
use rivermark_types::{BlobId, BlobRef, NodeId, ReplicaId, Roots};
use rivermark_wire::raft as wire;
use rivermark_wire::raft::raft_client::RaftClient;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::replica::ReplicaHistory;

/// How many blobs one call asks for. What it brings becomes a file, so a crash loses no more than this.
const REQUEST_BLOBS_MAX: usize = 4096;
/// A nearly full disk takes no more than this at a time. It may be all that is missing of a snapshot which frees the disk.
const SMALL_REQUEST_BLOBS_MAX: usize = 256;
/// How many missing blobs are remembered: those of about 4 GB.
const GAPS_MAX: usize = 1 << 20;
/// How long a peer may take for each message. Before the first, it may have to write out.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a receiver that lacks nothing tells the sender of a snapshot that it is still at work. The sender waits for a minute.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// What the other replicas said about blobs that none of them has sent.
#[derive(Clone, Copy, Debug)]
pub struct Unrepaired {
    /// Whether all have answered, and none will have the blobs later.
    pub is_certain: bool,
    /// The greatest index after the last applied log entry.
    pub applied_next: u64,
}

/// The blobs that are still missing after all replicas were asked.
pub(crate) struct Gaps {
    pub(crate) blobs: BTreeSet<BlobRef>,
    /// See [`Unrepaired::is_certain`].
    pub(crate) is_certain: bool,
    /// The time that was spent on asking peers, which is mostly waiting for those that are down.
    pub(crate) waited: Duration,
}

/// While this exists, no file is removed for being ahead of the machine.
pub struct Fill(Arc<ReplicaHistory>);

impl Drop for Fill {
    fn drop(&mut self) {
        self.0.state.lock().fills -= 1;
    }
}

/// The frames that one call has brought so far. They are kept if the call fails, or is dropped with the transfer of a snapshot,
/// so that the next leader need not send them again.
struct Arrived {
    writer: Option<HistoryWriter>,
    stopping: CancellationToken,
}

impl Arrived {
    fn push(&mut self, frame: &Frame, wanted: &[BlobRef]) -> Result<(), StoreError> {
        let mut writer = self.writer.take().expect("nothing is pushed after an error");
        writer.push_frame(frame, |blob| wanted.contains(&blob))?;
        self.writer = Some(writer);
        Ok(())
    }

    fn finish(mut self) -> Result<(), StoreError> {
        self.writer.take().map_or(Ok(()), HistoryWriter::finish)
    }
}

impl Drop for Arrived {
    fn drop(&mut self) {
        if let Some(writer) = self.writer.take().filter(|_| !self.stopping.is_cancelled()) {
            // If it fails, the blobs are still missing, and the next call meets the same error.
            offload_detached(move || drop(writer.finish()));
        }
    }
}

/// Why blobs are fetched.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// For the snapshot that this node sends.
    Fill(NodeId),
    Repair,
    /// For a stream whose files the other replicas have linked.
    Provisional,
    /// A reader waits. The other blobs of the frame are probably damaged too.
    Read,
}

/// The exchange of one replica's blobs with its peers.
pub struct Fetcher<'a> {
    history: &'a Arc<ReplicaHistory>,
}

impl<'a> Fetcher<'a> {
    pub fn new(history: &'a Arc<ReplicaHistory>) -> Self {
        Self { history }
    }

    /// Fetches what this replica lacks of a received snapshot. Blobs that no replica has are left out, or the shard could
    /// never get a new replica again.
    pub async fn fill(&self, roots: Roots, sender: NodeId) -> Result<Fill, Status> {
        let last_attach = roots.last_attach;
        let (fill, own, number) = {
            let mut state = self.history.state.lock();
            state.fills += 1;
            state.fills_begun += 1;
            (Fill(Arc::clone(self.history)), state.snapshot, state.fills_begun)
        };
        self.history.outlast_collection(last_attach).await;
        let mut after = if own.attach.id == last_attach { own.last_blob } else { BlobId::default() };
        if mutants::is_on(Mutant::ResumeFromOlderSnapshot) {
            after = self.history.files.last_id();
        }
        let gaps = self.complete(roots, after, Purpose::Fill(sender)).await?;
        // A sender that has gone on to a later snapshot no longer keeps the blobs of this one.
        let is_superseded = self.history.state.lock().fills_begun > number;
        if !gaps.is_certain || (is_superseded && !gaps.blobs.is_empty()) {
            return Err(Status::unavailable("no replica has sent some blobs of the snapshot"));
        }
        if let Some(blob) = gaps.blobs.first() {
            self.history.files.report_absent(*blob);
        }
        self.history.link_borrowed().await.map_err(|error| self.write_failed(error))?;
        Ok(fill)
    }

    /// Fetches every cold blob of the machine that has no intact copy here. Returns those that no replica has sent.
    pub(crate) async fn repair_all(&self) -> Result<Gaps, Status> {
        // What is fresh may not be in a file.
        let epoch = self.history.cell.load_epoch();
        let (fork, _pinned) = self.history.pinned(StateMachine::fork);
        if epoch.is_none() || self.history.cell.load_epoch() != epoch {
            return Err(Status::unavailable("the replica is loading a snapshot"));
        }
        let fork = self.history.write_out(fork).await.map_err(|error| self.write_failed(error))?;
        let roots = offload(move || fork.roots()).await.map_err(internal)?;
        self.complete(roots, BlobId::default(), Purpose::Repair).await
    }

    /// Checks that every blob of the machine is in an intact file, after fetching those that are not.
    pub async fn check_complete(&self) -> Result<(), String> {
        let gaps = self.repair_all().await.map_err(|status| status.message().to_owned())?;
        if gaps.blobs.is_empty() {
            return Ok(());
        }
        // The repair finds out which entries they are.
        self.history.request_repair();
        Err("entries are damaged, and no other replica has sent them".to_owned())
    }

    /// Fetches the blobs of a provisional stream that were not linked. Must be called before a provisional stream is committed.
    /// Blobs that no peer sends count as damage from then on.
    ///
    /// # Errors
    /// The replica is still starting, and would have to wait for its peers.
    pub async fn complete_provisional(&self, attempt: u64) -> io::Result<()> {
        let is_linked = self.history.state.lock().linked.remove(&attempt);
        let Some(roots) =
            self.history.cell.read(|machine| machine.provisional_roots(attempt)).filter(|_| !is_linked)
        else {
            return Ok(());
        };
        self.history.outlast_collection(attempt).await;
        let fetching = self.history.stopping.run_until_cancelled(self.fetch_provisional(roots)).await;
        if fetching.ok_or(io::ErrorKind::Interrupted)? {
            return Ok(());
        }
        let mut state = self.history.state.lock();
        if self.history.is_starting.load(Ordering::Relaxed) {
            state.awaited = Some("a stream that has moved here".to_owned());
            return Err(io::ErrorKind::WouldBlock.into());
        }
        state.wants_repair = true;
        Ok(())
    }

    /// Returns whether all blobs are here now.
    async fn fetch_provisional(&self, roots: Roots) -> bool {
        self.complete(roots, BlobId::default(), Purpose::Provisional)
            .await
            .is_ok_and(|gaps| gaps.blobs.is_empty())
    }

    /// Fetches one blob that could not be read.
    pub async fn repair_blob(&self, blob: BlobRef) -> Result<(), Unrepaired> {
        self.history.request_repair();
        let _repairing = self.history.repairing.lock().await;
        let files = Arc::clone(&self.history.files);
        if offload(move || files.read(blob)).await.is_ok_and(|read| read.is_some()) {
            return Ok(());
        }
        self.fetch(&mut BTreeSet::from([blob]), Purpose::Read).await
    }

    /// Like [`Self::repair_blob`], and remembers a failure until the background repair has looked into it.
    pub async fn repair_or_note(&self, blob: BlobRef) -> Result<(), Unrepaired> {
        let repaired = self.repair_blob(blob).await;
        if let Err(unrepaired) = repaired {
            self.history.note_unreadable(blob, unrepaired.is_certain);
        }
        repaired
    }

    async fn complete(&self, roots: Roots, after: BlobId, purpose: Purpose) -> Result<Gaps, Status> {
        let blocks_of = self.history.cell.kind.blocks_of;
        let mut marker = offload(move || Marker::new(roots, after, blocks_of)).await.map_err(internal)?;
        let mut gaps = Gaps { blobs: BTreeSet::new(), is_certain: true, waited: Duration::ZERO };
        let mut keepalive_at = Instant::now();
        while gaps.is_certain || purpose == Purpose::Repair {
            let files = Arc::clone(&self.history.files);
            let marking =
                offload(move || (marker.next_window(&files).map(|window| files.missing_of(window)), marker));
            let missing;
            (missing, marker) = marking.await.map_err(internal)?;
            let Some(missing) = missing else {
                // A section may have turned out damaged only when it was read.
                for section in marker.unreadable_sections() {
                    if gaps.blobs.insert(section) {
                        gaps.is_certain = false;
                    }
                }
                break;
            };
            match purpose {
                Purpose::Fill(sender) if missing.is_empty() && Instant::now() >= keepalive_at => {
                    drop(self.fetch_from(sender, Vec::new(), &mut BTreeSet::new(), purpose).await);
                    keepalive_at = Instant::now() + KEEPALIVE_INTERVAL;
                }
                Purpose::Fill(_) | Purpose::Provisional => {}
                _ => {
                    if let Some(blob) = missing.first() {
                        self.history.files.report_absent(*blob);
                    }
                }
            }
            let files = Arc::clone(&self.history.files);
            let salvaged = offload(move || files.salvage(missing)).await.map_err(internal)?;
            let mut missing = salvaged.map_err(|error| self.write_failed(error))?;
            let asked_at = Instant::now();
            let fetched = self.fetch(&mut missing, purpose).await;
            gaps.waited += asked_at.elapsed();
            if let Err(unrepaired) = fetched {
                gaps.is_certain &= unrepaired.is_certain;
                gaps.blobs.extend(missing.into_iter().take(GAPS_MAX.saturating_sub(gaps.blobs.len())));
            }
        }
        Ok(gaps)
    }

    /// Asks each other replica in turn, then the remaining nodes, and removes what it gets from `missing`.
    async fn fetch(&self, missing: &mut BTreeSet<BlobRef>, purpose: Purpose) -> Result<(), Unrepaired> {
        // Peers that are starting too would let each request time out, and the node's other shards would wait for that.
        if self.history.is_starting.load(Ordering::Relaxed) && !missing.is_empty() {
            return Err(Unrepaired { is_certain: false, applied_next: 0 });
        }
        let sender = if let Purpose::Fill(sender) = purpose { Some(sender) } else { None };
        let mut placed = (self.history.context.placement)(self.history.shard);
        let mut unrepaired = Unrepaired { is_certain: !placed.is_empty(), applied_next: 0 };
        placed.retain(|node| *node != self.history.replication.node() && Some(*node) != sender);
        // A node that is down would delay every repair.
        let first = self.history.last_source.load(Ordering::Relaxed);
        placed.sort_by_key(|node| node.get() != first);
        let mut others = (self.history.context.peers_up)();
        others.retain(|node| !placed.contains(node) && Some(*node) != sender);
        for node in sender.into_iter().chain(placed).chain(others.iter().copied()) {
            let mut asked = None;
            while let wanted = next_request(missing, asked)
                && let Some(&last) = wanted.last()
            {
                let before = missing.len();
                let response = self.fetch_from(node, wanted, missing, purpose).await;
                let Ok(response) = response.inspect_err(
                    |status| tracing::debug!(target: "rivermark_raft::replica::history::fetch", shard = %self.history.shard, %node, %status, "cannot fetch blobs"),
                ) else {
                    if !others.contains(&node) { unrepaired.is_certain = false; }
                    break;
                };
                if missing.len() < before {
                    self.history.last_source.store(node.get(), Ordering::Relaxed);
                }
                asked = Some(last);
                // Such a node gets no further blobs, and usually has none at all.
                if others.contains(&node) {
                    continue;
                }
                // Without its transfer, the sender may have collected the blobs.
                let may_come = response.last_blob < last.id.get()
                    || response.last_attach < self.history.state.lock().files_attach
                    || (Some(node) == sender && !response.is_sending_snapshot);
                if may_come && missing.range(..=last).next().is_some() {
                    unrepaired.is_certain = false;
                }
                unrepaired.applied_next = unrepaired.applied_next.max(response.applied_next);
            }
        }
        if missing.is_empty() { Ok(()) } else { Err(unrepaired) }
    }

    /// Makes one call, and stores what it brings. Returns the first message.
    async fn fetch_from(
        &self,
        node: NodeId,
        wanted: Vec<BlobRef>,
        missing: &mut BTreeSet<BlobRef>,
        purpose: Purpose,
    ) -> Result<wire::FetchBlobsResponse, Status> {
        if wanted.len() > SMALL_REQUEST_BLOBS_MAX && self.history.context.node.is_disk_exhausted() {
            return Err(Status::resource_exhausted("the node's disk is nearly full"));
        }
        let (channel, target) = self
            .history
            .replication
            .channel_to(node)
            .ok_or_else(|| Status::unavailable("the node has no address"))?;
        let (ids, fingerprints) = wanted.iter().map(|blob| (blob.id.get(), blob.fingerprint)).unzip();
        let request = wire::FetchBlobsRequest { target: Some(target), ids, fingerprints };
        let mut client = RaftClient::new(channel).max_decoding_message_size(PEER_MESSAGE_BYTES_MAX);
        let late = |_| Status::deadline_exceeded("the node does not answer");
        let mut responses =
            timeout(MESSAGE_TIMEOUT, client.fetch_blobs(request)).await.map_err(late)??.into_inner();
        let first = timeout(MESSAGE_TIMEOUT, responses.message()).await.map_err(late)??.unwrap_or_default();
        let writer = Some(HistoryWriter::new(Arc::clone(&self.history.files)));
        let mut arrived = Arrived { writer, stopping: self.history.stopping.clone() };
        let mut splitter = FrameSplitter::default();
        let mut received = BTreeSet::new();
        while let Some(response) = timeout(MESSAGE_TIMEOUT, responses.message()).await.map_err(late)?? {
            self.history
                .context
                .node
                .fetched_bytes
                .fetch_add(response.frames.len() as u64, Ordering::Relaxed);
            self.history.throttle(response.frames.len()).await;
            let frames = splitter
                .push(&response.frames)
                .ok_or_else(|| Status::data_loss("a frame arrived damaged"))?;
            let mut selected = Vec::new();
            for frame in frames {
                let mut wanted = Vec::new();
                for (blob, _) in frame.labels() {
                    let is_wanted = purpose == Purpose::Read || missing.contains(&blob);
                    if is_wanted && received.insert(blob) {
                        wanted.push(blob);
                    }
                }
                selected.push((wanted, frame));
            }
            let files = Arc::clone(&self.history.files);
            let writing = offload(move || {
                for (wanted, frame) in selected {
                    if purpose == Purpose::Read {
                        files.cache_frame(&frame);
                    }
                    arrived.push(&frame, &wanted)?;
                }
                Ok::<_, StoreError>(arrived)
            });
            arrived = writing.await.map_err(internal)?.map_err(|error| self.write_failed(error))?;
        }
        offload(move || arrived.finish())
            .await
            .map_err(internal)?
            .map_err(|error| self.write_failed(error))?;
        for blob in &received {
            missing.remove(blob);
        }
        Ok(first)
    }

    fn write_failed(&self, error: impl Into<std::io::Error>) -> Status {
        let error = error.into();
        self.history.fail_unless_disk_full(&error);
        internal(error)
    }

    /// The first message of a response, once the blobs that the machine has are in files.
    pub async fn prepare_to_serve(&self, caller: ReplicaId, blobs: &[BlobRef]) -> wire::FetchBlobsResponse {
        let (last_attach, last_blob) = self.history.last_blob();
        let applied_next = *self.history.cell.applied_next().borrow();
        let highest =
            blobs.iter().map(|blob| blob.id).filter(|id| *id <= last_blob).max().unwrap_or_default();
        let last_blob =
            self.history.write_out_upto(last_attach, highest).await.map_or(0, |()| last_blob.get());
        let is_sending_snapshot = self.history.replication.extend_transfer(caller);
        wire::FetchBlobsResponse {
            frames: Bytes::new(),
            last_blob,
            applied_next,
            is_sending_snapshot,
            last_attach,
        }
    }
}

fn next_request(missing: &BTreeSet<BlobRef>, after: Option<BlobRef>) -> Vec<BlobRef> {
    missing.iter().skip_while(|blob| Some(**blob) <= after).take(REQUEST_BLOBS_MAX).copied().collect()
}

/// Sends the frames that have these blobs, each once. `on_sent` gets the size of each message.
pub async fn send_frames(
    files: Arc<ShardHistory>,
    blobs: Vec<BlobRef>,
    out: mpsc::Sender<wire::FetchBlobsResponse>,
    on_sent: impl Fn(u64),
) {
    let mut left = (BTreeSet::from_iter(blobs), BytesMut::new());
    while !left.0.is_empty() || !left.1.is_empty() {
        let files = Arc::clone(&files);
        let (mut blobs, mut waiting) = left;
        let reading = offload(move || {
            while waiting.len() < SNAPSHOT_CHUNK_BYTES_MAX
                && let Some(blob) = blobs.pop_first()
            {
                if let Some(frame) = files.frame_with(blob) {
                    for (blob, _) in frame.labels() {
                        blobs.remove(&blob);
                    }
                    waiting.extend_from_slice(frame.bytes());
                }
            }
            (waiting.split_to(waiting.len().min(SNAPSHOT_CHUNK_BYTES_MAX)).freeze(), (blobs, waiting))
        });
        let Ok((frames, rest)) = reading.await else { return };
        on_sent(frames.len() as u64);
        if out.send(wire::FetchBlobsResponse { frames, ..Default::default() }).await.is_err() {
            return;
        }
        left = rest;
    }
}

fn internal(error: impl std::fmt::Display) -> Status {
    Status::internal(error.to_string())
}
