//! Handles the append streams of leaders on other nodes, one for each shard.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, Stream, StreamExt, TryFutureExt, TryStreamExt};
use rivermark_wire::raft as wire;
use tonic::Status;

use crate::node::rpc::append_window::AppendWindow;
use crate::node::rpc::replica_lookup::{ReplicaLookup, engine_stopped};
use crate::replica::divergence::lineage::Lineage;
use crate::replica::{Replica, convert};
use crate::type_config::AppendRequest;

pub(crate) type Responses = BoxStream<'static, Result<wire::AppendResponse, Status>>;

/// Returns before the first request has arrived completely, which may take long over a slow connection.
pub(crate) fn handle_appends(
    lookup: ReplicaLookup,
    requests: impl Stream<Item = Result<wire::AppendRequest, Status>> + Send + Unpin + 'static,
) -> Responses {
    respond(lookup, requests).try_flatten_stream().boxed()
}

async fn respond(
    lookup: ReplicaLookup,
    mut requests: impl Stream<Item = Result<wire::AppendRequest, Status>> + Send + Unpin + 'static,
) -> Result<Responses, Status> {
    let Some(mut first) = requests.try_next().await? else { return Ok(Box::pin(stream::empty())) };
    let replica = lookup.replica(first.target)?;
    let leader = convert::leader_to_log(convert::vote_from_wire(first.vote)?.leader_id);
    let log_end =
        replica.compare_history(leader, &Lineage::from_wire(std::mem::take(&mut first.history))).await?;
    let receiver = Arc::clone(&replica);
    let check = move |request: AppendRequest| match request.entries.first() {
        Some(entry) if entry.log_id.index < log_end => {
            compare(Arc::clone(&receiver), request).boxed().left_future()
        }
        // The leader opens another stream after a pause.
        Some(_) if receiver.is_backlogged.load(Ordering::Relaxed) => {
            ready(Err(Status::resource_exhausted("the replica has too much of the log left to apply")))
                .right_future()
        }
        _ => ready(Ok(request)).right_future(),
    };
    // If the input stream fails, it ends here, and the earlier requests still get their responses.
    let requests = stream::once(ready(Ok(first)))
        .chain(requests)
        .map(|request| request.and_then(convert::append_from_wire))
        .and_then(check)
        .take_while(|request| {
            if let Err(status) = request {
                tracing::debug!(%status, "an append stream ended");
            }
            ready(request.is_ok())
        })
        .filter_map(|request| ready(request.ok()));
    let window = Arc::new(AppendWindow::new());
    let admitting = Arc::clone(&window);
    let admitted = requests.then(move |request| Arc::clone(&admitting).admit(request));
    let results = replica.raft.stream_append(admitted).inspect(move |_| window.answered());
    let responses = results.map(|result| result.map(convert::append_result_to_wire).map_err(engine_stopped));
    Ok(Box::pin(responses))
}

async fn compare(replica: Arc<Replica>, request: AppendRequest) -> Result<AppendRequest, Status> {
    let lineages = Arc::clone(&replica.network.lineages);
    lineages.offload(move || replica.compare_entries(&request).map(|()| request)).await?
}
