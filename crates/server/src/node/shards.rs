//! The way to the shards: which of them a request concerns, and one answer made of theirs.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use rivermark_cluster::{Topology, versions};
use rivermark_commands::command::{ParcelId, Transfer};
use rivermark_commands::{Command, Outcome, Query};
use rivermark_protocol::ReplyError;
use rivermark_router::slices::{Interrupted, in_slices};
use rivermark_router::{Plan, plan_command, plan_query};
use rivermark_types::ShardId;
use tokio::sync::watch;

use crate::reply::{reply_error, unroutable};
use crate::shards::{ShardClients, ShardHost, Turns, Unavailable};

/// Well before the courier would take a parcel for late.
const SETTLED_AFTER: Duration = Duration::from_millis(50);

pub struct Shards {
    pub clients: Arc<ShardClients>,
    /// The shards that this node leads.
    pub host: Arc<ShardHost>,
    /// The blocked readers of groups among this node's clients.
    pub turns: Turns,
    /// Parcels that this node has carried and not settled yet.
    arrived: Arc<Mutex<Vec<ParcelId>>>,
    topology: watch::Receiver<Arc<Topology>>,
}

impl Shards {
    pub fn new(
        clients: Arc<ShardClients>,
        host: Arc<ShardHost>,
        topology: watch::Receiver<Arc<Topology>>,
    ) -> Self {
        Self { clients, host, turns: Turns::default(), arrived: Arc::default(), topology }
    }

    /// The latest topology that this node knows.
    pub fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.topology.borrow())
    }

    pub fn know_bounds(&self) -> bool {
        self.topology.borrow().version() >= versions::BOUNDS
    }

    /// Proposes a command to the shards that it concerns, in slices if it is large, and waits for its outcome.
    ///
    /// # Errors
    /// A shard could not be reached in time. Other shards may have applied their part.
    pub async fn propose(&self, command: Command) -> Result<Outcome, ReplyError> {
        let Plan { parts, join } = plan_command(command, &self.topology()).map_err(unroutable)?;
        let outcomes =
            join_all(parts.into_iter().map(|(shard, part)| self.propose_in_slices(shard, part))).await;
        Ok(join.join(outcomes.into_iter().collect::<Result<_, _>>().map_err(reply_error)?))
    }

    /// Like [`Self::propose_to`], in slices if the command is large.
    ///
    /// # Errors
    /// The shard could not be reached in time.
    pub async fn propose_in_slices(&self, shard: ShardId, command: Command) -> Result<Outcome, Unavailable> {
        let ended =
            in_slices(command, self.topology().version(), |slice| self.propose_to(shard, slice)).await;
        ended.map_err(|interrupted| match interrupted {
            Interrupted::AtOnce(error) => error,
            Interrupted::Midway => Unavailable::OutcomeUnknown,
        })
    }

    /// Proposes a command to one shard, and waits for its outcome.
    ///
    /// # Errors
    /// The shard could not be reached in time.
    pub async fn propose_to(&self, shard: ShardId, command: Command) -> Result<Outcome, Unavailable> {
        self.clients.room(shard).await;
        self.clients.submit(shard, vec![command]).await.map(first)
    }

    /// Takes a step on the way of a parcel.
    ///
    /// # Errors
    /// The shard could not be reached in time.
    pub async fn transfer(&self, transfer: Transfer) -> Result<Outcome, Unavailable> {
        self.propose_to(transfer.shard(), transfer.into()).await
    }

    /// Settles a part of a transaction. Nobody waits for that, so many share a log entry.
    pub fn settle_soon(&self, parcel: ParcelId) {
        let mut waiting = self.arrived.lock();
        waiting.push(parcel);
        if waiting.len() > 1 {
            return;
        }
        let (arrived, clients) = (Arc::clone(&self.arrived), Arc::clone(&self.clients));
        tokio::spawn(async move {
            tokio::time::sleep(SETTLED_AFTER).await;
            for parcel in arrived.lock().drain(..) {
                drop(
                    clients
                        .submit(parcel.lane.from, vec![Transfer::Settle { parcel, rejection: None }.into()]),
                );
            }
        });
    }

    /// Asks the shards that a query concerns.
    ///
    /// # Errors
    /// A shard could not be reached in time.
    pub async fn ask(&self, query: Query) -> Result<Outcome, ReplyError> {
        let Plan { parts, join } = plan_query(query, &self.topology()).map_err(unroutable)?;
        let asked = parts.into_iter().map(|(shard, query)| self.ask_one(shard, query));
        let outcomes = join_all(asked).await.into_iter().collect::<Result<_, _>>().map_err(reply_error)?;
        Ok(join.join(outcomes))
    }

    /// Asks one shard.
    ///
    /// # Errors
    /// The shard could not be reached in time.
    pub async fn ask_one(&self, shard: ShardId, query: Query) -> Result<Outcome, Unavailable> {
        self.clients.query(shard, vec![query]).await.map(first)
    }
}

fn first(outcomes: Vec<Outcome>) -> Outcome {
    outcomes.into_iter().next().expect("a shard answers every command it was given")
}
