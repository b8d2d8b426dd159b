//! The real archiver beside one machine, whose clock advances by an hour with each point.

mod reading;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use rivermark_cluster::Topology;
use rivermark_cluster::archive::{Inventory, Shrinkage};
use rivermark_commands::command::{MissingKey, NewEntryId, Settings, XAdd};
use rivermark_commands::point::{
    KeyRange, KeySummary, Page, PointError, PreviousState, ReadRequest, ReadTask, Selection,
};
use rivermark_commands::{Batch, Blobs, Command, Fields, NoBlobs, PartBuilder};
use rivermark_standby::messages::{Point, PointRequest, PointShard};
use rivermark_stream::Machine;
use rivermark_stream::delta::{self, Delta};
use rivermark_types::{
    DatabaseIndex, KeyPosition, SLOT_COUNT, SessionId, ShardId, Slot, StreamKey, UnixMillis, versions,
};
use rivermark_wire::backup as wire;
use tokio::time::timeout;
use tonic::Status;

use super::archiver::{Archiver, Options};
use super::format::{Header, Name};
use super::in_memory::MemoryStore;
use super::index::Index;
use super::inventory::inventory_from_wire;
use super::replay::Edits;
use super::retention::DAY_MS;
use super::source::{Metadata, Source};
use super::timeline::{Timeline, chain_up_to};

const HOUR_MS: u64 = 3_600_000;
const INTERVAL: Duration = Duration::from_secs(30);

struct Cluster {
    machine: RefCell<Machine>,
    /// Every point that was taken. Its id is its hour.
    points: RefCell<BTreeMap<u64, Machine>>,
    /// The points before this one are gone, as after a change of leader.
    first_kept: Cell<u64>,
    readings: RefCell<BTreeMap<u64, Delta>>,
    random: RefCell<SmallRng>,
    is_busy: Cell<bool>,
    is_failing: Cell<bool>,
    /// Each point is given up after so many reads.
    reads_per_point: Cell<u64>,
    reads_of_point: Cell<u64>,
    sent_bytes: Cell<usize>,
    store: Arc<MemoryStore>,
    inventories: RefCell<Vec<wire::ArchiveInventory>>,
}

fn key(number: u32) -> StreamKey {
    StreamKey::new(DatabaseIndex::default(), format!("stream-{number}").into())
}

fn summaries(machine: &Machine, blobs: &dyn Blobs) -> Vec<KeySummary> {
    let all = KeyRange::Between(KeyPosition::START, KeyPosition::new(u64::MAX));
    delta::list(machine, &all, &Selection::default(), usize::MAX, blobs).unwrap().listed
}

impl Cluster {
    fn new() -> Self {
        let cluster = Self {
            machine: Machine::new(Settings::default()).into(),
            points: RefCell::default(),
            first_kept: Cell::new(0),
            readings: RefCell::default(),
            random: SmallRng::seed_from_u64(1).into(),
            is_busy: Cell::new(true),
            is_failing: Cell::new(false),
            reads_per_point: Cell::new(u64::MAX),
            reads_of_point: Cell::new(0),
            sent_bytes: Cell::new(0),
            store: Arc::default(),
            inventories: RefCell::default(),
        };
        cluster.apply(&Command::Version(versions::PROTOCOL_VERSION));
        cluster
    }

    fn hour(&self) -> u64 {
        self.points.borrow().len() as u64
    }

    fn now(&self) -> UnixMillis {
        UnixMillis::new(self.hour() * HOUR_MS)
    }

    fn apply(&self, command: &Command) {
        let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
        part.push(command);
        self.machine
            .borrow_mut()
            .try_apply(&Batch { stamp: self.now().into(), parts: vec![part.finish()] }, &NoBlobs)
            .unwrap();
    }

    fn add(&self, stream: u32, bytes: usize) {
        let fields = Fields::from_pairs([(&b"f"[..], &vec![self.hour() as u8; bytes][..])]);
        self.apply(&Command::XAdd(XAdd {
            key: key(stream),
            missing_key: MissingKey::Create,
            trim: None,
            id: NewEntryId::Auto,
            fields,
        }));
    }

    fn draw(&self, count: u32) -> u32 {
        self.random.borrow_mut().random_range(0..count)
    }

    fn point(&self, id: u64) -> anyhow::Result<Machine> {
        Ok(self
            .points
            .borrow()
            .get(&id)
            .filter(|_| id >= self.first_kept.get())
            .cloned()
            .ok_or(PointError::PointGone)?)
    }

    /// Kills the archiver after so many intervals.
    async fn archive(&self, intervals: u32, keep_days: Option<u32>) {
        let options = Options {
            location: "memory".to_owned(),
            interval: INTERVAL,
            keep_days,
            mib_per_second: 0,
            chain_bytes_min: 1 << 20,
            takeover_after: Duration::ZERO,
            registration_timeout: Duration::ZERO,
        };
        let archiver = Archiver::start(self, Arc::clone(&self.store) as _, options).await.unwrap();
        assert!(timeout(INTERVAL * intervals + INTERVAL / 2, archiver.run()).await.is_err());
    }

    /// How many of the reports so far have raised a finding or a hint about lost points.
    fn reported_losses(&self) -> usize {
        let inventories = Vec::from_iter(self.inventories.borrow().iter().cloned().map(inventory_from_wire));
        let has_shrunk =
            |pair: &&[Inventory]| pair[1].shrinkage_since(&pair[0], self.now()) != Shrinkage::default();
        inventories.windows(2).filter(has_shrunk).count()
    }

    /// Compares the points of the chains from this one on with the machine, and returns them.
    fn restore_all(&self, first_chain: u32) -> Vec<Header> {
        let entries = Timeline::whole(&*self.store, &Index::list(&*self.store).unwrap(), self.now()).unwrap();
        let first = entries.partition_point(|entry| super::timeline::sequence_of(entry).chain < first_chain);
        let restore = |index| {
            let chain = chain_up_to(&entries, index).unwrap();
            let last = chain[chain.len() - 1];
            let mut restored = Vec::new();
            let edits = Edits::read(&*self.store, &chain, &|_| true).unwrap();
            let list = |machine: &Machine, blobs: &dyn Blobs| {
                restored.append(&mut summaries(machine, blobs));
                Ok(())
            };
            edits.apply(list).unwrap();
            assert_eq!(
                restored,
                summaries(&self.points.borrow()[&last.point], &NoBlobs),
                "{:?}",
                last.sequence
            );
            last.clone()
        };
        (first..entries.len()).map(restore).collect()
    }
}

impl Source for Cluster {
    fn cluster_id(&self) -> Bytes {
        "id".into()
    }

    fn metadata(&self) -> Metadata {
        Metadata {
            epoch: 1,
            version: versions::PROTOCOL_VERSION,
            topology: Topology::default().encode(),
            recoveries: Vec::new(),
        }
    }

    async fn take(&self, request: &PointRequest) -> anyhow::Result<Point> {
        if request.keep.is_some() {
            return Ok(Point::default());
        }
        if self.is_busy.get() {
            self.add(self.draw(8), 1 + self.draw(9000) as usize);
            if self.draw(4) == 0 {
                self.apply(&Command::Delete(vec![key(self.draw(8))]));
            }
        }
        self.reads_of_point.set(0);
        let id = self.hour() + 1;
        let machine = self.machine.borrow().clone();
        let previous = match self.point(request.previous) {
            Ok(previous) if machine.has_keys_of(&previous) => PreviousState::Unchanged,
            Ok(_) => PreviousState::Changed,
            Err(_) => PreviousState::Missing,
        };
        let slots = vec![(Slot::new(0).unwrap(), Slot::new(SLOT_COUNT - 1).unwrap())];
        let shards =
            vec![PointShard { shard: ShardId::new(1), slots, previous, losses: machine.losses().clone() }];
        self.points.borrow_mut().insert(id, machine);
        Ok(Point { id, time: self.now(), shards, ..Point::default() })
    }

    async fn read(&self, request: &ReadRequest) -> anyhow::Result<Page> {
        self.reads_of_point.update(|reads| reads + 1);
        if (self.is_failing.get() && self.draw(20) == 0)
            || self.reads_of_point.get() > self.reads_per_point.get()
        {
            self.first_kept.set(self.hour() + 1);
            return Err(PointError::PointGone.into());
        }
        let all = Selection::default();
        let begun = match request.task.clone() {
            // A full copy then has several ranges.
            Some(ReadTask::ListPoint { point, keys, .. }) => {
                return Ok(delta::list(&self.point(point)?, &keys, &all, 2, &NoBlobs)?);
            }
            Some(ReadTask::Changes { previous, point }) => {
                Some(Delta::since(&self.point(previous)?, &self.point(point)?, all))
            }
            Some(ReadTask::Compare { point, keys, listed, .. }) => {
                Some(Delta::compared(listed, keys, &self.point(point)?, all))
            }
            _ => None,
        };
        let mut readings = self.readings.borrow_mut();
        readings.extend(begun.map(|delta| (request.reading, delta.with_page_bytes(20_000))));
        let (page, is_last) =
            readings.get_mut(&request.reading).context("an unknown reading")?.next_page(&NoBlobs)?;
        self.sent_bytes.update(|sent| sent + page.fragments.iter().map(|it| it.edits.len()).sum::<usize>());
        Ok(Page { next: request.shard.filter(|_| !is_last), ..page })
    }

    async fn report(&self, report: wire::ArchiveReport) -> Result<Option<wire::OtherArchiver>, Status> {
        self.inventories.borrow_mut().extend(report.inventory);
        Ok(None)
    }
}

#[tokio::test(start_paused = true)]
async fn weeks_of_restarts_and_failovers_leave_two_days_of_points_and_a_base_for_each_day() {
    let cluster = Cluster::new();
    cluster.is_failing.set(true);
    while cluster.hour() < 20 * 24 {
        cluster.archive(cluster.draw(60), Some(7)).await;
    }
    cluster.is_failing.set(false);
    cluster.archive(3, Some(7)).await;
    assert_eq!(cluster.reported_losses(), 0);
    let points = cluster.restore_all(0);
    assert!(points.iter().any(|point| !point.compared.is_empty() && !point.sequence.is_base()));
    let age_hours = |point: &Header| cluster.now().since_ms(point.time) / HOUR_MS;
    let (recent, old) = points.iter().partition::<Vec<_>, _>(|point| age_hours(point) <= 48);
    assert!(recent.windows(2).all(|pair| pair[1].follows(pair[0])) && recent[0].follows(old[old.len() - 1]));
    let old: Vec<_> = old.into_iter().filter(|point| age_hours(point) > 4 * 24).collect();
    assert!(old.iter().all(|point| point.sequence.is_base() && age_hours(point) <= 7 * 24 + 3));
    let days: Vec<_> = old.iter().map(|point| point.time.get() / DAY_MS).collect();
    assert!(days.len() >= 2 && days.is_sorted_by(|a, b| a < b), "{days:?}");
    let needed: Vec<Name> = points.iter().flat_map(Header::files).map(|(name, _)| name).collect();
    let index = Index::list(&*cluster.store).unwrap();
    assert!(index.0.keys().all(|name| needed.contains(name) || name.sequence.chain >= old[0].sequence.chain));
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_outlasts_every_point_is_read_once_for_a_base() {
    let cluster = Cluster::new();
    cluster.is_busy.set(false);
    cluster.reads_per_point.set(40);
    (0..400).for_each(|_| cluster.add(0, 10_000));
    cluster.archive(1, None).await;
    assert!(cluster.hour() > 5 && !cluster.restore_all(0).is_empty());
    assert!(cluster.sent_bytes.get() < 4_500_000, "{} bytes", cluster.sent_bytes.get());
}

#[tokio::test(start_paused = true)]
async fn a_delta_that_outlasts_every_point_gives_way_to_a_new_base() {
    let cluster = Cluster::new();
    cluster.is_busy.set(false);
    cluster.archive(0, None).await;
    cluster.reads_per_point.set(250);
    (0..120).for_each(|_| cluster.add(0, 100_000));
    cluster.archive(1, None).await;
    assert!(!cluster.restore_all(2).is_empty());
}

#[tokio::test(start_paused = true)]
async fn without_retention_nothing_is_deleted() {
    let cluster = Cluster::new();
    cluster.archive(5 * 24, None).await;
    let points = cluster.restore_all(0);
    assert!(points[0].previous.is_none() && points.windows(2).all(|pair| pair[1].follows(&pair[0])));
    assert!(points[points.len() - 1].sequence.chain > 4);
}

#[tokio::test(start_paused = true)]
async fn an_idle_cluster_stores_a_small_point_every_ten_minutes() {
    let cluster = Cluster::new();
    cluster.is_busy.set(false);
    cluster.add(0, 100);
    cluster.archive(65, Some(1)).await;
    let points = cluster.restore_all(0);
    assert_eq!(points.len(), 4);
    assert!(points[1..].iter().all(|point| point.encode_with(&[]).len() as u64 + point.bytes() < 100));
    assert_eq!(points[3].previous.unwrap().unchanged_until.plus_ms(HOUR_MS), points[3].time);
}

#[tokio::test(start_paused = true)]
async fn a_chain_that_loses_a_file_is_not_continued() {
    for is_running in [false, true] {
        let cluster = Cluster::new();
        let lose = async {
            tokio::time::sleep(INTERVAL * 3).await;
            cluster.store.files.lock().remove("00000001-00000001.delta").unwrap();
        };
        tokio::join!(cluster.archive(if is_running { 6 } else { 2 }, None), lose);
        if !is_running {
            cluster.archive(1, None).await;
        }
        assert!(!cluster.restore_all(2).is_empty());
        cluster.archive(2, None).await;
        assert_eq!(cluster.reported_losses(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_file_of_an_old_chain_that_is_truncated_is_one_loss() {
    for is_running in [false, true] {
        let cluster = Cluster::new();
        let truncate = async {
            tokio::time::sleep(INTERVAL * 40).await;
            let mut files = cluster.store.files.lock();
            assert!(files.contains_key("00000002-00000000.base"));
            files.get_mut("00000001-00000002.delta").unwrap().truncate(10);
        };
        tokio::join!(cluster.archive(if is_running { 42 } else { 39 }, None), truncate);
        assert_eq!(cluster.reported_losses(), usize::from(is_running));
        cluster.archive(2, None).await;
        assert_eq!(cluster.reported_losses(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_chain_with_a_damaged_file_is_not_continued() {
    let cluster = Cluster::new();
    cluster.archive(2, None).await;
    let name = cluster.store.files.lock().keys().find(|name| name.ends_with(".part")).unwrap().clone();
    cluster.store.files.lock().entry(name).and_modify(|part| *part = vec![0; part.len()].into());
    cluster.archive(3, None).await;
    assert!(!cluster.restore_all(2).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_stream_changes_after_its_entries_have_left_the_memory_of_a_restore() {
    let cluster = Cluster::new();
    cluster.is_busy.set(false);
    (0..40).for_each(|_| cluster.add(0, 1 << 20));
    for _ in 0..2 {
        cluster.archive(0, None).await;
        cluster.add(0, 10);
        (0..33).for_each(|_| cluster.add(1, 0));
    }
    assert_eq!(cluster.restore_all(0).len(), 2);
}
