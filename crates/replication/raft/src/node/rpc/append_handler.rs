//! Handles the append streams of leaders on other nodes, one for each shard.

use std::future::ready;
use std::sync::Arc;

use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt, TryFutureExt, TryStreamExt};
use rivermark_wire::raft as wire;
use tonic::Status;

use crate::node::rpc::replica_lookup::{ReplicaLookup, engine_stopped};
use crate::replica::convert;
use crate::replica::divergence::history::History;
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
        replica.compare_history(leader, &History::from_wire(std::mem::take(&mut first.history))).await?;
    let receiver = Arc::clone(&replica);
    let compare = move |request: AppendRequest| match request.entries.first() {
        Some(entry) if entry.log_id.index < log_end => receiver.compare_entries(&request).map(|()| request),
        _ => Ok(request),
    };
    // If the input stream fails, it ends here, and the earlier requests still get their responses.
    let requests = stream::once(ready(Ok(first)))
        .chain(requests)
        .map(move |request| request.and_then(convert::append_from_wire).and_then(&compare))
        .take_while(|request| {
            if let Err(status) = request {
                tracing::debug!(%status, "an append stream ended");
            }
            ready(request.is_ok())
        })
        .filter_map(|request| ready(request.ok()));
    let results = replica.raft.stream_append(requests);
    let responses = results.map(|result| result.map(convert::append_result_to_wire).map_err(engine_stopped));
    Ok(Box::pin(responses))
}
