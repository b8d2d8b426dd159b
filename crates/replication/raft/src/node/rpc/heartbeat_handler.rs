//! Handles heartbeats from leaders on other nodes. One stream carries those of all shards that a node leads.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use openraft::raft::AppendError;
use rivermark_wire::raft as wire;
use rivermark_wire::raft::heartbeat_answer::Result as Answer;
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use crate::clocks::Clocks;
use crate::node::rpc::replica_lookup::ReplicaLookup;
use crate::replica::convert;
use crate::replica::watermarks::AckWatermarks;

#[derive(Clone)]
pub(crate) struct HeartbeatHandler {
    pub(crate) lookup: ReplicaLookup,
    pub(crate) watermarks: Arc<AckWatermarks>,
    pub(crate) clocks: Arc<Clocks>,
    /// How long a shard may take to respond. No leader waits longer, and the heartbeats of a stalled shard would pile
    /// up.
    pub(crate) timeout: Duration,
}

impl HeartbeatHandler {
    /// Responds to the heartbeats of a stream until either side closes it.
    pub(crate) async fn run(
        self,
        mut requests: Streaming<wire::HeartbeatRequest>,
        responses: mpsc::Sender<wire::HeartbeatResponse>,
    ) {
        let clocks = &self.clocks;
        let mut in_flight = FuturesUnordered::new();
        loop {
            tokio::select! {
                message = requests.message() => match message {
                    Ok(Some(message)) => {
                        in_flight.extend(message.heartbeats.into_iter().map(|heartbeat| self.answer(heartbeat)));
                    }
                    Ok(None) | Err(_) => return,
                },
                Some(first) = in_flight.next() => {
                    let mut answers = vec![first];
                    while let Some(Some(answer)) = in_flight.next().now_or_never() {
                        answers.push(answer);
                    }
                    let response = wire::HeartbeatResponse { answers, clock_ms: clocks.own_ms() };
                    if responses.send(response).await.is_err() {
                        return;
                    }
                }
            }
        }
    }

    async fn answer(&self, heartbeat: wire::Heartbeat) -> wire::HeartbeatAnswer {
        let answer = self.handle(heartbeat.append.unwrap_or_default());
        let result = tokio::time::timeout(self.timeout, answer).await;
        let result = result
            .unwrap_or_else(|_| Err(Status::deadline_exceeded("the shard timed out handling a heartbeat")));
        let refused = |status: Status| Answer::Refused(status.message().to_owned());
        wire::HeartbeatAnswer {
            number: heartbeat.number,
            result: Some(result.map_or_else(refused, Answer::Response)),
        }
    }

    async fn handle(&self, request: wire::AppendRequest) -> Result<wire::AppendResponse, Status> {
        let replica = self.lookup.replica(request.target)?;
        let acknowledged = request.acknowledged.clone();
        let request = convert::append_from_wire(request)?;
        let leader = request.vote.leader_id;
        let previous = request.prev_log_id;
        let committed = request.leader_commit;
        replica.check_leader(convert::leader_to_log(leader))?;
        let response = replica.raft.append_entries(request).await;
        let response = response.map_err(|error| Status::unavailable(error.to_string()))?;
        if matches!(response, Err(AppendError::Conflict { .. })) && previous.is_none() {
            return Err(Status::internal("log conflict before the first entry"));
        }
        if !matches!(response, Err(AppendError::HigherVote(_))) {
            replica.election_clock.heard_leader();
            // After a conflict, the replica has lost entries, and must not count as caught up.
            replica.observe_committed(committed.filter(|_| response.is_ok()));
            if let Some(committed) = committed {
                replica
                    .network
                    .quorum_evidence
                    .lock()
                    .observe_commit(convert::leader_to_log(leader), committed.index);
            }
            if !acknowledged.is_empty() {
                let acknowledged = convert::acknowledged_from_wire(acknowledged);
                self.watermarks.learn(replica.shard, convert::leader_to_log(leader), acknowledged);
            }
        }
        Ok(convert::append_result_to_wire(response))
    }
}
