//! Time series of a shard, a stream or a group, each at three resolutions, and the JSON of `/v1/series`.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use rivermark_commands::codec::{DecodeError, Reader, WireValue, wire_struct};
use serde::{Deserialize, Serialize};

use crate::parameters::Parameters;
use crate::text::Text;

const MINUTE_MS: u64 = 60_000;
/// A rate over a shorter time is mostly noise.
const OBSERVED_SECONDS_MIN: f32 = 2.0;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Range {
    #[default]
    Hour,
    Day,
    Week,
}

impl Range {
    pub const ALL: [Self; 3] = [Self::Hour, Self::Day, Self::Week];

    /// The name, the time that a point covers, and the number of points.
    fn row(self) -> (&'static str, u64, u64) {
        match self {
            Self::Hour => ("hour", MINUTE_MS, 60),
            Self::Day => ("day", 15 * MINUTE_MS, 96),
            Self::Week => ("week", 120 * MINUTE_MS, 84),
        }
    }

    pub fn name(self) -> &'static str {
        self.row().0
    }

    pub fn step_ms(self) -> u64 {
        self.row().1
    }

    /// When each point of the range begins. The last one covers `now`.
    pub fn times(self, now: u64) -> impl Iterator<Item = u64> {
        let (_, step_ms, points) = self.row();
        ((now / step_ms + 1).saturating_sub(points)..=now / step_ms).map(move |step| step * step_ms)
    }

    /// Reads the parameter `range`.
    ///
    /// # Errors
    /// There is no such range.
    pub fn parse(given: &Parameters) -> Result<Self, String> {
        let Some(word) = given.word("range") else { return Ok(Self::default()) };
        let range = Self::ALL.into_iter().find(|range| range.name().eq_ignore_ascii_case(&word));
        range.ok_or_else(|| format!("unknown range `{word}`: use hour, day or week"))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeriesRequest {
    /// `None` for the sums over all streams.
    pub stream: Option<Text>,
    pub db: u8,
    pub group: Option<Text>,
    pub range: Range,
    /// Whether `stream` is the key of a queue.
    #[serde(default)]
    pub is_queue: bool,
}

impl SeriesRequest {
    /// # Errors
    /// A parameter is unknown or has an invalid value.
    pub fn parse(given: &Parameters) -> Result<Self, String> {
        if let Some(queue) = given.text("queue") {
            given.only(&["queue", "db", "range"])?;
            return Ok(Self::of_queue(queue, given.db()?.unwrap_or(0), Range::parse(given)?));
        }
        given.only(&["stream", "queue", "db", "group", "range"])?;
        let stream = given.text("stream");
        let db = given.db()?;
        let group = given.text("group");
        if stream.is_none() && (group.is_some() || db.is_some()) {
            return Err(
                "`group` and `db` need `stream`, as in /v1/series?stream=orders&group=billing".to_owned()
            );
        }
        Ok(Self { stream, db: db.unwrap_or(0), group, range: Range::parse(given)?, is_queue: false })
    }

    pub fn of_queue(key: Text, db: u8, range: Range) -> Self {
        Self { stream: Some(key), db, group: None, range, is_queue: true }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Series {
    pub now: u64,
    pub step_ms: u64,
    /// Oldest first. Times that no node has recorded are left out.
    pub points: Vec<Point>,
}

/// One step of a series. Those of a stream or of the cluster have the sums over the groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Point {
    /// When the step begins.
    pub at: u64,
    /// How much of it was recorded.
    pub observed_ms: u64,
    pub added_per_second: f64,
    pub delivered_per_second: Option<f64>,
    pub acked_per_second: Option<f64>,
    pub lost_per_second: Option<f64>,
    /// The peak.
    pub backlog: u64,
}

impl Series {
    /// Each item has the points of all replicas of one shard. Each step is taken from the replica that has observed most of it,
    /// so the restart of one node leaves no gap. A sum that lacks one of the `permanent` shards is left out. The `resharded` ones
    /// may not have existed for the whole range, so they count wherever they have a point.
    pub fn merge(
        range: Range,
        permanent: impl IntoIterator<Item = Vec<Point>>,
        resharded: impl IntoIterator<Item = Vec<Point>>,
        now: u64,
    ) -> Self {
        let best = |mut points: Vec<Point>| -> BTreeMap<u64, Point> {
            points.sort_by_key(|point| point.observed_ms);
            points.into_iter().map(|point| (point.at, point)).collect()
        };
        let permanent: Vec<_> = permanent.into_iter().map(best).collect();
        let resharded: Vec<_> = resharded.into_iter().map(best).collect();
        let times = range.times(now).filter(|at| permanent.iter().all(|shard| shard.contains_key(at)));
        let sum_at = |at| {
            let points = permanent.iter().chain(&resharded).filter_map(|shard| shard.get(&at));
            points.copied().reduce(|sum, point| sum.plus(&point))
        };
        let points = times.filter_map(sum_at).collect();
        Self { now, step_ms: range.step_ms(), points }
    }
}

impl Point {
    fn plus(self, other: &Self) -> Self {
        let sum = |one: Option<f64>, other: Option<f64>| Some(one? + other?);
        Self {
            at: self.at,
            observed_ms: self.observed_ms.min(other.observed_ms),
            added_per_second: self.added_per_second + other.added_per_second,
            delivered_per_second: sum(self.delivered_per_second, other.delivered_per_second),
            acked_per_second: sum(self.acked_per_second, other.acked_per_second),
            lost_per_second: sum(self.lost_per_second, other.lost_per_second),
            backlog: self.backlog + other.backlog,
        }
    }
}

/// A group, a stream, or by default the whole shard. A queue has its key as the group, and no stream.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Subject {
    pub db: u8,
    pub stream: Option<Bytes>,
    pub group: Option<Bytes>,
}

wire_struct! { Subject { db, stream, group } }

impl Subject {
    pub fn stream(db: u8, stream: &[u8]) -> Self {
        Self { db, stream: Some(Bytes::copy_from_slice(stream)), group: None }
    }

    pub fn group(db: u8, stream: &Bytes, group: &Bytes) -> Self {
        Self { db, stream: Some(stream.clone()), group: Some(group.clone()) }
    }

    pub fn queue(db: u8, key: &Bytes) -> Self {
        Self { db, stream: None, group: Some(key.clone()) }
    }

    pub fn key(&self) -> Option<&Bytes> {
        self.stream.as_ref().or(self.group.as_ref())
    }

    pub fn of(request: &SeriesRequest) -> Self {
        if let Some(key) = request.stream.as_ref().filter(|_| request.is_queue) {
            return Self::queue(request.db, &key.0);
        }
        let bytes = |name: &Option<Text>| name.as_ref().map(|name| name.0.clone());
        Self { db: request.db, stream: bytes(&request.stream), group: bytes(&request.group) }
    }
}

/// What happened in a period. Small floats are exact enough for a chart. A count is NaN if the machine keeps none yet.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub seconds: f32,
    pub added: f32,
    pub delivered: f32,
    pub acked: f32,
    pub lost: f32,
    pub backlog: f32,
}

impl Counts {
    /// Adds this share of a later period.
    fn add(&mut self, other: &Self, share: f32) {
        self.seconds += other.seconds * share;
        self.added += other.added * share;
        self.delivered += other.delivered * share;
        self.acked += other.acked * share;
        self.lost += other.lost * share;
        self.backlog = self.backlog.max(other.backlog);
    }

    fn point(&self, at: u64) -> Option<Point> {
        let rate = |count: f32| (f64::from(count) / f64::from(self.seconds) * 1e4).round() / 1e4;
        let known = |count: f32| count.is_finite().then(|| rate(count));
        (self.seconds >= OBSERVED_SECONDS_MIN).then(|| Point {
            at,
            observed_ms: (self.seconds * 1000.0).round() as u64,
            added_per_second: rate(self.added),
            delivered_per_second: known(self.delivered),
            acked_per_second: known(self.acked),
            lost_per_second: known(self.lost),
            backlog: self.backlog as u64,
        })
    }
}

impl WireValue for Counts {
    fn encode(&self, out: &mut Vec<u8>) {
        for value in [self.seconds, self.added, self.delivered, self.acked, self.lost, self.backlog] {
            value.to_bits().encode(out);
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut next = || u32::decode(reader).map(f32::from_bits);
        Ok(Self {
            seconds: next()?,
            added: next()?,
            delivered: next()?,
            acked: next()?,
            lost: next()?,
            backlog: next()?,
        })
    }
}

/// The consecutive steps of one range.
#[derive(Debug, Default)]
struct Ring {
    /// The number of the first step, counted from 1970.
    first: u64,
    steps: VecDeque<Counts>,
}

impl Ring {
    /// Spreads the counts evenly over the steps between the two times.
    fn record(&mut self, range: Range, from: u64, to: u64, counts: &Counts) {
        let (_, step_ms, length) = range.row();
        for step in from / step_ms..to.div_ceil(step_ms) {
            let overlap_ms = to.min((step + 1) * step_ms) - from.max(step * step_ms);
            self.step_mut(step, length).add(counts, overlap_ms as f32 / (to - from) as f32);
        }
    }

    fn step_mut(&mut self, step: u64, length: u64) -> &mut Counts {
        let expired = (step + 1).saturating_sub(length).saturating_sub(self.first);
        // A step before the first one means that the clock was set back.
        if step < self.first || expired >= self.steps.len() as u64 {
            self.first = step;
            self.steps = VecDeque::new();
        } else {
            self.steps.drain(..expired as usize);
            self.first += expired;
        }
        let index = (step - self.first) as usize;
        if index >= self.steps.len() {
            self.steps.reserve_exact(index + 1 - self.steps.len());
            self.steps.resize(index + 1, Counts::default());
        }
        &mut self.steps[index]
    }
}

impl WireValue for Ring {
    fn encode(&self, out: &mut Vec<u8>) {
        self.first.encode(out);
        Vec::from_iter(self.steps.iter().copied()).encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { first: u64::decode(reader)?, steps: Vec::decode(reader)?.into() })
    }
}

/// The last hour, day and week of one subject: at most 240 steps of 24 bytes.
#[derive(Debug, Default)]
pub(crate) struct Rings([Ring; 3]);

impl Rings {
    /// `from` must be before `to`.
    pub fn record(&mut self, from: u64, to: u64, counts: Counts) {
        let counts = Counts { seconds: (to - from) as f32 / 1000.0, ..counts };
        for range in Range::ALL {
            self.0[range as usize].record(range, from, to, &counts);
        }
    }

    pub fn points(&self, range: Range, now: u64) -> impl Iterator<Item = Point> {
        let ring = &self.0[range as usize];
        range.times(now).filter_map(move |at| {
            let index = (at / range.step_ms()).checked_sub(ring.first)?;
            ring.steps.get(usize::try_from(index).ok()?)?.point(at)
        })
    }
}

impl WireValue for Rings {
    fn encode(&self, out: &mut Vec<u8>) {
        for ring in &self.0 {
            ring.encode(out);
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self([Ring::decode(reader)?, Ring::decode(reader)?, Ring::decode(reader)?]))
    }
}
