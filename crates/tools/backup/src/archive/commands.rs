//! `backup --follow`, `--list`, `--verify`, `--acknowledge-archive-loss` and `--forget-archive`.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use rivermark_cluster::Command;
use rivermark_cluster::archive::ArchiveChange;
use rivermark_commands::point::KeySummary;
use rivermark_output::result::{self, json};
use rivermark_output::{human, say};
use rivermark_raft::check_upgrade_window;
use rivermark_types::versions;
use tokio::signal::unix::{SignalKind, signal};

use super::archiver::{Archiver, Options, OtherArchiver};
use super::format::{Defect, Header, Record};
use super::index::{Index, read_body, read_part};
use super::reader::Archive;
use super::replay::Edits;
use super::report::{Line, describe};
use super::source::RemoteSource;
use super::store::{self, Store};
use super::timeline::{Entry, restorable, sequence_of};
use crate::arguments::{BackupArguments, ClusterArguments, KeepDays};
use crate::chain::Chain;
use crate::remote::{Connect, ConnectFuture, RemoteCluster};
use crate::report::counted;

const INTERVAL_DEFAULT: Duration = Duration::from_secs(10);
const KEEP_DAYS_DEFAULT: u32 = 14;
/// The size below which a chain needs no new base, because it is restored within seconds.
const CHAIN_BYTES_MIN: u64 = 64 << 20;
/// How long a new archiver waits for another one's report. One that runs reports at least twice in this time, even if a node hangs.
const TAKEOVER_AFTER: Duration = Duration::from_secs(7);

pub(crate) async fn follow(
    path: &Path,
    arguments: &BackupArguments,
    connect: Connect<'_>,
) -> anyhow::Result<()> {
    let source = RemoteSource::new(RemoteCluster::connect(connect(), &arguments.cluster).await?);
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut signalled = async || {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    };
    let started = tokio::select! {
        started = Box::pin(start(&source, path, arguments)) => started,
        never = Box::pin(source.reconnect_after_failures(connect)) => match never {},
        () = signalled() => exit(),
    };
    let archiver = match started {
        Ok(archiver) => archiver,
        Err(error) => {
            if !error.is::<OtherArchiver>() {
                source.report_failed_start(store::name_of(path), format!("{error:#}")).await;
            }
            return Err(error);
        }
    };
    tokio::select! {
        result = Box::pin(archiver.run()) => match result? {},
        never = Box::pin(source.reconnect_after_failures(connect)) => match never {},
        () = signalled() => archiver.stop().await,
    }
    exit()
}

async fn start<'a>(
    source: &'a RemoteSource,
    path: &Path,
    arguments: &BackupArguments,
) -> anyhow::Result<Archiver<'a, RemoteSource>> {
    let is_created = store::create_directory(path)?;
    let (store, location) = store::open(path)?;
    let interval = arguments.every.unwrap_or(INTERVAL_DEFAULT);
    let options = Options {
        location: location.clone(),
        interval,
        keep_days: arguments.keep_days.map_or(Some(KEEP_DAYS_DEFAULT), KeepDays::days),
        mib_per_second: arguments.mib_per_second,
        chain_bytes_min: CHAIN_BYTES_MIN,
        takeover_after: TAKEOVER_AFTER,
        registration_timeout: Duration::from_secs(arguments.cluster.wait_seconds),
    };
    let started = Archiver::start(source, store, options).await;
    if started.is_ok() {
        say!("archiving to {location} every {}", human::exact_duration(interval.as_millis() as u64));
    } else if is_created {
        // This fails if another archiver has written to it meanwhile.
        let _ = std::fs::remove_dir(path);
    }
    started
}

fn exit() -> ! {
    say!("stopped");
    // The runtime would wait for a request to a store that hangs. A file that is not complete does not appear.
    std::process::exit(0)
}

pub(crate) async fn forget(
    arguments: &ClusterArguments,
    connecting: ConnectFuture<'_>,
) -> anyhow::Result<()> {
    let remote = RemoteCluster::connect(connecting, arguments).await?;
    check_upgrade_window(&remote.topology).map_err(anyhow::Error::msg)?;
    remote.propose(&Command::Archive(ArchiveChange::Forget)).await?;
    say!(
        "the cluster reports no archive any more, unless an archiver is running or starts. The archive's files remain"
    );
    Ok(())
}

pub(crate) async fn acknowledge_loss(
    arguments: &ClusterArguments,
    connecting: ConnectFuture<'_>,
) -> anyhow::Result<()> {
    let remote = RemoteCluster::connect(connecting, arguments).await?;
    check_upgrade_window(&remote.topology).map_err(anyhow::Error::msg)?;
    // A cluster of an earlier version reports no loss.
    if remote.topology.version() >= versions::ARCHIVE_INVENTORY {
        remote.propose(&Command::Archive(ArchiveChange::AcknowledgeLoss)).await?;
    }
    say!("the cluster no longer reports the points that its archive has lost so far");
    Ok(())
}

pub(crate) fn exists_at(location: &Path) -> bool {
    store::open(location)
        .and_then(|(store, _)| Index::list(&*store))
        .is_ok_and(|index| index.points().next().is_some())
}

pub(crate) fn list(location: &Path) -> anyhow::Result<()> {
    let archive = Archive::open(location)?;
    print_entries(&archive, archive.entries()?)
}

/// Reads every file, and applies every chain. Returns the latest point as a backup.
pub(crate) fn verify(location: &Path) -> anyhow::Result<Chain> {
    let archive = Archive::open(location)?;
    let store = &*archive.store;
    let mut entries = archive.entries()?;
    for entry in &mut entries {
        if let Ok(header) = entry
            && let Err(error) = read_all(store, header)
        {
            *entry = Err(error.downcast()?);
        }
    }
    let mut latest = None;
    let mut chains = entries.chunk_by(|a, b| sequence_of(a).chain == sequence_of(b).chain).peekable();
    while let Some(chain) = chains.next() {
        let intact: Vec<_> = restorable(chain).flatten().collect();
        let applied = match intact.last() {
            None => continue,
            Some(_) if chains.peek().is_none() => {
                archive.backup_of(&intact, &|_| true).map(|backup| latest = Some(backup))
            }
            Some(_) => Edits::read(store, &intact, &|_| true).and_then(|edits| edits.apply(|_, _| Ok(()))),
        };
        applied.with_context(|| {
            format!("cannot apply chain {} of {}", intact[0].sequence.chain, archive.name)
        })?;
    }
    print_entries(&archive, entries)?;
    latest.context("the latest point of the archive cannot be read")
}

pub(super) fn read_all(store: &dyn Store, header: &Header) -> anyhow::Result<()> {
    for part in header.full_copy.iter().flat_map(|full_copy| &full_copy.parts).chain(&header.parts) {
        read_part::<Record>(store, header.sequence, *part)?;
    }
    for (_, part) in header.full_copy.iter().flat_map(|full_copy| &full_copy.listings) {
        read_part::<KeySummary>(store, header.sequence, *part)?;
    }
    read_body(store, header).map(drop)
}

/// Fails if a file is missing or damaged.
fn print_entries(archive: &Archive, mut entries: Vec<Entry>) -> anyhow::Result<()> {
    if entries.iter().any(Result::is_err) {
        // The archiver may have deleted old points while they were read.
        let present = Index::list(&*archive.store)?;
        let is_deleted = |name| archive.index.0.contains_key(&name) && !present.0.contains_key(&name);
        entries.retain(|entry| !is_deleted(sequence_of(entry).file()));
    }
    let lines = describe(&entries);
    for line in &lines {
        say!("{line}");
    }
    result::record(json!({ "timeline": Vec::from_iter(lines.iter().map(Line::json)) }));
    let is_bad = |entry: &&Entry| entry.as_ref().is_err_and(|bad| bad.defect != Defect::Cold);
    match entries.iter().filter(is_bad).count() as u64 {
        0 => Ok(()),
        bad => bail!(
            "{} has {}. Put back intact copies if you have them. If the last chain is affected, move its damaged files away: the \
             archiver then begins a new chain",
            archive.name,
            counted(bad, "missing or damaged file", "missing or damaged files")
        ),
    }
}
