//! `backup --follow`, `--list`, `--verify` and `--forget-archive`, and the first half of `restore --archive`.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use rivermark_cluster::Command;
use rivermark_cluster::archive::ArchiveChange;
use rivermark_commands::point::KeySummary;
use rivermark_output::{human, say};
use rivermark_types::{StreamKey, UnixMillis, versions};
use tokio::signal::unix::{SignalKind, signal};

use super::archiver::{Archiver, Options, now};
use super::format::{BadFile, Header, Record};
use super::index::{Index, read_body, read_part};
use super::replay::Edits;
use super::source::RemoteSource;
use super::store::{self, Store};
use super::timeline::{Entry, Timeline, Wanted, chain_up_to, restorable, sequence_of};
use crate::arguments::{BackupArguments, ClusterArguments, KeepDays};
use crate::chain::Chain;
use crate::reader::BackupFile;
use crate::remote::{ConnectFuture, RemoteCluster};
use crate::report::counted;

const INTERVAL_DEFAULT: Duration = Duration::from_secs(10);
const KEEP_DAYS_DEFAULT: u32 = 14;
/// A chain of this size is restored within seconds.
const CHAIN_BYTES_MIN: u64 = 64 << 20;
/// An archiver that runs reports at least twice in this time, even if a node hangs.
const TAKEOVER_AFTER: Duration = Duration::from_secs(7);
/// The list shows a longer time without a point as a gap.
const GAP_INTERVALS: u64 = 3;
const GAP_MS_MIN: u64 = 3000;

pub(crate) async fn follow(
    location: &Path,
    arguments: &BackupArguments,
    connecting: ConnectFuture<'_>,
) -> anyhow::Result<()> {
    let source = RemoteSource::new(RemoteCluster::connect(connecting, &arguments.cluster).await?);
    store::create_directory(location)?;
    let (store, location) = store::open(location)?;
    let interval = arguments.every.unwrap_or(INTERVAL_DEFAULT);
    let options = Options {
        location: location.clone(),
        interval,
        keep_days: arguments.keep_days.map_or(Some(KEEP_DAYS_DEFAULT), KeepDays::days),
        mib_per_second: arguments.mib_per_second,
        chain_bytes_min: CHAIN_BYTES_MIN,
        takeover_after: TAKEOVER_AFTER,
    };
    let archiver = Archiver::start(&source, store, options).await?;
    let [mut interrupt, mut terminate] = [signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?];
    say!("archiving to {location} every {}", human::exact_duration(interval.as_millis() as u64));
    tokio::select! {
        result = Box::pin(archiver.run()) => match result? {},
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    archiver.stop().await;
    say!("stopped");
    // The runtime would wait for a request to a store that hangs. A file that is not complete does not appear.
    std::process::exit(0)
}

pub(crate) async fn forget(
    arguments: &ClusterArguments,
    connecting: ConnectFuture<'_>,
) -> anyhow::Result<()> {
    let remote = RemoteCluster::connect(connecting, arguments).await?;
    // Nodes of an earlier release would stop at the command, and such a cluster has no archive.
    if remote.topology.version() >= versions::POINTS {
        remote.propose(&Command::Archive(ArchiveChange::Forget)).await?;
    }
    say!(
        "the cluster reports no archive any more, unless an archiver is running or starts. The archive's files remain"
    );
    Ok(())
}

pub(crate) fn exists_at(location: &Path) -> bool {
    store::open(location)
        .and_then(|(store, _)| Index::list(&*store))
        .is_ok_and(|index| index.points().next().is_some())
}

struct Archive {
    store: Arc<dyn Store>,
    name: String,
    index: Index,
}

impl Archive {
    fn open(location: &Path) -> anyhow::Result<Self> {
        let (store, name) = store::open(location)?;
        let index = Index::list_without_holes(&*store).with_context(|| format!("cannot use {name}"))?;
        ensure!(
            index.points().next().is_some(),
            "{name} has no point of an archive: check the name, or wait until `rivermark backup --follow` has stored its first base"
        );
        Ok(Self { store, name, index })
    }

    fn entries(&self) -> anyhow::Result<Vec<Entry>> {
        Timeline::whole(&*self.store, &self.index, now())
    }

    fn backup_of(&self, chain: &[&Header], is_wanted: &dyn Fn(&StreamKey) -> bool) -> anyhow::Result<Chain> {
        let no_room = || {
            format!(
                "cannot write a temporary file in {} (set TMPDIR to use another directory)",
                std::env::temp_dir().display()
            )
        };
        let file = tempfile::tempfile().with_context(no_room)?;
        let last = chain.last().expect("a chain has a base");
        let file = Edits::read(&*self.store, chain, is_wanted)?.write_backup(file, last.point);
        let file = file
            .map_err(|error| if error.is::<std::io::Error>() { error.context(no_room()) } else { error })?;
        Chain::of(vec![BackupFile::of(format!("the point of {}", exact(last.time)), file)?])
    }

    /// Adds the last point before a bad file to an error that is about one.
    fn explain(&self, error: anyhow::Error) -> anyhow::Error {
        let (Some(bad), Ok(entries)) = (error.downcast_ref::<BadFile>(), self.entries()) else {
            return error;
        };
        let advice = match restorable(&entries)
            .flatten()
            .take_while(|header| header.sequence < bad.name.sequence)
            .last()
        {
            Some(header) => format!("The last point before it is restored by --at {}", exact(header.time)),
            None => "No point before it can be restored".to_owned(),
        };
        anyhow!(
            "{}/{bad}, so nothing was restored. {advice}. `rivermark backup --list` shows all points",
            self.name
        )
    }

    fn not_found(&self, wanted: Wanted) -> anyhow::Result<anyhow::Error> {
        let entries = self.entries()?;
        let times: Vec<_> = restorable(&entries).flatten().map(|header| exact(header.time)).collect();
        let range = match times.first().zip(times.last()) {
            Some((first, last)) => format!("Its points are from {first} to {last}"),
            None => "None of its points can be restored: `rivermark backup --list` says why".to_owned(),
        };
        Ok(match wanted {
            Wanted::At(time) => anyhow!("{} has no point at or before {}. {range}", self.name, exact(time)),
            Wanted::Latest | Wanted::BeforeFlush => {
                anyhow!(
                    "{} shows no flush. If it has just happened, wait for the next point. Otherwise use --at. {range}",
                    self.name
                )
            }
        })
    }
}

/// Prints the point's time, and returns the wanted keys as a backup in a temporary file.
pub(crate) fn open_point(
    location: &Path,
    wanted: Wanted,
    is_wanted: &dyn Fn(&StreamKey) -> bool,
) -> anyhow::Result<Chain> {
    let archive = Archive::open(location)?;
    let mut timeline = Timeline::new(&*archive.store, &archive.index, now());
    let found = timeline.find(wanted)?;
    let entries = timeline.entries;
    // The base that is left of an old chain may be the first point.
    let Some(found) = found.or_else(|| first_before_flush(&entries, wanted)) else {
        return Err(archive.not_found(wanted)?);
    };
    let chain = chain_up_to(&entries, found).map_err(|bad| archive.explain(bad.into()))?;
    let point = chain[chain.len() - 1];
    say!("the point of {} is restored from {}", exact(point.time), archive.name);
    let next = entries.get(found + 1).and_then(|next| next.as_ref().ok()).filter(|next| next.follows(point));
    if let Some(until) =
        next.and_then(|next| next.previous).map(|it| it.unchanged_until).filter(|until| *until > point.time)
    {
        say!("nothing changed between then and {}", exact(until));
    }
    archive.backup_of(&chain, is_wanted).map_err(|error| archive.explain(error))
}

fn first_before_flush(entries: &[Entry], wanted: Wanted) -> Option<usize> {
    match (wanted, entries) {
        (Wanted::BeforeFlush, [Ok(first), Ok(second), ..]) if second.has_loss_since(first) => Some(0),
        _ => None,
    }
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
    latest.context("the archive has no point")
}

pub(super) fn read_all(store: &dyn Store, header: &Header) -> anyhow::Result<()> {
    for part in header.snapshot.iter().flat_map(|snapshot| &snapshot.parts).chain(&header.parts) {
        read_part::<Record>(store, header.sequence, *part)?;
    }
    for (_, part) in header.snapshot.iter().flat_map(|snapshot| &snapshot.listings) {
        read_part::<KeySummary>(store, header.sequence, *part)?;
    }
    read_body(store, header).map(drop)
}

/// Fails if a file is bad.
fn print_entries(archive: &Archive, mut entries: Vec<Entry>) -> anyhow::Result<()> {
    if entries.iter().any(Result::is_err) {
        // The archiver may have deleted old points while they were read.
        let present = Index::list(&*archive.store)?;
        let is_deleted = |name| archive.index.0.contains_key(&name) && !present.0.contains_key(&name);
        entries.retain(|entry| !is_deleted(sequence_of(entry).file()));
    }
    for line in describe(&entries) {
        say!("{line}");
    }
    match entries.iter().filter(|entry| entry.is_err()).count() as u64 {
        0 => Ok(()),
        bad => bail!(
            "{} has {}",
            archive.name,
            counted(bad, "missing or damaged file", "missing or damaged files")
        ),
    }
}

/// A line for each run of points that can be restored, and for what lies between two runs.
pub(super) fn describe(entries: &[Entry]) -> Vec<String> {
    let mut lines = Vec::new();
    let mut run: Vec<&Header> = Vec::new();
    let mut earlier = None;
    for (entry, point) in entries.iter().zip(restorable(entries)) {
        let event = match entry {
            Ok(header) => earlier.replace(header).and_then(|earlier| event_between(earlier, header)),
            Err(bad) => {
                Some(format!("{bad}, so the rest of chain {} cannot be restored", bad.name.sequence.chain))
            }
        };
        let is_apart = run.last().zip(point).is_some_and(|(last, point)| !point.follows(last));
        if event.is_some() || is_apart {
            lines.extend(describe_run(&std::mem::take(&mut run)));
        }
        lines.extend(event);
        run.extend(point);
    }
    lines.extend(describe_run(&run));
    lines
}

fn event_between(earlier: &Header, later: &Header) -> Option<String> {
    let previous = later.previous.filter(|_| later.follows(earlier));
    let from = previous.map_or(earlier.time, |it| it.unchanged_until);
    let between = format!("between {} and {}", exact(from), exact(later.time));
    let gap_ms = later.time.since_ms(from);
    let is_gap = previous.is_some()
        && gap_ms > (earlier.interval_ms.max(later.interval_ms) * GAP_INTERVALS).max(GAP_MS_MIN);
    match (later.has_loss_since(earlier), is_gap) {
        (true, true) => Some(format!("flush or recovery in a gap of {} {between}", human::duration(gap_ms))),
        (true, false) => Some(format!("flush or recovery {between}")),
        (false, true) => Some(format!("gap of {} {between}", human::duration(gap_ms))),
        (false, false) => None,
    }
}

fn describe_run(run: &[&Header]) -> Option<String> {
    let (first, last) = (exact(run.first()?.time), exact(run.last()?.time));
    let size = human::bytes(run.iter().map(|header| header.bytes()).sum());
    Some(if run.len() == 1 {
        format!("1 point at {first}, {size}")
    } else {
        format!("{} points from {first} to {last}, {size}", human::count(run.len() as u64))
    })
}

/// As `--at` takes it.
fn exact(time: UnixMillis) -> String {
    format!("{}.{:03}Z", human::utc(time.get()).replace(' ', "T"), time.get() % 1000)
}
