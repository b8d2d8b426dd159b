//! Captures the state of all shards at one instant. `export.rs` is the leaders' side.
//!
//! Every image is taken before any is confirmed, and a leader confirms only if its shard has not changed. So all images are the
//! cluster's state between these two steps. Pausing writes only makes that likely. A migration may be in progress at that
//! instant, so the images must also have every slot.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use futures_util::{StreamExt, stream};
use rivermark_cluster::{Shard, Topology};
use rivermark_types::{NodeId, ShardId};
use rivermark_wire::backup::export_response::Part;
use rivermark_wire::backup::{self as wire, Step};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use crate::coverage::{Coverage, STILL_MIGRATING, shards_to_capture};
use crate::export::WRITE_PAUSE_MAX;
use crate::loads::split_into_calls;
use crate::remote::{RemoteCluster, is_permanent, node_error};

/// A failed step has blocked moves or writes. They get this many times as long to catch up, counting at most one full
/// pause.
const RECOVERY_FACTOR: u32 = 4;
/// A partial backup waits this long for a shard, so that an election does not make it partial.
const SHARD_AWAITED_FOR: Duration = Duration::from_secs(5);

const CANNOT_READ: &str = "cannot read shard";

/// A shard's state at one moment, which its leader keeps until this is dropped.
pub(crate) struct Image {
    pub shard: ShardId,
    pub node: NodeId,
    pub info: wire::Image,
    /// The parts of transactions that are pending for this shard in the outboxes of other shards.
    incoming: Vec<wire::TransactionPart>,
    requests: mpsc::Sender<wire::ExportRequest>,
    responses: Streaming<wire::ExportResponse>,
}

/// `topology` is the latest that the caller knows.
pub(crate) async fn take_images(
    remote: &RemoteCluster,
    topology: &mut Topology,
    may_be_partial: bool,
) -> anyhow::Result<(Vec<Image>, Coverage)> {
    let mut retry_timeout = remote.retry_timeout();
    let started = Instant::now();
    loop {
        let mut began = Instant::now();
        let is_partial = may_be_partial && started.elapsed() >= SHARD_AWAITED_FOR.min(remote.wait_max);
        let attempt = async {
            let preparing = shards_to_capture(topology).map(|shard| prepare(remote, shard));
            let prepared = if is_partial {
                without_unavailable(join_all(preparing).await)?
            } else {
                try_join_all(preparing).await?
            };
            began = Instant::now();
            capture(topology, prepared).await
        };
        let failure = match attempt.await {
            Ok(captured) => return Ok(captured),
            Err(status) => status,
        };
        sleep(began.elapsed().min(WRITE_PAUSE_MAX) * RECOVERY_FACTOR).await;
        match retry_timeout.pause(&failure).await {
            Err(error) if !may_be_partial && is_down(&failure) => {
                anyhow::bail!("{error}. To save the other shards, add --partial")
            }
            // The wait has ended before the first attempt that may leave shards out.
            Err(_) if is_down(&failure) && !is_partial => {}
            paused => paused?,
        }
        // Replicas and slots may have moved, also to new nodes.
        if let Ok(latest) = remote.operator.topology().await {
            remote.operator.add_nodes_of(&latest);
            *topology = latest;
        }
    }
}

fn is_down(failure: &Status) -> bool {
    !is_permanent(failure) && failure.message().starts_with(CANNOT_READ)
}

/// Fails if no shard is left.
fn without_unavailable(attempts: Vec<Result<Image, Status>>) -> Result<Vec<Image>, Status> {
    let has_any = attempts.iter().any(Result::is_ok);
    attempts.into_iter().filter(|attempt| !(has_any && attempt.as_ref().is_err_and(is_down))).collect()
}

pub(crate) fn missing_shards<'a>(
    topology: &'a Topology,
    images: &[Image],
) -> impl Iterator<Item = &'a Shard> {
    shards_to_capture(topology).filter(|shard| images.iter().all(|image| image.shard != shard.id))
}

async fn capture(topology: &Topology, mut images: Vec<Image>) -> Result<(Vec<Image>, Coverage), Status> {
    try_join_all(images.iter_mut().map(Image::take)).await?;
    let missing = missing_shards(topology, &images).collect::<Vec<_>>();
    let unknown = wire::Image::default();
    let described = images.iter().map(|image| (image.shard, &image.info));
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
    for image in &mut images {
        image.incoming = by_receiver.remove(&image.shard.get()).unwrap_or_default();
    }
    Ok((images, coverage))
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
async fn prepare(remote: &RemoteCluster, shard: &Shard) -> Result<Image, Status> {
    let mut attempts: stream::FuturesUnordered<_> =
        shard.replicas.iter().map(|node| prepare_at(remote, shard.id, *node)).collect();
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

async fn prepare_at(remote: &RemoteCluster, shard: ShardId, node: NodeId) -> Result<Image, Status> {
    let first =
        wire::ExportRequest { cluster: remote.cluster(), shard: shard.get(), ..request(Step::Prepare) };
    let (requests, later) = mpsc::channel(1);
    let outgoing = stream::iter([first]).chain(ReceiverStream::new(later));
    let mut responses = remote.call(node, async |mut client| client.export(outgoing).await).await?;
    let Part::Prepared(_) = next_part(node, &mut responses).await? else { return Err(bad_response(node)) };
    Ok(Image { shard, node, info: wire::Image::default(), incoming: Vec::new(), requests, responses })
}

impl Image {
    async fn take(&mut self) -> Result<(), Status> {
        self.send(request(Step::Capture)).await;
        let Part::Image(info) = next_part(self.node, &mut self.responses).await? else {
            return Err(bad_response(self.node));
        };
        self.info = info;
        Ok(())
    }

    /// Returns the parts in the image's outbox.
    async fn confirm(&mut self) -> Result<Vec<wire::TransactionPart>, Status> {
        self.send(request(Step::Confirm)).await;
        let mut parts = Vec::new();
        loop {
            match next_part(self.node, &mut self.responses).await? {
                Part::Outbox(outbox) => parts.extend(outbox.parts),
                Part::Confirmed(_) => return Ok(parts),
                _ => return Err(bad_response(self.node)),
            }
        }
    }

    /// Requests the pieces that are not in these listings. The future sends the requests, as fast as the node takes them.
    pub fn read(
        self,
        listings: impl Iterator<Item = bytes::Bytes>,
    ) -> (impl Future<Output = ()>, Streaming<wire::ExportResponse>) {
        let Self { incoming, requests, responses, .. } = self;
        let parts = split_into_calls(incoming.into_iter(), |part| part.packed.len());
        let parts = parts.map(|parts| wire::ExportRequest { parts, ..Default::default() });
        let known = listings.map(|known| wire::ExportRequest { known, ..Default::default() });
        let sending = async move {
            for request in parts.chain(known) {
                if requests.send(request).await.is_err() {
                    return;
                }
            }
        };
        (sending, responses)
    }

    async fn send(&mut self, request: wire::ExportRequest) {
        // If the call has ended, its responses say why.
        drop(self.requests.send(request).await);
    }
}

fn request(step: Step) -> wire::ExportRequest {
    wire::ExportRequest { step: step.into(), ..Default::default() }
}

pub(crate) async fn next_part(
    node: NodeId,
    responses: &mut Streaming<wire::ExportResponse>,
) -> Result<Part, Status> {
    let response = responses.message().await.map_err(|status| node_error(node, &status))?;
    response.and_then(|response| response.part).ok_or_else(|| bad_response(node))
}

pub(crate) fn bad_response(node: NodeId) -> Status {
    Status::data_loss(format!("received a corrupt or incomplete response from node {node}"))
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
