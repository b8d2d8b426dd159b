//! The faulty behaviour of some mutants ([`rivermark_tasks::mutants`]).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use openraft::base::BoxStream;
use rivermark_commands::command::Evaluated;
use rivermark_commands::{Batch, Command, NoBlobs, PartBuilder, StateMachine};
use rivermark_mux::{Client, Method};
use rivermark_raft_log::{OnDurable, ShardLog, Vote};
use rivermark_types::SessionId;
use rivermark_wire::raft as wire;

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
    for part in &mut batch.parts {
        part.session = SessionId::NONE;
    }
    batch.encode()
}

/// Applies each pop that a batch repeats once more. `seen` has the session and the number of each pop so far.
pub(crate) fn repeat_pops(
    payload: &Bytes,
    machine: &mut dyn StateMachine,
    seen: &mut BTreeSet<(SessionId, u64)>,
) {
    let Ok(Batch { stamp, parts }) = Batch::decode(payload) else { return };
    let mut again = PartBuilder::new(SessionId::NONE, 0, 0);
    for part in parts {
        for (number, command) in (part.first_sequence..).zip(part.iter().flatten()) {
            if matches!(&command, Command::MultiKey(write) if write.as_pop().is_some())
                && !seen.insert((part.session, number))
            {
                again.push(&command);
            }
        }
    }
    if again.count() > 0 {
        let _ = machine.apply_payload(&Batch { stamp, parts: vec![again.finish()] }.encode(), &NoBlobs);
    }
}

/// Gives the writes of a batch's scripts the position that the machine has.
pub(crate) fn move_scripts(payload: &Bytes, position: u64) -> Bytes {
    change_scripts(payload, |evaluated| evaluated.position = position)
}

pub(crate) fn drop_packed_writes(payload: &Bytes) -> Bytes {
    change_scripts(payload, |evaluated| evaluated.writes.retain(|write| !matches!(write, Command::Packed(_))))
}

fn change_scripts(payload: &Bytes, change: impl Fn(&mut Evaluated)) -> Bytes {
    let Ok(mut batch) = Batch::decode(payload) else { return payload.clone() };
    for part in &mut batch.parts {
        *part = part.map_commands(|_, command| {
            if let Command::Evaluated(evaluated) = command {
                change(evaluated);
            }
        });
    }
    batch.encode()
}

/// Sends appends, and counts each one as acknowledged unless the follower objects.
pub(crate) fn assume_acknowledged<'s>(
    requests: impl Stream<Item = AppendRequest> + Send + 's,
    peer: Arc<Client>,
    target: wire::Target,
) -> BoxStream<'s, Result<AppendResult, RpcError>> {
    const RESPONSE_TIMEOUT: Duration = Duration::from_millis(100);
    Box::pin(requests.then(move |request| {
        let sent = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        let peer = Arc::clone(&peer);
        let request = convert::append_to_wire(request, Some(target));
        async move {
            let requests = futures_util::stream::iter([request]);
            let response = async {
                let mut responses =
                    peer.connect().await.ok()?.call(Method::Append, requests).await.ok()?.boxed();
                responses.next().await?.ok()
            };
            let response = tokio::time::timeout(RESPONSE_TIMEOUT, response).await.ok().flatten();
            let response = response.and_then(|response| convert::append_result_from_wire(response).ok());
            Ok(response.unwrap_or(Ok(sent)))
        }
    }))
}
