//! Runs the command `rivermark restore`, and with the feature `restores` does so beside the clients while faults are injected.

mod groups;
pub mod job_queue;
mod join;
mod loads;

use std::fs::File;
use std::os::fd::AsRawFd;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Parser;
use rand::seq::IndexedRandom;
use rivermark_backup::{InMemoryBackup, RestoreArguments};
use rivermark_commands::{NoBlobs, Outcome, Query};
use rivermark_stream::Machine;
use rivermark_tests::Reply;
use tokio::time::{Instant, sleep, timeout};

use crate::backup::Backups;
use crate::calls::{RETRY_PAUSE, retry, run_until, send_once, wait_until};
use crate::clients::STREAMS;
use crate::features::Feature;
use crate::features::activity::Active;
use crate::operator::operator;
use crate::queues::backup::key;
use crate::world::note;
use crate::{ledger, ranges};

/// The options that select the kind of restore.
const KINDS: [&[&str]; 3] = [&[], &["--merge"], &["--skip-existing"]];
/// Backups are taken while other restores run, into keys that are not selected.
pub const ACCEPT: [&str; 2] = ["--accept", "unfinished-restore"];
/// How a restore refuses to begin. It does so if it was killed at its very end, and is then repeated.
const KEY_EXISTS: &str = "exists, so nothing was restored";
/// A restore is killed after this time in any case. The simulated network loses data without closing connections.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(6);
/// How long a restore may go on failing once the faults are repaired.
const FINISH_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Parser)]
struct CommandLine {
    #[command(flatten)]
    arguments: RestoreArguments,
}

/// The cluster into which the command restores.
#[derive(Clone, Copy)]
pub struct Restorer {
    pub cluster_id: u128,
    pub nodes: u64,
}

/// A backup in a file that the command can open.
pub struct BackupFile {
    path: String,
    _file: File,
}

impl BackupFile {
    pub fn of(backup: &InMemoryBackup) -> Result<Self> {
        let file = backup.to_file()?;
        Ok(Self { path: format!("/proc/self/fd/{}", file.as_raw_fd()), _file: file })
    }
}

impl Restorer {
    /// Runs `rivermark restore` with these arguments.
    ///
    /// # Errors
    /// The command exits with 1.
    pub async fn run(self, arguments: &[&str]) -> Result<()> {
        let command_line = CommandLine::try_parse_from([&["restore"], arguments].concat())?;
        let connecting = Box::pin(async move { Ok(operator(self.cluster_id, self.nodes)) });
        rivermark_backup::restore(&command_line.arguments, connecting).await
    }

    /// Restores the keys that match some patterns from a backup.
    ///
    /// # Errors
    /// The command exits with 1.
    pub async fn run_on(self, file: &BackupFile, patterns: &[&str], options: &[&str]) -> Result<()> {
        self.run(&[&[&*file.path], options, &ACCEPT, &matching(patterns)].concat()).await
    }

    /// Restores, joins and loads until the faults are over.
    ///
    /// # Errors
    /// A copy differs, or a restore does not finish in the repaired cluster.
    pub async fn run_beside_clients(
        self,
        backups: &Backups,
        may_lose_writes: impl Fn() -> bool,
        is_over: impl Fn() -> bool,
    ) -> Result<()> {
        let restoring = Box::pin(self.restore_backups(backups, &may_lose_writes, &is_over));
        let joining = Box::pin(self.join_beside_workers(&may_lose_writes, &is_over));
        let loading = Box::pin(self.load_again_and_again(&may_lose_writes, &is_over));
        tokio::try_join!(biased; restoring, joining, loading)?;
        // A request of a killed command can arrive after the next one has finished, and a recovery can undo the end of a restore.
        while self.run(&["--abandon"]).await.is_err() {
            sleep(RETRY_PAUSE).await;
        }
        Ok(())
    }

    /// Restores one backup after another under a new prefix. Many runs are killed and repeated. Each copy must then equal the backup,
    /// unless `may_lose_writes` held when its restore began.
    async fn restore_backups(
        self,
        backups: &Backups,
        may_lose_writes: impl Fn() -> bool,
        is_over: impl Fn() -> bool,
    ) -> Result<()> {
        let pause_ms_max = ranges::draw(50..=3_000);
        for number in 1.. {
            let next_backup = async {
                sleep(ranges::up_to_ms(pause_ms_max)).await;
                wait_until(|| backups.latest().is_some()).await;
                backups.latest()
            };
            let Some(backup) = run_until(&is_over, next_backup).await.flatten() else { break };
            let contents = backup.contents()?;
            let names = plain_keys(&contents);
            let prefix = format!("restored-{number}:");
            let is_at_risk = may_lose_writes();
            let file = BackupFile::of(&backup)?;
            if is_at_risk {
                // A recovery can undo any step, and the command cannot always resume after that.
                let _ =
                    timeout(ATTEMPT_TIMEOUT * 2, self.repeat_until_done(&file, &names, &prefix, &is_over))
                        .await;
            } else {
                self.repeat_until_done(&file, &names, &prefix, &is_over).await?;
                self.compare(&contents, &names, &prefix).await?;
            }
            self.delete(&names, &prefix).await;
        }
        Ok(())
    }

    async fn repeat_until_done(
        self,
        file: &BackupFile,
        names: &[&str],
        prefix: &str,
        is_over: impl Fn() -> bool,
    ) -> Result<()> {
        let kind = KINDS.choose(&mut rand::rng()).expect("there are three");
        let wait_seconds = ranges::draw(1..=120).to_string();
        let options = [*kind, &["--into", prefix, "--wait-seconds", &wait_seconds]].concat();
        note(format!("restore {}", options.join(" ")));
        let mut deadline = None;
        let mut is_repeated = false;
        loop {
            let is_killed = !is_over() && rand::random_ratio(1, 3);
            let lifetime = if is_killed { ranges::up_to_ms(200) } else { ATTEMPT_TIMEOUT };
            let active = Active::new(Feature::Restores);
            let ended = timeout(lifetime, self.run_on(file, names, &options)).await;
            drop(active);
            let error = match ended {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) => format!("{error:#}"),
                Err(_) => "it was killed".to_owned(),
            };
            if is_repeated && error.contains(KEY_EXISTS) {
                return Ok(());
            }
            if is_over() && Instant::now() >= *deadline.get_or_insert(Instant::now() + FINISH_TIMEOUT) {
                bail!(
                    "`restore {}` still fails {FINISH_TIMEOUT:?} after the faults: {error}",
                    options.join(" ")
                );
            }
            is_repeated = true;
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Checks that the keys under a prefix equal those of a backup.
    ///
    /// # Errors
    /// Names one that differs.
    pub async fn compare(self, contents: &Machine, names: &[&str], prefix: &str) -> Result<()> {
        for name in names {
            let saved = dump(contents, name).context("the backup lacks a key")?;
            if self.ask_any(&["DUMP", &format!("{prefix}{name}")]).await != Reply::Bulk(saved) {
                bail!("{prefix}{name} differs from {name} in the backup");
            }
        }
        Ok(())
    }

    /// Deletes the keys under a prefix.
    pub async fn delete(self, names: &[&str], prefix: &str) {
        for name in names {
            self.ask_any(&["DEL", &format!("{prefix}{name}")]).await;
        }
    }

    async fn has_version(self, version: u32) -> bool {
        let topology = operator(self.cluster_id, self.nodes).topology().await;
        topology.is_ok_and(|topology| topology.version() >= version)
    }

    /// Creates a stream and its group `g`, unless they exist.
    async fn create_group(self, stream: &str) {
        while self.ask_any(&["EXISTS", stream]).await == Reply::Integer(0) {
            let node = rand::random_range(1..=self.nodes);
            let command = ["XGROUP", "CREATE", stream, "g", "0", "MKSTREAM"];
            let _ = timeout(RETRY_PAUSE * 5, send_once(node, &command)).await;
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Repeats a command until a node answers it, even if another one stays down.
    async fn ask_any(self, words: &[&str]) -> Reply {
        loop {
            if let Ok(reply) =
                timeout(RETRY_PAUSE * 5, retry(rand::random_range(1..=self.nodes), words)).await
            {
                return reply;
            }
        }
    }
}

/// Returns the options that select these patterns.
pub fn matching<'a>(patterns: &[&'a str]) -> Vec<&'a str> {
    patterns.iter().flat_map(|pattern| ["--match", pattern]).collect()
}

/// Returns those of the long-lived streams and of the ledger's keys that a backup has. No policy changes their copies.
pub fn plain_keys(contents: &Machine) -> Vec<&'static str> {
    let names = STREAMS.iter().copied().chain(ledger::PLAIN_KEYS);
    names.filter(|name| dump(contents, name).is_some()).collect()
}

/// Returns the reply to DUMP, if a backup has the key.
pub fn dump(contents: &Machine, name: &str) -> Option<Vec<u8>> {
    match contents.try_query(contents.last_stamp(), &Query::Dump(key(name)), &NoBlobs) {
        Ok(Outcome::Bytes(payload)) => Some(payload.into()),
        _ => None,
    }
}
