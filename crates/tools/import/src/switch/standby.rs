//! `--standby`: follows a Rivermark cluster until the target is promoted. docs/decisions/0045-a-standby-has-one-writer.md has the reasons.
//!
//! `rivermark_standby` decides whether the target may be overwritten, `resync` saves what only the target has, and `points` copies.

mod keys;
mod metadata;
mod moves;
mod points;
mod resync;
mod saved_groups;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use anyhow::{bail, ensure};
use rivermark_output::human;
use rivermark_standby::{Facts, Mode, Refusal, Session, Start};
use rivermark_types::versions;
use tokio::time::{sleep, timeout};

use crate::discover;
use crate::fault::{Fault, Result, describe_loss};
use crate::job::Job;
use crate::model::Key;
use crate::progress::{fail, note};
use crate::report::{Verdict, print};
use crate::server::Server;
use crate::source::Live;

const WATCH_INTERVAL: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_millis(200);
/// How often the follower looks for new nodes and shards, and for changes that an operator has made to the standby's metadata.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// Once the copy is this old, the standby's status names what the follower waits for.
const WAIT_REPORTED_AFTER: Duration = Duration::from_secs(10);
const LAST_REPORT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn run(job: &Job<'_>) -> anyhow::Result<Verdict> {
    let Some(live) = job.source.live().filter(|live| live.server.is_rivermark() && job.target.is_rivermark())
    else {
        bail!(
            "--standby needs Rivermark on both sides, and users with +info. To follow another source, use --follow"
        );
    };
    ensure_has_points("source", &live.server)?;
    ensure_has_points("target", &job.target)?;
    ensure!(
        live.known_databases.iter().all(|it| job.databases.at_target(*it) == *it),
        "a standby keeps the numbers of its databases: remove the database from --to"
    );
    let databases = job.databases.chosen().map(Vec::from_iter);
    let facts = job.with_retries(async || Ok(Facts::read(job, databases.clone()).await?)).await?;
    let mode = match (job.arguments.resync, job.arguments.replace) {
        (false, _) => Mode::Follow,
        (true, false) => Mode::Resync,
        (true, true) => Mode::Replace,
    };
    let start = match facts.decide(mode) {
        Ok(start) => start,
        Err(refusal) => {
            fail(&format!("{}. Nothing was changed.", describe_refusal(refusal)));
            return Ok(Verdict::Different);
        }
    };
    if job.arguments.resync {
        resync::ensure_temporary_names_are_selected(job, live).await?;
    }
    let selection = selection(job);
    if selection != facts.target.source.selection {
        if !job.arguments.patterns.is_empty() {
            ensure_patterns_match(job, live).await?;
        }
        if start == Start::Continue && facts.target.complete_at.is_some() {
            note(
                "Warning: --match, --exclude or --db have changed, so the standby cannot be promoted until it has the new selection. If it \
                 runs out of room meanwhile, although the selected keys would fit, run the import once with --resync.",
            );
        }
    }
    let session =
        job.session.get_or_init(|| Session::new(&facts, start, live.server.address().to_string(), selection));
    let standby = Standby { job, live, session, facts };
    let result = tokio::select! {
        result = Box::pin(standby.follow(start)) => result,
        fault = standby.report_forever() => Err(fault.into()),
        never = standby.watch_forever() => match never {},
    };
    let Err(error) = result else { return Ok(Verdict::Equal) };
    standby.report_end(&error).await?;
    if error.is::<points::NoRoom>() {
        // A service manager must not restart the follower, which would fill the standby again each time.
        fail(&format!("{error}."));
        return Ok(Verdict::Different);
    }
    Err(error)
}

fn ensure_has_points(side: &str, server: &Server) -> anyhow::Result<()> {
    ensure!(
        server.is_at_least(versions::POINTS),
        "--standby needs cluster version {} or later, which the {side} {} does not have. Upgrade its nodes to release 0.6, and run \
         `rivermark cluster finish-upgrade` there. Until then, keep the follower of the older release. Nothing was changed",
        versions::POINTS,
        server.address()
    );
    Ok(())
}

fn describe_refusal(refusal: Refusal) -> String {
    match refusal {
        Refusal::SameCluster => "the source and the target have the same cluster id: check the addresses".to_owned(),
        Refusal::SourceIsStandby => "the source is a standby itself: check the order of the addresses, or promote it first".to_owned(),
        Refusal::TargetIsPromoting => "the target is being promoted: if that was interrupted, run `rivermark promote` again".to_owned(),
        Refusal::NoTakeover => {
            "the source has not taken over from the target, so the target may be the site that is in use. Check the order of the \
             addresses. To overwrite the target anyway, add --replace"
                .to_owned()
        }
        Refusal::Loss(loss) => describe_loss(loss),
        Refusal::TargetIsUsed { promoted_at } => {
            let state = match promoted_at {
                Some(at) => format!("was promoted at {} UTC", human::utc(at)),
                None => "has keys, and is not a standby".to_owned(),
            };
            format!("the target {state}. To save what only it has and make it a standby, run the import once with --resync")
        }
    }
}

/// Fails if a `--match` selects nothing. It may name a dead-letter stream, which does not exist until a job has failed.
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

fn selection(job: &Job<'_>) -> String {
    let matches = job.arguments.patterns.iter().map(|pattern| format!("--match {pattern:?}"));
    let excludes = job.arguments.exclude.iter().map(|pattern| format!("--exclude {pattern:?}"));
    let databases = job.databases.chosen().into_iter().flatten().map(|database| format!("--db {database}"));
    matches.chain(excludes).chain(databases).collect::<Vec<_>>().join(" ")
}

struct Standby<'a> {
    job: &'a Job<'a>,
    live: &'a Live,
    session: &'a Session,
    facts: Facts,
}

impl Standby<'_> {
    /// Saves and copies. It returns only after a resync, or with an error.
    async fn follow(&self, start: Start) -> anyhow::Result<()> {
        let job = self.job;
        job.with_retries(async || self.refresh_nodes().await).await?;
        job.with_retries(async || self.report().await).await?;
        note(&format!("{} is a read-only standby of {}.", job.target.address(), job.source));
        if start == Start::SaveFirst {
            Box::pin(self.save()).await?;
        }
        Box::pin(self.copy_points()).await?;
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

    /// Prints that the copy is complete. It reports first, so that the status has no stale problem when the line appears.
    async fn announce(&self, complete_at: u64) -> anyhow::Result<()> {
        self.job.with_retries(async || self.report().await).await?;
        print(&format!("The copy is complete up to {} UTC.", human::utc(complete_at)));
        Ok(())
    }

    fn report_problem(&self, problem: &str) {
        if self.session.problem.replace(problem.to_owned()) != problem {
            note(&format!("Retrying: {problem}"));
        }
    }

    async fn report(&self) -> Result<()> {
        Ok(self.session.report(self.job).await?)
    }

    async fn refresh_nodes(&self) -> Result<()> {
        self.live.server.learn_nodes(&self.facts.source.cluster_id).await?;
        self.job.target.learn_nodes(&self.facts.target.cluster_id).await?;
        self.job.transactions.refresh(&self.job.target).await
    }

    async fn report_forever(&self) -> Fault {
        loop {
            sleep(REPORT_INTERVAL).await;
            match self.report().await {
                Ok(()) => {}
                Err(Fault::Unavailable(_)) => self.job.target.fail_over().await,
                Err(fault) => return fault,
            }
        }
    }

    /// Checks the source during a long step or an outage of the standby too, because a shard remembers only its latest terms.
    async fn watch_forever(&self) -> Infallible {
        loop {
            sleep(WATCH_INTERVAL).await;
            // The next step meets the same fault or loss, and handles it.
            let _ = self.session.verify_source(self.job).await;
        }
    }

    /// Leaves the reason in the standby's status. After a loss, it also keeps the next follower from starting.
    async fn report_end(&self, error: &anyhow::Error) -> anyhow::Result<()> {
        let Self { job, session, .. } = *self;
        job.with_retries(async || Ok(session.record_loss(job).await?)).await?;
        session.problem.replace(format!("{error:#}"));
        // The error may be that the standby takes no more reports.
        let _ = timeout(LAST_REPORT_TIMEOUT, self.report()).await;
        Ok(())
    }
}
