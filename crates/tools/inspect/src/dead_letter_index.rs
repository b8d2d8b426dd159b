//! Counts the dead letters of each group in a stream that groups may share, and that any client may trim.
//!
//! The stream is read once, in segments. An entry never changes, so a segment is read again only if it has become shorter.

use std::collections::BTreeMap;

use rivermark_commands::command::GroupRef;
use rivermark_commands::dead_letter::{self, Origin};
use rivermark_commands::query::Direction;
use rivermark_stream::inspect::{EntryView, StreamView};
use rivermark_types::{EntryId, GroupName, StreamKey};
use serde::{Deserialize, Serialize};

use crate::account::{DeadLetterCount, DeadLetterOrigins};
use crate::text::{Id, Text};

/// Costs are bytes read, and this much for each entry.
const ENTRY_COST: u64 = 256;
/// About 5,000 small dead letters.
const SEGMENT_COST: u64 = 2 << 20;

/// Asks for the dead letters of one group in one stream.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CountRequest {
    pub dead_letter: Text,
    pub db: u8,
    pub stream: Text,
    pub group: Text,
    pub origins: DeadLetterOrigins,
}

/// What is known of one dead-letter stream.
#[derive(Debug, Default)]
pub struct DeadLetterIndex {
    segments: Vec<Segment>,
    is_partial: bool,
}

#[derive(Debug, Default)]
struct Segment {
    first: EntryId,
    last: EntryId,
    entries: u64,
    /// Zero while it has to be read again.
    cost: u64,
    /// By the group and the stream that they name.
    tallies: BTreeMap<Vec<u8>, BTreeMap<Vec<u8>, Tally>>,
}

#[derive(Debug)]
struct Tally {
    count: DeadLetterCount,
    /// The lowest and the greatest id.
    jobs: (EntryId, EntryId),
}

impl DeadLetterIndex {
    /// Catches up with the stream until `budget` is used up. If a blob was missing, the index must be dropped.
    pub fn update(&mut self, view: StreamView<'_>, budget: &mut u64) {
        self.find_removals(view);
        self.is_partial = true;
        for segment in self.segments.iter_mut().filter(|segment| segment.cost == 0) {
            if *budget == 0 {
                return;
            }
            for entry in view.entries(segment.first, segment.last, Direction::Forward) {
                segment.add(view, &entry, budget);
            }
        }
        let from = self.segments.last().map_or(Some(EntryId::MIN), |segment| segment.last.successor());
        for entry in from.into_iter().flat_map(|from| view.entries(from, EntryId::MAX, Direction::Forward)) {
            if *budget == 0 {
                return;
            }
            if self.segments.last().is_none_or(|segment| segment.cost >= SEGMENT_COST) {
                self.segments.push(Segment { first: entry.id, ..Segment::default() });
            }
            let segment = self.segments.last_mut().expect("there is one with room");
            segment.last = entry.id;
            segment.entries += 1;
            segment.add(view, &entry, budget);
        }
        self.is_partial = false;
    }

    /// Trims and redrives remove the oldest entries, so this mostly ends at the first segment.
    fn find_removals(&mut self, view: StreamView<'_>) {
        let Some(last) = self.segments.last().map(|segment| segment.last) else { return };
        let mut expected =
            self.segments.iter().map(|segment| segment.entries).sum::<u64>() + view.count_after(last);
        let mut left = view.length;
        let mut is_replaced = view.first_id < self.segments[0].first;
        for segment in &mut self.segments {
            if left == expected {
                break;
            }
            let entries = left.saturating_sub(view.count_after(segment.last));
            left -= entries;
            expected -= segment.entries;
            is_replaced |= entries > segment.entries;
            if entries != segment.entries {
                *segment =
                    Segment { first: segment.first, last: segment.last, entries, ..Segment::default() };
            }
        }
        self.segments.retain(|segment| segment.entries > 0 && !is_replaced);
    }

    /// `view` must be that of the last update.
    pub fn count(&self, view: StreamView<'_>, request: &CountRequest, budget: &mut u64) -> DeadLetterCount {
        let origins = request.origins.decoded();
        let source = GroupRef {
            key: StreamKey::new(view.key.database(), request.stream.0.clone()),
            group: GroupName::new(request.group.0.clone()),
        };
        let none = |is_partial| DeadLetterCount { is_partial, ..DeadLetterCount::default() };
        let is_own = |entry: &EntryView| {
            let fields: Vec<_> = entry.fields().collect();
            !view.is_forged(entry.id)
                && dead_letter::job_id(fields.iter().copied(), &source, &origins).is_some()
        };
        let of_segment = |segment: &Segment| match segment.count(request, &origins) {
            Some(count) => count,
            None if *budget == 0 => none(true),
            None => {
                *budget = budget.saturating_sub(segment.cost);
                let own = view.entries(segment.first, segment.last, Direction::Forward).filter(is_own);
                own.map(|entry| one(entry.id)).fold(none(false), DeadLetterCount::and)
            }
        };
        self.segments.iter().map(of_segment).fold(none(self.is_partial), DeadLetterCount::and)
    }
}

impl Segment {
    fn add(&mut self, view: StreamView<'_>, entry: &EntryView, budget: &mut u64) {
        let fields: Vec<_> = entry.fields().collect();
        let cost =
            ENTRY_COST + fields.iter().map(|(name, value)| (name.len() + value.len()) as u64).sum::<u64>();
        self.cost += cost;
        *budget = budget.saturating_sub(cost);
        let Some(own) = dead_letter::own_count(fields.iter().copied()).filter(|_| !view.is_forged(entry.id))
        else {
            return;
        };
        let value = |field| dead_letter::value(fields[own..].iter().copied(), field).unwrap_or_default();
        let Ok(job) = EntryId::parse(value(dead_letter::ID), 0) else { return };
        let group = value(dead_letter::GROUP);
        let stream = value(dead_letter::STREAM);
        let count = one(entry.id);
        if let Some(tally) = self.tallies.get_mut(group).and_then(|streams| streams.get_mut(stream)) {
            *tally =
                Tally { count: tally.count.and(count), jobs: (tally.jobs.0.min(job), tally.jobs.1.max(job)) };
        } else {
            self.tallies
                .entry(group.to_vec())
                .or_default()
                .insert(stream.to_vec(), Tally { count, jobs: (job, job) });
        }
    }

    /// `None` if the tallies cannot tell, because another stream has taken a former name of the group's.
    fn count(&self, request: &CountRequest, origins: &[Origin]) -> Option<DeadLetterCount> {
        let mut sum = DeadLetterCount::default();
        let Some(streams) = self.tallies.get(request.group.as_ref()) else { return Some(sum) };
        let mut names: Vec<_> =
            origins.iter().map(|origin| &origin.stream).chain([&request.stream.0]).collect();
        names.sort();
        names.dedup();
        for name in names {
            let Some(Tally { count, jobs }) = streams.get(&name[..]) else { continue };
            let ranges = || origins.iter().filter(|origin| origin.stream == name).map(|origin| origin.ids);
            if *name == request.stream.0 || ranges().any(|ids| ids.0 <= jobs.0 && jobs.1 <= ids.1) {
                sum = sum.and(*count);
            } else if ranges().any(|ids| ids.0 <= jobs.1 && jobs.0 <= ids.1) {
                return None;
            }
        }
        Some(sum)
    }
}

fn one(id: EntryId) -> DeadLetterCount {
    DeadLetterCount { count: 1, oldest_at: Id(id).time(), is_partial: false }
}
