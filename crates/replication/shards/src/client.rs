//! The router half: one client per shard, created on first use.

pub(crate) mod backlog;
pub(crate) mod cancellation;
pub(crate) mod encoded;
pub(crate) mod intake;
pub(crate) mod leader_tracker;
pub(crate) mod origin;
pub(crate) mod polling;
mod published;
pub(crate) mod queries;
mod replica_reads;
pub(crate) mod session;
pub(crate) mod session_ids;
pub(crate) mod submitted;
mod unanswered;
pub(crate) mod window;

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use rivermark_commands::command::{MessageId, Route};
use rivermark_commands::{Command, Outcome, Query};
use rivermark_types::ShardId;
use tokio::time::Instant;

use self::replica_reads::ReplicaReads;
use super::counters::Counters;
use super::endpoint::WaitCondition;
use crate::blocking::waits::Wait;
use crate::client::backlog::{FinishTrim, Helpers};
use crate::client::encoded::{EncodedCommands, FindSource};
use crate::client::leader_tracker::{LeaderTracker, ShardDirectory};
use crate::client::origin::Origin;
use crate::client::session::Session;
use crate::client::session_ids::SessionIds;
use crate::client::submitted::{ClientOptions, SubmitFuture, Unavailable};

/// The clients of all shards. A node has one of these.
pub struct ShardClients {
    directory: Arc<ShardDirectory>,
    session_seed: u64,
    options: ClientOptions,
    counters: Arc<Counters>,
    helpers: Arc<Helpers>,
    shards: RwLock<BTreeMap<ShardId, Arc<ShardClient>>>,
}

struct ShardClient {
    tracker: Arc<LeaderTracker>,
    session: Session,
    reads: Arc<ReplicaReads>,
}

impl ShardClients {
    /// The clients find leaders in `directory`. No node of the cluster may ever have used `session_seed`
    /// before, and the numbers after it belong to this node too. The sessions of each shard are numbered from
    /// there.
    pub fn new(
        directory: ShardDirectory,
        session_seed: u64,
        options: ClientOptions,
        counters: Arc<Counters>,
    ) -> Arc<Self> {
        Arc::new(Self {
            directory: Arc::new(directory),
            session_seed,
            options,
            counters,
            helpers: Arc::default(),
            shards: RwLock::default(),
        })
    }

    /// Only the caller can follow a stream to another shard. Until this is called, the outcome of a long trim is unknown.
    pub fn finish_trims_with(&self, finish: FinishTrim) {
        self.helpers.finish_trim.get_or_init(|| finish);
    }

    /// For a leader that does not know the hash of a call.
    pub fn find_sources_with(&self, find: FindSource) {
        self.helpers.find_source.get_or_init(|| find);
    }

    /// Waits until the shard's queue has capacity, which it normally has. Callers await this before each
    /// [`Self::submit`]. Each caller may exceed the bounds by one submission.
    pub async fn room(&self, shard: ShardId) {
        self.client(shard).session.intake.room().await;
    }

    /// Whether [`Self::room`] would return immediately.
    pub fn has_room(&self, shard: ShardId) -> bool {
        self.client(shard).session.intake.has_room()
    }

    /// Submits commands to a shard. Each is applied exactly once, in this order, and after everything that was
    /// submitted to the shard before, except for commands that wait for a reserved key or a long trim. The call itself queues the
    /// commands. The future only awaits their outcomes, one per command, and dropping it does not cancel the commands; a
    /// [`crate::Cancellation`] does.
    /// The commands are not atomic: others may be applied between them.
    pub fn submit(&self, shard: ShardId, commands: impl Into<EncodedCommands>) -> SubmitFuture {
        self.submit_from(&Origin::default(), shard, commands.into())
    }

    /// Like [`Self::submit`], and the commands never overtake earlier ones of the same origin.
    pub fn submit_from(&self, origin: &Origin, shard: ShardId, commands: EncodedCommands) -> SubmitFuture {
        let client = self.client(shard);
        let wait = commands.may_publish.then(|| published::waiter(Arc::clone(&client.reads)));
        client.session.intake.submit(origin, commands).waiting_for_messages(wait)
    }

    /// Submits one command when there is capacity, and waits for its outcome.
    ///
    /// # Errors
    /// The shard could not be reached in time.
    pub async fn propose(&self, shard: ShardId, command: Command) -> Result<Outcome, Unavailable> {
        self.propose_routed(shard, &Route::default(), command).await
    }

    /// Like [`Self::propose`], for a command that depends on which slots the shard owns.
    ///
    /// # Errors
    /// The shard could not be reached in time.
    pub async fn propose_routed(
        &self,
        shard: ShardId,
        route: &Route,
        command: impl Borrow<Command>,
    ) -> Result<Outcome, Unavailable> {
        self.room(shard).await;
        let mut encoded = EncodedCommands::routed(route);
        encoded.try_push(command.borrow())?;
        drop(command);
        Ok(self.submit(shard, encoded).await?.pop().expect("a shard answers every command it was given"))
    }

    /// Ends the sessions with shards that no longer exist. Their commands are refused as outdated, unless they may have been applied.
    pub fn retain(&self, exists: impl Fn(ShardId) -> bool) {
        self.shards.write().retain(|shard, _| exists(*shard));
    }

    /// Waits until a move has no reservation any more. False if the move makes no progress.
    pub async fn reservation_ends(&self, message_id: MessageId) -> bool {
        let tracker = Arc::clone(&self.client(message_id.shard_pair.to).tracker);
        queries::reservation_ends(tracker, message_id, self.options, Arc::clone(&self.counters)).await
    }

    /// How long a request may wait without progress.
    pub fn timeout(&self) -> Duration {
        self.options.retry_timeout()
    }

    /// Answers the queries in order, behind one read barrier: each sees every command that was answered before the call. Other
    /// commands may be applied between them.
    pub fn query<Q: Into<Arc<[Query]>>>(
        &self,
        shard: ShardId,
        queries: Q,
    ) -> impl Future<Output = Result<Vec<Outcome>, Unavailable>> + Send + use<Q> {
        Arc::clone(&self.client(shard).reads).query(queries.into())
    }

    /// Starts waiting until one of the conditions holds. Several may refer to the same shard. Dropping the [`Wait`]
    /// cancels it at every leader. Without a deadline it waits forever.
    pub fn wait(&self, conditions: Vec<(ShardId, WaitCondition)>, deadline: Option<Instant>) -> Wait {
        let parked = conditions
            .into_iter()
            .map(|(shard, condition)| (Arc::clone(&self.client(shard).tracker), condition));
        Wait::new(parked.collect(), deadline, Arc::clone(&self.counters))
    }

    /// The shards whose answers are overdue, each with the longest wait. Blocked reads and waits for a long script do not count.
    pub fn unanswered(&self) -> Vec<(ShardId, Duration)> {
        let shards = self.shards.read();
        shards
            .iter()
            .filter_map(|(shard, client)| Some((*shard, client.tracker.unanswered.longest_wait()?)))
            .collect()
    }

    /// Whether requests wait for a leader that runs a long script.
    pub fn waits_for_script(&self) -> bool {
        self.shards.read().values().any(|client| client.tracker.unanswered.waits_for_script())
    }

    pub fn counters(&self) -> &Arc<Counters> {
        &self.counters
    }

    fn client(&self, shard: ShardId) -> Arc<ShardClient> {
        if let Some(client) = self.shards.read().get(&shard) {
            return Arc::clone(client);
        }
        let mut shards = self.shards.write();
        let client = shards.entry(shard).or_insert_with(|| {
            let tracker =
                Arc::new(LeaderTracker::new(shard, Arc::clone(&self.directory), Arc::clone(&self.counters)));
            let session = Session::start(
                Arc::clone(&tracker),
                SessionIds::new(self.session_seed),
                self.options,
                Arc::clone(&self.counters),
                Arc::clone(&self.helpers),
            );
            let reads = ReplicaReads::new(Arc::clone(&tracker), self.options, Arc::clone(&self.counters));
            Arc::new(ShardClient { tracker, session, reads: Arc::new(reads) })
        });
        Arc::clone(client)
    }
}
