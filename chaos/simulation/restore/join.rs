//! Joins a saved list and a saved set with live ones, while a worker takes jobs and faults are injected.
//!
//! Each join is repeated, and some are killed or follow a plain merge. Every saved job must then have been queued exactly once.

use std::cell::Cell;

use anyhow::{Result, bail, ensure};
use rivermark_backup::InMemoryBackup;
use rivermark_commands::query::{ListRead, ValueQuery, ValueRead};
use rivermark_commands::value::{IndexRange, ValueOutcome};
use rivermark_commands::{NoBlobs, Outcome, Query};
use rivermark_stream::Machine;
use rivermark_tests::Reply;
use tokio::time::{Instant, sleep, timeout};

use super::groups::{STREAM, TOKEN};
use super::{ATTEMPT_TIMEOUT, BackupFile, FINISH_TIMEOUT, Restorer, dump};
use crate::calls::{RETRY_PAUSE, integer, run_until};
use crate::operator::operator;
use crate::queues::backup::key;
use crate::ranges;
use crate::world::note;

const LIST: &str = "{join}jobs";
const TAKEN: &str = "{join}taken";
const SET: &str = "{join}members";
const JOBS: usize = 20;
/// A join of so many takes two steps.
const MEMBERS: usize = 5000;

impl Restorer {
    /// Joins under one new prefix after another, until the faults are over.
    ///
    /// # Errors
    /// A job is missing or doubled, or a join does not finish in the repaired cluster.
    pub(super) async fn join_beside_workers(
        self,
        may_lose_writes: impl Fn() -> bool,
        is_over: impl Fn() -> bool,
    ) -> Result<()> {
        let backup = run_until(&is_over, self.back_up_jobs()).await;
        self.delete(&[LIST, SET, STREAM, TOKEN], "").await;
        let Some(backup) = backup else { return Ok(()) };
        let contents = backup.contents()?;
        // A recovery may have undone the writes.
        let Some(saved) = saved_jobs(&contents).filter(|_| dump(&contents, SET).is_some()) else {
            return Ok(());
        };
        let file = BackupFile::of(&backup)?;
        for number in 1.. {
            let prefix = format!("joined-{number}:");
            if !may_lose_writes() {
                let joined = async {
                    self.join_and_check(&file, &saved, &prefix, &is_over).await?;
                    self.deliver_and_check(&file, &contents, &prefix, &is_over).await
                };
                let joined = Box::pin(joined).await;
                if !may_lose_writes() {
                    joined?;
                }
                self.delete(&[LIST, TAKEN, SET, STREAM, TOKEN], &prefix).await;
            }
            if run_until(&is_over, sleep(ranges::up_to_ms(2_000))).await.is_none() || is_over() {
                break;
            }
        }
        Ok(())
    }

    async fn back_up_jobs(self) -> InMemoryBackup {
        for (command, name, count) in [("RPUSH", LIST, JOBS), ("SADD", SET, MEMBERS)] {
            let members = Vec::from_iter((0..count).map(|number| number.to_string()));
            self.ask_any(&Vec::from_iter(
                [command, name].into_iter().chain(members.iter().map(String::as_str)),
            ))
            .await;
        }
        self.add_stream_and_token().await;
        loop {
            match timeout(ATTEMPT_TIMEOUT, InMemoryBackup::take(operator(self.cluster_id, self.nodes), 0))
                .await
            {
                Ok(Ok(backup)) => return backup,
                _ => sleep(RETRY_PAUSE).await,
            }
        }
    }

    async fn join_and_check(
        self,
        file: &BackupFile,
        saved: &[String],
        prefix: &str,
        is_over: impl Fn() -> bool,
    ) -> Result<()> {
        let [list, taken, set] = [LIST, TAKEN, SET].map(|name| format!("{prefix}{name}"));
        note(format!("join into {prefix}"));
        self.ask_any(&["SADD", &set, "new"]).await;
        if rand::random() {
            self.ask_any(&["LPUSH", &list, "new"]).await;
        }
        let is_done = Cell::new(false);
        let work = async {
            while !is_done.get() {
                sleep(ranges::up_to_ms(100)).await;
                self.ask_any(&["LMOVE", &list, &taken, "RIGHT", "LEFT"]).await;
            }
        };
        let join_twice = async {
            let joined = async {
                if rand::random() {
                    // It leaves out the members of the set, which exists.
                    let options = ["--merge", "--into", prefix];
                    let _ = timeout(ATTEMPT_TIMEOUT, self.run_on(file, &[LIST, SET], &options)).await;
                }
                let options = ["--merge", "--join", "--into", prefix];
                self.merge_until_done(file, &[LIST, SET], &options, &is_over).await?;
                self.ask_any(&["SREM", &set, "0"]).await;
                self.merge_until_done(file, &[LIST, SET], &options, &is_over).await
            };
            let joined = joined.await;
            is_done.set(true);
            joined
        };
        tokio::join!(biased; join_twice, work).0?;
        while self.ask_any(&["LMOVE", &list, &taken, "RIGHT", "LEFT"]).await.text().is_some() {}
        let mut queued = Vec::from_iter(
            self.ask_any(&["LRANGE", &taken, "0", "-1"]).await.items().iter().filter_map(Reply::text),
        );
        queued.retain(|job| job != "new");
        ensure!(queued == saved, "after a join of {saved:?}, workers have taken {queued:?} from {list}");
        let members = integer(&self.ask_any(&["SCARD", &set]).await) as usize;
        ensure!(
            members == MEMBERS,
            "{set} has {members} members after a join of {MEMBERS}, one addition and one removal"
        );
        Ok(())
    }

    /// Repeats a merge, which may be killed, until it succeeds.
    pub(super) async fn merge_until_done(
        self,
        file: &BackupFile,
        keys: &[&str],
        options: &[&str],
        is_over: impl Fn() -> bool,
    ) -> Result<()> {
        let mut deadline = None;
        loop {
            let is_killed = !is_over() && rand::random_ratio(1, 3);
            let lifetime = if is_killed { ranges::up_to_ms(200) } else { ATTEMPT_TIMEOUT };
            let error = match timeout(lifetime, self.run_on(file, keys, options)).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) => format!("{error:#}"),
                Err(_) => "it was killed".to_owned(),
            };
            if is_over() && Instant::now() >= *deadline.get_or_insert(Instant::now() + FINISH_TIMEOUT) {
                bail!(
                    "`restore {}` still fails {FINISH_TIMEOUT:?} after the faults: {error}",
                    options.join(" ")
                );
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}

/// A repeated RPUSH may have added the jobs twice.
fn saved_jobs(contents: &Machine) -> Option<Vec<String>> {
    let read = ValueRead::List(ListRead::Range(IndexRange { start: 0, stop: -1 }));
    let query = Query::Value(Box::new(ValueQuery { key: key(LIST), read }));
    let Ok(Outcome::Value(ValueOutcome::Array(items))) =
        contents.try_query(contents.last_stamp(), &query, &NoBlobs)
    else {
        return None;
    };
    let jobs = Vec::from_iter(items.iter().flatten().map(|item| String::from_utf8_lossy(item).into_owned()));
    (!jobs.is_empty()).then_some(jobs)
}
