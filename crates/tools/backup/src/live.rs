//! Reads the shards of a running cluster.
//!
//! The cluster takes a point first (`take_point.rs`), which is read afterwards. If a node dies or revokes its part, the cluster takes
//! another point. Spans that are already in the file count as known, and are not sent twice.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use futures_util::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use rivermark_output::say_err;
use rivermark_raft::{Need, offload};
use rivermark_types::ShardId;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::Status;

use crate::catalog::Catalog;
use crate::export::revocation;
use crate::listing::listings;
use crate::packing::Piece;
use crate::point::{ShardReader, TakenPoint};
use crate::progress::Progress;
use crate::remote::{RemoteCluster, is_permanent};
use crate::take_point::take_point;
use crate::writer::{BackupSource, Writer};

/// How often in a row reading may be interrupted without progress before the backup fails.
const INTERRUPTIONS_MAX: u32 = 20;
/// The same for lack of memory or disk space. Each attempt has then read as much as it could.
const SHORTAGES_MAX: u32 = 4;
/// A node takes this long to notice that it has its memory or its space back. The pause grows with each attempt.
const SHORTAGE_PAUSE: Duration = Duration::from_secs(2);
const FAILOVER_PAUSE: Duration = Duration::from_millis(100);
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
        let TakenPoint { shards, moment, has_values, is_one_instant, missing_shards, owners } =
            take_point(remote, &mut topology, may_be_partial).await?;
        if let Some(shard) = missing_shards.first().filter(|_| is_incremental) {
            anyhow::bail!(
                "shard {shard} is down, and an incremental backup would record its streams as deleted: leave out --since"
            );
        }
        // A restore may have begun since the connection was made. One that begins after the point does not affect the backup.
        let restoring = remote
            .operator
            .topology()
            .await
            .ok()
            .filter(|latest| latest.epoch() > remote.topology.epoch() && latest.has_unfinished_restore());
        expect(&mut writer.lock().out, shards.iter().map(|shard| shard.bytes).sum());
        writer.lock().has_values = has_values;
        // Each shard gets a run.
        let regroup =
            move || known.with(&interrupted, |listed| owners[usize::from(listed.key.slot().get())].get());
        known = offload(regroup).await??;
        let read = read_shards(shards, &known, writer, name, mib_per_second).await?;
        // Only what the next attempt can build on is progress.
        let listed = writer.lock().catalog.record_bytes();
        if listed > listed_max + listed_max / PROGRESS_DIVISOR {
            interruptions = 0;
            listed_max = listed;
        }
        let Err(status) = read else {
            return Ok(BackupSource {
                moment,
                topology: restoring.unwrap_or_else(|| remote.topology.clone()),
                missing_shards,
                is_one_instant,
                torn: Default::default(),
            });
        };
        let pause = pause_after(&status, interruptions)?;
        interruptions += 1;
        sleep(pause * interruptions).await;
        interrupted = std::mem::take(&mut writer.lock().catalog);
    }
}

/// Reports an interruption, and returns how long to wait if it is the first. Fails if the backup must give up.
fn pause_after(status: &Status, interruptions: u32) -> anyhow::Result<Duration> {
    let cause = status.message();
    if is_permanent(status) || interruptions == INTERRUPTIONS_MAX {
        anyhow::bail!("{cause}");
    }
    let Some(need) = revocation(status) else {
        say_err!("{cause}: the backup continues once every shard has a leader");
        return Ok(FAILOVER_PAUSE);
    };
    if need != Need::Erasure && interruptions >= SHORTAGES_MAX {
        anyhow::bail!(
            "{cause}, and clients change data faster than the backup reads it. Let it read faster (--mib-per-second), run it when there \
             are fewer writes, or give the nodes more {}",
            if need == Need::Memory { "memory" } else { "disk space" }
        );
    }
    say_err!("{cause}. The backup continues from a later moment");
    if need == Need::Erasure {
        say_err!(
            "warning: the file keeps the erased data that this backup has already read, although no restore shows it. To erase it there \
             too, back up again and delete this backup"
        );
    }
    Ok(SHORTAGE_PAUSE)
}

/// The outer error comes from the file, and the inner one from a node.
async fn read_shards<W: Write + Send + 'static>(
    shards: Vec<ShardReader>,
    known: &Catalog,
    writer: &Arc<Mutex<Writer<W>>>,
    name: &str,
    mib_per_second: u32,
) -> anyhow::Result<Result<(), Status>> {
    let progress = Progress::new("backing up", shards.iter().map(|shard| shard.bytes).sum());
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
        let read = |reader: ShardReader| {
            // A listing that is not sent only makes the backup larger.
            let listings = listings(known.run(reader.shard.get())).map_while(Result::ok);
            reader.read(listings, &pieces)
        };
        stream::iter(shards).map(Ok).try_for_each_concurrent(SHARDS_AT_ONCE, read).await
    };
    let (outcome, written) = join(reading, writing).await;
    written.map(|()| outcome)
}

pub(crate) fn time_to_read(bytes: u64, mib_per_second: u32) -> Duration {
    Duration::from_secs(bytes).checked_div(mib_per_second).unwrap_or_default() / (1 << 20)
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
