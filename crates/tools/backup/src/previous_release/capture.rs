//! Captures the state of all shards at one instant. `steps.rs` is the leaders' side.
//!
//! Every image is taken before any is confirmed, and a leader confirms only if its shard has not changed. So all images are the
//! cluster's state between these two steps. Pausing writes only makes that likely. A migration may be in progress at that
//! instant, so the images must also have every slot.

use std::collections::BTreeMap;

use futures_util::future::{join_all, try_join_all};
use futures_util::{StreamExt, stream};
use rivermark_cluster::{Shard, Topology};
use rivermark_types::{NodeId, ShardId, UnixMillis};
use rivermark_wire::backup::export_response::Part;
use rivermark_wire::backup::{self as wire, Step};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use super::coverage::{Coverage, shards_to_capture};
use crate::loads::split_into_calls;
use crate::point::{
    CANNOT_READ, RECOVERY_FACTOR, STILL_MIGRATING, ShardReader, TakenPoint, WRITE_PAUSE_MAX, bad_response,
    is_down,
};
use crate::remote::{RemoteCluster, is_permanent};

/// A shard's state at one moment, which its leader keeps until this is dropped.
struct Image {
    reader: ShardReader,
    info: wire::Image,
}

/// Makes one attempt.
pub(crate) async fn take_images(
    remote: &RemoteCluster,
    topology: &Topology,
    may_be_partial: bool,
    may_leave_out_shards: bool,
) -> Result<TakenPoint, Status> {
    let preparing = shards_to_capture(topology).map(|shard| prepare(remote, shard, may_be_partial));
    let prepared = if may_leave_out_shards {
        without_unavailable(join_all(preparing).await)?
    } else {
        try_join_all(preparing).await?
    };
    let began = Instant::now();
    let captured = capture(topology, prepared).await;
    if captured.is_err() {
        sleep(began.elapsed().min(WRITE_PAUSE_MAX) * RECOVERY_FACTOR).await;
    }
    captured
}

/// Fails if no shard is left.
fn without_unavailable(attempts: Vec<Result<Image, Status>>) -> Result<Vec<Image>, Status> {
    let has_any = attempts.iter().any(Result::is_ok);
    attempts.into_iter().filter(|attempt| !(has_any && attempt.as_ref().is_err_and(is_down))).collect()
}

async fn capture(topology: &Topology, mut images: Vec<Image>) -> Result<TakenPoint, Status> {
    try_join_all(images.iter_mut().map(Image::take)).await?;
    let is_missing = |shard: &&Shard| images.iter().all(|image| image.reader.shard != shard.id);
    let missing: Vec<&Shard> = shards_to_capture(topology).filter(is_missing).collect();
    let unknown = wire::Image::default();
    let described = images.iter().map(|image| (image.reader.shard, &image.info));
    let coverage = Coverage::of(topology, described.chain(missing.iter().map(|shard| (shard.id, &unknown))));
    let coverage = coverage.ok_or_else(|| Status::unavailable(STILL_MIGRATING))?;
    let lacks_shares = !missing.is_empty() || topology.recoveries().next().is_some();
    if !moves_are_balanced(images.iter().map(|image| &image.info), lacks_shares) {
        return Err(Status::unavailable(
            "RENAME or COPY was moving a stream between shards at every attempt",
        ));
    }
    let outboxes = try_join_all(images.iter_mut().map(Image::confirm)).await?;
    let mut by_receiver: BTreeMap<u32, Vec<_>> = BTreeMap::new();
    for part in outboxes.into_iter().flatten() {
        let part = coverage.address(part);
        by_receiver.entry(part.to_shard).or_default().push(part);
    }
    for Image { reader, .. } in &mut images {
        let incoming = by_receiver.remove(&reader.shard.get()).unwrap_or_default();
        let calls = split_into_calls(incoming.into_iter(), |part| part.packed.len());
        reader.before_listings =
            calls.map(|parts| wire::ExportRequest { parts, ..Default::default() }).collect();
    }
    let infos = || images.iter().map(|image| &image.info);
    Ok(TakenPoint {
        moment: UnixMillis::new(infos().map(|info| info.moment_ms).min().unwrap_or_default()),
        has_values: infos().any(|info| info.has_values),
        is_one_instant: !topology.standby().is_read_only() || infos().all(|info| info.is_committed_point),
        missing_shards: missing.iter().map(|shard| shard.id.get()).collect(),
        owners: coverage.0,
        shards: images.into_iter().map(|image| image.reader).collect(),
    })
}

/// The balances may lack the share of a shard that was removed after a migration, is left out, or was recovered. All
/// images are of one instant, and it is enough that no stream is leaving a shard at that instant.
fn moves_are_balanced<'a>(
    mut images: impl Iterator<Item = &'a wire::Image> + Clone,
    lacks_shares: bool,
) -> bool {
    let balance = images.clone().try_fold(0, |all, image| Some(all ^ image.move_balance?));
    balance.is_some_and(|balance| balance == 0 || lacks_shares || images.any(|image| image.slot_epoch > 0))
}

/// Asks all replicas at once, so that an unresponsive one delays nothing. Only the leader accepts.
async fn prepare(remote: &RemoteCluster, shard: &Shard, may_be_partial: bool) -> Result<Image, Status> {
    let mut attempts: stream::FuturesUnordered<_> =
        shard.replicas.iter().map(|node| prepare_at(remote, shard.id, *node, may_be_partial)).collect();
    let mut errors = Vec::new();
    while let Some(attempt) = attempts.next().await {
        match attempt {
            Ok(image) => return Ok(image),
            Err(status) => errors.push(status),
        }
    }
    let most_relevant =
        errors.iter().max_by_key(|status| (is_permanent(status), status.code() == Code::Unavailable));
    let most_relevant = most_relevant.expect("a shard has replicas");
    Err(Status::new(most_relevant.code(), format!("{CANNOT_READ} {}: {}", shard.id, most_relevant.message())))
}

async fn prepare_at(
    remote: &RemoteCluster,
    shard: ShardId,
    node: NodeId,
    may_be_partial: bool,
) -> Result<Image, Status> {
    let first = wire::ExportRequest { may_be_partial, ..request(Step::Prepare) };
    Ok(Image { reader: ShardReader::open(remote, shard, node, first).await?, info: wire::Image::default() })
}

impl Image {
    async fn take(&mut self) -> Result<(), Status> {
        self.reader.send(request(Step::Capture)).await;
        let Part::Image(info) = self.reader.next_part().await? else {
            return Err(bad_response(self.reader.node));
        };
        self.reader.bytes = info.bytes;
        self.info = info;
        Ok(())
    }

    /// Returns the parts in the image's outbox.
    async fn confirm(&mut self) -> Result<Vec<wire::TransactionPart>, Status> {
        self.reader.send(request(Step::Confirm)).await;
        let mut parts = Vec::new();
        loop {
            match self.reader.next_part().await? {
                Part::Outbox(outbox) => parts.extend(outbox.parts),
                Part::Confirmed(_) => return Ok(parts),
                _ => return Err(bad_response(self.reader.node)),
            }
        }
    }
}

fn request(step: Step) -> wire::ExportRequest {
    wire::ExportRequest { step: step.into(), ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_fit_if_every_move_is_seen_at_both_ends_or_at_neither() {
        for (balances, slot_epoch, expected) in [
            ([Some(0), Some(0), Some(0)], 0, true),
            ([Some(5), Some(6), Some(3)], 0, true),
            ([Some(5), Some(0), Some(0)], 0, false),
            ([Some(0), Some(0), None], 0, false),
            // The other end was a shard that has been removed.
            ([Some(5), Some(0), Some(0)], 7, true),
            ([Some(0), Some(0), None], 7, false),
        ] {
            let images =
                balances.map(|move_balance| wire::Image { move_balance, slot_epoch, ..Default::default() });
            assert_eq!(moves_are_balanced(images.iter(), false), expected, "{balances:?} {slot_epoch}");
        }
    }
}
