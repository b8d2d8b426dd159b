//! Serves inspection requests from this node's replicas, for itself and for its peers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rivermark_inspect::peek::{DetailRequest, Peek};
use rivermark_inspect::{
    EntriesRequest, Failure, GroupColumn, ListRequest, Permissions, StreamColumn, Table, Visibility, select,
};
use rivermark_protocol::commands::table;
use rivermark_raft::{RaftRole, Replica, ReplicaError};
use rivermark_shards::link::peer::check_hello;
use rivermark_stream::Machine;
use rivermark_types::{DatabaseIndex, ShardId};
use rivermark_wire::peer::survey_server::Survey;
use rivermark_wire::peer::{SurveyRequest, SurveyResponse};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::logs;
use super::scanner::StatsScanner;
use crate::clients::access::{Access, Account};
use crate::cluster::handle::{ClusterHandle, position};
use crate::telemetry::Telemetry;

/// A leader that cannot confirm its leadership in this time responds like any other replica.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(1);
const LONG_SCAN_TIMEOUT: Duration = Duration::from_millis(80);

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum InspectRequest {
    Shard(u32, Box<ShardRequest>),
    Logs,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum ShardRequest {
    Streams(ListRequest<StreamColumn>),
    Groups(ListRequest<GroupColumn>),
    Detail(DetailRequest),
    Entries(EntriesRequest),
}

/// How current a replica is; greater is better. A response about a shard is a pair of this and a `Result`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Freshness {
    pub leads: bool,
    applied: u64,
    pub applied_at: u64,
    pub node: u64,
}

pub struct Responder {
    pub cluster: Arc<ClusterHandle>,
    pub access: Arc<Access>,
    pub telemetry: Arc<Telemetry>,
    pub scanner: Arc<StatsScanner>,
}

impl Responder {
    pub(super) async fn answer(&self, account: &Account, question: &InspectRequest) -> Result<Bytes, Status> {
        let InspectRequest::Shard(shard, topic) = question else {
            return Ok(encode(&logs::visible_to(account, &self.telemetry, &self.access)));
        };
        let shard = ShardId::new(*shard);
        let replica = self.cluster.raft.replica(shard).filter(|_| shard != ShardId::METADATA);
        let replica = replica.ok_or_else(|| Status::failed_precondition("has no replica of this shard"))?;
        let freshness = self.freshness(&replica).await?;
        // Entries come from the machine alone, so following a stream triggers no scans.
        if !matches!(**topic, ShardRequest::Entries(_)) || !self.scanner.tables().contains_key(&shard) {
            self.scanner.refresh(LONG_SCAN_TIMEOUT).await;
        }
        let tables = self.scanner.tables();
        let table =
            tables.get(&shard).ok_or_else(|| Status::failed_precondition("is still scanning its streams"))?;
        let keys = Visibility::ALL.map(|visibility| {
            account
                .permissions()
                .keys_for(table::find_full(visibility.command().as_bytes()).expect("a known command"))
        });
        let may = |visibility: Visibility, db: u8, name: &[u8]| {
            DatabaseIndex::new(db).is_some_and(|db| keys[visibility as usize].contains(db, name))
        };
        Ok(ReplicaReader { replica: &replica, table, freshness, may: &may }.answer(topic))
    }

    async fn freshness(&self, replica: &Replica) -> Result<Freshness, Status> {
        let leads = replica.leadership().borrow().is_local_leader;
        let leads =
            leads && matches!(timeout(CONFIRMATION_TIMEOUT, replica.read_barrier()).await, Ok(Ok(())));
        let status = replica.status();
        let is_intact = matches!(
            status.failure,
            None | Some(ReplicaError::MajorityLost(_) | ReplicaError::MembershipChangeStuck(_))
        );
        if !leads && (!is_intact || matches!(status.role, RaftRole::Learner | RaftRole::Stopped)) {
            return Err(Status::failed_precondition("has a replica that is incomplete or damaged"));
        }
        let applied_at = replica.with_machine(Machine::last_stamp).get();
        Ok(Freshness { leads, applied: position(status.applied), applied_at, node: self.cluster.id().get() })
    }
}

struct ReplicaReader<'a> {
    replica: &'a Replica,
    table: &'a Table,
    freshness: Freshness,
    may: Permissions<'a>,
}

impl ReplicaReader<'_> {
    fn answer(&self, topic: &ShardRequest) -> Bytes {
        match topic {
            ShardRequest::Streams(request) => self.encode(match &request.stream {
                Some(stream) => self.peek(|peek| peek.stream(stream, request)),
                None => Ok(select::streams(self.table, request, self.may)),
            }),
            ShardRequest::Groups(request) => self.encode(match &request.stream {
                Some(stream) => self.peek(|peek| peek.groups(stream, request)),
                None => Ok(select::groups(self.table, request, self.may)),
            }),
            ShardRequest::Detail(request) => self.encode(self.peek(|peek| peek.detail(request))),
            ShardRequest::Entries(request) => self.encode(self.peek(|peek| peek.entries(request))),
        }
    }

    fn peek<T>(&self, read: impl FnOnce(Peek<'_>) -> T) -> T {
        let now = self.replica.now();
        self.replica.with_machine(|machine| read(Peek { machine, table: self.table, now, may: self.may }))
    }

    fn encode(&self, answer: Result<impl Serialize, Failure>) -> Bytes {
        encode(&(self.freshness, answer))
    }
}

pub(super) fn encode(message: &impl Serialize) -> Bytes {
    serde_json::to_vec(message).expect("questions and answers are plain data").into()
}

#[tonic::async_trait]
impl Survey for Responder {
    async fn ask(&self, request: Request<SurveyRequest>) -> Result<Response<SurveyResponse>, Status> {
        let SurveyRequest { hello, user, user_revision, question } = request.into_inner();
        check_hello(&hello.unwrap_or_default(), self.cluster.id(), self.cluster.topology().cluster_id())
            .map_err(|_| Status::failed_precondition("is not the node that responds at its address"))?;
        let accounts = self.access.accounts();
        let account = accounts.get(&user).filter(|account| account.revision() == user_revision);
        let account = account.ok_or_else(|| Status::aborted("has a different version of this user's ACL"))?;
        let question =
            serde_json::from_slice(&question).map_err(|error| Status::unimplemented(error.to_string()))?;
        Ok(Response::new(SurveyResponse { answer: self.answer(account, &question).await? }))
    }
}
