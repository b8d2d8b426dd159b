//! Queries the cluster on behalf of one user. Each shard's leader responds, or else its most current replica. A shard
//! without any response leaves a gap in a list instead of failing it.
//!
//! A response only counts if its slot epoch is the one in the topology by which the shards were chosen. So no stream is listed
//! twice or missed while slots migrate.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use rivermark_cluster::Topology;
use rivermark_inspect::keys::{KeyListing, KeysRequest, ValuePage, ValueRequest};
use rivermark_inspect::logs::NodeLogs;
use rivermark_inspect::peek::{Detail, DetailRequest, DryRun, DryRunRequest};
use rivermark_inspect::policy::{
    DeadLetters, DeadLettersRequest, PolicyReport, PolicyTarget, Removal, RemovalRequest, TrialRequest,
    TrialWarning,
};
use rivermark_inspect::queues::{QueueListing, QueuesRequest};
use rivermark_inspect::search::{SearchRequest, SearchResults};
use rivermark_inspect::{
    CountRequest, DeadLetterCount, Entries, EntriesRequest, Failure, Gap, GroupColumn, GroupRow, ListRequest,
    Listing, Point, Series, SeriesRequest, StreamColumn, StreamRow, Text, select,
};
use rivermark_server::clients::access::Principal;
use rivermark_server::process::clock::unix_ms;
use rivermark_types::limits::RANGE_BYTES_MAX;
use rivermark_types::{DatabaseIndex, NodeId, ShardId, Slot};
use rivermark_wire::peer::survey_client::SurveyClient;
use rivermark_wire::peer::{Hello, SurveyRequest};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use crate::inspect::messages::{Freshness, InspectRequest, ShardRequest, encode};
use crate::inspect::responder::{Responder, may_see_series};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Other replicas have the same series, so a page does not wait long for one.
const SERIES_TIMEOUT: Duration = Duration::from_secs(1);
/// A change to a user reaches all nodes within a heartbeat or two.
const ACL_PROPAGATION_DELAY: Duration = Duration::from_millis(250);
/// Covers an election, or the pause of a migration and the scans after it.
const RETRY_FOR: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// After this, a long stream leaves a partial count, from which the next request goes on.
const COUNTING_TIME: Duration = Duration::from_secs(1);
/// A shard that does not respond must not fail a scrape.
const TIMEOUT: Duration = Duration::from_secs(3);
const REQUESTS_AT_ONCE: usize = 256;

pub struct ClusterQuery {
    pub responder: Arc<Responder>,
    pub account: Arc<Principal>,
}

/// The error says why the replica has not responded.
type ReplicaResponse<T> = Result<(Freshness, Result<T, Failure>), String>;

struct ShardResponse<T> {
    result: Result<T, Failure>,
    leader: Option<u64>,
    gap: Option<Gap>,
    /// The result is a failure that the end of a migration or of an election removes.
    is_transient: bool,
}

impl<T> ShardResponse<T> {
    fn best_of(shard: ShardId, slot_epoch: u64, answers: Vec<ReplicaResponse<T>>) -> Self {
        let errors: Vec<String> =
            answers.iter().filter_map(|answer| answer.as_ref().err().cloned()).collect();
        let reason = if errors.is_empty() { "it has no leader".to_owned() } else { errors.join("; ") };
        let gap = |as_of, reason| Some(Gap { shard: shard.get(), as_of, reason });
        let failed = |reason: String, is_transient| Self {
            result: Err(Failure::Unavailable(format!("no statistics for shard {shard}: {reason}"))),
            leader: None,
            gap: gap(None, reason),
            is_transient,
        };
        match answers.into_iter().flatten().max_by_key(|(freshness, _)| *freshness) {
            Some((freshness, _)) if freshness.slot_epoch != slot_epoch => {
                failed("its slots are migrating".to_owned(), true)
            }
            Some((freshness, result)) if freshness.leads => {
                Self { result, leader: Some(freshness.node), gap: None, is_transient: false }
            }
            // An error has no place for a gap, so nothing would tell the user that the replica may be behind.
            Some((_, Err(Failure::Missing(missing)))) => Self {
                result: Err(Failure::Unavailable(format!(
                    "the leader of shard {shard} does not respond ({reason}), and another replica, which may be behind, says: {missing}"
                ))),
                ..failed(reason, true)
            },
            Some((freshness, result)) => Self {
                result,
                leader: None,
                gap: gap(Some(freshness.applied_at), reason),
                is_transient: false,
            },
            None => failed(reason, false),
        }
    }
}

impl ClusterQuery {
    pub async fn streams(&self, request: ListRequest<StreamColumn>) -> Result<Listing<StreamRow>, Failure> {
        self.list(&request, ShardRequest::Streams(request.clone())).await
    }

    pub async fn groups(&self, request: ListRequest<GroupColumn>) -> Result<Listing<GroupRow>, Failure> {
        let mut listing = self.list(&request, ShardRequest::Groups(request.clone())).await?;
        self.count_dead_letters(&mut listing.rows).await;
        Ok(listing)
    }

    pub async fn detail(&self, request: DetailRequest) -> Result<Detail, Failure> {
        let ShardResponse { result, leader, gap, .. } =
            self.ask_owner(Slot::of(&request.stream.0), ShardRequest::Detail(request)).await?;
        let mut detail = Detail { leader, gaps: Vec::from_iter(gap), ..result? };
        self.count_dead_letters(&mut detail.groups).await;
        Ok(detail)
    }

    pub async fn removal(&self, request: RemovalRequest) -> Result<Removal, Failure> {
        self.ask_owner(Slot::of(&request.target.stream.0), ShardRequest::Removal(request)).await?.result
    }

    /// Asks all replicas, since each has a gap for the time that it was down.
    pub async fn series(&self, request: SeriesRequest) -> Result<Series, Failure> {
        if !may_see_series(&self.account, &request) {
            if let Some(key) = request.stream.as_ref().filter(|_| request.is_queue) {
                return Err(Failure::may_not_run_on("llen", key));
            }
            let keys = if request.stream.is_some() { "the stream" } else { "all keys" };
            let message = format!("this requires permission to run XINFO STREAM and XINFO GROUPS on {keys}");
            return Err(Failure::Forbidden(message));
        }
        let topology = self.responder.cluster.topology();
        let owner = request
            .stream
            .as_ref()
            .map(|stream| topology.shard_of(Slot::of(&stream.0)).ok_or_else(not_joined));
        let owner = owner.transpose()?;
        let nodes: BTreeSet<NodeId> = match owner {
            Some(owner) => topology.replicas(owner).iter().copied().collect(),
            // Any node may have the past of a shard that was removed.
            None if topology.has_migrated() => topology.nodes().keys().copied().collect(),
            None => topology.stream_shards().flat_map(|shard| &shard.replicas).copied().collect(),
        };
        let range = request.range;
        let question = &InspectRequest::Series(request);
        let answers = nodes.into_iter().map(|node| timeout(SERIES_TIMEOUT, self.ask(node, question)));
        let answers: Vec<Vec<(u32, Vec<Point>)>> =
            join_all(answers).await.into_iter().flatten().flatten().collect();
        let points_of = |shard: &ShardId| {
            let replicas = answers.iter().flatten().filter(|(id, _)| *id == shard.get());
            replicas.flat_map(|(_, points)| points).copied().collect()
        };
        if let Some(owner) = owner {
            return Ok(Series::merge(range, [points_of(&owner)], [], unix_ms()));
        }
        let permanent = topology.slot_owners().filter(|shard| shard.slot_epoch == 0);
        let permanent: BTreeSet<ShardId> = permanent.map(|shard| shard.id).collect();
        let recorded: BTreeSet<ShardId> = answers.iter().flatten().map(|(id, _)| ShardId::new(*id)).collect();
        Ok(Series::merge(
            range,
            permanent.iter().map(points_of),
            recorded.difference(&permanent).map(points_of),
            unix_ms(),
        ))
    }

    pub async fn search(&self, request: SearchRequest) -> Result<SearchResults, Failure> {
        let ShardResponse { result, gap, .. } =
            self.ask_owner(Slot::of(&request.scope.stream.0), ShardRequest::Search(request)).await?;
        Ok(SearchResults { gaps: Vec::from_iter(gap), ..result? })
    }

    /// Without other routers.
    pub(super) fn nodes(&self) -> Vec<NodeId> {
        let cluster = &self.responder.cluster;
        let mut nodes: Vec<NodeId> = cluster.topology().nodes().keys().copied().collect();
        // A router is not part of the topology.
        if !nodes.contains(&cluster.id()) {
            nodes.push(cluster.id());
        }
        nodes
    }

    pub async fn logs(&self) -> Vec<(u64, Option<NodeLogs>)> {
        join_all(
            self.nodes()
                .into_iter()
                .map(|node| async move { (node.get(), self.ask(node, &InspectRequest::Logs).await.ok()) }),
        )
        .await
    }

    pub async fn policy(&self, target: PolicyTarget, groups_max: usize) -> Result<PolicyReport, Failure> {
        let ShardResponse { result, gap, .. } =
            self.ask_owner(Slot::of(&target.stream.0), ShardRequest::Policy(target, groups_max)).await?;
        Ok(PolicyReport { gaps: Vec::from_iter(gap), ..result? })
    }

    pub async fn dead_letters(
        &self,
        stream: Text,
        request: DeadLettersRequest,
    ) -> Result<DeadLetters, Failure> {
        let ShardResponse { result, gap, .. } =
            self.ask_owner(Slot::of(&stream.0), ShardRequest::DeadLetters(stream, request)).await?;
        Ok(DeadLetters { gaps: Vec::from_iter(gap), ..result? })
    }

    async fn list<C, Row: DeserializeOwned>(
        &self,
        request: &ListRequest<C>,
        topic: ShardRequest,
    ) -> Result<Listing<Row>, Failure> {
        let answers = match &request.stream {
            Some(stream) => vec![self.ask_owner(Slot::of(&stream.0), topic).await?],
            None => {
                self.ask_shards(|topology| topology.slot_owners().map(|shard| shard.id).collect(), topic)
                    .await
            }
        };
        let mut parts = Vec::new();
        let mut gaps = Vec::new();
        for answer in answers {
            gaps.extend(answer.gap);
            if answer.result.is_ok() || request.stream.is_some() {
                parts.push(answer.result?);
            }
        }
        Ok(select::merge(request, parts, gaps, unix_ms()))
    }

    async fn ask_owner<T: DeserializeOwned>(
        &self,
        slot: Slot,
        topic: ShardRequest,
    ) -> Result<ShardResponse<T>, Failure> {
        self.ask_shards(|topology| Vec::from_iter(topology.shard_of(slot)), topic)
            .await
            .pop()
            .ok_or_else(not_joined)
    }

    /// Asks again while a shard's failure is transient. In the end, such a shard is a gap.
    async fn ask_shards<T: DeserializeOwned>(
        &self,
        choose: impl Fn(&Topology) -> Vec<ShardId>,
        topic: ShardRequest,
    ) -> Vec<ShardResponse<T>> {
        let deadline = Instant::now() + RETRY_FOR;
        loop {
            let topology = self.responder.cluster.topology();
            let asked = choose(&topology)
                .into_iter()
                .map(|shard| self.ask_shard(shard, topology.slot_epoch(shard), topic.clone()));
            let responses = join_all(asked).await;
            if !responses.iter().any(|response| response.is_transient) || Instant::now() >= deadline {
                return responses;
            }
            drop(responses);
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn ask_shard<T: DeserializeOwned>(
        &self,
        shard: ShardId,
        slot_epoch: u64,
        topic: ShardRequest,
    ) -> ShardResponse<T> {
        let cluster = &self.responder.cluster;
        let question = InspectRequest::Shard(shard.get(), Box::new(topic));
        let leader = cluster.raft.leader_of(shard);
        let mut answers: Vec<ReplicaResponse<T>> = Vec::new();
        if let Some(leader) = leader {
            answers.push(self.ask(leader, &question).await);
        }
        if !answers.iter().flatten().any(|(freshness, _)| freshness.leads) {
            let mut others = cluster.topology().replicas(shard).to_vec();
            others.retain(|node| Some(*node) != leader);
            answers.extend(join_all(others.into_iter().map(|node| self.ask(node, &question))).await);
        }
        ShardResponse::best_of(shard, slot_epoch, answers)
    }

    async fn ask<T: DeserializeOwned>(&self, node: NodeId, question: &InspectRequest) -> Result<T, String> {
        self.ask_at(node, self.responder.cluster.raft.peers().channel(node), question).await
    }

    pub(super) async fn ask_at<T: DeserializeOwned>(
        &self,
        node: NodeId,
        channel: Option<Channel>,
        question: &InspectRequest,
    ) -> Result<T, String> {
        let mut answer = self.call(node, channel.clone(), question).await;
        if answer.as_ref().is_err_and(|status| status.code() == Code::Aborted) {
            sleep(ACL_PROPAGATION_DELAY).await;
            answer = self.call(node, channel, question).await;
        }
        let other_release = || format!("node {node} runs a different release");
        let answer = answer.map_err(|status| match status.code() {
            Code::Unimplemented => other_release(),
            Code::FailedPrecondition | Code::Aborted => format!("node {node} {}", status.message()),
            _ => format!("node {node} is unreachable"),
        })?;
        serde_json::from_slice(&answer).map_err(|_| other_release())
    }

    async fn call(
        &self,
        node: NodeId,
        channel: Option<Channel>,
        question: &InspectRequest,
    ) -> Result<Bytes, Status> {
        let cluster = &self.responder.cluster;
        if node == cluster.id() {
            return self.responder.answer(&self.account, question).await;
        }
        let no_response = || Status::unavailable("no answer");
        let cluster_id = cluster.topology().cluster_id().iter().flat_map(|id| id.to_be_bytes()).collect();
        let request = Request::new(SurveyRequest {
            hello: Some(Hello { from_node: cluster.id().get(), to_node: node.get(), cluster_id }),
            user: self.account.name().clone(),
            user_revision: self.account.revision(),
            question: encode(question),
        });
        let channel = channel.ok_or_else(no_response)?;
        let mut client = SurveyClient::new(channel).max_decoding_message_size(RANGE_BYTES_MAX);
        let mut up = cluster.raft.peers_up();
        let is_member = cluster.topology().node(node).is_some();
        tokio::select! {
            answer = timeout(RESPONSE_TIMEOUT, client.ask(request)) => {
                Ok(answer.map_err(|_| no_response())??.into_inner().answer)
            }
            _ = up.wait_for(|up| !up.contains(&node)), if is_member => Err(no_response()),
        }
    }
}

/// Asks for what keys hold, and for what a change would do to it.
impl ClusterQuery {
    pub async fn entries(&self, request: EntriesRequest) -> Result<Entries, Failure> {
        let ShardResponse { result, gap, .. } =
            self.ask_owner(Slot::of(&request.stream.0), ShardRequest::Entries(request)).await?;
        Ok(Entries { gaps: Vec::from_iter(gap), ..result? })
    }

    pub async fn keys(&self, request: KeysRequest) -> Result<KeyListing, Failure> {
        if !(0..=u8::MAX).map_while(DatabaseIndex::new).any(|db| self.account.may("scan", db, b"")) {
            return Err(Failure::may_not_run("scan"));
        }
        let topic = ShardRequest::Keys(request.clone());
        let answers =
            self.ask_shards(|topology| topology.slot_owners().map(|shard| shard.id).collect(), topic).await;
        let gaps = answers.iter().filter_map(|answer| answer.gap.clone()).collect();
        Ok(request.merge(answers.into_iter().flat_map(|answer| answer.result).collect(), gaps))
    }

    pub async fn queues(&self, request: QueuesRequest) -> QueueListing {
        let topic = ShardRequest::Queues(request.clone());
        let answers =
            self.ask_shards(|topology| topology.slot_owners().map(|shard| shard.id).collect(), topic).await;
        let gaps = answers.iter().filter_map(|answer| answer.gap.clone()).collect();
        request.merge(answers.into_iter().flat_map(|answer| answer.result).collect(), gaps, unix_ms())
    }

    pub async fn value(&self, request: ValueRequest) -> Result<ValuePage, Failure> {
        let ShardResponse { result, gap, .. } =
            self.ask_owner(Slot::of(&request.key.0), ShardRequest::Value(request)).await?;
        Ok(ValuePage { gaps: Vec::from_iter(gap), ..result? })
    }

    pub async fn dry_run(&self, request: DryRunRequest) -> Result<DryRun, Failure> {
        self.ask_owner(Slot::of(&request.target.stream.0), ShardRequest::DryRun(request)).await?.result
    }

    pub async fn trial(&self, request: TrialRequest) -> Result<Vec<TrialWarning>, Failure> {
        self.ask_owner(Slot::of(&request.target.stream.0), ShardRequest::Trial(request)).await?.result
    }
}

/// Completes the rows of groups with the dead letters that they have now, which the shards of other streams hold.
impl ClusterQuery {
    pub async fn count_dead_letters(&self, rows: &mut [GroupRow]) {
        let topology = self.responder.cluster.topology();
        let mut by_shard: BTreeMap<Option<ShardId>, Vec<Part>> = BTreeMap::new();
        for (row, GroupRow { db, stream, group, dead_letters, .. }) in rows.iter_mut().enumerate() {
            let Some(letters) = dead_letters else { continue };
            let origins = std::mem::take(&mut letters.origins);
            letters.stored = Some(DeadLetterCount::default());
            for dead_letter in origins.streams() {
                let parts = by_shard.entry(topology.shard_of(Slot::of(&dead_letter.0))).or_default();
                let stream = stream.clone();
                let group = group.clone();
                let origins = origins.clone();
                parts.push(Part {
                    row,
                    request: CountRequest { dead_letter, db: *db, stream, group, origins },
                    count: None,
                });
            }
        }
        let asked = by_shard.iter_mut().filter_map(|(shard, parts)| {
            shard.map(|shard| self.count_in(shard, topology.slot_epoch(shard), parts))
        });
        let _ = timeout(TIMEOUT, join_all(asked.collect::<Vec<_>>())).await;
        for Part { row, count, .. } in by_shard.into_values().flatten() {
            let stored = &mut rows[row].dead_letters.get_or_insert_default().stored;
            *stored = stored.zip(count).map(|(sum, count)| sum.and(count));
        }
    }

    async fn count_in(&self, shard: ShardId, slot_epoch: u64, parts: &mut [Part]) {
        let deadline = Instant::now() + COUNTING_TIME;
        for parts in parts.chunks_mut(REQUESTS_AT_ONCE) {
            loop {
                let topic =
                    ShardRequest::CountDeadLetters(parts.iter().map(|part| part.request.clone()).collect());
                let response = self.ask_shard::<Vec<Option<DeadLetterCount>>>(shard, slot_epoch, topic).await;
                let (Ok(counts), None) = (response.result, response.gap) else { return };
                for (part, count) in parts.iter_mut().zip(&counts) {
                    part.count = *count;
                }
                if !counts.iter().flatten().any(|count| count.is_partial) || Instant::now() >= deadline {
                    break;
                }
            }
        }
    }
}

fn not_joined() -> Failure {
    Failure::Unavailable("this node has not joined its cluster yet".to_owned())
}

/// The dead letters of one row in one stream.
struct Part {
    row: usize,
    request: CountRequest,
    count: Option<DeadLetterCount>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_response_for_the_slots_in_the_topology_counts() {
        for (expected_epoch, reported, leads, counts) in [
            (0, 0, true, true),
            (7, 7, true, true),
            (7, 7, false, true),
            (0, 7, true, false),
            (7, 0, true, false),
            (7, 0, false, false),
        ] {
            let freshness = Freshness { leads, applied: 1, applied_at: 2, node: 3, slot_epoch: reported };
            let answers = vec![Ok((freshness, Ok(())))];
            let response = ShardResponse::best_of(ShardId::new(1), expected_epoch, answers);
            assert_eq!(
                (response.result.is_ok(), !response.is_transient),
                (counts, counts),
                "{expected_epoch} {reported}"
            );
            assert_eq!(response.gap.is_some_and(|gap| gap.as_of.is_none()), !counts);
        }
    }

    #[test]
    fn only_a_leader_can_say_that_a_key_is_missing() {
        for leads in [true, false] {
            let freshness = Freshness { leads, applied: 1, applied_at: 2, node: 3, slot_epoch: 0 };
            let answers = vec![Ok((freshness, Err(Failure::Missing("no stream".to_owned()))))];
            let response = ShardResponse::<()>::best_of(ShardId::new(1), 0, answers);
            match response.result {
                Err(Failure::Missing(_)) => assert!(leads && !response.is_transient),
                Err(Failure::Unavailable(_)) => assert!(!leads && response.is_transient),
                other => panic!("{other:?}"),
            }
        }
    }
}
