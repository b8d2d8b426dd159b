//! Access to the shards: finds those that a request involves, and joins their outcomes into one. A request that a migration has
//! outdated is planned again.

mod key_locks;
mod leases;
pub(crate) mod reads;
mod shared_reads;
pub(crate) mod trims;
mod writes;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rivermark_cluster::{Topology, versions};
use rivermark_commands::command::{DeliveryPath, InboxMessage, MessageId, OutboxCommand};
use rivermark_commands::{Command, Outcome, Query, Rejection};
use rivermark_protocol::ReplyError;
use rivermark_router::{Plan, needs_new_plan, plan_query, route_of};
use rivermark_shards::{LocalWaiters, ShardClients, ShardHost, Unavailable, pause_after};
use rivermark_types::ShardId;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use self::key_locks::KeyLocks;
use self::reads::Reads;
use self::shared_reads::SharedReads;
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
    shared_reads: SharedReads,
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
    ) -> Arc<Self> {
        let shards = Arc::new(Self {
            clients,
            host,
            local_waiters: LocalWaiters::default(),
            move_targets: KeyLocks::default(),
            shared_reads: SharedReads::default(),
            delivered: Arc::default(),
            announced: Mutex::default(),
            topology,
        });
        shards.finish_partial_trims();
        shards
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

    /// Proposes a command as one log entry to the shard that `topology` has assigned it to.
    ///
    /// # Errors
    /// The shard could not be reached in time.
    pub async fn propose_to(
        &self,
        topology: &Topology,
        shard: ShardId,
        command: &Command,
    ) -> Result<Outcome, Unavailable> {
        self.clients.propose_routed(shard, &route_of(command, shard, topology), command).await
    }

    /// Runs an attempt with the latest topology, and again while a migration refuses it. `outcome_of` finds the outcome in a result.
    pub async fn with_replanning<T, F: Future<Output = T>>(
        &self,
        attempt: impl Fn(Arc<Topology>) -> F,
        outcome_of: fn(&T) -> Option<&Outcome>,
    ) -> T {
        let began = Instant::now();
        loop {
            let topology = self.topology();
            let result = attempt(Arc::clone(&topology)).await;
            let Some(refusal) = outcome_of(&result).filter(|outcome| needs_new_plan(outcome)).cloned() else {
                return result;
            };
            if !self.may_replan(&refusal, &topology, began).await {
                return result;
            }
        }
    }

    /// If a migration has refused a request that began at `began`, waits until a new plan may succeed. False if the outcome is final.
    async fn may_replan(&self, outcome: &Outcome, planned: &Topology, began: Instant) -> bool {
        match outcome {
            Outcome::Rejected(Rejection::Resharded) => {
                let left = self.clients.timeout().saturating_sub(began.elapsed());
                timeout(left, self.next_slot_map(planned)).await.is_ok()
            }
            // A fence may also be lifted without any change of the slot map.
            Outcome::Rejected(Rejection::Fenced) if began.elapsed() < self.clients.timeout() => {
                let _ = timeout(pause_after(began.elapsed()), self.next_slot_map(planned)).await;
                true
            }
            _ => false,
        }
    }

    /// Waits until slots have other owners than in this topology. False if that takes longer than a request may wait.
    pub async fn slot_map_changed(&self, planned: &Topology) -> bool {
        timeout(self.clients.timeout(), self.next_slot_map(planned)).await.is_ok()
    }

    /// Like [`Self::slot_map_changed`], without a timeout.
    pub async fn next_slot_map(&self, planned: &Topology) {
        let mut topologies = self.topology.clone();
        let is_newer = |topology: &Arc<Topology>| topology.slot_map_epoch() > planned.slot_map_epoch();
        if topologies.wait_for(is_newer).await.is_err() {
            std::future::pending::<()>().await;
        }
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
        let query = &query;
        let attempt = move |topology: Arc<Topology>| async move {
            let Plan { parts, join } = plan_query(query.clone(), &topology).map_err(unroutable)?;
            let parts = parts.into_iter().map(|(shard, query)| (shard, vec![query])).collect();
            let answers = Reads::new(parts, &topology).execute(&self.clients).await;
            let outcomes = answers.into_iter().map(|answers| answers.map(first)).collect::<Result<_, _>>();
            Ok::<_, ReplyError>(join.join(outcomes.map_err(reply_error)?))
        };
        self.with_replanning(attempt, |result| result.as_ref().ok()).await
    }

    /// Runs a query on the shard that `topology` has assigned it to.
    ///
    /// # Errors
    /// The shard could not be reached in time.
    pub async fn query_shard(
        &self,
        topology: &Topology,
        shard: ShardId,
        query: Query,
    ) -> Result<Outcome, Unavailable> {
        Reads::new(vec![(shard, vec![query])], topology).execute(&self.clients).await.remove(0).map(first)
    }
}

fn first(outcomes: Vec<Outcome>) -> Outcome {
    outcomes.into_iter().next().expect("a shard answers every command it was given")
}
