//! What all parts of a run share: the two sides, the limits on work in flight, and patience with failures.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use redis::cmd;
use rivermark_types::limits::DATABASES;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::arguments::ImportArguments;
use crate::endpoint::Endpoint;
use crate::fault::{Fault, Result};
use crate::model::Key;
use crate::progress::{Progress, note};
use crate::server::Server;

pub(crate) const HOW_TO_RESUME: &str = "Run the same command again to resume.";

/// Enough to hide the round trips to a distant source.
const STREAMS_AT_ONCE: usize = 256;
pub(crate) const GROUPS_AT_ONCE: usize = 64;
const ENTRY_BYTES_IN_FLIGHT: usize = 4 << 20;
/// A read waits for the writes before it on the same connection, and those wait for disks.
const TARGET_LANES: u16 = 16;
/// How often the work on a stream starts again because the stream changed under it.
const ATTEMPTS: usize = 5;
const RETRY_PAUSE: Duration = Duration::from_millis(500);

pub(crate) struct Job<'a> {
    pub arguments: &'a ImportArguments,
    pub source: Server,
    pub target: Server,
    /// Why the target cannot be used. Only a dry run goes on without it.
    pub target_error: Option<anyhow::Error>,
    pub databases: BTreeSet<u8>,
    pub progress: Progress,
    /// How many entries this run has added to the target.
    pub copied: Cell<u64>,
    pub group_turns: Semaphore,
    entry_bytes: Semaphore,
    /// When the bytes read so far are paid for, at the rate of `--rate`.
    paid_at: Cell<Instant>,
}

impl<'a> Job<'a> {
    pub async fn open(arguments: &'a ImportArguments) -> anyhow::Result<Self> {
        let (source, target) = (Endpoint::source(arguments)?, Endpoint::target(arguments)?);
        let chosen = chosen_databases(arguments, &source, &target)?;
        let (mut source, mut target) = (Server::new(source, 1), Server::new(target, TARGET_LANES));
        source.open().await?;
        let target_error = match open_target(&mut target, &source).await {
            Err(error) if !arguments.dry_run => return Err(error),
            opened => opened.err(),
        };
        Ok(Self {
            arguments,
            databases: if chosen.is_empty() { offered_databases(&source).await? } else { chosen },
            source,
            target,
            target_error,
            progress: Progress::default(),
            copied: Cell::new(0),
            group_turns: Semaphore::new(GROUPS_AT_ONCE),
            entry_bytes: Semaphore::new(bytes_in_flight(arguments)),
            paid_at: Cell::new(Instant::now()),
        })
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
    /// outage, it goes on with the streams that were not done.
    pub async fn each<'k, T>(
        &self,
        keys: &'k BTreeSet<Key>,
        work: impl AsyncFn(&Key) -> Result<T>,
    ) -> anyhow::Result<Vec<(&'k Key, T)>> {
        let attempt = async |key: &Key| {
            let mut attempts = 1;
            loop {
                match work(key).await {
                    Err(Fault::Overtaken(_)) if attempts < ATTEMPTS => attempts += 1,
                    other => return other,
                }
            }
        };
        let mut results: Vec<(&Key, Option<T>)> = keys.iter().map(|key| (key, None)).collect();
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
        self.source.disconnect();
        self.target.disconnect();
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

async fn open_target(target: &mut Server, source: &Server) -> anyhow::Result<()> {
    const SAME: &str = "the source and the target are the same server or cluster: name the target with --to";
    ensure!(source.address() != target.address(), SAME);
    target.open().await?;
    let (ours, theirs) = (target.info("server").await?, source.info("server").await?);
    ensure!(ours.get("run_id").is_none_or(|id| theirs.get("run_id") != Some(id)), SAME);
    let leaders = source.leaders().await?;
    ensure!(leaders.is_empty() || target.leaders().await.ok() != Some(leaders), SAME);
    let major = ours.get("redis_version").and_then(|version| version.split('.').next()?.parse::<u32>().ok());
    ensure!(
        major.is_none_or(|major| major >= 7),
        "the target must be Rivermark, Valkey, or Redis 7 or later"
    );
    Ok(())
}

/// Empty if the user did not choose.
fn chosen_databases(
    arguments: &ImportArguments,
    source: &Endpoint,
    target: &Endpoint,
) -> anyhow::Result<BTreeSet<u8>> {
    let mut chosen: BTreeSet<u8> = arguments.db.iter().cloned().flatten().collect();
    if let Some(named) = source.database.filter(|_| chosen.is_empty()) {
        let last = DATABASES - 1;
        ensure!((0..=last.into()).contains(&named), "Rivermark has databases 0 to {last}, but not {named}");
        chosen.insert(named as u8);
    }
    let keeps_number = |named: i64| match chosen.len() {
        0 => named == 0,
        _ => chosen.iter().all(|database| i64::from(*database) == named),
    };
    ensure!(
        target.database.is_none_or(keeps_number),
        "streams keep the number of their database: remove the number from --to"
    );
    Ok(chosen)
}

/// Clusters and many hosts have only database 0.
async fn offered_databases(source: &Server) -> Result<BTreeSet<u8>> {
    let mut offered = BTreeSet::from([0]);
    for database in 1..DATABASES {
        match source.ask(cmd("SELECT").arg(database)).await {
            Ok(_) => offered.insert(database),
            Err(Fault::Refused(_)) => break,
            Err(Fault::Forbidden(_)) => {
                note("Only database 0 is read, because the user may not run SELECT at the source.");
                break;
            }
            Err(fault) => return Err(fault),
        };
    }
    // The connection is in the wrong database.
    source.disconnect();
    Ok(offered)
}
