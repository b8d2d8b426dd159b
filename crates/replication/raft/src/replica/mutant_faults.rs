//! The faulty behaviour of three mutants ([`crate::mutants`]).

use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use openraft::base::BoxStream;
use rivermark_commands::Batch;
use rivermark_raft_log::{OnDurable, ShardLog, Vote};
use rivermark_types::SessionId;
use rivermark_wire::raft as wire;
use rivermark_wire::raft::raft_client::RaftClient;
use tonic::transport::Channel;

use crate::replica::convert;
use crate::type_config::{AppendRequest, AppendResult, RpcError};

/// Replaces the vote in a shard's log by the one that the last log entry implies.
pub(crate) fn forget_vote(log: &ShardLog) {
    if let Ok(Some(last)) = log.state().map(|state| state.last) {
        // If the log fails, the next call on it says so.
        let _ = log.save_vote(Vote { leader: last.leader, committed: false }, OnDurable::ignore());
    }
}

/// Removes a batch's sessions, so that every part is applied as often as it is proposed.
pub(crate) fn drop_sessions(payload: &Bytes) -> Bytes {
    let Ok(mut batch) = Batch::decode(payload) else { return payload.clone() };
    batch.parts.iter_mut().for_each(|part| part.session = SessionId::NONE);
    batch.encode()
}

/// Sends appends, and counts each one as acknowledged unless the follower objects.
pub(crate) fn assume_acknowledged<'s>(
    requests: impl Stream<Item = AppendRequest> + Send + 's,
    client: RaftClient<Channel>,
    target: wire::Target,
) -> BoxStream<'s, Result<AppendResult, RpcError>> {
    const RESPONSE_TIMEOUT: Duration = Duration::from_millis(100);
    Box::pin(requests.then(move |request| {
        let sent = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        let mut client = client.clone();
        let request = convert::append_to_wire(request, Some(target));
        async move {
            let requests = futures_util::stream::iter([request]);
            let response = async { client.append(requests).await.ok()?.into_inner().message().await.ok()? };
            let response = tokio::time::timeout(RESPONSE_TIMEOUT, response).await.ok().flatten();
            let response = response.and_then(|response| convert::append_result_from_wire(response).ok());
            Ok(response.unwrap_or(Ok(sent)))
        }
    }))
}
