//! Has the leaders of all shards keep their state as of one instant. `export.rs` is their side.
//!
//! Every image is taken before any is confirmed, and a leader confirms only if its shard has not changed. So all images are the
//! cluster's state between these two steps. Pausing writes only makes that likely.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use futures_util::{StreamExt, stream};
use rivermark_cluster::Shard;
use rivermark_types::{NodeId, ShardId};
use rivermark_wire::backup::export_response::Part;
use rivermark_wire::backup::{self as wire, Step};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Code, Status, Streaming};

use crate::export::WRITE_PAUSE_MAX;
use crate::loads::in_calls;
use crate::remote::{Remote, is_final, of_node};

/// A failed step has held up moves or writes. They get this many times as long to catch up, counting at most one full pause.
const RECOVERY_FACTOR: u32 = 4;

/// A shard's state at one moment, which its leader keeps until this is dropped.
pub(crate) struct Image {
    pub shard: ShardId,
    pub node: NodeId,
    pub facts: wire::Image,
    /// A leader of version 2 takes its image at once, and neither confirms it nor exchanges parts.
    pub is_legacy: bool,
    /// The parts of transactions that other shards have for this one.
    incoming: Vec<wire::TransactionPart>,
    requests: mpsc::UnboundedSender<wire::ExportRequest>,
    responses: Streaming<wire::ExportResponse>,
}

pub(crate) async fn take_images(remote: &Remote) -> anyhow::Result<Vec<Image>> {
    let (mut patience, mut topology) = (remote.patience(), remote.topology.clone());
    loop {
        let mut began = Instant::now();
        let attempt = async {
            let prepared = try_join_all(topology.stream_shards().map(|shard| prepare(remote, shard))).await?;
            began = Instant::now();
            capture(prepared).await
        };
        let failure = match attempt.await {
            Ok(images) => return Ok(images),
            Err(status) => status,
        };
        sleep(began.elapsed().min(WRITE_PAUSE_MAX) * RECOVERY_FACTOR).await;
        patience.pause(&failure).await?;
        // Replicas may have moved.
        topology = remote.operator.topology().await.unwrap_or(topology);
    }
}

async fn capture(mut images: Vec<Image>) -> Result<Vec<Image>, Status> {
    try_join_all(images.iter_mut().filter(|image| !image.is_legacy).map(Image::take)).await?;
    if !fit_together(images.iter().map(|image| image.facts.move_balance)) {
        return Err(Status::unavailable(
            "RENAME or COPY was moving a stream between shards at every attempt",
        ));
    }
    let outboxes =
        try_join_all(images.iter_mut().filter(|image| !image.is_legacy).map(Image::confirm)).await?;
    let mut by_receiver: BTreeMap<u32, Vec<_>> = BTreeMap::new();
    for part in outboxes.into_iter().flatten() {
        by_receiver.entry(part.to_shard).or_default().push(part);
    }
    for image in images.iter_mut().filter(|image| !image.is_legacy) {
        image.incoming = by_receiver.remove(&image.shard.get()).unwrap_or_default();
    }
    Ok(images)
}

fn fit_together(mut balances: impl Iterator<Item = Option<u64>>) -> bool {
    balances.try_fold(0, |all, balance| Some(all ^ balance?)) == Some(0)
}

/// Asks all replicas at once, so that a silent one delays nothing. Only the leader agrees.
async fn prepare(remote: &Remote, shard: &Shard) -> Result<Image, Status> {
    let mut answers: stream::FuturesUnordered<_> =
        shard.replicas.iter().map(|node| prepare_at(remote, shard.id, *node)).collect();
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

async fn prepare_at(remote: &Remote, shard: ShardId, node: NodeId) -> Result<Image, Status> {
    let first =
        wire::ExportRequest { cluster: remote.cluster(), shard: shard.get(), ..request(Step::Prepare) };
    let (requests, later) = mpsc::unbounded_channel();
    let outgoing = stream::iter([first]).chain(UnboundedReceiverStream::new(later));
    let mut responses = remote.call(node, async |mut client| client.export(outgoing).await).await?;
    let (facts, is_legacy) = match next_part(node, &mut responses).await? {
        Part::Prepared(_) => (wire::Image::default(), false),
        Part::Image(facts) => (facts, true),
        _ => return Err(garbled(node)),
    };
    Ok(Image { shard, node, facts, is_legacy, incoming: Vec::new(), requests, responses })
}

impl Image {
    async fn take(&mut self) -> Result<(), Status> {
        self.send(request(Step::Capture));
        let Part::Image(facts) = next_part(self.node, &mut self.responses).await? else {
            return Err(garbled(self.node));
        };
        self.facts = facts;
        Ok(())
    }

    /// Returns the parts in the image's outbox.
    async fn confirm(&mut self) -> Result<Vec<wire::TransactionPart>, Status> {
        self.send(request(Step::Confirm));
        let mut parts = Vec::new();
        loop {
            match next_part(self.node, &mut self.responses).await? {
                Part::Outbox(outbox) => parts.extend(outbox.parts),
                Part::Confirmed(_) => return Ok(parts),
                _ => return Err(garbled(self.node)),
            }
        }
    }

    /// Asks for the pieces that are not in these listings.
    pub fn read(mut self, listings: Vec<bytes::Bytes>) -> Streaming<wire::ExportResponse> {
        for parts in in_calls(std::mem::take(&mut self.incoming).into_iter(), |part| part.packed.len()) {
            self.send(wire::ExportRequest { parts, ..Default::default() });
        }
        for known in listings {
            self.send(wire::ExportRequest { known, ..Default::default() });
        }
        self.responses
    }

    fn send(&self, request: wire::ExportRequest) {
        // If the call has ended, its responses say why.
        drop(self.requests.send(request));
    }
}

fn request(step: Step) -> wire::ExportRequest {
    wire::ExportRequest { step: step.into(), ..Default::default() }
}

pub(crate) async fn next_part(
    node: NodeId,
    responses: &mut Streaming<wire::ExportResponse>,
) -> Result<Part, Status> {
    let response = responses.message().await.map_err(|status| of_node(node, &status))?;
    response.and_then(|response| response.part).ok_or_else(|| garbled(node))
}

pub(crate) fn garbled(node: NodeId) -> Status {
    Status::data_loss(format!("the answer of node {node} arrived damaged or incomplete"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_fit_if_every_move_is_seen_at_both_ends_or_at_neither() {
        assert!(
            fit_together([Some(0), Some(0)].into_iter())
                && fit_together([Some(5), Some(6), Some(3)].into_iter())
        );
        assert!(!fit_together([Some(5), Some(0)].into_iter()) && !fit_together([Some(0), None].into_iter()));
    }
}
