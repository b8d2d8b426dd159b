//! `rivermark backup`.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, bail, ensure};
use futures_util::future::LocalBoxFuture;
use parking_lot::Mutex;
use rivermark_cluster::Command;
use rivermark_output::result::{self, json};
use rivermark_output::{human, say, say_err};
use rivermark_raft::check_upgrade_window;
use rivermark_raft::offload;

use crate::archive;
use crate::arguments::{BackupArguments, KeepDays};
use crate::bucket::is_url;
use crate::destination::Destination;
use crate::destination::series::Series;
use crate::directories::Directories;
use crate::live::read_cluster;
use crate::reader::BackupFile;
use crate::remote::{Connect, ConnectFuture, RemoteCluster, check_recoveries};
use crate::report::{users_and_settings, warn_of_future, warn_of_missing, warn_of_origin};
use crate::verify::{verify, verify_archive};
use crate::writer::{BackupSource, Writer};

/// The most files in a chain. A restore has all of them open.
pub(crate) const CHAIN_FILES_MAX: usize = 750;

/// Runs `rivermark backup`.
///
/// # Errors
/// No backup was written, or the one to verify is not intact.
pub fn backup<'a>(
    arguments: &'a BackupArguments,
    connect: Connect<'a>,
) -> LocalBoxFuture<'a, anyhow::Result<()>> {
    Box::pin(async move {
        if let Some(location) = &arguments.follow {
            ensure!(
                !result::is_wanted(),
                "--follow never ends, so it has no result: watch it with `rivermark cluster status --json`"
            );
            return archive::follow(location, arguments, connect).await;
        }
        let connecting = connect();
        if arguments.acknowledge_archive_loss {
            return archive::acknowledge_loss(&arguments.cluster, connecting).await;
        }
        if let Some(location) = &arguments.list {
            return if arguments.verify { verify_archive(location) } else { archive::list(location) };
        }
        if arguments.forget_archive {
            return archive::forget(&arguments.cluster, connecting).await;
        }
        if let Some(directory) = &arguments.into_directory {
            let series = Series::open(directory)?;
            // An incomplete backup must not displace complete ones.
            let counts = back_up_cluster(&series.next_path(), arguments, connecting).await?;
            return arguments
                .keep_days
                .and_then(KeepDays::days)
                .filter(|_| counts)
                .map_or(Ok(()), |days| series.prune(days));
        }
        match &arguments.files[..] {
            files if arguments.verify => verify(files),
            [path] if arguments.directories.is_empty() => {
                back_up_cluster(path, arguments, connecting).await.map(drop)
            }
            [path] => back_up_directories(path, arguments),
            _ => bail!("specify exactly one output file; only --verify accepts several"),
        }
    })
}

/// Returns whether the backup counts as the cluster's last one.
async fn back_up_cluster(
    path: &Path,
    arguments: &BackupArguments,
    connecting: ConnectFuture<'_>,
) -> anyhow::Result<bool> {
    let started = Instant::now();
    let parent = arguments.since.as_deref().map(|since| open_parent(since, path)).transpose()?;
    let known = parent.as_ref().map(BackupFile::catalog).transpose()?.unwrap_or_default();
    let destination = Destination::open(path, arguments.replace)?;
    let remote = RemoteCluster::connect_for_backup(connecting, arguments).await?;
    if let Some(parent) =
        parent.as_ref().filter(|parent| parent.topology.cluster_id() != remote.topology.cluster_id())
    {
        bail!("{} is a backup of another cluster: take a full backup first, without --since", parent.name);
    }
    if let Some(parent) = &parent {
        check_recoveries(
            &Vec::from_iter(remote.topology.recoveries().cloned()),
            &parent.topology,
            &parent.name,
        )?;
    }
    let name = destination.name.clone();
    let writer = Arc::new(Mutex::new(begin(destination, parent.as_ref())));
    let rate = arguments.mib_per_second;
    let partial = arguments.partial;
    let mut source = read_cluster(&remote, known, &writer, &name, rate, partial, Destination::expect).await?;
    // The shards were read later than the topology, so a restore may have begun in between.
    if let Ok(latest) = remote.operator.topology().await
        && latest.epoch() > source.topology.epoch()
        && !latest.unfinished_restores().is_empty()
    {
        source.topology = latest;
    }
    // A slow bucket must not keep this thread from answering the nodes' pings.
    let source = offload(move || finish(&mut writer.lock(), &source, started).map(|()| source)).await??;
    if !source.missing_shards.is_empty() {
        say_err!(
            "this backup does not count as the cluster's last backup: back up again once all shards serve"
        );
        return Ok(false);
    }
    if !source.is_one_instant {
        say_err!("this backup does not count as the cluster's last backup: back up its source");
        return Ok(false);
    }
    if !source.topology.unfinished_restores().is_empty() {
        say_err!(
            "this backup does not count as the cluster's last backup. Finish the restore, or abandon it with \
             `rivermark restore --abandon`, and back up again"
        );
        return Ok(false);
    }
    let recorded = async {
        check_upgrade_window(&remote.topology)
            .map_err(|reason| anyhow::anyhow!("{reason}. To back it up as it is, use its own binary"))?;
        remote.propose(&Command::RecordBackup(source.moment)).await
    };
    if let Err(error) = recorded.await {
        say_err!("the backup is complete, but its time could not be recorded in the cluster: {error:#}");
    }
    Ok(true)
}

fn back_up_directories(path: &Path, arguments: &BackupArguments) -> anyhow::Result<()> {
    let started = Instant::now();
    let mut destination = Destination::open(path, arguments.replace)?;
    let directories = Directories::open(&arguments.directories, arguments.partial)?;
    destination.expect(arguments.directories.iter().map(|directory| bytes_in(directory)).sum());
    let mut writer = begin(destination, None);
    let source = directories.read(&mut writer)?;
    finish(&mut writer, &source, started)
}

/// Adds up the sizes of the files under a path. Links are followed, because a part of a data directory may be on another disk.
fn bytes_in(path: &Path) -> u64 {
    match path.read_dir() {
        Ok(entries) => entries.flatten().map(|entry| bytes_in(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.len()),
    }
}

/// Opens the backup that the one at `path` is to build on.
pub(crate) fn open_parent(since: &Path, path: &Path) -> anyhow::Result<BackupFile> {
    let parent = BackupFile::open(since, 1)?;
    let lineage = parent.lineage();
    ensure!(
        lineage.len() < CHAIN_FILES_MAX,
        "{} ends a chain of {CHAIN_FILES_MAX} backups, which is the limit: make a full backup, without --since",
        parent.name
    );
    if (path.is_file() || is_url(path))
        && BackupFile::open(path, 1).is_ok_and(|old| lineage.starts_with(&old.lineage()))
    {
        bail!("the new backup would build on {}, so it needs another name", path.display());
    }
    Ok(parent)
}

fn begin(destination: Destination, parent: Option<&BackupFile>) -> Writer<Destination> {
    Writer::new(destination, rand::random(), parent.map(BackupFile::lineage).unwrap_or_default())
}

fn finish(writer: &mut Writer<Destination>, source: &BackupSource, started: Instant) -> anyhow::Result<()> {
    let is_named = writer.out.is_named();
    let published = writer.finish(source).and_then(|written| writer.out.publish().map(|()| written));
    let (bytes, totals) = published.with_context(|| format!("cannot write {}", writer.out.name))?;
    result::record(json!({
        "file": writer.out.name,
        "bytes": bytes,
        "time_ms": source.moment.get(),
        "totals": totals.json(),
        "missing_shards": source.missing_shards,
        "is_complete": source.missing_shards.is_empty() && source.is_one_instant && source.topology.unfinished_restores().is_empty(),
    }));
    let size = human::bytes(bytes);
    let of_source = if source.topology.standby().is_read_only() && source.is_one_instant {
        format!(
            "\nthe cluster is a standby, and the backup is its source as of {} UTC",
            human::utc(source.moment.get())
        )
    } else {
        String::new()
    };
    let report = format!(
        "backed up {totals}; {}{of_source}\nwrote {size} to {} in {:.1} s",
        users_and_settings(&source.topology),
        writer.out.name,
        started.elapsed().as_secs_f64()
    );
    if is_named {
        say!("{report}")
    } else {
        say_err!("{report}")
    }
    if !source.is_one_instant {
        say_err!(
            "warning: the cluster is a standby, and the backup is not one instant of its source. It may lack keys, and have parts of \
             transactions"
        );
    }
    warn_of_future(source.moment);
    warn_of_missing(&source.missing_shards);
    warn_of_origin(&source.topology);
    Ok(())
}
