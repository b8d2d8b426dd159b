//! The router half: one client for each shard, made when it is first needed.

pub(crate) mod backlog;
pub(crate) mod encoded;
pub(crate) mod intake;
pub mod leader_tracker;
pub(crate) mod origin;
pub(crate) mod polling;
pub(crate) mod queries;
pub(crate) mod session;
pub(crate) mod session_ids;
pub(crate) mod submitted;
pub(crate) mod window;

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use rivermark_commands::command::ParcelId;
use rivermark_commands::{Command, Outcome, Query};
use rivermark_types::ShardId;
use tokio::time::Instant;

use super::counters::Counters;
use super::endpoint::WaitCondition;
use crate::blocking::waits::Wait;
use crate::client::encoded::EncodedCommands;
use crate::client::leader_tracker::{Directory, LeaderTracker};
use crate::client::origin::Origin;
use crate::client::session::Session;
use crate::client::session_ids::SessionIds;
use crate::client::submitted::{ClientOptions, Submitted, Unavailable};

/// The clients of all shards. A node has one of these.
pub struct ShardClients {
    directory: Arc<Directory>,
    session_seed: u64,
    options: ClientOptions,
    counters: Arc<Counters>,
    shards: RwLock<BTreeMap<ShardId, Arc<ShardClient>>>,
}

struct ShardClient {
    tracker: Arc<LeaderTracker>,
    session: Session,
}

impl ShardClients {
    /// The clients find leaders in `directory`. No node of the cluster may ever have used `session_seed`
    /// before, and the numbers after it belong to this node too. The sessions of each shard are numbered from
    /// there.
    pub fn new(
        directory: Directory,
        session_seed: u64,
        options: ClientOptions,
        counters: Arc<Counters>,
    ) -> Arc<Self> {
        Arc::new(Self {
            directory: Arc::new(directory),
            session_seed,
            options,
            counters,
            shards: RwLock::default(),
        })
    }

    /// Waits until the shard's queue has room, which it normally has. Callers await this before each
    /// [`Self::submit`]. Each caller may exceed the bounds by one submission.
    pub async fn room(&self, shard: ShardId) {
        self.client(shard).session.intake.room().await;
    }

    /// Whether [`Self::room`] would return at once.
    pub fn has_room(&self, shard: ShardId) -> bool {
        self.client(shard).session.intake.has_room()
    }

    /// Submits commands to a shard. Each is applied exactly once, in this order, and after everything that was
    /// submitted to the shard before, except what waits for a reserved key. The call itself queues the commands. The future only awaits their
    /// outcomes, one for each command, and dropping it does not take the commands back. The commands are not
    /// atomic: others may be applied between them.
    pub fn submit(&self, shard: ShardId, commands: impl Into<EncodedCommands>) -> Submitted {
        self.submit_from(&Origin::default(), shard, commands.into())
    }

    /// Like [`Self::submit`], and the commands never overtake earlier ones of the same origin.
    pub fn submit_from(&self, origin: &Origin, shard: ShardId, commands: EncodedCommands) -> Submitted {
        self.client(shard).session.intake.submit(origin, commands)
    }

    /// Submits one command when there is room, and waits for its outcome.
    ///
    /// # Errors
    /// The shard could not be reached in time.
    pub async fn propose(&self, shard: ShardId, command: Command) -> Result<Outcome, Unavailable> {
        self.room(shard).await;
        Ok(self
            .submit(shard, vec![command])
            .await?
            .pop()
            .expect("a shard answers every command it was given"))
    }

    /// Waits until a move has no reservation any more. False if the move makes no progress.
    pub async fn reservation_ends(&self, parcel: ParcelId) -> bool {
        let tracker = Arc::clone(&self.client(parcel.lane.to).tracker);
        queries::reservation_ends(tracker, parcel, self.options, Arc::clone(&self.counters)).await
    }

    /// How long a request may wait without progress.
    pub fn timeout(&self) -> Duration {
        self.options.patience()
    }

    /// Answers all queries from one linearizable state of the shard, which includes every command that was
    /// answered before the call.
    pub fn query<Q: Into<Arc<[Query]>>>(
        &self,
        shard: ShardId,
        queries: Q,
    ) -> impl Future<Output = Result<Vec<Outcome>, Unavailable>> + Send + use<Q> {
        let client = self.client(shard);
        queries::query(Arc::clone(&client.tracker), queries.into(), self.options, Arc::clone(&self.counters))
    }

    /// Begins to wait until one of the conditions holds. Several may concern the same shard. Dropping the
    /// [`Wait`] ends it at every leader. Without a deadline it waits for ever.
    pub fn wait(&self, conditions: Vec<(ShardId, WaitCondition)>, deadline: Option<Instant>) -> Wait {
        let parked = conditions
            .into_iter()
            .map(|(shard, condition)| (Arc::clone(&self.client(shard).tracker), condition));
        Wait::new(parked.collect(), deadline, Arc::clone(&self.counters))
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
            );
            Arc::new(ShardClient { tracker, session })
        });
        Arc::clone(client)
    }
}
