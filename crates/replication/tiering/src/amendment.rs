//! Gets a committed log entry past a blob that cannot be read here: by a repair or, if no replica has it, by an amendment. That is
//! a later log entry which says what all replicas give up before the earlier one. See decision 0037.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use rivermark_commands::command::Amend;
use rivermark_commands::{Batch, BatchBuilder, Command, MissingBlob, PartBuilder, StateMachine};
use rivermark_history::Amendment;
use rivermark_raft_log::LogId;
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_tasks::offload;
use rivermark_types::{BlobRef, LogIndex, SessionId, UnixMillis};
use tokio::time::Instant;

use crate::fetch::{Fetcher, Unrepaired};
use crate::reading::describe;
use crate::replica::{LostEntries, ReplicaHistory};

/// How long a log entry waits before it asks again for a blob that no replica has sent.
const REPAIR_RETRY_AFTER: Duration = Duration::from_millis(500);
/// How much of the log is read at a time.
const READ_BYTES: usize = 1 << 20;
const UNSAFE_TO_REPLAY: &str = ". They cannot be given up, because replaying the log without them could change other streams: put back \
    an intact copy of their file, or rescue the rest with `rivermark backup --folder --partial`";

/// The applier's side of amendments.
pub struct Amender {
    history: Arc<ReplicaHistory>,
    /// A copy of what the replica's files record.
    recorded: Vec<Amendment>,
    /// The first log entry that was applied to this machine, and those that were amended.
    first_applied: Option<u64>,
    amended: BTreeSet<u64>,
}

impl Amender {
    pub fn new(history: Arc<ReplicaHistory>) -> Self {
        Self { recorded: history.files.amendments(), history, first_applied: None, amended: BTreeSet::new() }
    }

    /// A snapshot has replaced the machine.
    pub fn reset(&mut self) {
        self.first_applied = None;
        self.amended.clear();
    }

    /// Must be called before each payload. Returns whether [`Self::replay`] has anything to do.
    pub fn begin(&mut self, index: u64, payload: &Bytes) -> bool {
        let first_applied = *self.first_applied.get_or_insert(index);
        if let Some(Amend { index: amended, .. }) = amendment_in(payload)
            && amended >= first_applied
            && !self.amended.contains(&amended)
        {
            self.report_missed_amendment(amended);
        }
        !self.recorded.is_empty()
    }

    /// Repeats the amendments that the log entry got before a restart.
    pub async fn replay(&mut self, index: u64) -> io::Result<()> {
        let covered = self.history.snapshot().index;
        let files = Arc::clone(&self.history.files);
        if self.recorded.iter().all(|recorded| recorded.by <= covered) {
            self.recorded.clear();
            return offload(move || files.forget_amendments()).await?.map_err(io::Error::other);
        }
        for Amendment { by, .. } in self.recorded.clone().into_iter().filter(|it| it.amended == index) {
            let history = Arc::clone(&self.history);
            let found =
                offload(move || find_amendment(&history, by, by, |found| found.index == index)).await??;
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
    pub async fn resolve(&mut self, blob: BlobRef, index: u64) -> io::Result<()> {
        match self.await_blob(blob, index).await? {
            Some((by, amendment)) => self.amend(by, amendment).await,
            None => Ok(()),
        }
    }

    async fn amend(&mut self, by: u64, amendment: Amend) -> io::Result<()> {
        let history = Arc::clone(&self.history);
        let index = amendment.index;
        let record = Amendment { amended: index, by };
        if !self.recorded.contains(&record) {
            let files = Arc::clone(&history.files);
            offload(move || files.record_amendment(record)).await?.map_err(io::Error::other)?;
            self.recorded.push(record);
        }
        let amendment = Arc::new(amendment);
        loop {
            let forked = history.cell.forked.lock().await;
            let (mut fork, blobs) = history.pinned(StateMachine::fork);
            let amendment = Arc::clone(&amendment);
            match offload(move || fork.amend(&amendment, &blobs).map(|()| fork)).await? {
                Ok(fork) => break history.cell.replace(fork),
                Err(MissingBlob(blob)) => {
                    drop(forked);
                    Box::pin(self.resolve(blob, index)).await?;
                }
            }
        }
        for range in &amendment.ranges {
            tracing::error!(target: "rivermark_raft::replica::history::amendment",
                shard = %history.shard,
                "gave up {} entries, {} to {} of \"{}\" in database {}: log entry {index} needs them, and they are damaged on every replica",
                range.entries, range.first, range.last, range.key.name().escape_ascii(), range.key.database().get()
            );
        }
        self.amended.insert(index);
        let mut state = history.state.lock();
        state.wants_snapshot = true;
        state.wants_repair = true;
        Ok(())
    }

    /// Returns once the blob is repaired, or an amendment for it is committed, with the index of that.
    async fn await_blob(&self, blob: BlobRef, index: u64) -> io::Result<Option<(u64, Amend)>> {
        let since = Instant::now();
        let mut searched = index;
        let mut may_amend = true;
        let waiting = async {
            loop {
                // An amendment comes first, because other replicas may have acted on it.
                let history = Arc::clone(&self.history);
                let from = searched + 1;
                searched = searched.max(history.log().committed()?.map_or(0, |id| id.index.get()));
                let is_wanted = move |found: &Amend| (found.index, found.blob) == (index, blob);
                let found = offload(move || find_amendment(&history, from, searched, is_wanted)).await??;
                if found.is_some() {
                    return Ok(found);
                }
                let Err(unrepaired) = Fetcher::new(&self.history).repair_or_note(blob).await else {
                    return Ok(None);
                };
                self.report_awaited(blob, index, unrepaired).await;
                if self.history.is_starting.load(Ordering::Relaxed) {
                    return Err(io::Error::other(MissingBlob(blob)));
                }
                if unrepaired.applied_next > index {
                    let what = format!(
                        "log entry {index} needs damaged entries that the other replicas no longer have"
                    );
                    (self.history.context.on_lost)(self.history.shard, what);
                } else if unrepaired.is_certain && may_amend {
                    may_amend = self.request_amendment(blob, index).await?;
                }
                tokio::time::sleep(REPAIR_RETRY_AFTER).await;
            }
        };
        let resolved = self.history.stopping.run_until_cancelled(waiting).await;
        self.history.context.node.count_wait(since);
        let resolved = resolved.ok_or_else(|| io::Error::other(MissingBlob(blob)))??;
        let mut state = self.history.state.lock();
        (state.awaited, state.awaits_amendment) = (None, false);
        Ok(resolved)
    }

    async fn report_awaited(&self, blob: BlobRef, index: u64, unrepaired: Unrepaired) {
        self.history.state.lock().awaits_amendment = unrepaired.is_certain;
        if self.history.state.lock().awaited.is_none() {
            let what =
                describe(&self.history.locate([blob].into()).await).unwrap_or_else(|| "entries".to_owned());
            let what = format!("the shard applies nothing, because log entry {index} needs {what}");
            tracing::error!(target: "rivermark_raft::replica::history::amendment", shard = %self.history.shard, "{what}, which are damaged here and which no replica has sent");
            self.history.state.lock().awaited = Some(what);
        }
    }

    /// A request waits for the background repair, which finds out how far the damage goes. Returns false if there can be no amendment.
    async fn request_amendment(&self, blob: BlobRef, index: u64) -> io::Result<bool> {
        let is_located = matches!(self.history.lost_entries(), LostEntries::Located(_));
        let may_amend = (self.history.context.may_amend)() && !mutants::is_on(Mutant::NeverAmend);
        if !self.history.cell.leads() || !is_located || !may_amend {
            return Ok(true);
        }
        let (fork, blobs) = self.history.pinned(StateMachine::fork);
        let lost = self.history.unreadable().lost;
        let history = Arc::clone(&self.history);
        let plan = move || {
            let Some(amendment) = fork.plan_amendment(index, blob, &lost, &blobs) else { return Ok(None) };
            // An earlier leader may have applied the log entries of its term, and acted on them.
            let term = history.log().vote()?.map_or(u64::MAX, |vote| vote.leader.term.get());
            let spreads = |id: LogId, payload: &Bytes| {
                (id.leader.term.get() < term && !fork.is_safe_to_replay(&amendment, payload)).then_some(())
            };
            let is_safe = find_in_log(&history, index, u64::MAX - 1, spreads)?.is_none();
            io::Result::Ok(Some(is_safe.then_some(amendment)))
        };
        let Some(planned) = offload(plan).await?? else { return Ok(true) };
        let Some(amendment) = planned else {
            if let Some(what) = &mut self.history.state.lock().awaited {
                *what += UNSAFE_TO_REPLAY;
            }
            tracing::error!(target: "rivermark_raft::replica::history::amendment", shard = %self.history.shard, "log entry {index} needs entries that are damaged on every replica{UNSAFE_TO_REPLAY}");
            return Ok(false);
        };
        let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
        part.push(&Command::Amend(amendment.into()));
        // Without a stamp of its own it makes no timer due.
        let mut batch = BatchBuilder::new(UnixMillis::default());
        batch.push_part(&part.finish());
        self.history.state.lock().wanted_amendment = Some(batch.finish());
        self.history.amendment_wanted.notify_one();
        Ok(true)
    }

    /// The blob came back to this replica alone, for example with a file that somebody has restored.
    fn report_missed_amendment(&self, amended: u64) {
        if (self.history.context.placement)(self.history.shard).len() > 1 {
            let what = format!(
                "it has applied log entry {amended} with entries that the other replicas have given up"
            );
            (self.history.context.on_lost)(self.history.shard, what);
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
    history: &ReplicaHistory,
    first: u64,
    last: u64,
    is_wanted: impl Fn(&Amend) -> bool,
) -> io::Result<Option<(u64, Amend)>> {
    find_in_log(history, first, last, |id, payload| {
        Some((id.index.get(), amendment_in(payload).filter(&is_wanted)?))
    })
}

fn find_in_log<T>(
    history: &ReplicaHistory,
    mut first: u64,
    last: u64,
    find: impl Fn(LogId, &Bytes) -> Option<T>,
) -> io::Result<Option<T>> {
    while first <= last {
        let entries = history.log().read(LogIndex::new(first)..LogIndex::new(last + 1), READ_BYTES)?;
        let Some(end) = entries.last() else { break };
        first = end.id.index.get() + 1;
        for stored in entries {
            let id = stored.id;
            if let Some(payload) = history.replication.payload_of(stored)?
                && let Some(found) = find(id, &payload)
            {
                return Ok(Some(found));
            }
        }
    }
    Ok(None)
}
