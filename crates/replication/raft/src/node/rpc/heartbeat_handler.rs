//! Answers the heartbeats of other nodes' leaders. One stream carries those of all shards that a node leads.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use openraft::raft::AppendError;
use rivermark_types::NodeId;
use rivermark_wire::raft as wire;
use rivermark_wire::raft::heartbeat_answer::Result as Answer;
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use crate::clocks::Clocks;
use crate::node::rpc::replica_lookup::Addressees;
use crate::replica::convert;
use crate::replica::watermarks::Memory;

#[derive(Clone)]
pub(crate) struct HeartbeatAnswers {
    pub(crate) addressees: Addressees,
    pub(crate) memory: Arc<Memory>,
    pub(crate) clocks: Arc<Clocks>,
    /// How long a shard may take to answer. No leader waits longer, and the heartbeats of a shard that is held up here would pile
    /// up.
    pub(crate) patience: Duration,
}

impl HeartbeatAnswers {
    /// Answers the heartbeats of a stream until either side ends it.
    pub(crate) async fn run(
        self,
        mut requests: Streaming<wire::HeartbeatRequest>,
        responses: mpsc::Sender<wire::HeartbeatResponse>,
    ) {
        let clocks = &self.clocks;
        let mut under_way = FuturesUnordered::new();
        loop {
            tokio::select! {
                message = requests.message() => match message {
                    Ok(Some(message)) => {
                        let from = message.beats.first().and_then(|beat| beat.append.as_ref()?.target.as_ref());
                        from.inspect(|from| clocks.hear(NodeId::new(from.from_node), message.clock_ms));
                        under_way.extend(message.beats.into_iter().map(|beat| self.answer(beat)));
                    }
                    Ok(None) | Err(_) => return,
                },
                Some(first) = under_way.next() => {
                    let mut answers = vec![first];
                    while let Some(Some(answer)) = under_way.next().now_or_never() {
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

    async fn answer(&self, beat: wire::Heartbeat) -> wire::HeartbeatAnswer {
        let answer = self.take(beat.append.unwrap_or_default());
        let answered = tokio::time::timeout(self.patience, answer).await;
        let answered = answered.unwrap_or_else(|_| Err(Status::deadline_exceeded("the shard is held up")));
        let refused = |status: Status| Answer::Refused(status.message().to_owned());
        wire::HeartbeatAnswer {
            number: beat.number,
            result: Some(answered.map_or_else(refused, Answer::Response)),
        }
    }

    async fn take(&self, request: wire::AppendRequest) -> Result<wire::AppendResponse, Status> {
        let replica = self.addressees.replica(request.target)?;
        let told = request.acknowledged.clone();
        let request = convert::append_from_wire(request)?;
        let (leader, previous) = (request.vote.leader_id, request.prev_log_id);
        let committed = request.leader_commit;
        replica.check_leader(convert::leader_to_log(leader))?;
        let response = replica.raft.append_entries(request).await;
        let response = response.map_err(|error| Status::unavailable(error.to_string()))?;
        if matches!(response, Err(AppendError::Conflict { .. })) && previous.is_none() {
            return Err(Status::internal("a conflict before the first entry"));
        }
        if !matches!(response, Err(AppendError::HigherVote(_))) {
            replica.election_clock.heard_leader();
            // After a conflict, the replica has lost entries, and must not count as caught up.
            replica.hear_committed(committed.filter(|_| response.is_ok()));
            if let Some(committed) = committed {
                replica
                    .speaker
                    .since_start
                    .lock()
                    .hear_commit(convert::leader_to_log(leader), committed.index);
            }
            if !told.is_empty() {
                let told = convert::acknowledged_from_wire(told);
                self.memory.learn(replica.shard, convert::leader_to_log(leader), told);
            }
        }
        Ok(convert::append_result_to_wire(response))
    }
}
