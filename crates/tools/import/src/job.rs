//! What all parts of a run share: the two sides, the limits on work in flight, and patience with failures.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use redis::Cmd;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};

use crate::arguments::ImportArguments;
use crate::databases::Databases;
use crate::endpoint::Endpoint;
use crate::fault::{Fault, Result};
use crate::model::{Key, Stream};
use crate::paging::Pager;
use crate::progress::{Progress, note};
use crate::server::Server;
use crate::source::{self, Dump, Epoch, Live, Source};
use crate::transactions::Transactions;

pub(crate) const HOW_TO_RESUME: &str = "Run the same command again to resume.";

/// Enough to hide the round trips to a distant source, and to fill the target's transactions.
const STREAMS_AT_ONCE: usize = 1024;
const ENTRY_BYTES_IN_FLIGHT: usize = 4 << 20;
/// A summary contains two entries. Until some have arrived, they are assumed to be this large.
const FIRST_SUMMARY_BYTES: usize = ENTRY_BYTES_IN_FLIGHT / 16;
/// A large group counts for one part in 64, so that several are read at once.
const PENDING_IN_FLIGHT: u32 = 64 * 1024;
const GROUP_WEIGHTS: RangeInclusive<u64> = 32..=1024;
/// How often the work on a stream starts again because the stream changed under it.
const ATTEMPTS: usize = 5;
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The result of some work for each stream, or why it failed for that stream.
pub(crate) type Results<'k, T> = Vec<(&'k Key, std::result::Result<T, String>)>;

pub(crate) struct Job<'a> {
    pub arguments: &'a ImportArguments,
    pub source: Source,
    pub target: Server,
    pub target_pager: Pager,
    /// Why the target cannot be used. Only a dry run goes on without it.
    pub target_error: Option<anyhow::Error>,
    pub databases: Databases,
    pub progress: Progress,
    /// How many entries this run has added to the target.
    pub copied: Cell<u64>,
    transactions: Transactions,
    pending: Semaphore,
    entry_bytes: Semaphore,
    summary_bytes: Semaphore,
    summary_turn: Mutex<()>,
    /// The size of recent summaries.
    summary_estimate: Cell<usize>,
    /// When the bytes read so far are paid for, at the rate of `--rate`.
    paid_at: Cell<Instant>,
}

/// Changes one stream at the target, on the grounds of what was read from the source in one epoch.
pub(crate) struct Writer<'a> {
    pub job: &'a Job<'a>,
    pub key: &'a Key,
    pub epoch: Epoch,
}

impl Writer<'_> {
    /// Fails if the source has begun another history, because what was read may be the result of a loss.
    pub async fn verify(&self) -> Result<Epoch> {
        let now = self.job.source.verified_epoch().await?;
        if now.history != self.epoch.history {
            return Err(Fault::Overtaken(format!(
                "the source keeps changing: {}",
                self.job.source.last_event()
            )));
        }
        Ok(now)
    }

    /// Applies all commands or none. No write reaches the target in another way.
    pub async fn apply(&self, commands: Vec<Cmd>) -> Result<()> {
        if commands.is_empty() {
            return Ok(());
        }
        self.verify().await?;
        Box::pin(self.job.transactions.apply(&self.job.target, self.key, commands)).await
    }
}

impl<'a> Job<'a> {
    pub async fn open(arguments: &'a ImportArguments) -> anyhow::Result<Self> {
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
        Ok(Self {
            arguments,
            source,
            target_pager: Pager::new(&target),
            target,
            target_error,
            databases,
            progress: Progress::default(),
            copied: Cell::new(0),
            transactions: Transactions::new(range_starts),
            pending: Semaphore::new(PENDING_IN_FLIGHT as usize),
            entry_bytes: Semaphore::new(bytes_in_flight(arguments)),
            summary_bytes: Semaphore::new(ENTRY_BYTES_IN_FLIGHT),
            summary_turn: Mutex::new(()),
            summary_estimate: Cell::new(FIRST_SUMMARY_BYTES),
            paid_at: Cell::new(Instant::now()),
        })
    }

    /// Reads a stream of the source. Streams with large entries are read few at a time.
    pub async fn source_stream(&self, key: &Key) -> Result<Option<Stream>> {
        let estimate = || self.summary_estimate.get().min(ENTRY_BYTES_IN_FLIGHT) as u32;
        let room = {
            // The estimate is taken at the front of the queue, where it is the most recent.
            let _turn = self.summary_turn.lock().await;
            self.summary_bytes.acquire_many(estimate()).await
        };
        let stream = self.source.stream(key).await?;
        let bytes = stream.as_ref().map_or(0, |stream| 2 * stream.entry_bytes);
        self.summary_estimate.update(|estimate| bytes.max(estimate - estimate / 16));
        drop(room);
        Ok(stream)
    }

    /// Waits until there is room in memory for a group with this many pending entries.
    pub async fn room_for_group(&self, pending: u64) -> SemaphorePermit<'_> {
        let weight = pending.clamp(*GROUP_WEIGHTS.start(), *GROUP_WEIGHTS.end()) as u32;
        self.pending.acquire_many(weight).await.expect("the semaphore is never closed")
    }

    /// The size to aim at for a page of entries.
    pub fn page_bytes(&self) -> usize {
        bytes_in_flight(self.arguments) / 8
    }

    /// Waits until there is room in memory for this many bytes of entries.
    pub async fn room(&self, bytes: usize) -> SemaphorePermit<'_> {
        let bytes = bytes.min(bytes_in_flight(self.arguments)) as u32;
        self.entry_bytes.acquire_many(bytes).await.expect("the semaphore is never closed")
    }

    /// Waits as long as `--rate` demands for bytes that were read from the source.
    pub async fn pace(&self, bytes: usize) {
        let Some(rate) = self.arguments.rate else { return };
        self.paid_at.update(|at| at.max(Instant::now()) + Duration::from_secs_f64(bytes as f64 / rate));
        tokio::time::sleep_until(self.paid_at.get().into()).await;
    }

    /// Does some work for each stream, many at a time, and returns the results in the order of the keys. After an
    /// outage, it goes on with the streams that were not done. A failure that concerns one stream does not stop the others.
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
                    Err(Fault::Overtaken(_)) if attempts < ATTEMPTS => attempts += 1,
                    Err(fault) if fault.is_about_stream() => return Ok(Err(fault.about(key))),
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

    /// Repeats some work until it gets through without an outage.
    pub async fn patiently<T>(&self, work: impl AsyncFn() -> Result<T>) -> anyhow::Result<T> {
        let mut outage = Outage::default();
        loop {
            match work().await {
                Ok(result) => return Ok(result),
                Err(fault) => self.recover(fault, &mut outage, 0).await?,
            }
        }
    }

    /// Returns when it is time for another try. `achieved` grows with the work done, which renews the patience.
    async fn recover(&self, fault: Fault, outage: &mut Outage, achieved: u64) -> anyhow::Result<()> {
        let since = outage.since.filter(|_| outage.achieved == achieved);
        let waited = since.map_or(Duration::ZERO, |since| since.elapsed());
        if !matches!(fault, Fault::Unavailable(_) | Fault::Overtaken(_)) || waited >= self.arguments.retry_for
        {
            bail!("{fault}. {HOW_TO_RESUME}");
        }
        if since.is_none() {
            note(&format!("Retrying: {fault}"));
            *outage = Outage { since: Some(Instant::now()), achieved };
        }
        self.source.live().inspect(|live| live.reconnect());
        self.target.reconnect(self.target.address().clone());
        tokio::time::sleep(RETRY_PAUSE).await;
        Ok(())
    }
}

#[derive(Default)]
struct Outage {
    since: Option<Instant>,
    achieved: u64,
}

fn bytes_in_flight(arguments: &ImportArguments) -> usize {
    arguments.rate.map_or(usize::MAX, |rate| rate as usize).min(ENTRY_BYTES_IN_FLIGHT)
}

/// Returns the first slot of each of the target's ranges.
async fn open_target(target: &mut Server, source: Option<&Live>) -> anyhow::Result<Vec<u16>> {
    const SAME: &str = "the source and the target are the same server or cluster: name the target with --to";
    let source = source.map(|live| &live.server);
    ensure!(source.is_none_or(|source| source.address() != target.address()), SAME);
    target.open().await?;
    let ranges = target.slot_ranges().await.unwrap_or_default();
    if let Some(source) = source {
        ensure!(target.about.get("run_id").is_none_or(|id| source.about.get("run_id") != Some(id)), SAME);
        ensure!(source.slot_ranges().await? != ranges || ranges.is_empty(), SAME);
    }
    let version = target.about.get("redis_version");
    let major = version.and_then(|version| version.split('.').next()?.parse::<u32>().ok());
    ensure!(
        major.is_none_or(|major| major >= 7),
        "the target must be Rivermark, Valkey, or Redis 7 or later"
    );
    Ok(ranges.iter().map(|range| range.first).collect())
}
