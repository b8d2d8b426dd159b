//! A row for each stream and group of a replica, and the scan that builds them.
//!
//! A table never changes. Each scan builds the next one beside the last, which has the same order of keys, so finding a
//! stream's earlier statistics needs no lookup.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::ops::Range;

use bytes::Bytes;
use rivermark_commands::Blobs;
use rivermark_stream::Machine;
use rivermark_stream::inspect::StreamView;
use rivermark_types::{EntryId, KeyPosition, ShardId, StreamKey, UnixMillis};

use crate::checkpoint::{Checkpoint, Checkpoints, Trend};
use crate::row::{GroupRow, StreamRow, Totals, WorstGroup};
use crate::series::Subject;
use crate::text::{Id, Text};
use crate::trend::{GroupTracker, Past, Samples, ScanTime};

/// Commands wait while the machine is read, so a scan releases it after this many rows.
const ROWS_PER_STEP: usize = 256;
/// Reading a group takes about as long as reading this many streams.
const GROUP_WEIGHT: usize = 4;

#[derive(Debug)]
pub struct Table {
    shard: ShardId,
    slot_epoch: u64,
    moment: ScanTime,
    streams: Vec<StreamStats>,
    /// The names of the streams, concatenated. Those in the machine are scattered across memory, and fetching them
    /// would take most of the time of a listing.
    names: Vec<u8>,
    groups: Vec<GroupTracker>,
    totals: Totals,
}

/// The stored statistics of a stream. A node may have millions, so they take 80 bytes while the stream is idle.
#[derive(Debug)]
pub(crate) struct StreamStats {
    position: KeyPosition,
    db: u8,
    name_start: usize,
    name_length: u32,
    pub entries: u64,
    pub bytes: u64,
    pub last_id: EntryId,
    added: u64,
    groups: Range<u32>,
    /// `None` instead of [`Activity::idle`].
    activity: Option<Box<Activity>>,
}

const _: () = assert!(size_of::<StreamStats>() <= 80);

/// The statistics that most streams of a large keyspace do not need.
#[derive(Clone, Debug, PartialEq)]
struct Activity {
    added_before: Samples,
    /// Since the previous scan.
    newly_added: u64,
    invalid_times: Option<u32>,
    delayed: u64,
    lost: u64,
}

impl Activity {
    fn idle(added: u64) -> Self {
        Self { added_before: Samples::at(added), newly_added: 0, invalid_times: None, delayed: 0, lost: 0 }
    }

    fn unless_idle(self, added: u64) -> Option<Box<Self>> {
        (self != Self::idle(added)).then(|| Box::new(self))
    }
}

impl StreamStats {
    fn name(&self) -> Range<usize> {
        self.name_start..self.name_start + self.name_length as usize
    }

    fn activity(&self) -> Cow<'_, Activity> {
        self.activity.as_deref().map_or_else(|| Cow::Owned(Activity::idle(self.added)), Cow::Borrowed)
    }
}

/// A borrowed [`StreamKey`], with the same order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key<'a> {
    position: KeyPosition,
    pub(crate) db: u8,
    name: &'a [u8],
}

impl<'a> Key<'a> {
    fn of(key: &'a StreamKey) -> Self {
        Self { position: key.position(), db: key.database().get(), name: key.name() }
    }

    pub fn name(self) -> &'a [u8] {
        self.name
    }
}

/// A stream of a table.
#[derive(Clone, Copy)]
pub struct StreamRef<'a> {
    pub(crate) stats: &'a StreamStats,
    table: &'a Table,
}

impl<'a> StreamRef<'a> {
    pub fn key(self) -> Key<'a> {
        self.table.key(self.stats)
    }

    pub fn groups(self) -> impl ExactSizeIterator<Item = &'a GroupRow> {
        self.trackers().iter().map(|tracked| &tracked.row)
    }

    pub fn row(self) -> StreamRow {
        let stats = self.stats;
        let worst = |row: &GroupRow| WorstGroup {
            group: row.group.clone(),
            state: row.state,
            backlog: row.backlog(),
        };
        StreamRow {
            stream: Text::of(self.key().name),
            db: stats.db,
            shard: self.table.shard.get(),
            entries: stats.entries,
            bytes: stats.bytes,
            added: stats.added,
            added_per_second: self.added_per_second(),
            last_id: Id(stats.last_id),
            last_added_at: Id(stats.last_id).time(),
            groups: stats.groups.len() as u64,
            worst_group: self.worst_group().map(worst),
            invalid_times: stats.activity().invalid_times.map(u64::from),
            delayed: Some(self.delayed()),
            lost: Some(self.lost()),
            history: Vec::new(),
        }
    }

    pub(crate) fn worst_group(self) -> Option<&'a GroupRow> {
        self.groups().max_by_key(|row| (row.state, row.backlog()))
    }

    pub(crate) fn added_per_second(self) -> Option<f64> {
        self.table
            .moment
            .per_second(self.stats.added.saturating_sub(self.stats.activity().added_before.older))
    }

    pub(crate) fn add_to(self, totals: &mut Totals) {
        totals.add_streams(1, self.stats.entries, self.stats.bytes, self.added_per_second());
        totals.invalid_times += u64::from(self.stats.activity().invalid_times.unwrap_or(0));
        totals.delayed += self.delayed();
        totals.streams_lost = totals.streams_lost.saturating_add(self.lost());
    }

    pub(crate) fn delayed(self) -> u64 {
        self.stats.activity().delayed
    }

    pub(crate) fn lost(self) -> u64 {
        self.stats.activity().lost
    }

    pub(crate) fn newly_added(self) -> u64 {
        self.stats.activity().newly_added
    }

    pub(crate) fn trackers(self) -> &'a [GroupTracker] {
        &self.table.groups[self.stats.groups.start as usize..self.stats.groups.end as usize]
    }
}

impl Table {
    fn after(before: Option<&Self>, shard: ShardId, now: UnixMillis) -> Self {
        Self {
            shard,
            slot_epoch: 0,
            moment: ScanTime::after(before.map(|before| before.moment), now.get()),
            streams: Vec::new(),
            names: Vec::new(),
            groups: Vec::new(),
            totals: Totals::default(),
        }
    }

    /// A table of one stream as it is now, with the trends of the last scan.
    pub(crate) fn of_one(before: &Self, view: StreamView<'_>, now: UnixMillis) -> Self {
        let mut table = Self::after(Some(before), before.shard, now);
        let index = before.streams.partition_point(|stats| before.key(stats) < Key::of(view.key));
        table.extend(&[view], Some(before), Checkpoints::default(), index);
        table
    }

    pub(crate) fn shard(&self) -> ShardId {
        self.shard
    }

    /// The table has the streams of exactly those slots that the shard had at this slot epoch.
    pub fn slot_epoch(&self) -> u64 {
        self.slot_epoch
    }

    pub fn totals(&self) -> &Totals {
        &self.totals
    }

    /// In the order of keys, which is the same on all replicas.
    pub fn streams(&self) -> impl Iterator<Item = StreamRef<'_>> {
        self.streams.iter().map(|stats| StreamRef { stats, table: self })
    }

    pub fn groups(&self) -> impl Iterator<Item = &GroupRow> {
        self.groups.iter().map(|tracked| &tracked.row)
    }

    /// An encoded [`Checkpoint`]. If not all groups fit, it has the most urgent ones.
    pub fn checkpoint(&self) -> Bytes {
        let mut groups: Vec<_> = self.groups.iter().filter(|one| one.trend != Trend::default()).collect();
        groups.sort_by_key(|one| Reverse(one.row.state));
        let subject = |row: &GroupRow| Subject::group(row.db, &row.stream.0, &row.group.0);
        Checkpoint::encode(groups.into_iter().map(|one| (subject(&one.row), one.trend)))
    }

    /// The times of the previous scan and of this one.
    pub(crate) fn interval(&self) -> (u64, u64) {
        (self.moment.previous, self.moment.now)
    }

    /// For a table of one stream, whose groups are in the order of names.
    pub(crate) fn mark_stuck_consumers(&self, row: &mut GroupRow) {
        if let Ok(index) = self.groups.binary_search_by(|tracked| tracked.row.group.cmp(&row.group)) {
            for consumer in &mut row.consumer_rows {
                consumer.is_stuck = self.groups[index].is_stuck(&consumer.consumer, self.moment.now);
            }
        }
    }

    /// The cost of a scan, in units of one stream without groups.
    pub fn weight(&self) -> usize {
        self.streams.len() + GROUP_WEIGHT * self.groups.len()
    }

    fn key(&self, stats: &StreamStats) -> Key<'_> {
        Key { position: stats.position, db: stats.db, name: &self.names[stats.name()] }
    }

    /// Adds the streams. Searches the previous table for them from index `index` on, and returns the index reached.
    fn extend(
        &mut self,
        views: &[StreamView<'_>],
        before: Option<&Self>,
        checkpoints: Checkpoints<'_>,
        mut index: usize,
    ) -> usize {
        // In a loop that does nothing else, the CPU overlaps the cache misses of several names.
        for view in views {
            self.names.extend_from_slice(view.key.name());
        }
        for view in views {
            if let Some(before) = before {
                index += before.streams[index..]
                    .iter()
                    .take_while(|known| before.key(known) < Key::of(view.key))
                    .count();
            }
            self.push(*view, before, checkpoints, index);
        }
        index
    }

    /// `index` is the stream's index in the previous table, if it is there at all.
    fn push(
        &mut self,
        view: StreamView<'_>,
        before: Option<&Self>,
        checkpoints: Checkpoints<'_>,
        index: usize,
    ) {
        let known = before.and_then(|table| Some(StreamRef { stats: table.streams.get(index)?, table }));
        // A lower count of added entries means that the stream was deleted and recreated.
        let known = known.filter(|known| known.key() == Key::of(view.key) && known.stats.added <= view.added);
        // A stream that appears with old entries was renamed or restored, which is not a burst of traffic.
        let is_young = before.is_some_and(|before| view.first_id.ms >= before.moment.now);
        let known_groups = known.map_or(&[][..], StreamRef::trackers);
        let first_group = self.groups.len() as u32;
        for group in view.groups() {
            let name = group.name.as_bytes();
            let recall = || checkpoints.get(view.key, name).map_or(Past::Unknown, Past::Saved);
            let past = match known_groups.binary_search_by(|known| known.row.group.0.cmp(name)) {
                _ if checkpoints.saved.is_some() => recall(),
                Ok(index) => Past::Scanned(&known_groups[index]),
                Err(_) if known.is_some() || is_young => {
                    Past::Absent { stream_lost: known.map_or(0, StreamRef::lost) }
                }
                Err(_) => recall(),
            };
            self.groups.push(GroupTracker::observe(self.shard.get(), &view, group, past, self.moment));
        }
        let start = known.map_or(if is_young { 0 } else { view.added }, |known| known.stats.added);
        let mut activity = known.map_or(Activity::idle(start), |known| known.stats.activity().into_owned());
        activity.delayed = view.delayed();
        activity.lost = view.lost();
        activity.newly_added = view.added - start;
        activity.added_before = activity.added_before.next(view.added, self.moment);
        activity.invalid_times =
            view.invalid_times().map(|invalid| u32::try_from(invalid.count).unwrap_or(u32::MAX));
        self.streams.push(StreamStats {
            position: view.key.position(),
            db: view.key.database().get(),
            name_start: self.streams.last().map_or(0, |last| last.name().end),
            name_length: u32::try_from(view.key.name().len()).expect("a key fits in a request"),
            entries: view.length,
            bytes: view.bytes(),
            last_id: view.last_id,
            added: view.added,
            groups: first_group..self.groups.len() as u32,
            activity: activity.unless_idle(view.added),
        });
    }

    fn sum_up(&mut self) {
        let mut totals = Totals::default();
        for stream in self.streams() {
            stream.add_to(&mut totals);
        }
        for group in self.groups() {
            totals.add_group(group);
        }
        self.totals = totals;
    }
}

/// An incremental scan that builds a table. The machine may change between steps.
pub struct StatsScan<'a> {
    before: Option<&'a Table>,
    checkpoints: Checkpoints<'a>,
    previous_index: usize,
    next: StreamKey,
    table: Table,
}

impl<'a> StatsScan<'a> {
    pub fn begin(shard: ShardId, before: Option<&'a Table>, now: UnixMillis) -> Self {
        let mut table = Table::after(before, shard, now);
        table.streams.reserve(before.map_or(0, |before| before.streams.len()));
        table.names.reserve(before.map_or(0, |before| before.names.len()));
        table.groups.reserve(before.map_or(0, |before| before.groups.len()));
        Self {
            before,
            checkpoints: Checkpoints::default(),
            previous_index: 0,
            next: StreamKey::lower_bound(KeyPosition::START),
            table,
        }
    }

    pub fn resuming(self, checkpoints: Checkpoints<'a>) -> Self {
        Self { checkpoints, ..self }
    }

    /// Reads the next streams, and returns whether any are left. Where a blob is missing, counts are estimates.
    pub fn step(&mut self, machine: &Machine, blobs: &dyn Blobs) -> bool {
        // A migration may have added or removed streams that the scan has passed.
        if machine.slot_epoch() != self.table.slot_epoch {
            *self = Self::begin(self.table.shard, self.before, UnixMillis::new(self.table.moment.now))
                .resuming(self.checkpoints);
            self.table.slot_epoch = machine.slot_epoch();
        }
        let from = self.next.clone();
        let now = UnixMillis::new(self.table.moment.now);
        let mut rest = machine.views_from(&from, blobs);
        let mut views = Vec::with_capacity(ROWS_PER_STEP);
        let mut rows = 0;
        while rows < ROWS_PER_STEP
            && let Some(view) = rest.next()
        {
            rows += 1 + view.groups().len();
            views.push(view);
        }
        views.retain(|view| view.exists_at(now));
        self.previous_index = self.table.extend(&views, self.before, self.checkpoints, self.previous_index);
        let Some(next) = rest.next() else { return false };
        self.next = next.key.clone();
        true
    }

    pub fn finish(mut self) -> Table {
        self.table.sum_up();
        self.table
    }
}
