//! The series of one replica: that of the whole shard, and those of its busiest streams, groups and queues.
//!
//! Their number is limited and each has a fixed size, so neither memory nor disk grows with the keyspace.

use std::collections::BTreeMap;

use bytes::Bytes;
use rivermark_commands::codec::{Reader, WireValue};
use rivermark_types::Slot;
use rivermark_types::limits::CACHE_KEY_BYTES_MAX;

use crate::backlog::BacklogState;
use crate::queues::QueueActivity;
use crate::row::{GroupRow, StreamRow};
use crate::series::{Counts, Point, Range, Rings, SeriesRequest, Subject};
use crate::table::{StreamRef, Table};
use crate::trend::GroupTracker;

/// The average over a longer time between two scans would hide too much, so it is left as a gap.
const INTERVAL_MS_MAX: u64 = 5 * 60_000;
/// Past activity counts half after this long, when subjects compete for a series.
const HALF_LIFE_MS: f32 = 6.0 * 3_600_000.0;
/// The names are part of a key in the cache.
const NAME_BYTES_MAX: usize = CACHE_KEY_BYTES_MAX - 64;

#[derive(Debug, Default)]
pub struct Recording {
    tracks: BTreeMap<Subject, Track>,
}

#[derive(Debug, Default)]
struct Track {
    rings: Rings,
    /// The peak of entries per minute plus backlog, decayed.
    score: f32,
    /// Since when it has activity that is not saved.
    changed_at: Option<u64>,
}

impl Recording {
    /// Adds what happened between the scan of this table and the one before. Keeps at most `limit` streams, as many groups, and as many
    /// queues.
    pub fn record(&mut self, table: &Table, activity: &[QueueActivity], limit: usize) {
        let (from, to) = table.interval();
        if !(1..=INTERVAL_MS_MAX).contains(&to.saturating_sub(from)) {
            return;
        }
        let mut round = Round { before: std::mem::take(&mut self.tracks), from, to, limit };
        let mut streams = Vec::new();
        let mut groups = Vec::new();
        let mut shard = Counts::default();
        for stream in table.streams() {
            let key = stream.key();
            let counts = counts_of(stream, stream.trackers());
            shard = sum(shard, counts);
            round.offer(&mut streams, Subject::stream(key.db, key.name()), counts);
            for group in stream.trackers() {
                let subject = Subject::group(key.db, &group.row.stream.0, &group.row.group.0);
                let counts = counts_of(stream, std::slice::from_ref(group));
                round.offer(&mut groups, subject, Counts { backlog: group.row.backlog() as f32, ..counts });
            }
        }
        let mut queues = Vec::new();
        for QueueActivity { key, added, taken, waiting } in activity {
            let counts = Counts {
                added: *added as f32,
                delivered: *taken as f32,
                backlog: *waiting as f32,
                ..Counts::default()
            };
            round.offer(&mut queues, Subject::queue(key.database().get(), key.name()), counts);
        }
        for mut candidates in [streams, groups, queues] {
            round.cut(&mut candidates);
            self.tracks.extend(candidates.into_iter().map(|candidate| round.advance(candidate)));
        }
        let whole = Candidate { subject: Subject::default(), score: 0.0, counts: shard };
        self.tracks.extend([round.advance(whole)]);
    }

    /// Removes the series of the streams and groups whose slots have left the shard. That of the whole shard stays.
    pub fn split_off(&mut self, has_left: impl Fn(Slot) -> bool) -> Self {
        let has_left = |subject: &Subject| subject.key().is_some_and(|name| has_left(Slot::of(name)));
        Self { tracks: self.tracks.extract_if(.., |subject, _| has_left(subject)).collect() }
    }

    /// Continues the series that were split off another recording.
    pub fn adopt(&mut self, other: Self) {
        // The tracks are saved under the number of their shard.
        let unsaved = |(subject, track)| (subject, Track { changed_at: Some(0), ..track });
        self.tracks.extend(other.tracks.into_iter().map(unsaved));
    }

    /// Whether the series of the whole shard has no point left in any range.
    pub fn has_expired(&self, now: u64) -> bool {
        self.points_of(&Subject::default(), Range::Week, now).next().is_none()
    }

    pub fn points(&self, request: &SeriesRequest, now: u64) -> Vec<Point> {
        self.points_of(&Subject::of(request), request.range, now).collect()
    }

    pub fn add_stream_history(&self, row: &mut StreamRow, now: u64) {
        let points = self.points_of(&Subject::stream(row.db, &row.stream.0), Range::Hour, now);
        row.history = unless_zero(points.map(|point| point.added_per_second).collect());
    }

    pub fn add_group_history(&self, row: &mut GroupRow, now: u64) {
        let points = self.points_of(&Subject::group(row.db, &row.stream.0, &row.group.0), Range::Hour, now);
        row.history = unless_zero(points.map(|point| point.backlog as f64).collect());
    }

    fn points_of(&self, subject: &Subject, range: Range, now: u64) -> std::vec::IntoIter<Point> {
        let points = self.tracks.get(subject).map(|track| Vec::from_iter(track.rings.points(range, now)));
        points.unwrap_or_default().into_iter()
    }

    /// The key of every series.
    pub fn keys(&self) -> impl Iterator<Item = Bytes> {
        self.tracks.keys().map(encode)
    }

    /// The keys and values of at most `limit` series with new activity, those that have waited longest first.
    pub fn take_changed(&mut self, limit: usize) -> Vec<(Bytes, Bytes)> {
        let mut changed: Vec<_> =
            self.tracks.iter_mut().filter(|(_, track)| track.changed_at.is_some()).collect();
        changed.sort_by_key(|(subject, track)| (subject.key().is_some(), track.changed_at));
        let save = |(subject, track): (&Subject, &mut Track)| {
            track.changed_at = None;
            let mut value = Vec::new();
            track.score.to_bits().encode(&mut value);
            track.rings.encode(&mut value);
            (encode(subject), value.into())
        };
        changed.into_iter().take(limit).map(save).collect()
    }

    /// Marks every series as changed, since even a calm period is worth saving before the node stops.
    pub fn touch_all(&mut self) {
        for track in self.tracks.values_mut() {
            track.changed_at = Some(0);
        }
    }

    /// Reverses [`Self::take_changed`]. Ignores a series that it cannot read.
    pub fn restore(&mut self, key: &Bytes, value: &Bytes) {
        let mut reader = Reader::new(value);
        if let (Ok(subject), Ok(score), Ok(rings)) =
            (Subject::decode(&mut Reader::new(key)), u32::decode(&mut reader), Rings::decode(&mut reader))
        {
            self.tracks.insert(subject, Track { rings, score: f32::from_bits(score), changed_at: None });
        }
    }
}

struct Candidate {
    subject: Subject,
    score: f32,
    counts: Counts,
}

/// The recording of one scan.
struct Round {
    before: BTreeMap<Subject, Track>,
    from: u64,
    to: u64,
    limit: usize,
}

impl Round {
    fn offer(&self, candidates: &mut Vec<Candidate>, subject: Subject, counts: Counts) {
        let interval_ms = (self.to - self.from) as f32;
        // `max` ignores a count that is unknown.
        let entries = counts.added.max(counts.delivered).max(counts.acked);
        let activity = entries * 60_000.0 / interval_ms.max(1000.0) + counts.backlog;
        let known = self.before.get(&subject).map(|track| track.score * (-interval_ms / HALF_LIFE_MS).exp2());
        let name_bytes: usize = subject.stream.iter().chain(&subject.group).map(Bytes::len).sum();
        if (known.is_some() || activity > 0.0) && name_bytes <= NAME_BYTES_MAX {
            candidates.push(Candidate { subject, score: activity.max(known.unwrap_or(0.0)), counts });
            if candidates.len() / 2 > self.limit {
                self.cut(candidates);
            }
        }
    }

    /// Among equals, a subject that has a series keeps it.
    fn cut(&self, candidates: &mut Vec<Candidate>) {
        if candidates.len() > self.limit {
            let is_known = |candidate: &Candidate| self.before.contains_key(&candidate.subject);
            candidates.select_nth_unstable_by(self.limit, |one, other| {
                other.score.total_cmp(&one.score).then_with(|| is_known(other).cmp(&is_known(one)))
            });
            candidates.truncate(self.limit);
        }
    }

    fn advance(&mut self, Candidate { subject, score, counts }: Candidate) -> (Subject, Track) {
        let mut track = Track { score, ..self.before.remove(&subject).unwrap_or_default() };
        track.rings.record(self.from, self.to, counts);
        if [counts.added, counts.delivered, counts.acked, counts.lost, counts.backlog]
            .iter()
            .any(|n| *n > 0.0)
        {
            track.changed_at.get_or_insert(self.to);
        }
        (subject, track)
    }
}

/// Abandoned groups are left out of the backlog, as in all totals.
fn counts_of(stream: StreamRef<'_>, groups: &[GroupTracker]) -> Counts {
    let of_group = |GroupTracker { row, increase, .. }: &GroupTracker| {
        let counted = |count: u64| row.delivered.map_or(f32::NAN, |_| count as f32);
        Counts {
            delivered: counted(increase.delivered),
            acked: counted(increase.acked),
            lost: counted(increase.lost),
            backlog: if row.state == BacklogState::Abandoned { 0.0 } else { row.backlog() as f32 },
            ..Counts::default()
        }
    };
    groups.iter().map(of_group).fold(Counts { added: stream.newly_added() as f32, ..Counts::default() }, sum)
}

fn sum(one: Counts, other: Counts) -> Counts {
    Counts {
        seconds: 0.0,
        added: one.added + other.added,
        delivered: one.delivered + other.delivered,
        acked: one.acked + other.acked,
        lost: one.lost + other.lost,
        backlog: one.backlog + other.backlog,
    }
}

fn unless_zero(history: Vec<f64>) -> Vec<f64> {
    if history.iter().any(|value| *value > 0.0) { history } else { Vec::new() }
}

fn encode(subject: &Subject) -> Bytes {
    let mut key = Vec::new();
    subject.encode(&mut key);
    key.into()
}
