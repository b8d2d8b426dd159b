//! An archive without a command line or files, for the simulation.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use parking_lot::Mutex;
use rand::seq::IndexedRandom;
use rivermark_commands::point::{KeyRange, KeySummary, Page, ReadRequest, ReadTask, Selection};
use rivermark_raft::AdminClient;
use rivermark_standby::messages::{Point, PointRequest};
use rivermark_stream::{Machine, delta};
use rivermark_types::{KeyPosition, StreamKey, UnixMillis};
use rivermark_wire::backup as wire;
use tonic::Status;

use super::archiver::{Archiver, Options};
use super::capture::request;
use super::format::Header;
use super::index::Index;
use super::replay::Edits;
use super::source::{Metadata, RemoteSource, Source};
use super::store::Store;
use super::timeline::{Timeline, chain_up_to};
use crate::in_memory::{InMemoryBackup, connect};

#[derive(Default)]
pub(super) struct MemoryStore {
    pub files: Mutex<BTreeMap<String, Bytes>>,
    /// One creation in so many fails, before or after it has taken effect.
    pub fails_one_in: Option<u32>,
    pub ignores_conditions: bool,
}

impl Store for MemoryStore {
    fn list(&self, _: Option<&str>) -> anyhow::Result<Vec<(String, u64)>> {
        Ok(self.files.lock().iter().map(|(name, contents)| (name.clone(), contents.len() as u64)).collect())
    }

    fn read(&self, name: &str, bytes_max: u64) -> anyhow::Result<Option<Bytes>> {
        Ok(self
            .files
            .lock()
            .get(name)
            .map(|contents| contents.slice(..contents.len().min(bytes_max as usize))))
    }

    fn create(&self, name: &str, contents: &Bytes) -> anyhow::Result<()> {
        let fails = || self.fails_one_in.is_some_and(|count| rand::random_ratio(1, 2 * count));
        let mut files = self.files.lock();
        ensure!(self.ignores_conditions || !files.contains_key(name), "the file exists");
        ensure!(!fails(), "the request was lost");
        files.insert(name.to_owned(), contents.clone());
        ensure!(!fails(), "the response was lost");
        Ok(())
    }

    fn refuses_overwrites(&self, _: &str, _: u64) -> bool {
        !self.ignores_conditions
    }

    fn delete(&self, name: &str) -> anyhow::Result<()> {
        self.files.lock().remove(name);
        Ok(())
    }
}

/// The settings of an archiver that a simulation varies.
#[derive(Clone, Copy, Debug)]
pub struct ArchiverSettings {
    pub interval: Duration,
    /// `None` to delete nothing.
    pub keep_days: Option<u32>,
    /// 0 for no limit.
    pub mib_per_second: u32,
    /// The size below which no chain ends.
    pub chain_bytes_min: u64,
}

/// An archive in a store that fails now and then.
pub struct InMemoryArchive {
    store: Arc<MemoryStore>,
    /// By the ids of the points.
    observed: RefCell<BTreeMap<u64, Observed>>,
}

/// What the cluster had at a point.
struct Observed {
    time: UnixMillis,
    counter: RangeInclusive<u64>,
    /// Without the writes in transit.
    keys: Vec<KeySummary>,
    in_transit: BTreeSet<StreamKey>,
}

pub struct ArchivedPoint {
    pub time: UnixMillis,
    pub is_base: bool,
    /// The caller's counter before and after the point was taken.
    pub counter: RangeInclusive<u64>,
    /// What a restore loads.
    pub contents: Machine,
    /// A key that differs from the cluster's at that point.
    pub differing: Option<StreamKey>,
}

impl Default for InMemoryArchive {
    fn default() -> Self {
        Self {
            store: Arc::new(MemoryStore {
                fails_one_in: Some(20),
                ignores_conditions: rand::random_ratio(1, 4),
                ..MemoryStore::default()
            }),
            observed: RefCell::default(),
        }
    }
}

impl InMemoryArchive {
    /// Runs an archiver. Dropping the future kills it.
    ///
    /// # Errors
    /// It could not start, or was replaced.
    pub async fn follow(
        &self,
        operator: AdminClient,
        settings: ArchiverSettings,
        counter: &dyn Fn() -> u64,
    ) -> anyhow::Result<Infallible> {
        let source = Observer { source: RemoteSource::new(connect(operator).await?), archive: self, counter };
        let ArchiverSettings { interval, keep_days, mib_per_second, chain_bytes_min } = settings;
        let options = Options {
            location: "memory".to_owned(),
            interval,
            keep_days,
            mib_per_second,
            chain_bytes_min,
            // The previous archiver is always dead, and a short wait leaves more of a run for points.
            takeover_after: Duration::from_millis(200),
            registration_timeout: Duration::from_secs(120),
        };
        Archiver::start(&source, Arc::clone(&self.store) as _, options).await?.run().await
    }

    pub fn point_count(&self) -> usize {
        Index::list(&*self.store).map_or(0, |index| index.points().count())
    }

    /// Removes or truncates a file that the latest point needs, and returns its name. The archive must have a point.
    pub fn damage(&self) -> String {
        let latest = self.latest_chain().expect("the archive is intact");
        let names = Vec::from_iter(latest.iter().flat_map(Header::files).map(|(name, _)| name.to_string()));
        let name = names.choose(&mut rand::rng()).expect("a point has a file").clone();
        let mut files = self.store.files.lock();
        let contents = files.remove(&name).expect("the file exists");
        if rand::random() {
            files.insert(name.clone(), contents.slice(..rand::random_range(0..contents.len())));
        }
        name
    }

    /// Restores the latest point.
    ///
    /// # Errors
    /// That is not possible.
    pub fn check_latest(&self) -> anyhow::Result<()> {
        Edits::read(&*self.store, &Vec::from_iter(&self.latest_chain()?), &|_| true)?.apply(|_, _| Ok(()))
    }

    fn latest_chain(&self) -> anyhow::Result<Vec<Header>> {
        let entries = Timeline::whole(&*self.store, &Index::list(&*self.store)?, UnixMillis::default())?;
        let last = entries.len().checked_sub(1).context("the archive has no point")?;
        Ok(chain_up_to(&entries, last)?.into_iter().cloned().collect())
    }

    /// Copies the files of the archive to a new directory, which is deleted with the result.
    ///
    /// # Errors
    /// The temporary directory cannot be written.
    pub fn to_directory(&self) -> io::Result<impl AsRef<Path> + use<>> {
        let directory = tempfile::tempdir()?;
        for (name, contents) in self.store.files.lock().iter() {
            std::fs::write(directory.path().join(name), contents)?;
        }
        Ok(directory)
    }

    /// Whether a point of this time was stored, or was found to equal a stored one.
    pub fn is_complete_at(&self, ms: u64) -> bool {
        let observed = self.observed.borrow();
        let stored = Index::list(&*self.store)
            .and_then(|index| Timeline::whole(&*self.store, &index, UnixMillis::default()));
        let mut stored = stored.iter().flatten().flatten().filter_map(|header| observed.get(&header.point));
        let are_same = |these: &[KeySummary], others: &[KeySummary]| {
            these.len() == others.len() && these.iter().zip(others).all(|(one, other)| is_same(one, other))
        };
        stored
            .any(|stored| observed.values().any(|it| it.time.get() == ms && are_same(&stored.keys, &it.keys)))
    }

    /// Restores every point.
    ///
    /// # Errors
    /// One cannot be restored.
    pub fn restore_each(&self, mut visit: impl FnMut(ArchivedPoint)) -> anyhow::Result<()> {
        let store = &*self.store;
        let entries = Timeline::whole(store, &Index::list(store)?, UnixMillis::default())?;
        for index in 0..entries.len() {
            let chain = chain_up_to(&entries, index)?;
            let header = chain[chain.len() - 1];
            let edits = Edits::read(store, &chain, &|_| true)?;
            let all = KeyRange::Between(KeyPosition::START, KeyPosition::new(u64::MAX));
            let mut keys = Vec::new();
            edits.apply(|machine, blobs| {
                keys.append(
                    &mut delta::list(machine, &all, &Selection::default(), usize::MAX, blobs)?.listed,
                );
                Ok(())
            })?;
            let observed = self.observed.borrow();
            let observed = observed.get(&header.point).context("a point was never taken")?;
            let only_in = |these: &[KeySummary], others: &[KeySummary]| {
                these
                    .iter()
                    .find(|it| {
                        !others.iter().any(|other| is_same(it, other))
                            && !observed.in_transit.contains(&it.key)
                    })
                    .map(|it| it.key.clone())
            };
            visit(ArchivedPoint {
                time: header.time,
                is_base: header.sequence.is_base(),
                counter: observed.counter.clone(),
                contents: InMemoryBackup(edits.write_backup(Vec::new(), header.point)?).contents()?,
                differing: only_in(&keys, &observed.keys).or_else(|| only_in(&observed.keys, &keys)),
            });
        }
        Ok(())
    }
}

/// A cluster of an earlier version lists no spans of collections.
fn is_same(one: &KeySummary, other: &KeySummary) -> bool {
    one == other || (one.uid.is_none() && (&one.key, one.state) == (&other.key, other.state))
}

/// Notes the fingerprints of all keys at each point that the archiver takes.
struct Observer<'a> {
    source: RemoteSource,
    archive: &'a InMemoryArchive,
    counter: &'a dyn Fn() -> u64,
}

impl Source for Observer<'_> {
    fn cluster_id(&self) -> Bytes {
        self.source.cluster_id()
    }

    fn metadata(&self) -> Metadata {
        self.source.metadata()
    }

    async fn take(&self, wanted: &PointRequest) -> anyhow::Result<Point> {
        let before = (self.counter)();
        let point = self.source.take(wanted).await?;
        let counter = before..=(self.counter)();
        let mut keys = Vec::new();
        for shard in &point.shards {
            let mut next = Some(KeyPosition::START);
            while let Some(first) = next {
                let task = ReadTask::ListPoint {
                    point: point.id,
                    keys: KeyRange::Between(first, KeyPosition::new(u64::MAX)),
                    count_max: u32::MAX,
                };
                let mut page = self.source.read(&request(shard.shard, task)).await?;
                keys.append(&mut page.listed);
                next = page.listed_up_to.and_then(KeyPosition::next);
            }
        }
        let in_transit = point.completion.iter().map(|fragment| fragment.key.clone()).collect();
        self.archive
            .observed
            .borrow_mut()
            .insert(point.id, Observed { time: point.time, counter, keys, in_transit });
        Ok(point)
    }

    async fn read(&self, request: &ReadRequest) -> anyhow::Result<Page> {
        self.source.read(request).await
    }

    async fn report(&self, report: wire::ArchiveReport) -> Result<Option<wire::OtherArchiver>, Status> {
        self.source.report(report).await
    }
}
