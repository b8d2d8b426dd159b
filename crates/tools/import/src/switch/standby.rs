//! `--standby`: follows a Rivermark cluster until the target is promoted. docs/decisions/0045-a-standby-has-one-writer.md has the reasons.
//!
//! Each pass takes the keys that had changed at the source by some time, and makes them equal. When it has ended, the copy is
//! complete up to that time. What a pass leaves unfinished holds that time back.

mod completeness;
mod metadata;
mod overlap;
mod pass;
mod past_transfers;
mod resync;
mod saved_groups;
mod start;
mod steps;
mod write_barrier;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use rivermark_output::human;
use tokio::time::{sleep, sleep_until, timeout};

use self::completeness::Completeness;
use self::pass::Backlog;
use self::past_transfers::Search;
use self::start::{Facts, Start};
use crate::fault::{Fault, Result};
use crate::job::Job;
use crate::job::follower::{CopySource, Follower, RoleInfo};
use crate::mirror::{Mirror, Pass};
use crate::model::Key;
use crate::progress::{counted, note};
use crate::report::{Verdict, print};
use crate::source::Live;
use crate::source::changes::{ChangedKeys, Position};
use crate::{discover, queues};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
const REPORT_INTERVAL: Duration = Duration::from_millis(200);
/// How often the follower looks for new nodes and shards, and for changes that an operator has made to the standby's metadata.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);
/// A stream that has waited for another one for this long is named in the standby's status.
const POSTPONEMENT_REPORTED_AFTER: Duration = Duration::from_secs(10);
const LAST_REPORT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn run(job: &Job<'_>) -> anyhow::Result<Verdict> {
    let Some(live) =
        job.source.live().filter(|live| live.position().is_some() && job.target.knows_standbys())
    else {
        bail!(
            "--standby needs Rivermark 0.5 or later on both sides, after `rivermark cluster finish-upgrade`, and users with +info and +xstandby. \
               To follow another source, use --follow"
        );
    };
    ensure!(
        live.known_databases.iter().all(|it| job.databases.at_target(*it) == *it),
        "a standby keeps the numbers of its databases: remove the database from --to"
    );
    let facts = job.with_retries(async || read_facts(job, live).await).await?;
    let start = match start::decide(&facts) {
        Ok(start) => start,
        Err(refusal) => {
            note(&format!("rivermark: {refusal}. Nothing was changed."));
            return Ok(Verdict::Different);
        }
    };
    if job.arguments.resync {
        resync::ensure_temporary_names_are_selected(job, live).await?;
    }
    let source = CopySource {
        address: live.server.address().to_string(),
        cluster_id: facts.source.cluster_id.clone(),
        selection: selection(job),
        losses: if start == Start::Continue { facts.losses.to_text() } else { String::new() },
    };
    if !job.arguments.patterns.is_empty() && source.selection != facts.target.source.selection {
        ensure_patterns_match(job, live).await?;
    }
    let cursor = if start == Start::Continue { facts.target.cursor.clone() } else { position(live).cursor };
    let follower = job.follower.get_or_init(|| Follower::new(&facts.target, source, cursor.stamps));
    let standby = Standby { job, live, follower, mirror: Mirror::new(job), facts };
    let result = tokio::select! {
        result = Box::pin(standby.follow(start)) => result,
        fault = standby.report_forever() => Err(fault.into()),
        never = standby.poll_forever() => match never {},
    };
    if let Err(error) = &result {
        standby.report_end(error).await?;
    }
    result.map(|()| Verdict::Equal)
}

/// A pattern may name a dead-letter stream, which does not exist until a job has failed.
async fn ensure_patterns_match(job: &Job<'_>, live: &Live) -> anyhow::Result<()> {
    let keys = job.with_retries(async || discover::keys(job, live).await).await?;
    let mut future_keys = BTreeSet::new();
    if job.arguments.ensure_patterns_match(&[&keys, &future_keys]).is_ok() {
        return Ok(());
    }
    let read_names = async |key: &Key| {
        let stream = job.source_stream(key).await?.unwrap_or_default();
        Ok(Vec::from_iter(stream.summary.policies.dead_letter_streams()))
    };
    for (key, names) in job.each(&keys, read_names).await? {
        future_keys.extend(names.into_iter().flatten().map(|name| Key { database: key.database, name }));
    }
    job.arguments.ensure_patterns_match(&[&keys, &future_keys])
}

async fn read_facts(job: &Job<'_>, live: &Live) -> Result<Facts> {
    let keyspace = job.target.info(&(job.target.seed(), 0), &["keyspace"]).await?;
    let target = RoleInfo::read(&job.target).await?;
    let reply = live.server.send(&target.cursor.request()).await?;
    let (now, _) = Position::parse(reply, Instant::now(), &job.databases)?;
    Ok(Facts {
        source: RoleInfo::read(&live.server).await?,
        target,
        rollback: now.rollback(),
        losses: position(live).losses,
        has_keys: keyspace.keys().any(|name| name.starts_with("db")),
        resyncs: job.arguments.resync,
        replaces: job.arguments.replace,
    })
}

fn position(live: &Live) -> Position {
    live.position().expect("the source of a standby lists its changes")
}

fn selection(job: &Job<'_>) -> String {
    let matches = job.arguments.patterns.iter().map(|pattern| format!("--match {pattern:?}"));
    let excludes = job.arguments.exclude.iter().map(|pattern| format!("--exclude {pattern:?}"));
    let databases = job.databases.chosen().into_iter().flatten().map(|database| format!("--db {database}"));
    matches.chain(excludes).chain(databases).collect::<Vec<_>>().join(" ")
}

struct Standby<'a> {
    job: &'a Job<'a>,
    live: &'a Live,
    follower: &'a Follower,
    mirror: Mirror<'a>,
    facts: Facts,
}

impl Standby<'_> {
    /// Returns only after a resync, or with an error.
    async fn follow(&self, start: Start) -> anyhow::Result<()> {
        let Self { job, live, follower, .. } = *self;
        job.with_retries(async || self.refresh_nodes().await).await?;
        job.with_retries(async || follower.report(&job.target).await).await?;
        note(&format!("{} is a read-only standby of {}.", job.target.address(), job.source));
        if start == Start::SaveFirst {
            Box::pin(self.save()).await?;
        }
        let mut backlog = Backlog::default();
        let mut completeness = Completeness::unknown();
        let mut owes_announcement = false;
        let mut topology_epoch = None;
        let mut refreshed_at = Instant::now();
        let started_at = Instant::now();
        loop {
            job.with_retries(async || self.poll().await).await?;
            let position = position(live);
            let (keys, pass) = self.changed_keys(&mut backlog).await?;
            owes_announcement |= pass == Pass::Quick;
            if topology_epoch.replace(position.topology_epoch) != Some(position.topology_epoch) {
                job.with_retries(async || metadata::copy(job, live).await).await?;
            }
            backlog = Box::pin(self.pass(keys, pass, backlog)).await?;
            follower.note_seen(live.stamps());
            if !job.queues.skipping_jobs.take().is_empty() {
                // Those jobs can be newer than the cursors that this pass has copied.
                backlog.unfinished = None;
            }
            if follower.has_discarded.take() || backlog.unfinished.is_none() {
                completeness = Completeness::unknown();
            }
            let failures = &mut backlog.failures;
            failures.extend(queues::waiting_dead_letters(job, &position));
            if let Some((key, reason)) = failures.first() {
                let problem =
                    format!("cannot copy {}, such as {key}: {reason}", counted(failures.len() as u64, "key"));
                ensure!(!job.arguments.resync, problem);
                self.report_problem(&problem);
                sleep(PAUSE_AFTER_FAILURE).await;
                continue;
            }
            let age = follower.complete_at.get().map_or(started_at, |(_, at)| at).elapsed();
            let overdue = backlog.postponed.pop_first().filter(|_| age > POSTPONEMENT_REPORTED_AFTER);
            if let Some((key, reason)) = overdue.as_ref() {
                self.report_problem(&format!("cannot finish copying {key}: {reason}"));
            }
            let time = (position.asked_at, position.time_ms);
            let Some((asked_at, complete_at)) =
                backlog.unfinished.take().and_then(|it| completeness.end_pass(time, it))
            else {
                sleep_until((position.asked_at + POLL_INTERVAL).into()).await;
                continue;
            };
            follower.complete_at.set(Some((complete_at, asked_at)));
            if overdue.is_none() {
                owes_announcement |= !follower.problem.take().is_empty();
            }
            if std::mem::take(&mut owes_announcement) {
                job.with_retries(async || follower.report(&job.target).await).await?;
                print(&format!("The copy is complete up to {} UTC.", human::utc(complete_at)));
            }
            if job.arguments.resync {
                print(
                    "To keep it up to date, start the follower: the same command without --resync, --replace and --save.",
                );
                return Ok(());
            }
            if refreshed_at.elapsed() >= REFRESH_INTERVAL {
                job.with_retries(async || self.refresh_nodes().await).await?;
                refreshed_at = Instant::now();
                topology_epoch = None;
            }
            sleep_until((position.asked_at + POLL_INTERVAL).into()).await;
        }
    }

    fn report_problem(&self, problem: &str) {
        if self.follower.problem.replace(problem.to_owned()) != problem {
            note(&format!("Retrying: {problem}"));
        }
    }

    async fn poll(&self) -> Result<()> {
        self.live.poll().await?;
        self.job.ensure_standby_may_follow()
    }

    /// If the source does not know which keys have changed, these are all keys of both sides, and a quick pass skips many of them.
    /// The backlog then gets a new search, because the transfers are unknown too.
    async fn changed_keys(&self, backlog: &mut Backlog) -> anyhow::Result<(ChangedKeys, Pass)> {
        let job = self.job;
        if let Some(mut keys) = self.live.take_changes() {
            keys.all.retain(|key| job.arguments.selects(&key.name.0));
            return Ok((keys, Pass::Thorough));
        }
        let mut keys = job.with_retries(async || discover::keys(job, self.live).await).await?;
        let mut copied = job.with_retries(async || discover::keys_of_target(job, None).await).await?;
        let is_first_copy = copied.is_empty() && self.follower.complete_at.get().is_none();
        // A resync has saved all that it may remove.
        backlog.search = Some(Search::new(!is_first_copy && !job.arguments.resync));
        keys.append(&mut copied);
        job.progress.begin_keys("Looking up", keys.len(), "key");
        Ok((ChangedKeys { all: keys, created: BTreeSet::new() }, Pass::Quick))
    }

    async fn refresh_nodes(&self) -> Result<()> {
        self.live.server.learn_nodes(&self.facts.source.cluster_id).await?;
        self.job.target.learn_nodes(&self.facts.target.cluster_id).await?;
        self.job.transactions.refresh(&self.job.target).await
    }

    async fn report_forever(&self) -> Fault {
        loop {
            sleep(REPORT_INTERVAL).await;
            match self.follower.report(&self.job.target).await {
                Ok(()) => {}
                Err(Fault::Unavailable(_)) => self.job.target.fail_over().await,
                Err(fault) => return fault,
            }
        }
    }

    /// The source remembers only its latest changes, so they must also be collected during a long pass.
    async fn poll_forever(&self) -> Infallible {
        loop {
            sleep(2 * POLL_INTERVAL).await;
            if position(self.live).asked_at.elapsed() > 2 * POLL_INTERVAL {
                // The next pass meets the same fault, and handles it.
                let _ = self.live.poll().await;
            }
        }
    }

    /// Leaves the reason in the standby's status. After a loss, it also keeps the next follower from starting.
    async fn report_end(&self, error: &anyhow::Error) -> anyhow::Result<()> {
        let Self { job, follower, .. } = *self;
        if job.ensure_standby_may_follow().is_err() {
            job.with_retries(async || follower.store_losses(&job.target, "").await).await?;
        }
        follower.problem.replace(format!("{error:#}"));
        // The error may be that the standby takes no more reports.
        let _ = timeout(LAST_REPORT_TIMEOUT, follower.report(&job.target)).await;
        Ok(())
    }
}
