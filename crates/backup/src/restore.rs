//! `rivermark restore`.
//!
//! The files are checked before the cluster is touched. The cluster notes which restore is under way, and each stream shows how
//! far it has come, so the same command continues from any machine.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;
use std::time::{Instant, SystemTime};

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use rivermark_cluster::command::SetUser;
use rivermark_cluster::{Command, Setting, Topology};
use rivermark_commands::command::Load;
use rivermark_output::{remark, say};
use rivermark_survey::words;
use rivermark_types::StreamKey;
use rivermark_types::glob::glob_matches;

use crate::arguments::RestoreArguments;
use crate::catalog::{Catalog, Listed, encoded};
use crate::chain::Chain;
use crate::loads::{LOAD_BYTES_TARGET, Target, in_calls};
use crate::progress::Progress;
use crate::remote::{Connecting, Remote};
use crate::report::{counted, stream_name, totals, users_and_settings, warn_of_missing};

const UNFINISHED: &str = "the restore is unfinished, and the same command continues it";

/// # Errors
/// A file is not intact, the cluster holds data in the way, or the restore broke off.
pub fn restore<'a>(
    arguments: &'a RestoreArguments,
    connecting: Connecting<'a>,
) -> LocalBoxFuture<'a, anyhow::Result<()>> {
    Box::pin(run(arguments, connecting))
}

async fn run(arguments: &RestoreArguments, connecting: Connecting<'_>) -> anyhow::Result<()> {
    let started = Instant::now();
    let chain = Chain::open(&arguments.files)?;
    let latest = chain.latest();
    if let Some(missing) = chain.missing() {
        bail!("{} is incremental and builds on {missing}: name that file too", latest.name);
    }
    let (catalog, choice) = (latest.catalog()?, Choice::of(arguments));
    let mut targets = choice.targets(&catalog)?;
    chain.check(targets.iter().map(|target| target.listed))?;
    let remote = Remote::connect(connecting, &arguments.cluster).await?;
    let restore = choice.restore_id(latest.id());
    if remote.topology.is_restoring(restore) {
        say!("continuing an interrupted restore");
        find_progress(&remote, &mut targets).await.context(UNFINISHED)?;
    } else {
        check_room(&remote, &choice, &targets).await?;
        remote.enable().await?;
        // Users come first, so that the streams are never open to more people than they were.
        if choice.is_everything() {
            restore_metadata(&remote, &latest.topology).await?;
        }
        remote.propose(&Command::BeginRestore(restore)).await?;
    }
    load(&remote, &chain, &targets).await.context(UNFINISHED)?;
    remote.propose(&Command::EndRestore(restore)).await.context(UNFINISHED)?;
    let metadata = if choice.is_everything() {
        users_and_settings(&latest.topology)
    } else {
        "no users or settings".to_owned()
    };
    report(&targets, &metadata);
    say!(
        "the data is as of {} UTC; the restore took {:.1} s",
        words::utc(latest.summary.moment.get()),
        started.elapsed().as_secs_f64()
    );
    warn_of_missing(&latest.summary.missing_shards);
    Ok(())
}

/// Which streams are restored, and under which names.
struct Choice {
    prefix: Option<Bytes>,
    patterns: Vec<Bytes>,
}

impl Choice {
    fn of(arguments: &RestoreArguments) -> Self {
        let bytes = |text: &std::ffi::OsString| Bytes::copy_from_slice(text.as_bytes());
        let mut patterns: Vec<Bytes> = arguments.patterns.iter().map(bytes).collect();
        patterns.sort();
        Self { prefix: arguments.into.as_ref().map(bytes), patterns }
    }

    fn is_everything(&self) -> bool {
        self.prefix.is_none() && self.patterns.is_empty()
    }

    /// The same whenever this choice is made from this backup.
    fn restore_id(&self, backup: u64) -> u64 {
        backup
            ^ u64::from(crc32c::crc32c_append(
                crc32c::crc32c(&encoded(&self.prefix)),
                &encoded(&self.patterns),
            ))
    }

    fn targets<'a>(&self, catalog: &'a Catalog) -> anyhow::Result<Vec<Target<'a>>> {
        let matches = |pattern: &Bytes, listed: &Listed| glob_matches(pattern, listed.key.name());
        if let Some(idle) =
            self.patterns.iter().find(|pattern| !catalog.streams().any(|listed| matches(pattern, listed)))
        {
            bail!(
                "no stream in the backup matches '{}': `rivermark backup --verify` lists them",
                rivermark_output::printable(idle)
            );
        }
        let is_chosen = |listed: &&Listed| {
            self.patterns.is_empty() || self.patterns.iter().any(|pattern| matches(pattern, listed))
        };
        let prefix = self.prefix.as_deref().unwrap_or_default();
        Ok(catalog.streams().filter(is_chosen).map(|listed| Target::new(listed, prefix)).collect())
    }
}

async fn check_room(remote: &Remote, choice: &Choice, targets: &[Target<'_>]) -> anyhow::Result<()> {
    if choice.prefix.is_none() {
        let count = remote.count(Vec::new()).await?;
        ensure!(
            count == 0,
            "the cluster holds {}, so nothing was restored. Use a fresh cluster, or add --into PREFIX to restore beside its \
             data (--into '' keeps the names)",
            counted(count, "stream", "streams")
        );
        return Ok(());
    }
    let any_exists = async |keys: &[&StreamKey]| {
        remote.count(keys.iter().copied().map(encoded).collect()).await.map(|count| count > 0)
    };
    for keys in in_calls(targets.iter().map(|target| &target.key), |key| key.name().len()) {
        if any_exists(&keys).await? {
            for key in keys {
                ensure!(
                    !any_exists(&[key]).await?,
                    "the stream {} exists, so nothing was restored. Choose another prefix, or delete the stream",
                    stream_name(key)
                );
            }
        }
    }
    Ok(())
}

async fn restore_metadata(remote: &Remote, saved: &Topology) -> anyhow::Result<()> {
    // A partial backup may lack the metadata.
    if saved.cluster_id().is_none() {
        return Ok(());
    }
    let settings = Setting::ALL.into_iter().map(|setting| (setting, saved.settings().get(setting)));
    remote.propose(&Command::SetSettings(settings.collect())).await?;
    for (name, record) in saved.users().iter() {
        let replaces = remote.topology.users().get(name).map_or(0, |present| present.revision);
        remote
            .propose(&Command::SetUser(SetUser { name: name.clone(), replaces, user: record.user.clone() }))
            .await?;
    }
    Ok(())
}

async fn find_progress(remote: &Remote, targets: &mut [Target<'_>]) -> anyhow::Result<()> {
    for targets in in_calls(targets.iter_mut(), |target| target.key.name().len()) {
        let probes: Vec<Load> = targets.iter().map(|target| target.probe()).collect();
        for (target, held) in targets.into_iter().zip(remote.load(&probes).await?) {
            // If something else is in the way, the loads find that out again and report it.
            target.held = held.unwrap_or(0);
        }
    }
    Ok(())
}

async fn load(remote: &Remote, chain: &Chain, targets: &[Target<'_>]) -> anyhow::Result<()> {
    let progress = Progress::new("restoring", targets.iter().map(Target::missing_bytes).sum());
    let loads = targets.iter().flat_map(|target| target.loads(LOAD_BYTES_TARGET, |span| chain.records(span)));
    let mut disturbed: BTreeSet<StreamKey> = BTreeSet::new();
    for loads in
        in_calls(loads, |load| load.as_ref().map_or(0, |load| load.key.name().len() + load.records.len()))
    {
        let mut loads: Vec<Load> = loads.into_iter().collect::<Result<_, _>>()?;
        progress.advance(loads.iter().map(|load| load.records.len() as u64).sum());
        loads.retain(|load| !disturbed.contains(&load.key));
        let held = remote.load(&loads).await?;
        disturbed
            .extend(loads.into_iter().zip(held).filter(|(_, held)| held.is_none()).map(|(load, _)| load.key));
    }
    drop(progress);
    for key in &disturbed {
        remark!("changed by a client during the restore: {}", stream_name(key));
    }
    ensure!(
        disturbed.is_empty(),
        "all streams are complete but those named above. Stop their clients, and rename or delete them first"
    );
    Ok(())
}

fn report(targets: &[Target<'_>], metadata: &str) {
    let now_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
    let has_expired = |listed: &&Listed| {
        listed.outline.deadline.is_some_and(|deadline| u128::from(deadline.get()) <= now_ms)
    };
    let (expired, restored): (Vec<_>, Vec<_>) =
        targets.iter().map(|target| target.listed).partition(has_expired);
    say!("restored {}; {metadata}", totals(restored.into_iter()));
    if !expired.is_empty() {
        say!(
            "{} expired since the backup",
            counted(expired.len() as u64, "more stream has", "more streams have")
        );
    }
}
