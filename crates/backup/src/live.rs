//! Reads the shards of a running cluster.
//!
//! The images of all shards are taken first, close together, and read afterwards. If a node dies, all images are taken again,
//! so that they still fit together. What is in the file by then counts as known, and is not sent twice.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use rivermark_cluster::Shard;
use rivermark_output::remark;
use rivermark_types::{NodeId, ShardId, UnixMillis};
use rivermark_wire::backup as wire;
use rivermark_wire::backup::export_response::Part;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Code, Status, Streaming};

use crate::catalog::{Catalog, Listed, listings};
use crate::cutting::Piece;
use crate::destination::Destination;
use crate::progress::Progress;
use crate::remote::{Remote, is_final, of_node};
use crate::writer::{Origin, Writer};

/// How often the reading may break off before the backup fails.
const INTERRUPTIONS_MAX: u32 = 20;
/// How many shards are read at a time. Each takes a thread on its leader.
const SHARDS_AT_ONCE: usize = 3;

/// A shard's state at one moment, which its leader keeps until this is dropped.
struct Image {
    shard: ShardId,
    node: NodeId,
    facts: wire::Image,
    requests: mpsc::UnboundedSender<wire::ExportRequest>,
    responses: Streaming<wire::ExportResponse>,
}

/// Adds all streams to `writer`. `known` has the spans that earlier files hold.
pub(crate) async fn read_cluster(
    remote: &Remote,
    mut known: Catalog,
    writer: &Arc<Mutex<Writer<Destination>>>,
    mib_per_second: u32,
) -> anyhow::Result<Origin> {
    let mut interruptions = 0;
    loop {
        let images = take_images(remote).await?;
        let moment =
            UnixMillis::new(images.iter().map(|image| image.facts.moment_ms).min().unwrap_or_default());
        match read_images(remote, images, &known, writer, mib_per_second).await? {
            Ok(()) => {
                return Ok(Origin { moment, topology: remote.topology.clone(), missing_shards: Vec::new() });
            }
            Err(status) if is_final(&status) || interruptions == INTERRUPTIONS_MAX => {
                anyhow::bail!("{}", status.message())
            }
            Err(status) => {
                remark!("{}: the backup continues once every shard has a leader", status.message())
            }
        }
        interruptions += 1;
        std::mem::take(&mut writer.lock().catalog).streams().for_each(|listed| known.add(listed.clone()));
    }
}

async fn take_images(remote: &Remote) -> anyhow::Result<Vec<Image>> {
    let (mut patience, mut topology) = (remote.patience(), remote.topology.clone());
    loop {
        let failure =
            match try_join_all(topology.stream_shards().map(|shard| take_image(remote, shard))).await {
                Ok(images) if fit_together(images.iter().map(|image| image.facts.move_balance)) => {
                    return Ok(images);
                }
                Ok(_) => {
                    Status::unavailable("RENAME or COPY was moving a stream between shards at every attempt")
                }
                Err(status) => status,
            };
        patience.pause(&failure).await?;
        // Replicas may have moved.
        topology = remote.operator.topology().await.unwrap_or(topology);
    }
}

fn fit_together(mut balances: impl Iterator<Item = Option<u64>>) -> bool {
    balances.try_fold(0, |all, balance| Some(all ^ balance?)) == Some(0)
}

/// Asks all replicas at once, so that a silent one delays nothing. Only the leader agrees.
async fn take_image(remote: &Remote, shard: &Shard) -> Result<Image, Status> {
    let mut answers: stream::FuturesUnordered<_> =
        shard.replicas.iter().map(|node| ask_for_image(remote, shard.id, *node)).collect();
    let mut refusals = Vec::new();
    while let Some(answer) = answers.next().await {
        match answer {
            Ok(image) => return Ok(image),
            Err(status) => refusals.push(status),
        }
    }
    let telling = refusals.iter().max_by_key(|status| (is_final(status), status.code() == Code::Unavailable));
    let telling = telling.expect("a shard has replicas");
    Err(Status::new(telling.code(), format!("cannot read shard {}: {}", shard.id, telling.message())))
}

async fn ask_for_image(remote: &Remote, shard: ShardId, node: NodeId) -> Result<Image, Status> {
    let first = wire::ExportRequest { cluster: remote.cluster(), shard: shard.get(), ..Default::default() };
    let (requests, later) = mpsc::unbounded_channel();
    let outgoing = stream::iter([first]).chain(UnboundedReceiverStream::new(later));
    let mut responses = remote.call(node, async |mut client| client.export(outgoing).await).await?;
    match next_part(node, &mut responses).await? {
        Part::Image(facts) => Ok(Image { shard, node, facts, requests, responses }),
        _ => Err(garbled(node)),
    }
}

/// The outer error comes from the file, and the inner one from a node.
async fn read_images(
    remote: &Remote,
    images: Vec<Image>,
    known: &Catalog,
    writer: &Arc<Mutex<Writer<Destination>>>,
    mib_per_second: u32,
) -> anyhow::Result<Result<(), Status>> {
    let mut by_shard: BTreeMap<_, Vec<&Listed>> = BTreeMap::new();
    for listed in known.streams() {
        by_shard.entry(remote.topology.shard_of(listed.key.slot())).or_default().push(listed);
    }
    let progress = Progress::new("backing up", images.iter().map(|image| image.facts.bytes).sum());
    let (pieces, mut arriving) = mpsc::channel(SHARDS_AT_ONCE);
    let writer = Arc::clone(writer);
    // A slow pipe must not keep this thread from answering the nodes' pings.
    let writing = tokio::task::spawn_blocking(move || {
        let mut writer = writer.lock();
        let (started, mut read) = (Instant::now(), 0);
        let written = std::iter::from_fn(|| arriving.blocking_recv()).try_for_each(|piece: Piece| {
            std::thread::sleep(time_to_read(read, mib_per_second).saturating_sub(started.elapsed()));
            read += piece.uncompressed_bytes();
            writer.add(&piece).map(|bytes| progress.advance(bytes))
        });
        written.map_err(|error| anyhow::anyhow!("cannot write {}: {error}", writer.out.name))
    });
    let read = |image: Image| {
        let known = by_shard.remove(&Some(image.shard)).unwrap_or_default();
        read_image(image, known, &pieces)
    };
    let outcome = stream::iter(images).map(Ok).try_for_each_concurrent(SHARDS_AT_ONCE, read).await;
    drop(pieces);
    writing.await??;
    Ok(outcome)
}

fn time_to_read(bytes: u64, mib_per_second: u32) -> Duration {
    Duration::from_secs(bytes).checked_div(mib_per_second).unwrap_or_default() / (1 << 20)
}

async fn read_image(image: Image, known: Vec<&Listed>, pieces: &mpsc::Sender<Piece>) -> Result<(), Status> {
    let Image { node, requests, mut responses, .. } = image;
    for known in listings(known) {
        // If the call has ended, its responses say why.
        drop(requests.send(wire::ExportRequest { known, ..Default::default() }));
    }
    drop(requests);
    loop {
        match next_part(node, &mut responses).await? {
            Part::Piece(wire::Piece { data, listing, checksum }) => {
                let piece = Piece { data, listing };
                if piece.checksum() != checksum {
                    return Err(garbled(node));
                }
                pieces.send(piece).await.map_err(|_| Status::cancelled("the file takes no more"))?;
            }
            Part::End(_) => return Ok(()),
            Part::Image(_) => return Err(garbled(node)),
        }
    }
}

async fn next_part(node: NodeId, responses: &mut Streaming<wire::ExportResponse>) -> Result<Part, Status> {
    let response = responses.message().await.map_err(|status| of_node(node, &status))?;
    response.and_then(|response| response.part).ok_or_else(|| garbled(node))
}

fn garbled(node: NodeId) -> Status {
    Status::data_loss(format!("the answer of node {node} arrived damaged or incomplete"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_of_zero_is_no_limit() {
        assert_eq!(
            [100, 0].map(|rate| time_to_read(50 << 20, rate)),
            [Duration::from_millis(500), Duration::ZERO]
        );
    }

    #[test]
    fn images_fit_if_every_move_is_seen_at_both_ends_or_at_neither() {
        assert!(
            fit_together([Some(0), Some(0)].into_iter())
                && fit_together([Some(5), Some(6), Some(3)].into_iter())
        );
        assert!(!fit_together([Some(5), Some(0)].into_iter()) && !fit_together([Some(0), None].into_iter()));
    }
}
