//! Access to the shards: finds those that a request involves, and joins their outcomes into one. A request that a migration has
//! outdated is planned again.

mod key_locks;
mod leases;
mod read_scripts;
pub(crate) mod reads;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, WeakShared, join_all};
use parking_lot::Mutex;
use rivermark_cluster::Topology;
use rivermark_commands::command::{
    CommandSpread, DeliveryPath, InboxMessage, MessageId, OutboxCommand, Scope,
};
use rivermark_commands::query::XRead;
use rivermark_commands::{Command, Outcome, Query, Reach, Rejection};
use rivermark_protocol::ReplyError;
use rivermark_raft::mutants::{self, Mutant};
use rivermark_router::slices::{SliceError, finish_trim, in_slices, needs_slices};
use rivermark_router::{
    IncompleteWrite, PartResult, Plan, needs_new_plan, plan_command, plan_query, route_of, sole_owner,
};
use rivermark_shards::{EncodedCommands, LocalWaiters, ShardClients, ShardHost, Unavailable, pause_after};
use rivermark_types::{Random, ShardId, StreamKey};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use self::key_locks::KeyLocks;
pub(crate) use self::leases::{LeaseError, MoveLease};
use self::read_scripts::LoggedScripts;
use self::reads::Reads;
use crate::cluster::reply::{partly_applied, reply_error, unroutable};

/// Well before the outbox relay would consider a message overdue.
const ACKNOWLEDGE_DELAY: Duration = Duration::from_millis(50);
const RESHARDED: Outcome = Outcome::Rejected(Rejection::Resharded);
/// How many different reads of one stream may wait for others to join. Each new read is compared with them.
const READS_PER_KEY_MAX: usize = 16;

pub struct Shards {
    pub clients: Arc<ShardClients>,
    /// The shards that this node leads.
    pub host: Arc<ShardHost>,
    /// The blocked readers of groups among this node's clients.
    pub local_waiters: LocalWaiters,
    /// The keys to which clients of this node are moving streams.
    pub move_targets: KeyLocks,
    shared_reads: SharedReads,
    logged_scripts: LoggedScripts,
    /// Outbox messages that this node has delivered and not yet acknowledged.
    delivered: Arc<Mutex<Vec<MessageId>>>,
    /// The versions that shards are known to have.
    announced: Mutex<BTreeSet<(ShardId, u32)>>,
    seeds: Mutex<Random>,
    topology: watch::Receiver<Arc<Topology>>,
}

impl Shards {
    pub fn new(
        clients: Arc<ShardClients>,
        host: Arc<ShardHost>,
        topology: watch::Receiver<Arc<Topology>>,
        seed: u64,
    ) -> Arc<Self> {
        let shards = Arc::new(Self {
            clients,
            host,
            local_waiters: LocalWaiters::default(),
            move_targets: KeyLocks::default(),
            shared_reads: SharedReads::default(),
            logged_scripts: LoggedScripts::default(),
            delivered: Arc::default(),
            announced: Mutex::default(),
            seeds: Mutex::new(Random::new(seed)),
            topology,
        });
        shards.finish_partial_trims();
        shards
    }

    /// Finishes the trims that a shard has stopped because they are long.
    fn finish_partial_trims(self: &Arc<Self>) {
        let shards = Arc::downgrade(self);
        self.clients.finish_trims_with(Box::new(move |partial| {
            let shards = shards.upgrade();
            Box::pin(async move {
                let shards = shards?;
                finish_trim(partial, |slice| shards.propose(slice)).await
            })
        }));
    }

    /// The latest topology that this node knows.
    pub fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.topology.borrow())
    }

    /// The version of the cluster, as far as this node knows.
    pub fn version(&self) -> u32 {
        self.topology.borrow().version()
    }

    /// For a script, or a command that chooses random members.
    pub fn next_seed(&self) -> u64 {
        self.seeds.lock().number()
    }

    /// Ensures that a shard has the cluster version that this node knows, before it gets the records of another shard. After
    /// `finish-upgrade`, shards learn the version one by one, and those records may already be of the new one.
    pub async fn announce_version(&self, shard: ShardId) {
        let version = self.version();
        if !self.announced.lock().contains(&(shard, version))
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
        self.transfer(OutboxCommand::Deliver { message_id, message: InboxMessage::Part(part), via }).await
    }

    /// Acknowledges a part of a transaction. Nothing waits for that, so acknowledgements are batched into one log
    /// entry.
    pub fn acknowledge_soon(&self, message_id: MessageId) {
        let mut waiting = self.delivered.lock();
        waiting.push(message_id);
        if waiting.len() > 1 {
            return;
        }
        let delivered = Arc::clone(&self.delivered);
        let clients = Arc::clone(&self.clients);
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

/// Proposes a command to all shards that it involves, and joins their results into one reply that accurately reports
/// what was applied.
impl Shards {
    /// Proposes a command to the shards that it concerns, in slices if it is large, and waits for its outcome.
    ///
    /// # Errors
    /// A shard could not be reached in time.
    pub async fn propose(&self, command: Command) -> Result<Outcome, ReplyError> {
        let command = &command;
        let attempt =
            move |topology: Arc<Topology>| async move { self.propose_once(&topology, command.clone()).await };
        self.with_replanning(attempt, |result| result.as_ref().ok()).await
    }

    /// Like [`Self::propose`], for callers that plan a refused command again themselves.
    ///
    /// # Errors
    /// A shard could not be reached in time. The error says "not applied" only if that holds for all shards.
    pub async fn propose_once(&self, topology: &Topology, command: Command) -> Result<Outcome, ReplyError> {
        // A flush's slices cannot follow their keys, so even on one shard a lease must keep migrations away.
        let is_sliced_flush = matches!(command, Command::FlushDatabase(_));
        let Plan { mut parts, join } = plan_command(command, topology).map_err(unroutable)?;
        if parts.len() == 1 && !is_sliced_flush {
            let (shard, command) = parts.remove(0);
            return self.propose_in_slices(topology, shard, command).await.map_err(reply_error);
        }
        let scopes: Option<Vec<_>> =
            parts.iter().map(|(shard, part)| Some((*shard, deleted_by(part)?))).collect();
        // The lease also finds a shard that is down before anything is deleted.
        let lease = match scopes {
            None => None,
            Some(scopes) => match MoveLease::acquire(&self.clients, topology, &scopes).await {
                Ok(lease) => Some(lease),
                Err(LeaseError::Refused(refusal)) => return Ok(refusal),
                Err(LeaseError::Unavailable(shard, error)) => {
                    return Err(reply_error(error.before_any_change(shard)));
                }
            },
        };
        let lease = lease.as_ref();
        let run = |(shard, part)| async move {
            let ended = match lease {
                Some(lease) => self.delete(topology, shard, part, lease).await,
                None => self.propose_part(topology, shard, part).await,
            };
            (shard, part_end(ended))
        };
        join.join_writes(join_all(parts.into_iter().map(run)).await).map_err(|incomplete| match incomplete {
            IncompleteWrite::NotApplied(error) => reply_error(error),
            IncompleteWrite::Partial(reached) => partly_applied(&reached),
        })
    }

    /// The other parts may have been applied, so only this one is planned again if a migration separates its keys.
    async fn propose_part(
        &self,
        topology: &Topology,
        shard: ShardId,
        part: Command,
    ) -> Result<Outcome, Unavailable> {
        let outcome = self.propose_in_slices(topology, shard, part.clone()).await?;
        if outcome != RESHARDED || self.topology().slot_map_epoch() == topology.slot_map_epoch() {
            return Ok(outcome);
        }
        self.propose_boxed(part).await.map_err(|_| Unavailable::OutcomeUnknown)
    }

    /// Boxed, because it is recursive.
    fn propose_boxed(&self, command: Command) -> BoxFuture<'_, Result<Outcome, ReplyError>> {
        Box::pin(self.propose(command))
    }

    /// If the lease has not held, a stream may have moved away before it could be deleted, so the outcome is unknown.
    async fn delete(
        &self,
        topology: &Topology,
        shard: ShardId,
        command: Command,
        lease: &MoveLease,
    ) -> Result<Outcome, Unavailable> {
        let release = lease.release_at(shard);
        let (outcome, released) = if needs_slices(&command) {
            let outcome = self.propose_in_slices(topology, shard, command).await?;
            (outcome, self.clients.propose(shard, release).await.ok())
        } else {
            let mut both = EncodedCommands::routed(route_of(&command, shard, topology));
            for command in &[command, release] {
                both.try_push(command)?;
            }
            let mut outcomes = self.clients.submit(shard, both).await?;
            (outcomes.remove(0), outcomes.pop())
        };
        let is_certain = released == Some(Outcome::Done) || matches!(outcome, Outcome::Rejected(_));
        if is_certain { Ok(outcome) } else { Err(Unavailable::OutcomeUnknown) }
    }

    /// Proposes a command to the shard that `topology` has assigned it to, in slices if it is large.
    ///
    /// # Errors
    /// The shard could not be reached in time.
    pub async fn propose_in_slices(
        &self,
        topology: &Topology,
        shard: ShardId,
        command: Command,
    ) -> Result<Outcome, Unavailable> {
        let ended = in_slices(command, |slice| self.propose_slice(topology, shard, slice)).await;
        ended.map_err(|interrupted| match interrupted {
            SliceError::FirstSlice(error) => error,
            SliceError::PartlyApplied => Unavailable::OutcomeUnknown,
        })
    }

    /// Follows the slice's keys from shard to shard, as long as they stay together.
    async fn propose_slice(
        &self,
        topology: &Topology,
        shard: ShardId,
        slice: Command,
    ) -> Result<Outcome, Unavailable> {
        let mut outcome = self.propose_to(topology, shard, &slice).await?;
        let mut newer: Option<Arc<Topology>> = None;
        while outcome == RESHARDED && self.slot_map_changed(newer.as_deref().unwrap_or(topology)).await {
            let topology = newer.insert(self.topology());
            let Some(owner) = sole_owner(&slice, topology) else { break };
            outcome = self.propose_to(topology, owner, &slice).await?;
        }
        Ok(outcome)
    }
}

/// Lets the readers of a stream share their queries. An entry wakes all that are blocked on it, and most of them then send the same
/// XREAD.
///
/// A reader may join a query only before that is sent. An earlier one could miss a write that was acknowledged before the reader began.
impl Shards {
    /// Like [`Self::query`]. The query goes on for as long as any of its readers waits for it.
    pub fn shared_read(self: &Arc<Self>, read: &XRead) -> Shared<Reading> {
        let mut unsent = self.shared_reads.0.lock();
        let reads = unsent.entry(read.streams[0].0.clone()).or_default();
        if let Some(same) = reads.iter().find(|(other, _)| other == read).and_then(|(_, it)| it.upgrade()) {
            return same;
        }
        let shards = Arc::clone(self);
        let query = Query::XRead(read.clone());
        let joinable = Joinable { shards: Arc::clone(self), read: read.clone() };
        let reading = async move {
            // The other tasks that are ready run first. A plain yield would end when the next reader polls this.
            let _ = tokio::spawn(tokio::task::yield_now()).await;
            // From here on, a reader that joined could miss a write.
            if !mutants::is_on(Mutant::JoinSentRead) {
                drop(joinable);
            }
            shards.query(query).await
        };
        let reading = reading.boxed().shared();
        if reads.len() < READS_PER_KEY_MAX {
            reads.extend(reading.downgrade().map(|weak| (read.clone(), weak)));
        }
        reading
    }
}

fn first(outcomes: Vec<Outcome>) -> Outcome {
    outcomes.into_iter().next().expect("a shard answers every command it was given")
}

fn part_end(ended: Result<Outcome, Unavailable>) -> PartResult<Unavailable> {
    match ended {
        Ok(outcome) => PartResult::Outcome(outcome),
        Err(Unavailable::OutcomeUnknown) => PartResult::Unknown,
        Err(error) => PartResult::NotApplied(error),
    }
}

fn deleted_by(command: &Command) -> Option<Scope> {
    match (command.spread(), command.reach()) {
        (CommandSpread::Delete(keys), _) => Some(Scope::Keys(keys.to_vec())),
        (_, Reach::Database(database)) => Some(database.map_or(Scope::All, Scope::Database)),
        _ => None,
    }
}

type Reading = BoxFuture<'static, Result<Outcome, ReplyError>>;

type Unsent = (XRead, WeakShared<Reading>);

/// The reads that have not been sent yet, by their first key.
#[derive(Default)]
struct SharedReads(Mutex<BTreeMap<StreamKey, Vec<Unsent>>>);

/// Others can join the read until this is dropped.
struct Joinable {
    shards: Arc<Shards>,
    read: XRead,
}

impl Drop for Joinable {
    fn drop(&mut self) {
        let mut unsent = self.shards.shared_reads.0.lock();
        let (key, _) = &self.read.streams[0];
        let Some(reads) = unsent.get_mut(key) else { return };
        reads.retain(|(read, _)| *read != self.read);
        if reads.is_empty() {
            unsent.remove(key);
        }
    }
}
