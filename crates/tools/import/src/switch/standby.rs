//! `--standby`: follows a Rivermark cluster until the target is promoted. docs/decisions/0045-a-standby-has-one-writer.md has the reasons.
//!
//! Each pass takes the keys that had changed at the source by some time, and makes them equal. When it has ended, the copy is
//! complete up to that time. But a key that is gone may have been renamed a moment ago. So it is deleted only at the end of
//! the next pass, which has copied its new name.

mod metadata;
mod start;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use rivermark_output::human;
use tokio::time::{sleep, sleep_until, timeout};

use self::start::{Facts, Start};
use crate::fault::{Fault, Result};
use crate::job::follower::{CopySource, Follower, RoleInfo};
use crate::job::{Job, Results, Writer};
use crate::mirror::saving::Saving;
use crate::mirror::{Mirror, Pass};
use crate::model::Key;
use crate::progress::{counted, note};
use crate::report::{Verdict, print};
use crate::source::Live;
use crate::source::changes::{ChangedKeys, Position};
use crate::{discover, read, values};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
const REPORT_INTERVAL: Duration = Duration::from_millis(200);
/// How often the follower looks for new nodes and shards, and for changes that an operator has made to the standby's metadata.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);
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
    let source = CopySource {
        address: live.server.address().to_string(),
        cluster_id: facts.source.cluster_id.clone(),
        selection: selection(job),
        losses: if start == Start::Continue { facts.losses.to_text() } else { String::new() },
    };
    if !job.arguments.patterns.is_empty() && source.selection != facts.target.source.selection {
        let keys = job.with_retries(async || discover::keys(job, live).await).await?;
        job.arguments.ensure_patterns_match(&keys, &BTreeSet::new())?;
    }
    let cursor = if start == Start::Continue { facts.target.cursor.clone() } else { position(live).cursor };
    let follower = job.follower.get_or_init(|| Follower::new(&facts.target, source, cursor));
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

async fn read_facts(job: &Job<'_>, live: &Live) -> Result<Facts> {
    let keyspace = job.target.info(&(job.target.seed(), 0), &["keyspace"]).await?;
    let target = RoleInfo::read(&job.target).await?;
    let reply = live.server.send(&target.cursor.request()).await?;
    let (now, missed) = Position::parse(reply, Instant::now(), &job.databases)?;
    let mut created = missed.unwrap_or_default().created;
    created.retain(|key| job.arguments.selects(&key.name.0));
    Ok(Facts {
        source: RoleInfo::read(&live.server).await?,
        target,
        rollback: now.rollback(),
        created,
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

/// What a pass leaves to the next one.
#[derive(Default)]
struct Backlog {
    /// The keys that have failed, and the deferred ones.
    keys: ChangedKeys,
    /// The keys whose copies have to be deleted.
    deferred: BTreeSet<Key>,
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
        if start == Start::Continue {
            backlog.keys.created.clone_from(&self.facts.created);
        }
        let mut previous = None;
        let mut owes_announcement = false;
        let mut topology_epoch = None;
        let mut refreshed_at = Instant::now();
        loop {
            job.with_retries(async || self.poll().await).await?;
            let position = position(live);
            let (keys, pass) = self.changed_keys().await?;
            owes_announcement |= pass == Pass::Quick;
            if topology_epoch.replace(position.topology_epoch) != Some(position.topology_epoch) {
                job.with_retries(async || metadata::copy(job, live).await).await?;
            }
            let failures = self.pass(keys, pass, &mut backlog).await?;
            job.progress.status("");
            if backlog.keys.created.is_empty() {
                follower.note_copied(position.cursor.indexes);
            }
            follower.note_seen(live.stamps());
            if let Some((key, reason)) = failures.first() {
                let problem =
                    format!("cannot copy {}, such as {key}: {reason}", counted(failures.len() as u64, "key"));
                ensure!(!job.arguments.resync, problem);
                if follower.problem.replace(problem.clone()) != problem {
                    note(&format!("Retrying: {problem}"));
                }
                previous = None;
                sleep(PAUSE_AFTER_FAILURE).await;
                continue;
            }
            let current = (position.time_ms, position.asked_at);
            let before = previous.replace(current);
            let Some(complete_at) = (if backlog.deferred.is_empty() { Some(current) } else { before }) else {
                continue;
            };
            follower.complete_at.set(Some(complete_at));
            owes_announcement |= !follower.problem.take().is_empty();
            if std::mem::take(&mut owes_announcement) {
                job.with_retries(async || follower.report(&job.target).await).await?;
                print(&format!("The copy is complete up to {} UTC.", human::utc(complete_at.0)));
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

    async fn poll(&self) -> Result<()> {
        self.live.poll().await?;
        self.job.ensure_standby_may_follow()
    }

    /// If the source does not know which keys have changed, these are all keys of both sides, and a quick pass skips many of them.
    async fn changed_keys(&self) -> anyhow::Result<(ChangedKeys, Pass)> {
        let job = self.job;
        if let Some(mut keys) = self.live.take_changes() {
            keys.all.retain(|key| job.arguments.selects(&key.name.0));
            return Ok((keys, Pass::Thorough));
        }
        let mut keys = job.with_retries(async || discover::keys(job, self.live).await).await?;
        keys.append(&mut job.with_retries(async || discover::keys_of_target(job, None).await).await?);
        job.progress.begin_keys("Comparing", keys.len(), "key");
        Ok((ChangedKeys { all: keys, created: BTreeSet::new() }, Pass::Quick))
    }

    /// Returns the keys that have failed, each with the reason.
    async fn pass(
        &self,
        mut keys: ChangedKeys,
        pass: Pass,
        backlog: &mut Backlog,
    ) -> anyhow::Result<Vec<(Key, String)>> {
        let Backlog { keys: earlier, deferred: due } = std::mem::take(backlog);
        keys.extend(earlier);
        keys.all.retain(|key| !due.contains(key));
        let copy = async |key: &Key| {
            let pass = if keys.created.contains(key) { Pass::Replace } else { pass };
            match self.copy(key, pass, due.contains(key)).await {
                // The follower waits for a standby that is out of space.
                Err(Fault::Refused(reason)) => Err(Fault::StreamRefused(reason)),
                other => other,
            }
        };
        let (mut deferred, mut failures) = split(self.job.each(&keys.all, copy).await?);
        // A new key that has failed may be the new name of a deferred one.
        if failures.iter().any(|(key, _)| keys.created.contains(key)) {
            deferred.extend(due);
        } else {
            let (gone, more_failures) = split(self.job.each(&due, copy).await?);
            failures.extend(more_failures);
            failures.extend(self.delete(&gone).await?);
        }
        backlog.keys.all = failures.iter().map(|(key, _)| key).chain(&deferred).cloned().collect();
        backlog.keys.created = &backlog.keys.all & &keys.created;
        backlog.deferred = deferred;
        // A flush makes keys look unchanged or absent, without any write that would have noticed it.
        self.job.with_retries(async || self.live.verify().await).await?;
        self.job.ensure_standby_may_follow()?;
        Ok(failures)
    }

    /// Returns false if the key has to be deleted.
    async fn copy(&self, key: &Key, pass: Pass, may_delete: bool) -> Result<bool> {
        if self.mirror.knows(key) {
            let is_copied = self.mirror.overwrite(key, pass, may_delete).await?;
            if is_copied || !may_delete {
                return Ok(is_copied);
            }
        }
        match read::kind(&self.live.server, key).await?.as_str() {
            "none" => Ok(false),
            "stream" => self.mirror.overwrite(key, pass, may_delete).await,
            _ => values::standby::overwrite(&self.writer(key), &self.live.server).await,
        }
    }

    async fn delete(&self, keys: &BTreeSet<Key>) -> anyhow::Result<Vec<(Key, String)>> {
        let delete = async |key: &Key| self.writer(key).apply(vec![key.command("DEL")]).await.map(|()| true);
        Ok(split(self.job.each(keys, delete).await?).1)
    }

    fn writer<'k>(&'k self, key: &'k Key) -> Writer<'k> {
        Writer { job: self.job, key, epoch: self.job.source.epoch() }
    }

    /// Saves all that only the target has. Only when that is on disk does the standby let any follower overwrite it.
    async fn save(&self) -> anyhow::Result<()> {
        let Self { job, follower, .. } = *self;
        let keys = job.with_retries(async || discover::keys_of_target(job, None).await).await?;
        job.progress.begin_keys("Saving what only the target has", keys.len(), "key");
        let (diverged, failures) = split(job.each(&keys, async |key| self.save_key(key).await).await?);
        if let Some((key, reason)) = failures.first() {
            bail!("cannot save {key}: {reason}. Nothing was deleted");
        }
        job.with_retries(async || metadata::save_functions(job, &self.live.server).await).await?;
        job.saved.sync()?;
        if job.arguments.resync && job.saved.describe().is_empty() {
            print("The target had nothing that the source lacks.");
        }
        job.with_retries(async || follower.report_incomplete(&job.target).await).await?;
        if let Some((key, reason)) = self.delete(&diverged).await?.first() {
            bail!("cannot delete {key}: {reason}");
        }
        job.with_retries(async || follower.store_losses(&job.target, &self.facts.losses.to_text()).await)
            .await
    }

    /// Returns false for a stream that must be copied again from its beginning.
    async fn save_key(&self, key: &Key) -> Result<bool> {
        let job = self.job;
        let Some(target) = read::stream(&job.target, key).await? else {
            return Box::pin(values::standby::save(job, key)).await.map(|()| true);
        };
        let source = job.source_stream(key).await?;
        let complete_at = self.facts.source.complete_at.filter(|_| self.facts.is_failback());
        Box::pin(Saving { job, key, source: source.as_ref(), target: &target, complete_at }.run()).await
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

/// Returns the keys whose result is false, and those that have failed.
fn split(results: Results<'_, bool>) -> (BTreeSet<Key>, Vec<(Key, String)>) {
    let mut negative = BTreeSet::new();
    let mut failures = Vec::new();
    for (key, result) in results {
        match result {
            Ok(true) => {}
            Ok(false) => _ = negative.insert(key.clone()),
            Err(reason) => failures.push((key.clone(), reason)),
        }
    }
    (negative, failures)
}
