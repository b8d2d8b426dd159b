//! Describes the points of an archive.

use std::fmt;

use rivermark_output::human;
use rivermark_types::UnixMillis;
use serde_json::{Value, json};

use super::format::{Defect, Header};
use super::timeline::{Entry, restorable};

/// A longer time without a point is a gap.
const GAP_INTERVALS: u64 = 3;
const GAP_MS_MIN: u64 = 3000;

pub(super) enum Line {
    /// Points that can be restored, and that follow each other.
    Run { points: u64, first: UnixMillis, last: UnixMillis, bytes: u64 },
    /// A gap, a flush or a bad file.
    Event(String),
}

impl Line {
    pub fn json(&self) -> Value {
        match self {
            Self::Run { points, first, last, bytes } => {
                json!({ "points": points, "first_ms": first.get(), "last_ms": last.get(), "bytes": bytes })
            }
            Self::Event(event) => json!({ "event": event }),
        }
    }
}

impl fmt::Display for Line {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Run { points: 1, first, bytes, .. } => {
                write!(out, "1 point at {}, {}", exact(*first), human::bytes(*bytes))
            }
            Self::Run { points, first, last, bytes } => {
                write!(
                    out,
                    "{} points from {} to {}, {}",
                    human::count(*points),
                    exact(*first),
                    exact(*last),
                    human::bytes(*bytes)
                )
            }
            Self::Event(event) => out.write_str(event),
        }
    }
}

/// A line for each run of points that can be restored, and for what lies between two runs.
pub(super) fn describe(entries: &[Entry]) -> Vec<Line> {
    let mut lines = Vec::new();
    let mut run: Vec<&Header> = Vec::new();
    let mut earlier = None;
    let mut cold_chain = None;
    for (entry, point) in entries.iter().zip(restorable(entries)) {
        let event = match entry {
            Ok(header) => earlier.replace(header).and_then(|earlier| event_between(earlier, header)),
            Err(bad) if bad.defect == Defect::Cold => {
                let chain = bad.name.sequence.chain;
                (cold_chain.replace(chain) != Some(chain))
                    .then(|| format!("chain {chain} is left out, because {bad}"))
            }
            Err(bad) => {
                Some(format!("{bad}, so the rest of chain {} cannot be restored", bad.name.sequence.chain))
            }
        };
        let is_apart = run.last().zip(point).is_some_and(|(last, point)| !point.follows(last));
        if event.is_some() || is_apart {
            lines.extend(describe_run(&std::mem::take(&mut run)));
        }
        lines.extend(event.map(Line::Event));
        run.extend(point);
    }
    lines.extend(describe_run(&run));
    lines
}

fn event_between(earlier: &Header, later: &Header) -> Option<String> {
    let between = format!("between {} and {}", exact(unchanged_until(earlier, later)), exact(later.time));
    let flushed = later.flushed_since(earlier);
    match (flushed.is_empty(), gap_ms(earlier, later).map(human::duration)) {
        (false, Some(gap)) => Some(format!("flush or recovery of {flushed} in a gap of {gap} {between}")),
        (false, None) => Some(format!("flush or recovery of {flushed} {between}")),
        (true, Some(gap)) => Some(format!("gap of {gap} {between}")),
        (true, None) => None,
    }
}

/// The last time at which the cluster is known to have equalled the earlier point.
pub(super) fn unchanged_until(earlier: &Header, later: &Header) -> UnixMillis {
    later.previous.filter(|_| later.follows(earlier)).map_or(earlier.time, |it| it.unchanged_until)
}

/// For how long the archiver has taken no point, if that is unusual.
pub(super) fn gap_ms(earlier: &Header, later: &Header) -> Option<u64> {
    let ms = later.time.since_ms(unchanged_until(earlier, later));
    let usual_ms = earlier.interval_ms.max(later.interval_ms).saturating_mul(GAP_INTERVALS).max(GAP_MS_MIN);
    (later.follows(earlier) && ms > usual_ms).then_some(ms)
}

fn describe_run(run: &[&Header]) -> Option<Line> {
    let bytes = run.iter().map(|header| header.bytes()).sum();
    Some(Line::Run { points: run.len() as u64, first: run.first()?.time, last: run.last()?.time, bytes })
}

/// As `--at` takes it.
pub(crate) fn exact(time: UnixMillis) -> String {
    format!("{}.{:03}Z", human::utc(time.get()).replace(' ', "T"), time.get() % 1000)
}
