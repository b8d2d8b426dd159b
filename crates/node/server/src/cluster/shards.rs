//! Access to the shards: finds those that a request involves, and joins their outcomes into one.

mod key_locks;
mod leases;
pub(crate) mod reads;
pub(crate) mod writes;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rivermark_cluster::{Topology, versions};
use rivermark_commands::command::{DeliveryPath, InboxMessage, MessageId, OutboxCommand};
use rivermark_commands::{Command, Outcome, Query};
use rivermark_protocol::ReplyError;
use rivermark_router::{Plan, plan_command, plan_query};
use rivermark_shards::{LocalWaiters, ShardClients, ShardHost, Unavailable};
use rivermark_types::ShardId;
use tokio::sync::watch;

use self::key_locks::KeyLocks;
use self::reads::Reads;
use crate::cluster::reply::{reply_error, unroutable};

/// Well before the outbox relay would consider a message overdue.
const ACKNOWLEDGE_DELAY: Duration = Duration::from_millis(50);

pub struct Shards {
    pub clients: Arc<ShardClients>,
    /// The shards that this node leads.
    pub host: Arc<ShardHost>,
    /// The blocked readers of groups among this node's clients.
    pub local_waiters: LocalWaiters,
    /// The keys to which clients of this node are moving streams.
    pub move_targets: KeyLocks,
    /// Outbox messages that this node has delivered and not yet acknowledged.
    delivered: Arc<Mutex<Vec<MessageId>>>,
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
            local_waiters: LocalWaiters::default(),
            move_targets: KeyLocks::default(),
            delivered: Arc::default(),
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

    /// Ensures that a shard's machine has the cluster version that this node knows. Its leader would otherwise propose
    /// it a moment later.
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

    /// Proposes one step in the delivery of an outbox message.
    ///
    /// # Errors
    /// The shard could not be reached in time.
    pub async fn transfer(&self, transfer: OutboxCommand) -> Result<Outcome, Unavailable> {
        self.clients.propose(transfer.shard(), transfer.into()).await
    }

    /// Delivers a part of a transaction to its receiver.
    ///
    /// # Errors
    /// The shard could not be reached in time.
    pub async fn deliver_part(
        &self,
        message_id: MessageId,
        part: Bytes,
        via: DeliveryPath,
    ) -> Result<Outcome, Unavailable> {
        self.transfer(if self.version() >= versions::ORDERED_OUTBOX {
            OutboxCommand::Deliver { message_id, message: InboxMessage::Part(part), via }
        } else {
            OutboxCommand::Receive { message_id, part, via }
        })
        .await
    }

    /// Acknowledges a part of a transaction. Nothing waits for that, so acknowledgements are batched into one log
    /// entry.
    pub fn acknowledge_soon(&self, message_id: MessageId) {
        let mut waiting = self.delivered.lock();
        waiting.push(message_id);
        if waiting.len() > 1 {
            return;
        }
        let (delivered, clients) = (Arc::clone(&self.delivered), Arc::clone(&self.clients));
        tokio::spawn(async move {
            tokio::time::sleep(ACKNOWLEDGE_DELAY).await;
            for message_id in delivered.lock().drain(..) {
                drop(clients.submit(
                    message_id.shard_pair.from,
                    vec![OutboxCommand::Acknowledge { message_id, rejection: None }.into()],
                ));
            }
        });
    }

    /// Runs a query on the shards that it involves.
    ///
    /// # Errors
    /// A shard could not be reached in time.
    pub async fn query(&self, query: Query) -> Result<Outcome, ReplyError> {
        let Plan { parts, join } = plan_query(query, &self.topology()).map_err(unroutable)?;
        let parts = parts.into_iter().map(|(shard, query)| (shard, vec![query])).collect();
        let answers = Reads::new(parts, self.version()).execute(&self.clients).await;
        let outcomes = answers.into_iter().map(|answers| answers.map(first)).collect::<Result<_, _>>();
        Ok(join.join(outcomes.map_err(reply_error)?))
    }

    /// Runs a query on one shard.
    ///
    /// # Errors
    /// The shard could not be reached in time.
    pub async fn query_shard(&self, shard: ShardId, query: Query) -> Result<Outcome, Unavailable> {
        Reads::new(vec![(shard, vec![query])], self.version())
            .execute(&self.clients)
            .await
            .remove(0)
            .map(first)
    }
}

fn first(outcomes: Vec<Outcome>) -> Outcome {
    outcomes.into_iter().next().expect("a shard answers every command it was given")
}
