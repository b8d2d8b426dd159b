//! Opens an archive, and finds the point that a restore wants.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, anyhow, ensure};
use rivermark_output::{human, say};
use rivermark_raft::AdminClient;
use rivermark_types::StreamKey;
use tonic::Status;

use super::format::{BadFile, Header};
use super::index::Index;
use super::losses::{Databases, Loss, losses_at};
use super::replay::Edits;
use super::report::{exact, gap_ms, unchanged_until};
use super::source::{RemoteSource, Source, point_request};
use super::store::{self, Store};
use super::timeline::{Entry, Timeline, Wanted, chain_up_to, choose, flushed_after, restorable};
use crate::chain::Chain;
use crate::clock::now;
use crate::reader::BackupFile;
use crate::remote::RemoteCluster;

/// The clocks of a cluster and of this machine may differ by so much.
const FUTURE_MS_MAX: u64 = 60_000;

pub(crate) struct Archive {
    pub(super) store: Arc<dyn Store>,
    pub(super) name: String,
    pub(super) index: Index,
    /// The losses of the archive's cluster since the files were listed. Empty if they are unknown.
    present: Vec<Loss>,
}

pub(crate) struct FoundPoint {
    /// From its base on.
    chain: Vec<Header>,
    /// The databases that the wanted flush has emptied. All, unless a flush was wanted.
    pub flushed: Databases,
}

impl Archive {
    pub fn open(location: &Path) -> anyhow::Result<Self> {
        let (store, name) = store::open(location)?;
        let index = Index::list_without_holes(&*store).with_context(|| format!("cannot use {name}"))?;
        ensure!(
            index.points().next().is_some(),
            "{name} has no point of an archive: check the name, or wait until `rivermark backup --follow` has stored its first base"
        );
        Ok(Self { store, name, index, present: Vec::new() })
    }

    pub(super) fn entries(&self) -> anyhow::Result<Vec<Entry>> {
        Timeline::whole(&*self.store, &self.index, now())
    }

    /// If this is the archive's cluster, it may know a flush that is in no point yet. The archive alone would then name an earlier one.
    pub async fn learn_flushes_from(&mut self, remote: RemoteCluster) -> anyhow::Result<AdminClient> {
        let last = self.index.headers(&*self.store, &Vec::from_iter(self.index.points().next_back()))?;
        let mut retry_timeout = remote.retry_timeout();
        let source = RemoteSource::new(remote);
        if last.iter().flatten().any(|last| last.cluster_id == source.cluster_id()) {
            let mut request = point_request(rand::random());
            self.present = loop {
                match source.take(&request).await {
                    Ok(point) => break losses_at(&point),
                    Err(error) => {
                        retry_timeout
                            .pause(&Status::unavailable(format!("cannot ask for the latest flush: {error}")))
                            .await?
                    }
                }
                request.failures += 1;
            };
        }
        Ok(source.into_operator())
    }

    /// Also prints the point's time, and what came after it.
    pub fn find(&self, wanted: Wanted) -> anyhow::Result<FoundPoint> {
        let mut timeline = Timeline::new(&*self.store, &self.index, now());
        let Some(found) = timeline.find(wanted, &self.present)? else { return Err(self.not_found(wanted)?) };
        let entries = timeline.entries;
        let chain = chain_up_to(&entries, found).map_err(|bad| self.explain(bad.into()))?;
        let point = chain[chain.len() - 1];
        if let Wanted::At(time) = wanted {
            // Somebody who types a local time would otherwise get the state after the mistake.
            let ahead_ms = time.since_ms(now().max(point.time));
            ensure!(
                ahead_ms <= FUTURE_MS_MAX || found + 1 < entries.len(),
                "{} is {} in the future. A time is in UTC, unless it has an offset such as +02:00. For the latest point, leave out --at",
                exact(time),
                human::duration(ahead_ms)
            );
        }
        say!(
            "using the point of {} in {}, from {} ago",
            exact(point.time),
            self.name,
            human::duration(now().since_ms(point.time))
        );
        if let Some(Ok(next)) = entries.get(found + 1) {
            let until = unchanged_until(point, next);
            if until > point.time {
                say!("nothing changed between then and {}", exact(until));
            }
            if gap_ms(point, next).is_some() || !next.follows(point) {
                say!("the archive has no point between {} and {}", exact(until), exact(next.time));
            }
        }
        let mut flushed = Databases::ALL;
        if let Wanted::BeforeFlush(databases) = wanted {
            flushed = flushed_after(&entries, found, databases, &self.present);
            say!("it is the last point before a flush or recovery of {flushed}");
            if let Some(Ok(earlier)) =
                choose(&entries[..=found], wanted, &[], true).map(|index| &entries[index])
            {
                say!(
                    "there was an earlier one too, and the point before that is restored by --at {}",
                    exact(earlier.time)
                );
            }
        }
        Ok(FoundPoint { chain: chain.into_iter().cloned().collect(), flushed })
    }

    /// Returns the wanted keys as a backup in a temporary file.
    pub fn read(&self, point: &FoundPoint, is_wanted: &dyn Fn(&StreamKey) -> bool) -> anyhow::Result<Chain> {
        self.backup_of(&Vec::from_iter(&point.chain), is_wanted).map_err(|error| self.explain(error))
    }

    pub(super) fn backup_of(
        &self,
        chain: &[&Header],
        is_wanted: &dyn Fn(&StreamKey) -> bool,
    ) -> anyhow::Result<Chain> {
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
        let Some(bad) = error.downcast_ref::<BadFile>() else { return error };
        let Ok(entries) = self.entries() else { return error };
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
            Wanted::Latest | Wanted::BeforeFlush(_) => {
                anyhow!(
                    "{} shows no flush after its first point, so choose a point with --at. {range}",
                    self.name
                )
            }
        })
    }
}
