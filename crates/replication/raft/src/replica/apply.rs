//! Applies committed log entries to the machine, sends outcomes to their proposers, and passes effects to the host.
//!
//! Invariants:
//! * Every replica applies each log entry once, in log order. If a payload cannot be decoded, the replica stops. It never skips
//!   one.
//! * `applied_next` never runs ahead of the machine. A reader that has seen an index there finds its effects in the machine.
//! * Effects reach the sink after the machine shows them, and only if this node leads the shard or proposed the log entry.
//!   `leads` is set before the leadership is published. So a waiter misses nothing if it registers first, then sees that
//!   this node leads, and only then looks at the machine.
//!
//! A light log entry is applied on the calling task, which is faster than waking a thread. A heavy one is applied on
//! another thread to a copy of the machine, so that it does not hold the machine's lock meanwhile.
//!
//! The cold blobs of a light log entry are fetched first, without the lock. A heavy one reads them as it goes.
//!
//! An Attach waits for its slot image, and is then applied like any other log entry.
//!
//! The machine's state is not durable by itself. It is rebuilt from the latest snapshot and the log.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, WatchSender, alias};
use parking_lot::RwLockWriteGuard;
use rivermark_commands::script::Publish;
use rivermark_commands::{Applied, ApplyError, Attempt, Blobs, Effect, ScriptRunner, StateMachine, Tally};
use rivermark_raft_log::RaftLog;
use rivermark_store::SnapshotStore;
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_tasks::{drop_in_background, offload};
use rivermark_tiering::{
    Amender, CopyingBlobs, EntryBlobs, InheritedDamage, LoggedAttach, MachineCell, ReplicaHistory,
};
use rivermark_tiering::{Fetcher, Holder};
use rivermark_types::{ReplicaId, SessionId, ShardId, Term, UnixMillis};
use tokio::time::Instant;

use self::read_ahead::ReadAhead;
use crate::codec::{Storage, storage};
use crate::replica::leadership::Leadership;
use crate::replica::snapshot::building::SnapshotBuilder;
use crate::replica::snapshot::{self, Installed, SnapshotData};
use crate::replica::{convert, mutant_faults};
use crate::type_config::{Entry, LogId, SnapshotMeta, StoredMembership, TypeConfig};

mod read_ahead;
#[cfg(test)]
mod tests;

/// After this many steps, the applier yields to other tasks. A follower that the quorum has left behind may have
/// hundreds of log entries to apply, while its node has clients and leads other shards.
const YIELD_BUDGET_STEPS: u64 = 4096;

/// Acts on effects on the node that leads the shard.
///
/// It is called by the task that applies, so it must not block. A waiter that registers first, then sees
/// [`crate::Leadership::is_local_leader`], and only then looks at the machine misses nothing.
pub trait EffectSink: Send + Sync + 'static {
    /// Receives the effects of one batch, in order. The machine already shows them.
    fn effects(&self, shard: ShardId, effects: Vec<Effect>);
    /// Receives the tally of each log entry that this node proposed. So every entry is counted by one node.
    fn tally(&self, shard: ShardId, tally: &Tally);
    /// Reports that this node no longer leads the shard, and must send its waiters elsewhere.
    fn leadership_lost(&self, shard: ShardId);

    /// Receives the messages of one batch on every replica, with their numbers.
    fn published(&self, _shard: ShardId, _messages: &[(u64, Publish)], _leads: bool) {}

    /// Reports that the first entry of a term was applied, behind so many messages. Every replica reports it.
    fn term_began(&self, _shard: ShardId, _term: Term, _published: u64) {}

    /// Returns what runs scripts. Without a runner, no batch with a script is ever applied.
    fn script_runner(&self) -> Option<Arc<dyn ScriptRunner>> {
        None
    }
}

/// Called on every change of a shard's leadership or committed membership.
pub(crate) type OnLeadership = Arc<dyn Fn(ShardId, &Leadership, &BTreeSet<ReplicaId>) + Send + Sync>;

/// Called with the metadata shard's machine after every change.
pub(crate) type OnMetadata = Arc<dyn Fn(&dyn StateMachine) + Send + Sync>;

/// Observers of applied entries and leadership changes.
#[derive(Clone)]
pub(crate) struct Observers {
    pub(crate) effects: Arc<dyn EffectSink>,
    pub(crate) metadata: OnMetadata,
    pub(crate) leadership: OnLeadership,
}

/// A shard's consensus engine.
pub(crate) type Raft = openraft::Raft<TypeConfig, Applier>;

/// The engine's view of a shard's machine and snapshots.
pub(crate) struct Applier {
    shard: ShardId,
    cell: Arc<MachineCell>,
    history: Arc<ReplicaHistory>,
    snapshots: SnapshotStore,
    log: RaftLog,
    reader: Storage,
    observers: Observers,
    urgent_commit: crate::runtime::watch::Sender<u64>,
    last_applied: Option<LogId>,
    membership: StoredMembership,
    /// The steps used out of [`YIELD_BUDGET_STEPS`].
    steps: u64,
    /// The machine's next deadline after the last payload.
    deadline: Option<UnixMillis>,
    /// Set from when a slot image is taken until its Attach is applied. That may be a later log entry, if the first is refused.
    attaching: Option<InheritedDamage>,
    amender: Amender,
    /// Only for [`Mutant::RepeatResentPop`].
    seen_pops: BTreeSet<(SessionId, u64)>,
}

impl Applier {
    pub(crate) fn new(
        shard: ShardId,
        cell: Arc<MachineCell>,
        history: Arc<ReplicaHistory>,
        snapshots: SnapshotStore,
        log: RaftLog,
        observers: Observers,
        urgent_commit: crate::runtime::watch::Sender<u64>,
    ) -> Self {
        let last_applied = None;
        let membership = StoredMembership::default();
        Self {
            shard,
            cell,
            amender: Amender::new(Arc::clone(&history)),
            history,
            snapshots,
            reader: storage(log.shard(shard)),
            log,
            observers,
            urgent_commit,
            last_applied,
            membership,
            steps: 0,
            deadline: None,
            attaching: None,
            seen_pops: BTreeSet::new(),
        }
    }

    async fn apply_entry(
        &mut self,
        entry: Entry,
        responder: Option<ApplyResponder<TypeConfig>>,
    ) -> io::Result<()> {
        // A replica that skipped or repeated a log entry would serve, and later lead with, a state that no other has.
        assert_eq!(
            entry.log_id.index,
            self.last_applied.map_or(0, |id| id.index + 1),
            "log entries are applied once, in order"
        );
        debug_assert!(
            *self.cell.applied_next.borrow() <= entry.log_id.index,
            "`applied_next` never runs ahead of the machine"
        );
        let (answer, mut effects, tally) = match entry.payload {
            EntryPayload::Blank => {
                let mut machine = self.cell.machine.write();
                machine.begin_term();
                machine.note_applied(entry.log_id.index);
                let published = machine.published();
                drop(machine);
                self.observers.effects.term_began(
                    self.shard,
                    convert::leader_to_log(entry.log_id.leader_id).term,
                    published,
                );
                (None, Vec::new(), Tally::default())
            }
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
                (None, Vec::new(), Tally::default())
            }
            EntryPayload::Normal(payload) => {
                let applied = self.apply_payload(entry.log_id.index, payload.0).await?;
                (Some(applied.answer), applied.effects, applied.tally)
            }
        };
        self.last_applied = Some(entry.log_id);
        self.cell.applied_next.send_replace(entry.log_id.index + 1);
        let messages = take_messages(&mut effects);
        if !messages.is_empty() {
            self.observers.effects.published(self.shard, &messages, responder.is_some() || self.cell.leads());
        }
        if answer.is_some() {
            self.publish_metadata();
        }
        if !effects.is_empty() && (responder.is_some() || self.cell.leads()) {
            // The target's leader may be on a follower's node, and clients wait until that follower has applied the Detach.
            if effects.iter().any(|effect| matches!(effect, Effect::SlotsChanged)) {
                self.urgent_commit.send_if_different(entry.log_id.index);
            }
            self.observers.effects.effects(self.shard, effects);
        }
        if let Some(responder) = responder {
            self.observers.effects.tally(self.shard, &tally);
            responder.send(answer);
        }
        Ok(())
    }

    async fn apply_payload(&mut self, index: u64, mut payload: Bytes) -> io::Result<Applied> {
        if mutants::is_on(Mutant::DropSessions) && self.shard != ShardId::METADATA {
            payload = mutant_faults::drop_sessions(&payload);
        }
        if mutants::is_on(Mutant::AcceptMisplacedScript) && self.shard != ShardId::METADATA {
            payload = mutant_faults::move_scripts(&payload, self.cell.read(StateMachine::position));
        }
        if mutants::is_on(Mutant::DropPackedWrites) && self.shard != ShardId::METADATA {
            payload = mutant_faults::drop_packed_writes(&payload);
        }
        if mutants::is_on(Mutant::RepeatResentPop) && self.shard != ShardId::METADATA {
            mutant_faults::repeat_pops(&payload, &mut **self.cell.machine.write(), &mut self.seen_pops);
        }
        if self.shard != ShardId::METADATA && self.amender.begin(index, &payload) {
            Box::pin(self.amender.replay(index)).await?;
        }
        let (attach_before, committed) =
            self.cell.read(|machine| (machine.last_attach(), machine.committed_by(&payload)));
        for attempt in committed {
            Box::pin(Fetcher::new(&self.history).complete_provisional(attempt)).await?;
        }
        let applied = match self.apply_if_light(index, &payload).await? {
            Some(applied) => applied,
            None => self.apply_to_fork(index, &payload).await?,
        };
        let (discarded, stamp, deadline, attach) = {
            let mut machine = self.cell.machine.write();
            machine.note_applied(index);
            self.history.observe(&**machine);
            (
                machine.take_discarded(),
                machine.greatest_stamp(),
                machine.next_change_at(),
                machine.last_attach(),
            )
        };
        self.note_deadline(deadline);
        if attach != attach_before {
            self.history.note_attached(LoggedAttach { id: attach, index }, self.attaching.take());
        }
        if !discarded.is_empty() {
            drop_in_background(discarded);
        }
        if applied.is_checkpoint {
            self.cell.checkpoints.pass(index, || self.cell.read(StateMachine::image));
        }
        *self.cell.stamp.lock() = stamp;
        Ok(applied)
    }

    fn note_deadline(&mut self, deadline: Option<UnixMillis>) {
        let before = std::mem::replace(&mut self.deadline, deadline);
        if deadline.is_some_and(|deadline| before.is_none_or(|before| deadline < before)) && self.cell.leads()
        {
            self.cell.deadline_advanced.notify_one();
        }
    }

    /// Returns `None` if the log entry is heavy.
    async fn apply_if_light(&mut self, index: u64, payload: &Bytes) -> io::Result<Option<Applied>> {
        let mut blobs = EntryBlobs::new(&self.history);
        loop {
            let (attempt, copies) = {
                let blobs = CopyingBlobs::new(&self.history, &blobs, index);
                let mut machine = self.cell.machine.write();
                let attempt = machine.apply_if_light(payload, &blobs);
                // With a backlog, this task would otherwise take the lock again before a waiting reader has woken up.
                RwLockWriteGuard::unlock_fair(machine);
                (attempt, blobs.into_copies())
            };
            self.history.write_copies(index, copies).await?;
            match attempt {
                Ok(Attempt::Applied { applied, steps }) => {
                    self.steps += steps;
                    return Ok(Some(applied));
                }
                Ok(Attempt::PrefetchPlan(missing)) => {
                    if !blobs.fetch(missing).await? {
                        return Ok(None);
                    }
                }
                Ok(Attempt::Heavy) => return Ok(None),
                Err(ApplyError::NeedsImage { source, id }) => {
                    self.attaching = Some(Box::pin(self.history.take_image(source, id)).await?);
                }
                Err(error) => return Err(invalid(error)),
            }
        }
    }

    async fn apply_to_fork(&mut self, index: u64, payload: &Bytes) -> io::Result<Applied> {
        loop {
            let forked = self.cell.forked.lock().await;
            let mut fork = self.cell.read(StateMachine::fork);
            let payload = payload.clone();
            let history = Arc::clone(&self.history);
            let apply =
                move |blobs: &dyn Blobs| fork.apply_payload(&payload, blobs).map(|applied| (applied, fork));
            match offload(move || CopyingBlobs::blocking(&history, index, apply)).await? {
                Ok((applied, fork)) => {
                    self.cell.replace(fork);
                    return Ok(applied);
                }
                Err(ApplyError::Missing(missing)) => {
                    drop(forked);
                    Box::pin(self.amender.resolve(missing.0, index)).await?;
                }
                Err(ApplyError::NeedsImage { source, id }) => {
                    drop(forked);
                    self.attaching = Some(Box::pin(self.history.take_image(source, id)).await?);
                }
                Err(error) => return Err(invalid(error)),
            }
        }
    }

    fn publish_metadata(&self) {
        if self.shard == ShardId::METADATA {
            self.cell.read(|machine| (self.observers.metadata)(machine));
        }
    }

    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.last_applied, last_membership: self.membership.clone() }
    }
}

fn take_messages(effects: &mut Vec<Effect>) -> Vec<(u64, Publish)> {
    let taken = effects.extract_if(.., |effect| matches!(effect, Effect::Published(..)));
    taken
        .filter_map(|effect| {
            if let Effect::Published(number, message) = effect { Some((number, message)) } else { None }
        })
        .collect()
}

fn invalid(error: ApplyError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

impl Drop for Applier {
    fn drop(&mut self) {
        self.cell.applier_dropped.cancel();
    }
}

impl RaftStateMachine<TypeConfig> for Applier {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut read_ahead = ReadAhead::default();
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            let entry = read_ahead.complete(entry, entries.size_hint().0, &mut self.reader).await?;
            let log_id = entry.log_id;
            let began = Instant::now();
            self.apply_entry(entry, responder).await.inspect_err(|error| {
                if !self.history.is_awaiting() {
                    tracing::error!(shard = %self.shard, %log_id, %error, "cannot apply a committed log entry");
                }
            })?;
            self.cell.busy_us.fetch_add(began.elapsed().as_micros() as u64, Ordering::Relaxed);
            self.cell.awaits_write_out.store(true, Ordering::Relaxed);
            self.history.admit().await;
            self.cell.awaits_write_out.store(false, Ordering::Relaxed);
            if self.steps >= YIELD_BUDGET_STEPS {
                self.steps = 0;
                tokio::task::yield_now().await;
            }
            // Many small log entries cost more than their steps.
            tokio::task::consume_budget().await;
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let fork = self.cell.read(StateMachine::fork);
        let garbage = self.history.begin_snapshot(fork.last_blob());
        let fork = Some((fork, self.history.note_clone(Holder::Snapshot)));
        self.cell.note_snapshot();
        let snapshots = self.snapshots.clone();
        let log = self.log.clone();
        let history = Arc::clone(&self.history);
        SnapshotBuilder { shard: self.shard, snapshots, log, history, fork, garbage, meta: self.meta() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: SnapshotData) -> io::Result<()> {
        debug_assert!(
            meta.last_log_id.map(|id| id.index) >= self.last_applied.map(|id| id.index),
            "a snapshot undoes no log entry"
        );
        let keeps_former = mutants::is_on(Mutant::HalfSnapshot) && self.shard != ShardId::METADATA;
        let former = keeps_former.then(|| self.cell.read(StateMachine::fork));
        let Installed { machine, roots, bytes, fill } =
            snapshot::install(self.cell.kind, &self.history, data).await?;
        let stamp = machine.greatest_stamp();
        self.cell.replace(former.unwrap_or(machine));
        self.cell.read(|machine| self.history.observe(machine));
        self.amender.reset();
        self.history.remove_copies(meta.last_log_id.map_or(0, |id| id.index)).await;
        self.history.note_installed(meta.last_log_id.map_or(0, |id| id.index), bytes, roots, fill.is_some());
        *self.cell.stamp.lock() = stamp;
        self.cell.note_snapshot();
        self.last_applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.cell.applied_next.send_replace(meta.last_log_id.map_or(0, |id| id.index + 1));
        self.publish_metadata();
        tracing::info!(shard = %self.shard, last = meta.last_log_id.map(|id| id.index), "snapshot installed");
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<alias::SnapshotOf<TypeConfig, SnapshotData>>> {
        snapshot::latest(self.shard, self.snapshots.clone()).await
    }
}
