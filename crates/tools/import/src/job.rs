//! The shared state of an import: both sides, the limits on work in flight, and the retry logic.

pub(crate) mod group_tasks;
pub(crate) mod saved;
mod sites;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use redis::Cmd;
use rivermark_standby::{Role, RoleInfo, Session, Site};
use tokio::sync::{Mutex, OnceCell, Semaphore, SemaphorePermit};

use self::saved::SavedFiles;
use crate::arguments::ImportArguments;
use crate::databases::Databases;
use crate::endpoint::Endpoint;
use crate::fault::{Fault, Result};
use crate::model::{DefaultPolicy, Key, Stream};
use crate::paging::Pager;
use crate::progress::{Progress, counted, note};
use crate::report::abbreviate;
use crate::server::Server;
use crate::source::{self, Dump, Epoch, Live, Source};
use crate::transactions::Transactions;

pub(crate) const HOW_TO_RESUME: &str = "Run the same command again to resume.";

/// Enough to hide the round trips to a distant source, and to fill the target's transactions.
pub(crate) const STREAMS_AT_ONCE: usize = 1024;
const ENTRY_BYTES_IN_FLIGHT: usize = 4 << 20;
/// A summary contains two entries. Until some have arrived, they are assumed to be this large.
const FIRST_SUMMARY_BYTES: usize = ENTRY_BYTES_IN_FLIGHT / 16;
/// A large group takes 1/64 of this limit, so that several are read concurrently.
const PENDING_IN_FLIGHT: u32 = 64 * 1024;
const GROUP_WEIGHTS: RangeInclusive<u64> = 32..=1024;
/// The maximum number of attempts for a stream that changes concurrently.
const ATTEMPTS: usize = 5;
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The result of some work for each stream, or why it failed for that stream.
pub(crate) type Results<'k, T> = Vec<(&'k Key, std::result::Result<T, String>)>;

pub(crate) struct Job<'a> {
    pub arguments: &'a ImportArguments,
    pub source: Source,
    pub target: Server,
    pub target_pager: Pager,
    /// Why the target cannot be used. Only a dry run continues without it.
    pub target_error: Option<anyhow::Error>,
    pub databases: Databases,
    pub progress: Progress,
    /// How many entries this run has added to the target.
    pub copied: Cell<u64>,
    pub queues: QueueState,
    /// Set once this run follows for a standby.
    pub session: std::cell::OnceCell<Session>,
    /// Whether `--check` compares a standby, whose streams are meant to be suspended.
    pub checks_standby: bool,
    pub saved: SavedFiles,
    pub transactions: Transactions,
    /// The numbers of the connections on which a follower has a long request in flight.
    busy_connections: RefCell<BTreeSet<u16>>,
    pending: Semaphore,
    entry_bytes: Semaphore,
    target_bytes: Semaphore,
    summary_bytes: Semaphore,
    summary_queue: Mutex<()>,
    /// The size of recent summaries.
    summary_estimate: Cell<usize>,
    /// The earliest time for the next read that keeps within `--rate`.
    next_read_at: Cell<Instant>,
}

/// What this run knows about policies at the target.
#[derive(Default)]
pub(crate) struct QueueState {
    /// `None` if the user may not list them.
    pub defaults: OnceCell<Option<Vec<DefaultPolicy>>>,
    /// The streams that it has asked to suspend, and whether the target has confirmed that.
    pub suspended: RefCell<BTreeMap<Key, bool>>,
    /// Why the target does not suspend a stream.
    pub refusals: RefCell<BTreeMap<Key, String>>,
    /// The notes that it has printed.
    pub notes: RefCell<BTreeSet<String>>,
}

impl QueueState {
    pub fn is_suspended(&self, key: &Key) -> bool {
        self.suspended.borrow().get(key) == Some(&true)
    }
}

/// Writes to one stream at the target, based on what was read from the source in one epoch.
pub(crate) struct Writer<'a> {
    pub job: &'a Job<'a>,
    pub key: &'a Key,
    pub epoch: Epoch,
}

impl<'a> Writer<'a> {
    pub fn new(job: &'a Job<'a>, key: &'a Key) -> Self {
        Self { job, key, epoch: job.source.epoch() }
    }

    /// Fails if the source may have lost data since the writer was created, because what was read may reflect that.
    pub async fn verify(&self) -> Result<Epoch> {
        if let Some(session) = self.job.session.get() {
            Box::pin(session.verify_source(self.job)).await?;
            return Ok(self.epoch);
        }
        let now = self.job.source.verified_epoch().await?;
        if now.generation != self.epoch.generation {
            return Err(Fault::ConcurrentChange(format!(
                "the source keeps changing: {}",
                self.job.source.last_event()
            )));
        }
        Ok(now)
    }

    /// Applies all commands or none. Every write reaches the target through a writer.
    pub async fn apply(&self, commands: Vec<Cmd>) -> Result<()> {
        if commands.is_empty() {
            return Ok(());
        }
        self.verify().await?;
        self.commit(commands).await
    }

    /// Renames a key of a standby. Does nothing if the key is missing, as it is after an attempt whose reply was lost.
    /// Unlike other writes, it does not contact the source, so the caller must have checked that the source has lost no data.
    pub async fn rename(&self, to: &Key) -> Result<()> {
        let rename = self.key.command("XSTANDBY RENAME").arg(&to.name.0).arg(self.import_id().await?).take();
        match self.job.target.apply(self.key, vec![rename]).await {
            Err(Fault::ConcurrentChange(_)) => Ok(()),
            other => other,
        }
    }

    async fn commit(&self, mut commands: Vec<Cmd>) -> Result<()> {
        let Self { job, key, .. } = *self;
        let import = self.import_id().await?;
        if let Some(id) = import {
            commands.insert(0, key.command("XIMPORT WRITE").arg(id).take());
        }
        Box::pin(job.transactions.apply(&job.target, key, commands, import.is_some())).await
    }

    /// Returns the id for XIMPORT WRITE. Without that command, a standby refuses a write, and a suspended stream guards against it.
    async fn import_id(&self) -> Result<Option<u64>> {
        let Self { job, key, .. } = *self;
        match job.session.get() {
            Some(session) => Ok(Some(Box::pin(session.id_for_write(job)).await?)),
            None => Ok((job.queues.is_suspended(key) && job.target.knows_standbys()).then_some(0)),
        }
    }
}

impl<'a> Job<'a> {
    pub async fn open(arguments: &'a ImportArguments) -> anyhow::Result<Self> {
        let saved = SavedFiles::new(arguments.save.as_deref())?;
        let source =
            (!source::is_file(&arguments.source)).then(|| Endpoint::source(arguments)).transpose()?;
        let target = Endpoint::target(arguments)?;
        let in_url = source.as_ref().and_then(|source| source.database);
        let databases = Databases::choose((&arguments.db, in_url), (&arguments.to_db, target.database))?;
        let source = match source {
            Some(endpoint) => Source::Live(Box::new(Live::open(endpoint, &databases).await?)),
            None => Source::Dump(Box::new(Dump::open(arguments, &databases)?)),
        };
        let mut target = Server::new(target, databases.clone());
        let (range_starts, target_error) = match open_target(&mut target, source.live()).await {
            Ok(range_starts) => (range_starts, None),
            Err(error) if arguments.dry_run => (Vec::new(), Some(error)),
            Err(error) => return Err(error),
        };
        let mut job = Self {
            arguments,
            source,
            session: std::cell::OnceCell::new(),
            checks_standby: false,
            saved,
            target_pager: Pager::new(&target),
            target,
            target_error,
            databases,
            progress: Progress::default(),
            copied: Cell::new(0),
            queues: QueueState::default(),
            transactions: Transactions::new(range_starts),
            pending: Semaphore::new(PENDING_IN_FLIGHT as usize),
            busy_connections: RefCell::default(),
            entry_bytes: Semaphore::new(bytes_in_flight(arguments)),
            target_bytes: Semaphore::new(ENTRY_BYTES_IN_FLIGHT),
            summary_bytes: Semaphore::new(ENTRY_BYTES_IN_FLIGHT),
            summary_queue: Mutex::new(()),
            summary_estimate: Cell::new(FIRST_SUMMARY_BYTES),
            next_read_at: Cell::new(Instant::now()),
        };
        if arguments.check.is_some() && job.target.knows_standbys() {
            let info = RoleInfo::read(&job, Site::Standby).await;
            job.checks_standby = info.is_ok_and(|it| it.role == Role::Standby);
        }
        Ok(job)
    }

    /// Reads a stream of the source. Streams with large entries are read few at a time.
    pub async fn source_stream(&self, key: &Key) -> Result<Option<Stream>> {
        let estimate = || self.summary_estimate.get().min(ENTRY_BYTES_IN_FLIGHT) as u32;
        let permit = {
            // The estimate is taken at the front of the queue, where it is the most recent.
            let _guard = self.summary_queue.lock().await;
            self.summary_bytes.acquire_many(estimate()).await
        };
        let stream = self.source.stream(key).await?;
        let bytes = stream.as_ref().map_or(0, |stream| 2 * stream.entry_bytes);
        self.summary_estimate.update(|estimate| bytes.max(estimate - estimate / 16));
        drop(permit);
        Ok(stream)
    }

    /// Acquires a permit for the memory of a group with this many pending entries.
    pub async fn reserve_for_group(&self, pending: u64) -> SemaphorePermit<'_> {
        self.pending.acquire_many(group_weight(pending)).await.expect("the semaphore is never closed")
    }

    /// The target size of a page of entries.
    pub fn page_bytes(&self) -> usize {
        bytes_in_flight(self.arguments) / 8
    }

    /// Acquires a permit for this many bytes of entries.
    pub async fn reserve_entry_bytes(&self, bytes: usize) -> SemaphorePermit<'_> {
        let bytes = bytes.min(bytes_in_flight(self.arguments)) as u32;
        self.entry_bytes.acquire_many(bytes).await.expect("the semaphore is never closed")
    }

    /// Acquires a permit for this many bytes of the target's values.
    pub async fn reserve_target_bytes(&self, bytes: usize) -> SemaphorePermit<'_> {
        let bytes = bytes.min(ENTRY_BYTES_IN_FLIGHT) as u32;
        self.target_bytes.acquire_many(bytes).await.expect("the semaphore is never closed")
    }

    pub fn selects_all_keys(&self) -> bool {
        self.arguments.patterns.is_empty()
            && self.arguments.exclude.is_empty()
            && self.databases.chosen().is_none()
    }

    pub fn copies_values(&self) -> bool {
        self.arguments.values || self.arguments.standby
    }

    /// Accounts for bytes read from the source, and sleeps as long as `--rate` requires.
    pub async fn throttle(&self, bytes: usize) {
        let Some(rate) = self.arguments.rate else { return };
        self.next_read_at.update(|at| at.max(Instant::now()) + Duration::from_secs_f64(bytes as f64 / rate));
        tokio::time::sleep_until(self.next_read_at.get().into()).await;
    }

    /// Runs `work` for each stream concurrently, and returns the results in the order of the keys. After an outage, it
    /// continues with the unfinished streams. A failure that concerns one stream does not stop the others.
    pub async fn each<'k, T>(
        &self,
        keys: &'k BTreeSet<Key>,
        work: impl AsyncFn(&Key) -> Result<T>,
    ) -> anyhow::Result<Results<'k, T>> {
        let attempt = async |key: &Key| {
            if !self.databases.fits_target(key.database) {
                let from = key.database;
                return Ok(Err(format!(
                    "Rivermark has no database {from}. Copy it with --db {from} --to-db NUMBER"
                )));
            }
            let mut attempts = 1;
            loop {
                match work(key).await {
                    Err(Fault::ConcurrentChange(_)) if attempts < ATTEMPTS => attempts += 1,
                    Err(fault) if fault.is_about_stream() => return Ok(Err(fault.message_for(key))),
                    other => return other.map(Ok),
                }
            }
        };
        let mut results: Vec<(&Key, Option<_>)> = keys.iter().map(|key| (key, None)).collect();
        let mut outage = Outage::default();
        loop {
            let open = stream::iter(results.iter_mut().filter(|(_, result)| result.is_none()));
            let all = open.map(Ok).try_for_each_concurrent(STREAMS_AT_ONCE, async |(key, result)| {
                *result = Some(attempt(key).await?);
                self.progress.count_stream();
                Ok(())
            });
            let Err(fault) = all.await else { break };
            let done = results.iter().filter(|(_, result)| result.is_some()).count() as u64;
            self.recover(fault, &mut outage, done + self.copied.get()).await?;
        }
        Ok(results.into_iter().filter_map(|(key, result)| Some((key, result?))).collect())
    }

    /// Retries `work` until it completes without an outage.
    pub async fn with_retries<T>(&self, work: impl AsyncFn() -> Result<T>) -> anyhow::Result<T> {
        let mut outage = Outage::default();
        loop {
            match work().await {
                Ok(result) => return Ok(result),
                Err(fault) => self.recover(fault, &mut outage, 0).await?,
            }
        }
    }

    /// Reconnects and returns when it is time to retry. `work_done` counts the work done; any progress resets the retry
    /// timeout.
    async fn recover(&self, fault: Fault, outage: &mut Outage, work_done: u64) -> anyhow::Result<()> {
        let since = outage.since.filter(|_| outage.work_done == work_done);
        let waited = since.map_or(Duration::ZERO, |since| since.elapsed());
        ensure!(!matches!(fault, Fault::Stopped(_)), fault);
        let is_overdue =
            waited >= self.arguments.retry_for && (!self.arguments.standby || self.arguments.resync);
        if !matches!(fault, Fault::Unavailable(_) | Fault::ConcurrentChange(_)) || is_overdue {
            bail!("{fault}. {HOW_TO_RESUME}");
        }
        if since.is_none() {
            *outage = Outage { since: Some(Instant::now()), work_done, printed: BTreeSet::new() };
        }
        // The first fault of an outage is often only a closed connection.
        if outage.printed.len() < PRINTED_FAULTS_MAX && outage.printed.insert(fault.to_string()) {
            note(&format!("Retrying: {fault}"));
        }
        if let Some(session) = self.session.get() {
            session.note_outage(fault.to_string()).await;
        }
        if let Some(live) = &self.source.live() {
            Box::pin(live.reconnect()).await;
        }
        Box::pin(self.target.fail_over()).await;
        tokio::time::sleep(RETRY_PAUSE).await;
        Ok(())
    }
}

/// How many different faults of one outage are printed.
const PRINTED_FAULTS_MAX: usize = 16;

#[derive(Default)]
struct Outage {
    since: Option<Instant>,
    work_done: u64,
    printed: BTreeSet<String>,
}

pub(crate) fn ensure_nothing_lost(job: &Job<'_>, lost: &BTreeSet<Key>, noun: &str) -> anyhow::Result<()> {
    if lost.is_empty() {
        return Ok(());
    }
    let target = job.target.address();
    bail!(
        "the source seems to have lost data: {}. All or part of {} is missing: {}.\n\
         The import has stopped, and has deleted none of that data from {target}. You can:\n  \
         - Switch to {target} as it is. It lacks the latest writes to the source; --check shows where.\n  \
         - Restore the source's data, and run the import again.\n  \
         - Run the import again now, without --replace. Missing {noun}s stay at the target, and {noun}s that differ \
         are reported and left alone.",
        job.source.last_event(),
        counted(lost.len() as u64, noun),
        abbreviate(lost)
    )
}

fn group_weight(pending: u64) -> u32 {
    pending.clamp(*GROUP_WEIGHTS.start(), *GROUP_WEIGHTS.end()) as u32
}

fn bytes_in_flight(arguments: &ImportArguments) -> usize {
    arguments.rate.map_or(usize::MAX, |rate| rate as usize).min(ENTRY_BYTES_IN_FLIGHT)
}

/// Returns the first slot of each of the target's ranges.
async fn open_target(target: &mut Server, source: Option<&Live>) -> anyhow::Result<Vec<u16>> {
    const SAME: &str =
        "the source and the target are the same server or cluster: specify the target with --to";
    let source = source.map(|live| &live.server);
    ensure!(source.is_none_or(|source| source.address() != target.address()), SAME);
    target.open().await?;
    let ranges = target.slot_ranges().await.unwrap_or_default();
    if let Some(source) = source {
        ensure!(
            target.server_info.get("run_id").is_none_or(|id| source.server_info.get("run_id") != Some(id)),
            SAME
        );
        ensure!(source.slot_ranges().await? != ranges || ranges.is_empty(), SAME);
    }
    let version = target.server_info.get("redis_version");
    let major = version.and_then(|version| version.split('.').next()?.parse::<u32>().ok());
    ensure!(
        major.is_none_or(|major| major >= 7),
        "the target must be Rivermark, Valkey, or Redis 7 or later"
    );
    Ok(ranges.iter().map(|range| range.first).collect())
}
