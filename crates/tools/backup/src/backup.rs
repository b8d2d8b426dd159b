//! `rivermark backup`.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, bail, ensure};
use futures_util::future::LocalBoxFuture;
use parking_lot::Mutex;
use rivermark_cluster::Command;
use rivermark_output::gaps::{Gap, Gaps};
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
use crate::report::{
    PARTIAL, add_gaps_of_backup, conclude, users_and_settings, warn_of_future, warn_of_selection,
};
use crate::verify::{verify, verify_archive};
use crate::writer::{BackupSource, Writer};

/// The most files in a chain. A restore has all of them open.
pub(crate) const CHAIN_FILES_MAX: usize = 750;

/// Runs `rivermark backup`.
///
/// # Errors
/// No backup was written, it is partial without `--partial`, or the one to verify is not intact.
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
            return if arguments.verify {
                verify_archive(location, arguments.partial)
            } else {
                archive::list(location)
            };
        }
        if arguments.forget_archive {
            return archive::forget(&arguments.cluster, connecting).await;
        }
        if let Some(directory) = &arguments.into_directory {
            let series = Series::open(directory)?;
            let gaps = back_up_cluster(&series.next_path(), arguments, connecting).await?;
            // An incomplete backup must not displace complete ones.
            let keep_days = arguments.keep_days.and_then(KeepDays::days).filter(|_| gaps.is_empty());
            end(gaps, arguments)?;
            return keep_days.map_or(Ok(()), |days| series.prune(days));
        }
        match &arguments.files[..] {
            files if arguments.verify => verify(files, arguments.partial),
            [path] if arguments.directories.is_empty() => {
                end(back_up_cluster(path, arguments, connecting).await?, arguments)
            }
            [path] => end(back_up_directories(path, arguments)?, arguments),
            _ => bail!("specify exactly one output file; only --verify accepts several"),
        }
    })
}

fn end(mut gaps: Gaps, arguments: &BackupArguments) -> anyhow::Result<()> {
    gaps.accept(PARTIAL.into_iter().filter(|_| arguments.partial));
    conclude(&gaps).context("the backup was written, but it is partial, which only --partial accepts")
}

/// Only a backup without gaps counts as the cluster's last one.
async fn back_up_cluster(
    path: &Path,
    arguments: &BackupArguments,
    connecting: ConnectFuture<'_>,
) -> anyhow::Result<Gaps> {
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
    let source = read_cluster(&remote, known, &writer, &name, rate, partial, Destination::expect).await?;
    // A slow bucket must not keep this thread from answering the nodes' pings.
    let moment = source.moment;
    let gaps = offload(move || finish(&mut writer.lock(), &source, started)).await??;
    if !gaps.is_empty() {
        let remedy = if gaps.count(Gap::Shards) > 0 {
            "Back up again once all shards serve"
        } else if gaps.count(Gap::IncompleteCopy) > 0 {
            "Back up its source"
        } else {
            "Finish the restore, or abandon it with `rivermark restore --abandon`, and back up again"
        };
        say_err!("this backup does not count as the cluster's last backup. {remedy}");
        return Ok(gaps);
    }
    let recorded = async {
        check_upgrade_window(&remote.topology)
            .map_err(|reason| anyhow::anyhow!("{reason}. To back it up as it is, use its own binary"))?;
        remote.propose(&Command::RecordBackup(moment)).await
    };
    if let Err(error) = recorded.await {
        say_err!("the backup is complete, but its time could not be recorded in the cluster: {error:#}");
    }
    Ok(gaps)
}

fn back_up_directories(path: &Path, arguments: &BackupArguments) -> anyhow::Result<Gaps> {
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

fn finish(writer: &mut Writer<Destination>, source: &BackupSource, started: Instant) -> anyhow::Result<Gaps> {
    let is_named = writer.out.is_named();
    let published = writer.finish(source).and_then(|written| writer.out.publish().map(|()| written));
    let (bytes, totals) = published.with_context(|| format!("cannot write {}", writer.out.name))?;
    let mut gaps = Gaps::default();
    add_gaps_of_backup(&mut gaps, &source.missing_shards, &source.topology);
    if !source.is_one_instant {
        gaps.add(Gap::IncompleteCopy, || {
            "the cluster is a standby, and the backup is not one instant of its source. It may lack keys, and have parts of \
             transactions"
                .to_owned()
        });
    }
    for (first, second) in &source.torn {
        gaps.add(Gap::IncompleteCopy, || {
            format!(
                "the backup may hold only part of a transaction or a move between shards {first} and {second}, because one of them is \
                 missing, or their replicas stopped too far apart. Add a more recent data directory if there is one"
            )
        });
    }
    result::record(json!({
        "file": writer.out.name,
        "bytes": bytes,
        "time_ms": source.moment.get(),
        "totals": totals.json(),
        "missing_shards": source.missing_shards,
        "is_complete": gaps.is_empty(),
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
    warn_of_future(source.moment);
    warn_of_selection(&source.topology);
    Ok(gaps)
}
