//! Serves inspection requests from this node's replicas, for itself and for its peers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rivermark_commands::{Blobs, CachedOnly, Command, MissingBlob, NoBlobs, Tiered};
use rivermark_inspect::keys::{KeysRequest, ShardKeys, ValuePage, ValueRequest};
use rivermark_inspect::peek::{Detail, DryRun, DryRunRequest, Peek};
use rivermark_inspect::policy::{PolicyTarget, Removal, RemovalRequest, TrialRequest, TrialWarning};
use rivermark_inspect::search::{SearchRequest, SearchResults};
use rivermark_inspect::select::{self, Selection};
use rivermark_inspect::{
    Failure, GroupRow, Point, Recording, SeriesRequest, StreamRow, Table, Text, Visibility,
};
use rivermark_protocol::commands::{resolve, table};
use rivermark_protocol::{Parsed, ReplyError};
use rivermark_raft::{RaftRole, ReadColdError, Replica, ReplicaError};
use rivermark_server::clients::Clients;
use rivermark_server::clients::access::{Access, Principal};
use rivermark_server::cluster::handle::{ClusterHandle, position};
use rivermark_server::process::clock::unix_ms;
use rivermark_server::telemetry::Telemetry;
use rivermark_shards::Counters;
use rivermark_shards::link::peer::check_hello;
use rivermark_stream::Machine;
use rivermark_types::{BlobRef, DatabaseIndex, ShardId, StreamKey};
use rivermark_wire::peer::survey_server::Survey;
use rivermark_wire::peer::{SurveyRequest, SurveyResponse};
use serde::Serialize;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use crate::inspect::messages::{Freshness, InspectRequest, ShardRequest, encode};
use crate::inspect::misses::with_misses;
use crate::inspect::scanner::{ShardPast, StatsScanner};
use crate::inspect::search::SearchSlots;
use crate::inspect::{clients, logs};

/// A leader that cannot confirm its leadership in this time responds like any other replica.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(1);
const LONG_SCAN_TIMEOUT: Duration = Duration::from_millis(80);

pub struct Responder {
    pub cluster: Arc<ClusterHandle>,
    pub access: Arc<Access>,
    pub clients: Arc<Clients>,
    pub searches: SearchSlots,
    pub telemetry: Arc<Telemetry>,
    pub scanner: Arc<StatsScanner>,
    pub counters: Arc<Counters>,
}

impl Responder {
    fn serve_ask(
        &self,
        request: Request<SurveyRequest>,
    ) -> BoxFuture<'_, Result<Response<SurveyResponse>, Status>> {
        Box::pin(async move {
            let SurveyRequest { hello, user, user_revision, question } = request.into_inner();
            check_hello(&hello.unwrap_or_default(), self.cluster.id(), self.cluster.topology().cluster_id())
                .map_err(|_| Status::failed_precondition("is not the node that responds at its address"))?;
            let accounts = self.access.accounts();
            let account = accounts.get(&user).filter(|account| account.revision() == user_revision);
            let account =
                account.ok_or_else(|| Status::aborted("has a different version of this user's ACL"))?;
            let question = serde_json::from_slice(&question)
                .map_err(|error| Status::unimplemented(error.to_string()))?;
            let answer = self.answer(account, &question).await?;
            Ok(Response::new(SurveyResponse { answer }))
        })
    }

    pub(super) async fn answer(
        &self,
        account: &Principal,
        question: &InspectRequest,
    ) -> Result<Bytes, Status> {
        let node = self.cluster.id().get();
        Ok(match question {
            InspectRequest::Shard(shard, topic) => {
                self.answer_for(ShardId::new(*shard), account, topic).await?
            }
            InspectRequest::Logs => {
                encode(&logs::visible_to(account, &self.telemetry, &self.access, &self.counters))
            }
            InspectRequest::Series(request) => encode(&self.series(account, request)),
            InspectRequest::Clients(request) => {
                encode(&clients::list(account, &self.clients, node, request).await)
            }
            InspectRequest::CloseUser(user) => encode(&clients::close_user(account, &self.clients, user)),
            InspectRequest::CloseClient(client) => encode(&clients::close(account, &self.clients, client)),
        })
    }

    async fn answer_for(
        &self,
        shard: ShardId,
        account: &Principal,
        topic: &ShardRequest,
    ) -> Result<Bytes, Status> {
        let replica = if shard == ShardId::METADATA { None } else { self.cluster.raft.replica(shard) };
        let replica = replica.ok_or_else(|| Status::failed_precondition("has no replica of this shard"))?;
        let freshness = self.freshness(&replica).await?;
        // Entries and policies come from the machine alone, so following a stream triggers no scans.
        let needs_scan =
            matches!(topic, ShardRequest::Streams(_) | ShardRequest::Groups(_) | ShardRequest::Detail(_));
        if needs_scan || !self.scanner.tables().contains_key(&shard) {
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
        let past = &self.scanner.past_of(shard);
        let reader = ReplicaReader {
            replica: &replica,
            account,
            table,
            past,
            freshness,
            may: &may,
            searches: &self.searches,
            scanner: &self.scanner,
        };
        Ok(reader.answer(topic.clone()).await)
    }

    fn series(&self, account: &Principal, request: &SeriesRequest) -> Vec<(u32, Vec<Point>)> {
        if !may_see_series(account, request) {
            return Vec::new();
        }
        let pasts = self.scanner.pasts().into_iter();
        pasts.map(|(shard, past)| (shard.get(), past.lock().recording.points(request, unix_ms()))).collect()
    }

    async fn freshness(&self, replica: &Replica) -> Result<Freshness, Status> {
        let leads = replica.leadership().borrow().is_local_leader;
        let leads =
            leads && matches!(timeout(CONFIRMATION_TIMEOUT, replica.read_barrier()).await, Ok(Ok(())));
        let status = replica.status();
        if replica.load_epoch().is_none() {
            return Err(Status::failed_precondition("has a replica that is loading a snapshot"));
        }
        let is_intact = matches!(
            status.failure,
            None | Some(
                ReplicaError::MajorityLost(_)
                    | ReplicaError::MembershipChangeStuck(_)
                    | ReplicaError::HistoryDamaged(_)
            )
        );
        if !leads && (!is_intact || matches!(status.role, RaftRole::Learner | RaftRole::Stopped)) {
            return Err(Status::failed_precondition("has a replica that is incomplete or damaged"));
        }
        let applied_at = replica.with_machine(Machine::last_stamp).get();
        let applied = position(status.applied);
        let node = self.cluster.id().get();
        Ok(Freshness { leads, applied, applied_at, node, slot_epoch: 0 })
    }
}

/// The series of a stream has sums over its groups, and that of the cluster has sums over all streams.
pub(super) fn may_see_series(account: &Principal, request: &SeriesRequest) -> bool {
    let may = |visibility: Visibility| {
        let command = table::find_full(visibility.command().as_bytes()).expect("a known command");
        let keys = account.permissions().keys_for(command);
        match &request.stream {
            Some(stream) => DatabaseIndex::new(request.db).is_some_and(|db| keys.contains(db, &stream.0)),
            None => keys.is_all(),
        }
    };
    if request.is_queue {
        may(Visibility::ListLength)
    } else {
        may(Visibility::Groups) && may(Visibility::Stream)
    }
}

/// A response whose rows have a `history`.
trait WithHistory {
    fn add_history(&mut self, recording: &Recording, now: u64);
}

impl WithHistory for Selection<StreamRow> {
    fn add_history(&mut self, recording: &Recording, now: u64) {
        for row in self.rows_mut() {
            recording.add_stream_history(row, now);
        }
    }
}

impl WithHistory for Selection<GroupRow> {
    fn add_history(&mut self, recording: &Recording, now: u64) {
        for row in self.rows_mut() {
            recording.add_group_history(row, now);
        }
    }
}

impl WithHistory for Detail {
    fn add_history(&mut self, recording: &Recording, now: u64) {
        recording.add_stream_history(&mut self.row, now);
        for row in &mut self.groups {
            recording.add_group_history(row, now);
        }
    }
}

/// What a view of a stream does about entries that cannot be read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnDamage {
    /// Statistics stay available, since an operator needs them most then.
    Estimate,
    Fail,
}

/// Reads a machine, and also returns the blobs that it missed.
type Attempt<T> = Box<dyn Fn(&Machine, &dyn Blobs) -> (Result<T, Failure>, BTreeSet<BlobRef>) + Send>;

struct ReplicaReader<'a> {
    replica: &'a Replica,
    account: &'a Principal,
    table: &'a Arc<Table>,
    past: &'a Mutex<ShardPast>,
    freshness: Freshness,
    may: &'a (dyn Fn(Visibility, u8, &[u8]) -> bool + Sync),
    searches: &'a SearchSlots,
    scanner: &'a StatsScanner,
}

impl ReplicaReader<'_> {
    async fn answer(&self, topic: ShardRequest) -> Bytes {
        match topic {
            ShardRequest::Streams(request) => match request.stream.clone() {
                Some(stream) => self.encode_rows(
                    self.peek(stream.clone(), request.db.unwrap_or(0), OnDamage::Estimate, move |peek| {
                        peek.stream(&stream, &request)
                    })
                    .await,
                ),
                None => self.encode_list(select::streams(self.table, &request, self.may)),
            },
            ShardRequest::Groups(request) => match request.stream.clone() {
                Some(stream) => self.encode_rows(
                    self.peek(stream.clone(), request.db.unwrap_or(0), OnDamage::Estimate, move |peek| {
                        peek.groups(&stream, &request)
                    })
                    .await,
                ),
                None => self.encode_list(select::groups(self.table, &request, self.may)),
            },
            ShardRequest::Policy(target, groups_max) => {
                let stream = target.stream.clone();
                let db = target.db;
                self.encode(
                    self.peek(stream, db, OnDamage::Estimate, move |peek| peek.policy(&target, groups_max))
                        .await,
                )
            }
            ShardRequest::DeadLetters(stream, request) => {
                let name = stream.clone();
                let db = request.source.db;
                self.encode(
                    self.peek(name, db, OnDamage::Fail, move |peek| peek.dead_letters(&stream, &request))
                        .await,
                )
            }
            ShardRequest::Detail(request) => {
                // The count above a cut is shown before entries are deleted.
                let on_damage = if request.cut.is_some() { OnDamage::Fail } else { OnDamage::Estimate };
                self.encode_rows(
                    self.peek(request.stream.clone(), request.db, on_damage, move |peek| {
                        peek.detail(&request)
                    })
                    .await,
                )
            }
            ShardRequest::Entries(request) => self.encode(
                self.peek(request.stream.clone(), request.db, OnDamage::Fail, move |peek| {
                    peek.entries(&request)
                })
                .await,
            ),
            ShardRequest::Search(request) => self.encode(self.search(request).await),
            ShardRequest::Removal(request) => self.encode(self.removal(request).await),
            ShardRequest::DryRun(request) => self.encode(self.dry_run(request).await),
            ShardRequest::Trial(request) => self.encode(self.trial(request).await),
            ShardRequest::Keys(request) => self.encode(Ok(self.keys(&request))),
            ShardRequest::Value(request) => self.encode(self.value(request).await),
            ShardRequest::Queues(request) => {
                let (rows, coverage) = self.scanner.queues_of(self.replica);
                self.encode(Ok(request.select(rows, coverage, self.may)))
            }
            ShardRequest::CountDeadLetters(requests) => {
                self.encode(self.scanner.letters.count(self.replica, requests).await)
            }
        }
    }

    /// A search takes too long for the machine's lock, so it always reads a copy.
    async fn search(&self, request: SearchRequest) -> Result<SearchResults, Failure> {
        let slot = self.searches.acquire().await?;
        let stream = request.scope.stream.clone();
        let db = request.scope.db;
        let attempt = self.attempt(&stream, db, move |peek| slot.search(&peek, &request));
        self.read_copy(&stream, db, attempt, None).await
    }

    /// Reads one stream: under the machine's lock if that needs no disk, and otherwise from a copy.
    async fn peek<T: Send + 'static>(
        &self,
        stream: Text,
        db: u8,
        on_damage: OnDamage,
        read: impl Fn(Peek<'_>) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let attempt = self.attempt(&stream, db, read);
        let (estimate, missed) =
            self.replica.with_machine(|machine| attempt(machine, &CachedOnly(self.replica.blobs())));
        if missed.is_empty() {
            return estimate;
        }
        self.read_copy(&stream, db, attempt, (on_damage == OnDamage::Estimate).then_some(estimate)).await
    }

    fn attempt<T>(
        &self,
        stream: &Text,
        db: u8,
        read: impl Fn(Peek<'_>) -> Result<T, Failure> + Send + 'static,
    ) -> Attempt<T> {
        let now = self.replica.now();
        let table = Arc::clone(self.table);
        let allowed = Visibility::ALL.map(|visibility| (self.may)(visibility, db, &stream.0));
        Box::new(move |machine, blobs| {
            let may = &|visibility: Visibility, _: u8, _: &[u8]| allowed[visibility as usize];
            with_misses(blobs, |blobs| read(Peek { machine, blobs, table: &table, now, may }))
        })
    }

    /// Reads a copy of one stream on another thread. Returns `estimate`, if there is one, when entries cannot be read.
    async fn read_copy<T: Send + 'static>(
        &self,
        stream: &Text,
        db: u8,
        attempt: Attempt<T>,
        estimate: Option<Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let key = DatabaseIndex::new(db).map(|db| StreamKey::new(db, stream.0.clone()));
        let (copy, pinned) = self.replica.with_pinned(|machine: &Machine| machine.excerpt(key.iter()));
        let exact = pinned.read(copy, move |copy, blobs| {
            let (result, missed) = attempt(copy, blobs);
            missed.first().map_or(Ok(result), |blob| Err(MissingBlob(*blob)))
        });
        let reason = match (exact.await, estimate) {
            (Ok((_, result)), _) | (Err(_), Some(result)) => return result,
            (Err(ReadColdError::Lost(copy, blob)), None) => {
                let found = pinned.read(copy, move |copy, blobs| Ok(copy.locate(blob, blobs))).await;
                let range =
                    found.ok().and_then(|(_, found)| found).map(|at| format!(" {} to {}", at.first, at.last));
                format!(
                    "entries{} of `{stream}` are damaged on every replica: restore or trim them, or delete them with XDELDAMAGED",
                    range.unwrap_or_default()
                )
            }
            (Err(ReadColdError::Unavailable), None) => {
                format!(
                    "node {} cannot read entries of `{stream}`, and no other replica that has them answers: try again",
                    self.freshness.node
                )
            }
        };
        Err(Failure::Unavailable(reason))
    }

    fn encode_rows(&self, mut answer: Result<impl Serialize + WithHistory, Failure>) -> Bytes {
        if let Ok(rows) = &mut answer {
            rows.add_history(&self.past.lock().recording, unix_ms());
        }
        self.encode(answer)
    }

    /// For rows from the table.
    fn encode_list(&self, mut rows: impl Serialize + WithHistory) -> Bytes {
        rows.add_history(&self.past.lock().recording, unix_ms());
        encode(&(Freshness { slot_epoch: self.table.slot_epoch(), ..self.freshness }, Ok::<_, Failure>(rows)))
    }

    /// For what was read from the machine. Its slot epoch is taken afterwards, so that a stream that has just left the shard is
    /// not reported as missing.
    fn encode(&self, answer: Result<impl Serialize, Failure>) -> Bytes {
        let slot_epoch = self.replica.with_machine(Machine::slot_epoch);
        encode(&(Freshness { slot_epoch, ..self.freshness }, answer))
    }
}

/// Reads keys and values from a replica, and tries changes on a copy of a stream.
impl ReplicaReader<'_> {
    fn keys(&self, request: &KeysRequest) -> ShardKeys {
        let now = self.replica.now();
        self.replica.with_machine(|machine| {
            let peek = Peek { machine, blobs: &NoBlobs, table: self.table, now, may: self.may };
            peek.keys(request, &|db| self.account.may("scan", db, b""))
        })
    }

    async fn value(&self, request: ValueRequest) -> Result<ValuePage, Failure> {
        self.peek(request.key.clone(), request.db, OnDamage::Fail, move |peek| peek.value(&request)).await
    }

    async fn removal(&self, request: RemovalRequest) -> Result<Removal, Failure> {
        let _slot = self.searches.acquire().await?;
        let db = DatabaseIndex::new(request.target.db).unwrap_or_default();
        self.with_copy(request.target.clone(), move |peek| peek.removal(&request, &|words| parse(words, db)))
            .await
    }

    async fn trial(&self, request: TrialRequest) -> Result<Vec<TrialWarning>, Failure> {
        let _slot = self.searches.acquire().await?;
        self.with_copy(request.target.clone(), move |peek| peek.trial(&request)).await
    }

    async fn dry_run(&self, request: DryRunRequest) -> Result<DryRun, Failure> {
        let _slot = self.searches.acquire().await?;
        let target = request.target.clone();
        let db = DatabaseIndex::new(target.db).unwrap_or_default();
        let run =
            self.with_copy(target, move |peek| peek.dry_run(&request, &|words| parse(words, db))).await?;
        run.map_err(|rejection| Failure::Invalid(ReplyError::from(&rejection).to_string()))
    }

    async fn with_copy<T: Send + 'static>(
        &self,
        PolicyTarget { stream, db, .. }: PolicyTarget,
        read: impl Fn(Peek<'_>) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        self.read_copy(&stream, db, self.attempt(&stream, db, read), None).await
    }
}

// A large future inside `async_trait` takes the compiler many seconds to prove `Send`, so the bodies are ordinary methods.
#[tonic::async_trait]
impl Survey for Responder {
    async fn ask(&self, request: Request<SurveyRequest>) -> Result<Response<SurveyResponse>, Status> {
        self.serve_ask(request).await
    }
}

fn parse(words: &[Text], db: DatabaseIndex) -> Result<Command, Failure> {
    let request = rivermark_protocol::Request::from_arguments(words);
    match resolve(&request).and_then(|spec| spec.parse(&request, db)) {
        Ok(Parsed::Command(command)) => Ok(command),
        Ok(_) => Err(Failure::Invalid("only commands that change a stream have a dry run".to_owned())),
        Err(error) => Err(Failure::Invalid(error.to_string())),
    }
}
