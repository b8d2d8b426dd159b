//! The way to the shards: which of them a request concerns, and one answer made of theirs.

mod key_locks;
mod leases;
pub mod reads;
pub mod writes;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rivermark_cluster::{Topology, versions};
use rivermark_commands::command::{Carrier, Message, ParcelId, Transfer};
use rivermark_commands::{Command, Outcome, Query};
use rivermark_protocol::ReplyError;
use rivermark_router::{Plan, plan_command, plan_query};
use rivermark_shards::{ShardClients, ShardHost, Turns, Unavailable};
use rivermark_types::ShardId;
use tokio::sync::watch;

use self::key_locks::KeyLocks;
use self::reads::Reads;
use crate::cluster::reply::{reply_error, unroutable};

/// Well before the courier would take a parcel for late.
const SETTLED_AFTER: Duration = Duration::from_millis(50);

pub struct Shards {
    pub clients: Arc<ShardClients>,
    /// The shards that this node leads.
    pub host: Arc<ShardHost>,
    /// The blocked readers of groups among this node's clients.
    pub turns: Turns,
    /// The keys to which clients of this node are moving streams.
    pub move_targets: KeyLocks,
    /// Parcels that this node has carried and not settled yet.
    arrived: Arc<Mutex<Vec<ParcelId>>>,
    /// The versions that shards are known to have.
    announced: Mutex<BTreeSet<(ShardId, u32)>>,
    topology: watch::Receiver<Arc<Topology>>,
}

impl Shards {
    pub fn new(
        clients: Arc<ShardClients>,
        host: Arc<ShardHost>,
        topology: watch::Receiver<Arc<Topology>>,
    ) -> Self {
        Self {
            clients,
            host,
            turns: Turns::default(),
            move_targets: KeyLocks::default(),
            arrived: Arc::default(),
            announced: Mutex::default(),
            topology,
        }
    }

    /// The latest topology that this node knows.
    pub fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.topology.borrow())
    }

    /// The version of the cluster, as far as this node knows.
    pub fn version(&self) -> u32 {
        self.topology.borrow().version()
    }

    /// Makes sure that a shard's machine knows the version that this node knows. Its leader would tell it a moment later.
    pub async fn announce_version(&self, shard: ShardId) {
        let version = self.version();
        if version >= versions::MACHINE_VERSION
            && !self.announced.lock().contains(&(shard, version))
            && self.clients.propose(shard, Command::Version(version)).await == Ok(Outcome::Done)
        {
            self.announced.lock().insert((shard, version));
        }
    }

    /// Proposes a command to the shards that it concerns, in slices if it is large, and waits for its outcome.
    ///
    /// # Errors
    /// A shard could not be reached in time.
    pub async fn propose(&self, command: Command) -> Result<Outcome, ReplyError> {
        let plan = plan_command(command, &self.topology()).map_err(unroutable)?;
        writes::propose(&self.clients, self.version(), plan).await
    }

    /// Takes a step on the way of a parcel.
    ///
    /// # Errors
    /// The shard could not be reached in time.
    pub async fn transfer(&self, transfer: Transfer) -> Result<Outcome, Unavailable> {
        self.clients.propose(transfer.shard(), transfer.into()).await
    }

    /// Brings a part of a transaction to its receiver.
    ///
    /// # Errors
    /// The shard could not be reached in time.
    pub async fn deliver_part(
        &self,
        parcel: ParcelId,
        part: Bytes,
        carrier: Carrier,
    ) -> Result<Outcome, Unavailable> {
        self.transfer(if self.version() >= versions::ORDERED_OUTBOX {
            Transfer::Deliver { parcel, message: Message::Part(part), carrier }
        } else {
            Transfer::Receive { parcel, part, carrier }
        })
        .await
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
        let parts = parts.into_iter().map(|(shard, query)| (shard, vec![query])).collect();
        let answers = Reads::new(parts, self.version()).ask(&self.clients).await;
        let outcomes = answers.into_iter().map(|answers| answers.map(first)).collect::<Result<_, _>>();
        Ok(join.join(outcomes.map_err(reply_error)?))
    }

    /// Asks one shard.
    ///
    /// # Errors
    /// The shard could not be reached in time.
    pub async fn ask_one(&self, shard: ShardId, query: Query) -> Result<Outcome, Unavailable> {
        Reads::new(vec![(shard, vec![query])], self.version()).ask(&self.clients).await.remove(0).map(first)
    }
}

fn first(outcomes: Vec<Outcome>) -> Outcome {
    outcomes.into_iter().next().expect("a shard answers every command it was given")
}
