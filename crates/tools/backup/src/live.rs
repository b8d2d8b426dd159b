//! Reads the shards of a running cluster.
//!
//! The images of all shards are taken first, at one instant (`capture.rs`), and read afterwards. If a node dies, all
//! images are taken again, so that they stay consistent with each other. Spans that are already in the file count as
//! known, and are not sent twice.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, pending};
use futures_util::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use rivermark_output::say_err;
use rivermark_raft::offload;
use rivermark_types::{NodeId, ShardId, UnixMillis};
use rivermark_wire::backup as wire;
use rivermark_wire::backup::export_response::Part;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::{Status, Streaming};

use crate::capture::{Image, bad_response, missing_shards, next_part, take_images};
use crate::catalog::Catalog;
use crate::export::is_short_of_memory;
use crate::listing::listings;
use crate::packing::Piece;
use crate::progress::Progress;
use crate::remote::{RemoteCluster, is_permanent};
use crate::writer::{BackupSource, Writer};

/// How often in a row reading may be interrupted without progress before the backup fails.
const INTERRUPTIONS_MAX: u32 = 20;
/// The same for lack of memory. Each attempt has then read as much as it could.
const MEMORY_INTERRUPTIONS_MAX: u32 = 4;
/// A node takes this long to notice that it has its memory back.
const MEMORY_PAUSE: Duration = Duration::from_secs(2);
/// An attempt that gets further by less than this fraction has done so by chance.
const PROGRESS_DIVISOR: u64 = 64;
/// How many shards are read at a time. Each takes a thread on its leader.
const SHARDS_AT_ONCE: usize = 3;

/// Adds all streams to `writer`, whose file has this `name`. `known` has the spans that earlier files hold. `expect` is told about how
/// many bytes are to be read.
pub(crate) async fn read_cluster<W: Write + Send + 'static>(
    remote: &RemoteCluster,
    mut known: Catalog,
    writer: &Arc<Mutex<Writer<W>>>,
    name: &str,
    mib_per_second: u32,
    may_be_partial: bool,
    expect: fn(&mut W, u64),
) -> anyhow::Result<BackupSource> {
    let mut interruptions = 0;
    let mut listed_max = 0;
    let mut topology = remote.topology.clone();
    let is_incremental = !known.is_empty();
    let mut interrupted = Catalog::default();
    loop {
        let (images, coverage) = take_images(remote, &mut topology, may_be_partial).await?;
        let missing_shards: Vec<_> = missing_shards(&topology, &images).map(|shard| shard.id.get()).collect();
        if let Some(shard) = missing_shards.first().filter(|_| is_incremental) {
            anyhow::bail!(
                "shard {shard} is down, and an incremental backup would record its streams as deleted: leave out --since"
            );
        }
        let moment =
            UnixMillis::new(images.iter().map(|image| image.info.moment_ms).min().unwrap_or_default());
        expect(&mut writer.lock().out, images.iter().map(|image| image.info.bytes).sum());
        writer.lock().has_values = images.iter().any(|image| image.info.has_values);
        // Each shard gets a run.
        let regroup = move || known.with(&interrupted, |listed| coverage.shard_of(listed.key.slot()).get());
        known = offload(regroup).await??;
        let read = read_images(images, &known, writer, name, mib_per_second).await?;
        // Only what the next attempt can build on is progress.
        let listed = writer.lock().catalog.record_bytes();
        if listed > listed_max + listed_max / PROGRESS_DIVISOR {
            interruptions = 0;
            listed_max = listed;
        }
        match read {
            Ok(()) => {
                return Ok(BackupSource { moment, topology: remote.topology.clone(), missing_shards });
            }
            Err(status) if is_short_of_memory(&status) && interruptions >= MEMORY_INTERRUPTIONS_MAX => {
                anyhow::bail!(
                    "{}, and clients change data faster than the backup reads it. Let it read faster (--mib-per-second), run it when there \
                 are fewer writes, or give the nodes more memory",
                    status.message()
                )
            }
            Err(status) if is_permanent(&status) || interruptions == INTERRUPTIONS_MAX => {
                anyhow::bail!("{}", status.message())
            }
            Err(status) if is_short_of_memory(&status) => {
                say_err!("{}. The backup continues from a later moment", status.message());
                sleep(MEMORY_PAUSE).await;
            }
            Err(status) => {
                say_err!("{}: the backup continues once every shard has a leader", status.message())
            }
        }
        interruptions += 1;
        interrupted = std::mem::take(&mut writer.lock().catalog);
    }
}

/// The outer error comes from the file, and the inner one from a node.
async fn read_images<W: Write + Send + 'static>(
    images: Vec<Image>,
    known: &Catalog,
    writer: &Arc<Mutex<Writer<W>>>,
    name: &str,
    mib_per_second: u32,
) -> anyhow::Result<Result<(), Status>> {
    let progress = Progress::new("backing up", images.iter().map(|image| image.info.bytes).sum());
    let (pieces, mut arriving) = mpsc::channel::<(ShardId, Piece)>(SHARDS_AT_ONCE);
    let writing = async move {
        let started = Instant::now();
        let mut read = 0;
        while let Some((shard, piece)) = arriving.recv().await {
            let due = started + time_to_read(read, mib_per_second);
            // Even a timer that is due would wait for the runtime's next tick.
            if Instant::now() < due {
                sleep_until(due).await;
            }
            read += piece.uncompressed_bytes();
            let writer = Arc::clone(writer);
            // A slow pipe must not keep this thread from answering the nodes' pings.
            let written = offload(move || writer.lock().add(shard.get(), &piece)).await?;
            progress.advance(written.map_err(|error| anyhow::anyhow!("cannot write {name}: {error}"))?);
        }
        anyhow::Ok(())
    };
    let reading = async move {
        let read = |image: Image| read_image(image, known, &pieces);
        stream::iter(images).map(Ok).try_for_each_concurrent(SHARDS_AT_ONCE, read).await
    };
    let (outcome, written) = join(reading, writing).await;
    written.map(|()| outcome)
}

pub(crate) fn time_to_read(bytes: u64, mib_per_second: u32) -> Duration {
    Duration::from_secs(bytes).checked_div(mib_per_second).unwrap_or_default() / (1 << 20)
}

async fn read_image(
    image: Image,
    known: &Catalog,
    pieces: &mpsc::Sender<(ShardId, Piece)>,
) -> Result<(), Status> {
    let (node, shard) = (image.node, image.shard);
    // A listing that is not sent only makes the backup larger.
    let (sending, responses) = image.read(listings(known.run(shard.get())).map_while(Result::ok));
    let sending = async {
        sending.await;
        pending().await
    };
    tokio::select! {
        biased;
        received = receive(node, shard, responses, pieces) => received,
        never = sending => never,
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
}
