//! `--standby`: follows a Rivermark cluster until the target is promoted. docs/decisions/0045-a-standby-has-one-writer.md has the reasons.
//!
//! `start` decides whether the target may be overwritten, `resync` saves what only the target has, and `points` copies.

mod by_key;
mod keys;
mod metadata;
mod moves;
mod points;
mod resync;
mod saved_groups;
mod start;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use rivermark_output::human;
use rivermark_types::versions;
use tokio::time::{sleep, timeout};

use self::start::{Facts, Start};
use crate::discover;
use crate::fault::{Fault, Result};
use crate::job::Job;
use crate::job::follower::{CopySource, Follower, RoleInfo};
use crate::mirror::Mirror;
use crate::model::Key;
use crate::progress::note;
use crate::report::{Verdict, print};
use crate::source::Live;
use crate::source::changes::Position;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
const REPORT_INTERVAL: Duration = Duration::from_millis(200);
/// How often the follower looks for new nodes and shards, and for changes that an operator has made to the standby's metadata.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// Once the copy is this old, the standby's status names what the follower waits for.
const WAIT_REPORTED_AFTER: Duration = Duration::from_secs(10);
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
    follower.reports_completeness.set(!job.target.is_at_least(versions::POINTS));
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
        let Self { job, follower, .. } = *self;
        job.with_retries(async || self.refresh_nodes().await).await?;
        job.with_retries(async || follower.report(&job.target).await).await?;
        note(&format!("{} is a read-only standby of {}.", job.target.address(), job.source));
        if start == Start::SaveFirst {
            Box::pin(self.save()).await?;
        }
        let mut full = None;
        loop {
            if !self.may_use_points(full.as_ref()).await? {
                Box::pin(self.copy_by_key(full.as_ref())).await?;
                if job.arguments.resync {
                    break;
                }
            }
            full = Box::pin(self.copy_points()).await?;
            if full.is_none() {
                break;
            }
        }
        print(
            "To keep it up to date, start the follower: the same command without --resync, --replace and --save.",
        );
        if !job.saved.describe().is_empty() {
            print(
                "Add back only the streams that producers write to. Workers make the results and the dead letters again, so adding \
                 those would double them.",
            );
        }
        Ok(())
    }

    /// Also tells the standby, so that it is ready for `promote` when the line appears.
    async fn announce(&self, complete_at: u64) -> anyhow::Result<()> {
        self.job.with_retries(async || self.follower.report(&self.job.target).await).await?;
        print(&format!("The copy is complete up to {} UTC.", human::utc(complete_at)));
        Ok(())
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
