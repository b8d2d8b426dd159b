//! Serves inspection requests from this node's replicas, for itself and for its peers.

mod contents;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rivermark_commands::{Blobs, CachedOnly, MissingBlob, StateMachine};
use rivermark_inspect::peek::{Detail, Peek};
use rivermark_inspect::search::{SearchRequest, SearchResults};
use rivermark_inspect::select::Selection;
use rivermark_inspect::{
    Failure, GroupRow, Point, Recording, SeriesRequest, StreamRow, Table, Text, Visibility, select,
};
use rivermark_protocol::commands::table;
use rivermark_raft::{RaftRole, ReadColdError, Replica, ReplicaError};
use rivermark_shards::link::peer::check_hello;
use rivermark_stream::Machine;
use rivermark_types::{BlobRef, DatabaseIndex, ShardId, StreamKey};
use rivermark_wire::peer::survey_server::Survey;
use rivermark_wire::peer::{SurveyRequest, SurveyResponse};
use serde::Serialize;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::compatibility::{KNOWS_ALL_STATES, downgrade_response};
use super::letter_indexes::LetterIndexes;
use super::messages::{Freshness, InspectRequest, ShardRequest, encode};
use super::misses::with_misses;
use super::scanner::{ShardPast, StatsScanner};
use super::search::SearchSlots;
use super::{clients, logs};
use crate::clients::Clients;
use crate::clients::access::{Access, Account};
use crate::cluster::handle::{ClusterHandle, position};
use crate::process::clock::unix_ms;
use crate::telemetry::Telemetry;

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
}

impl Responder {
    pub(super) async fn answer(&self, account: &Account, question: &InspectRequest) -> Result<Bytes, Status> {
        let node = self.cluster.id().get();
        Ok(match question {
            InspectRequest::Shard(shard, topic) => {
                self.answer_for(ShardId::new(*shard), account, topic).await?
            }
            InspectRequest::Logs => encode(&logs::visible_to(account, &self.telemetry, &self.access)),
            InspectRequest::Series(request) => encode(&self.series(account, request)),
            InspectRequest::Clients(request) => {
                encode(&clients::list(account, &self.clients, node, request).await)
            }
            InspectRequest::CloseClient(client) => encode(&clients::close(account, &self.clients, client)),
        })
    }

    async fn answer_for(
        &self,
        shard: ShardId,
        account: &Account,
        topic: &ShardRequest,
    ) -> Result<Bytes, Status> {
        let replica = self.cluster.raft.replica(shard).filter(|_| shard != ShardId::METADATA);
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
            letters: &self.scanner.letters,
        };
        Ok(reader.answer(topic.clone()).await)
    }

    fn series(&self, account: &Account, request: &SeriesRequest) -> Vec<(u32, Vec<Point>)> {
        let pasts = self.scanner.pasts().into_iter().filter(|_| may_see_series(account, request));
        pasts.map(|(shard, past)| (shard.get(), past.lock().recording.points(request, unix_ms()))).collect()
    }

    async fn freshness(&self, replica: &Replica) -> Result<Freshness, Status> {
        let leads = replica.leadership().borrow().is_local_leader;
        let leads =
            leads && matches!(timeout(CONFIRMATION_TIMEOUT, replica.read_barrier()).await, Ok(Ok(())));
        let status = replica.status();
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
        let (applied, node) = (position(status.applied), self.cluster.id().get());
        Ok(Freshness { leads, applied, applied_at, node, slot_epoch: 0 })
    }
}

/// The series of a stream has sums over its groups, and that of the cluster has sums over all streams.
pub(super) fn may_see_series(account: &Account, request: &SeriesRequest) -> bool {
    let may = |visibility: Visibility| {
        let command = table::find_full(visibility.command().as_bytes()).expect("a known command");
        let keys = account.permissions().keys_for(command);
        match &request.stream {
            Some(stream) => DatabaseIndex::new(request.db).is_some_and(|db| keys.contains(db, &stream.0)),
            None => keys.is_all(),
        }
    };
    may(Visibility::Groups) && may(Visibility::Stream)
}

/// A response whose rows have a `history`.
trait WithHistory {
    fn add_history(&mut self, recording: &Recording, now: u64);
}

impl WithHistory for Selection<StreamRow> {
    fn add_history(&mut self, recording: &Recording, now: u64) {
        self.rows_mut().for_each(|row| recording.add_stream_history(row, now));
    }
}

impl WithHistory for Selection<GroupRow> {
    fn add_history(&mut self, recording: &Recording, now: u64) {
        self.rows_mut().for_each(|row| recording.add_group_history(row, now));
    }
}

impl WithHistory for Detail {
    fn add_history(&mut self, recording: &Recording, now: u64) {
        recording.add_stream_history(&mut self.row, now);
        self.groups.iter_mut().for_each(|row| recording.add_group_history(row, now));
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
    account: &'a Account,
    table: &'a Arc<Table>,
    past: &'a Mutex<ShardPast>,
    freshness: Freshness,
    may: &'a (dyn Fn(Visibility, u8, &[u8]) -> bool + Sync),
    searches: &'a SearchSlots,
    letters: &'a LetterIndexes,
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
                let (stream, db) = (target.stream.clone(), target.db);
                self.encode(
                    self.peek(stream, db, OnDamage::Estimate, move |peek| peek.policy(&target, groups_max))
                        .await,
                )
            }
            ShardRequest::DeadLetters(stream, request) => {
                let (name, db) = (stream.clone(), request.source.db);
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
            ShardRequest::Entries(request) | ShardRequest::SelectedEntries(request) => self.encode(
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
            ShardRequest::CountDeadLetters(requests) => {
                self.encode(self.letters.count(self.replica, requests).await)
            }
        }
    }

    /// A search takes too long for the machine's lock, so it always reads a copy.
    async fn search(&self, request: SearchRequest) -> Result<SearchResults, Failure> {
        let (slot, stream, db) =
            (self.searches.acquire().await?, request.scope.stream.clone(), request.scope.db);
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
        let (now, table) = (self.replica.now(), Arc::clone(self.table));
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

#[tonic::async_trait]
impl Survey for Responder {
    async fn ask(&self, request: Request<SurveyRequest>) -> Result<Response<SurveyResponse>, Status> {
        let is_current_release = request.metadata().contains_key(KNOWS_ALL_STATES);
        let SurveyRequest { hello, user, user_revision, question } = request.into_inner();
        check_hello(&hello.unwrap_or_default(), self.cluster.id(), self.cluster.topology().cluster_id())
            .map_err(|_| Status::failed_precondition("is not the node that responds at its address"))?;
        let accounts = self.access.accounts();
        let account = accounts.get(&user).filter(|account| account.revision() == user_revision);
        let account = account.ok_or_else(|| Status::aborted("has a different version of this user's ACL"))?;
        let question =
            serde_json::from_slice(&question).map_err(|error| Status::unimplemented(error.to_string()))?;
        let answer = self.answer(account, &question).await?;
        let answer = if is_current_release { answer } else { downgrade_response(&answer) };
        Ok(Response::new(SurveyResponse { answer }))
    }
}
