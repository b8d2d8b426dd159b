//! Answers questions of the survey from what this node holds, for itself and for its peers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rivermark_inspect::peek::{DetailRequest, Peek};
use rivermark_inspect::{
    EntriesRequest, Failure, GroupColumn, ListRequest, Rights, Sight, StreamColumn, Table, select,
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
use super::scanner::Walks;
use crate::clients::access::{Access, Account};
use crate::cluster::handle::{ClusterView, position};
use crate::telemetry::Telemetry;

/// A leader that cannot confirm in this time that it leads answers like any other replica.
const CONFIRMATION_MAX: Duration = Duration::from_secs(1);
const LONG_WALK_PATIENCE: Duration = Duration::from_millis(80);

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Question {
    Shard(u32, Box<Topic>),
    Logs,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Topic {
    Streams(ListRequest<StreamColumn>),
    Groups(ListRequest<GroupColumn>),
    Detail(DetailRequest),
    Entries(EntriesRequest),
}

/// How current a replica is; the greater, the better. An answer about a shard is a pair of this and a `Result`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Standing {
    pub leads: bool,
    applied: u64,
    pub applied_at: u64,
    pub node: u64,
}

pub struct Responder {
    pub cluster: Arc<ClusterView>,
    pub access: Arc<Access>,
    pub telemetry: Arc<Telemetry>,
    pub walks: Arc<Walks>,
}

impl Responder {
    pub(super) async fn answer(&self, account: &Account, question: &Question) -> Result<Bytes, Status> {
        let Question::Shard(shard, topic) = question else {
            return Ok(encode(&logs::visible_to(account, &self.telemetry, &self.access)));
        };
        let shard = ShardId::new(*shard);
        let replica = self.cluster.raft.replica(shard).filter(|_| shard != ShardId::METADATA);
        let replica = replica.ok_or_else(|| Status::failed_precondition("has no replica of it"))?;
        let standing = self.standing(&replica).await?;
        // Entries come from the machine alone, so following a stream causes no walks.
        if !matches!(**topic, Topic::Entries(_)) || !self.walks.tables().contains_key(&shard) {
            self.walks.refresh(LONG_WALK_PATIENCE).await;
        }
        let tables = self.walks.tables();
        let table =
            tables.get(&shard).ok_or_else(|| Status::failed_precondition("is still counting its streams"))?;
        let keys = Sight::ALL.map(|sight| {
            account
                .permissions()
                .keys_for(table::find_full(sight.command().as_bytes()).expect("a known command"))
        });
        let may = |sight: Sight, db: u8, name: &[u8]| {
            DatabaseIndex::new(db).is_some_and(|db| keys[sight as usize].contains(db, name))
        };
        Ok(Reading { replica: &replica, table, standing, may: &may }.answer(topic))
    }

    async fn standing(&self, replica: &Replica) -> Result<Standing, Status> {
        let leads = replica.leadership().borrow().is_local_leader;
        let leads = leads && matches!(timeout(CONFIRMATION_MAX, replica.read_barrier()).await, Ok(Ok(())));
        let status = replica.status();
        let is_intact =
            matches!(status.failure, None | Some(ReplicaError::MajorityLost(_) | ReplicaError::Changing(_)));
        if !leads && (!is_intact || matches!(status.role, RaftRole::Learner | RaftRole::Stopped)) {
            return Err(Status::failed_precondition("has a replica that is incomplete or damaged"));
        }
        let applied_at = replica.with_machine(Machine::last_stamp).get();
        Ok(Standing { leads, applied: position(status.applied), applied_at, node: self.cluster.id().get() })
    }
}

struct Reading<'a> {
    replica: &'a Replica,
    table: &'a Table,
    standing: Standing,
    may: Rights<'a>,
}

impl Reading<'_> {
    fn answer(&self, topic: &Topic) -> Bytes {
        match topic {
            Topic::Streams(request) => self.encode(match &request.stream {
                Some(stream) => self.peek(|peek| peek.stream(stream, request)),
                None => Ok(select::streams(self.table, request, self.may)),
            }),
            Topic::Groups(request) => self.encode(match &request.stream {
                Some(stream) => self.peek(|peek| peek.groups(stream, request)),
                None => Ok(select::groups(self.table, request, self.may)),
            }),
            Topic::Detail(request) => self.encode(self.peek(|peek| peek.detail(request))),
            Topic::Entries(request) => self.encode(self.peek(|peek| peek.entries(request))),
        }
    }

    fn peek<T>(&self, read: impl FnOnce(Peek<'_>) -> T) -> T {
        let now = self.replica.now();
        self.replica.with_machine(|machine| read(Peek { machine, table: self.table, now, may: self.may }))
    }

    fn encode(&self, answer: Result<impl Serialize, Failure>) -> Bytes {
        encode(&(self.standing, answer))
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
            .map_err(|_| Status::failed_precondition("is not the node that answers at its address"))?;
        let accounts = self.access.accounts();
        let account = accounts.get(&user).filter(|account| account.revision() == user_revision);
        let account = account.ok_or_else(|| Status::aborted("knows another definition of this user"))?;
        let question =
            serde_json::from_slice(&question).map_err(|error| Status::unimplemented(error.to_string()))?;
        Ok(Response::new(SurveyResponse { answer: self.answer(account, &question).await? }))
    }
}
