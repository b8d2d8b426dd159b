//! Gets a committed log entry past a blob that cannot be read here: by a repair or, if no replica has it, by an amendment. That is
//! a later log entry which says what all replicas give up before the earlier one. See decision 0037.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use openraft::EntryPayload;
use rivermark_commands::command::Amend;
use rivermark_commands::{Batch, BatchBuilder, Command, MissingBlob, PartBuilder, StateMachine};
use rivermark_history::Amendment;
use rivermark_raft_log::{EntryCodec, LogId, ShardLog};
use rivermark_types::{BlobRef, LogIndex, SessionId, UnixMillis, versions};
use tokio::time::Instant;

use super::fetch::Unrepaired;
use super::reading::describe;
use super::{LostEntries, ReplicaHistory};
use crate::codec::Codec;
use crate::mutants::{self, Mutant};
use crate::offload::offload;
use crate::replica::convert::log_id_from_log;

/// How long a log entry waits before it asks again for a blob that no replica has sent.
const REPAIR_RETRY_AFTER: Duration = Duration::from_millis(500);
/// How much of the log is read at a time.
const READ_BYTES: usize = 1 << 20;
const NOT_CONFINED: &str = ". They cannot be given up, because replaying the log without them could change other streams: put back \
    an intact copy of their file, or rescue the rest with `rivermark backup --folder --partial`";

/// The applier's side of amendments.
pub(crate) struct Amender {
    history: Arc<ReplicaHistory>,
    /// A copy of what the replica's files record.
    recorded: Vec<Amendment>,
    /// The first log entry that was applied to this machine, and those that were amended.
    first_applied: Option<u64>,
    amended: BTreeSet<u64>,
}

impl Amender {
    pub(crate) fn new(history: Arc<ReplicaHistory>) -> Self {
        Self { recorded: history.files.amendments(), history, first_applied: None, amended: BTreeSet::new() }
    }

    /// A snapshot has replaced the machine.
    pub(crate) fn reset(&mut self) {
        (self.first_applied, self.amended) = Default::default();
    }

    /// Must be called before each payload. Returns whether [`Self::replay`] has anything to do.
    pub(crate) fn begin(&mut self, index: u64, payload: &Bytes) -> bool {
        let first_applied = *self.first_applied.get_or_insert(index);
        if let Some(Amend { index: amended, .. }) = amendment_in(payload)
            && amended >= first_applied
            && !self.amended.contains(&amended)
        {
            self.history.report_missed_amendment(amended);
        }
        !self.recorded.is_empty()
    }

    /// Repeats the amendments that the log entry got before a restart.
    pub(crate) async fn replay(&mut self, index: u64) -> io::Result<()> {
        let (covered, files) = (self.history.snapshot().index, Arc::clone(&self.history.files));
        if self.recorded.iter().all(|recorded| recorded.by <= covered) {
            self.recorded.clear();
            return offload(move || files.forget_amendments()).await?.map_err(io::Error::other);
        }
        for Amendment { by, .. } in self.recorded.clone().into_iter().filter(|it| it.amended == index) {
            let log = self.history.log();
            let found = offload(move || find_amendment(&log, by, by, |found| found.index == index)).await??;
            if let Some((by, amendment)) = found {
                self.amend(by, amendment).await?;
            }
        }
        Ok(())
    }

    /// Returns once the log entry at `index` is worth another try, however long that takes.
    ///
    /// # Errors
    /// The replica stops, or is still starting.
    pub(crate) async fn resolve(&mut self, blob: BlobRef, index: u64) -> io::Result<()> {
        match self.history.await_blob(blob, index).await? {
            Some((by, amendment)) => self.amend(by, amendment).await,
            None => Ok(()),
        }
    }

    async fn amend(&mut self, by: u64, amendment: Amend) -> io::Result<()> {
        let (history, index) = (Arc::clone(&self.history), amendment.index);
        let record = Amendment { amended: index, by };
        if !self.recorded.contains(&record) {
            let files = Arc::clone(&history.files);
            offload(move || files.record_amendment(record)).await?.map_err(io::Error::other)?;
            self.recorded.push(record);
        }
        let amendment = Arc::new(amendment);
        loop {
            let forked = history.cell.forked.lock().await;
            let ((mut fork, blobs), amendment) = (history.pinned(StateMachine::fork), Arc::clone(&amendment));
            match offload(move || fork.amend(&amendment, &blobs).map(|()| fork)).await? {
                Ok(fork) => break history.cell.replace(fork),
                Err(MissingBlob(blob)) => {
                    drop(forked);
                    Box::pin(self.resolve(blob, index)).await?;
                }
            }
        }
        for range in &amendment.ranges {
            tracing::error!(
                shard = %history.shard,
                "gave up {} entries, {} to {} of \"{}\" in database {}: log entry {index} needs them, and they are damaged on every replica",
                range.entries, range.first, range.last, range.key.name().escape_ascii(), range.key.database().get()
            );
        }
        self.amended.insert(index);
        let mut state = history.state.lock();
        (state.wants_snapshot, state.wants_repair) = (true, true);
        Ok(())
    }
}

impl ReplicaHistory {
    fn log(&self) -> ShardLog {
        self.network.log.shard(self.shard)
    }

    /// Returns once the blob is repaired, or an amendment for it is committed, with the index of that.
    async fn await_blob(self: &Arc<Self>, blob: BlobRef, index: u64) -> io::Result<Option<(u64, Amend)>> {
        let (since, mut searched, mut may_amend) = (Instant::now(), index, true);
        let waiting = async {
            loop {
                // An amendment comes first, because other replicas may have acted on it.
                let (log, from) = (self.log(), searched + 1);
                searched = searched.max(log.committed()?.map_or(0, |id| id.index.get()));
                let is_wanted = move |found: &Amend| (found.index, found.blob) == (index, blob);
                let found = offload(move || find_amendment(&log, from, searched, is_wanted)).await??;
                if found.is_some() {
                    return Ok(found);
                }
                let Err(unrepaired) = self.repair_or_note(blob).await else { return Ok(None) };
                self.report_awaited(blob, index, unrepaired).await;
                if self.is_starting.load(Ordering::Relaxed) {
                    return Err(io::Error::other(MissingBlob(blob)));
                }
                if unrepaired.applied_next > index {
                    let what = format!(
                        "log entry {index} needs damaged entries that the other replicas no longer have"
                    );
                    (self.context.on_lost)(self.shard, what);
                } else if unrepaired.is_certain && may_amend {
                    may_amend = self.request_amendment(blob, index).await?;
                }
                tokio::time::sleep(REPAIR_RETRY_AFTER).await;
            }
        };
        let resolved = self.stopping.run_until_cancelled(waiting).await;
        self.context.node.count_wait(since);
        let resolved = resolved.ok_or_else(|| io::Error::other(MissingBlob(blob)))??;
        let mut state = self.state.lock();
        (state.awaited, state.awaits_amendment) = (None, false);
        Ok(resolved)
    }

    async fn report_awaited(self: &Arc<Self>, blob: BlobRef, index: u64, unrepaired: Unrepaired) {
        self.state.lock().awaits_amendment = unrepaired.is_certain;
        if self.state.lock().awaited.is_none() {
            let what = describe(&self.locate([blob].into()).await).unwrap_or_else(|| "entries".to_owned());
            let what = format!("the shard applies nothing, because log entry {index} needs {what}");
            tracing::error!(shard = %self.shard, "{what}, which are damaged here and which no replica has sent");
            self.state.lock().awaited = Some(what);
        }
    }

    /// Whether the applier can go on only after further log entries have arrived.
    pub(crate) fn awaits_amendment(&self) -> bool {
        self.state.lock().awaits_amendment
    }

    /// It waits for the background repair, which finds out how far the damage goes. Returns false if there can be no amendment.
    async fn request_amendment(self: &Arc<Self>, blob: BlobRef, index: u64) -> io::Result<bool> {
        let is_located = matches!(self.lost_entries(), LostEntries::Located(_));
        let is_known = (self.context.version)() >= versions::ACCOUNTS && !mutants::is_on(Mutant::NeverAmend);
        if !self.cell.leads() || !is_located || !is_known {
            return Ok(true);
        }
        let ((fork, blobs), lost, log) =
            (self.pinned(StateMachine::fork), self.unreadable().lost, self.log());
        let plan = move || {
            let Some(amendment) = fork.amendment(index, blob, &lost, &blobs) else { return Ok(None) };
            // An earlier leader may have applied the log entries of its term, and acted on them.
            let term = log.vote()?.map_or(u64::MAX, |vote| vote.leader.term.get());
            let spreads = |id: LogId, payload: &Bytes| {
                (id.leader.term.get() < term && !fork.confines(&amendment, payload)).then_some(())
            };
            let is_confined = find_in_log(&log, index, u64::MAX - 1, spreads)?.is_none();
            io::Result::Ok(Some(is_confined.then_some(amendment)))
        };
        let Some(planned) = offload(plan).await?? else { return Ok(true) };
        let Some(amendment) = planned else {
            self.state.lock().awaited.iter_mut().for_each(|what| *what += NOT_CONFINED);
            tracing::error!(shard = %self.shard, "log entry {index} needs entries that are damaged on every replica{NOT_CONFINED}");
            return Ok(false);
        };
        let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
        part.push(&Command::Amend(amendment.into()));
        // Without a stamp of its own it makes no timer due.
        let mut batch = BatchBuilder::new(UnixMillis::default());
        batch.push_part(&part.finish());
        self.state.lock().wanted_amendment = Some(batch.finish());
        self.amendment_wanted.notify_one();
        Ok(true)
    }

    /// The next payload to propose; `None` once the replica stops.
    pub(crate) async fn next_amendment(&self) -> Option<Bytes> {
        loop {
            self.stopping.run_until_cancelled(self.amendment_wanted.notified()).await?;
            if let Some(payload) = self.state.lock().wanted_amendment.take() {
                return Some(payload);
            }
        }
    }

    /// The blob came back to this replica alone, for example with a file that somebody has restored.
    fn report_missed_amendment(&self, amended: u64) {
        if (self.context.placement)(self.shard).len() > 1 {
            let what = format!(
                "it has applied log entry {amended} with entries that the other replicas have given up"
            );
            (self.context.on_lost)(self.shard, what);
        }
    }
}

fn amendment_in(payload: &Bytes) -> Option<Amend> {
    let batch = Batch::stamp_of(payload)
        .filter(|stamp| stamp.get() == 0)
        .and_then(|_| Batch::decode(payload).ok())?;
    if let Command::Amend(amendment) = batch.parts.first()?.iter().next()?.ok()? {
        Some(*amendment)
    } else {
        None
    }
}

/// The first wanted amendment among these log entries, with its index.
fn find_amendment(
    log: &ShardLog,
    first: u64,
    last: u64,
    is_wanted: impl Fn(&Amend) -> bool,
) -> io::Result<Option<(u64, Amend)>> {
    find_in_log(log, first, last, |id, payload| {
        Some((id.index.get(), amendment_in(payload).filter(&is_wanted)?))
    })
}

fn find_in_log<T>(
    log: &ShardLog,
    mut first: u64,
    last: u64,
    find: impl Fn(LogId, &Bytes) -> Option<T>,
) -> io::Result<Option<T>> {
    while first <= last {
        let entries = log.read(LogIndex::new(first)..LogIndex::new(last + 1), READ_BYTES)?;
        let Some(end) = entries.last() else { break };
        first = end.id.index.get() + 1;
        for stored in entries {
            if let EntryPayload::Normal(payload) =
                Codec::decode(log_id_from_log(stored.id), stored.payload)?.payload
                && let Some(found) = find(stored.id, &payload.0)
            {
                return Ok(Some(found));
            }
        }
    }
    Ok(None)
}
