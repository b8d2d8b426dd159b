//! The trackers of queues in a form that outlives the process, so that a restart changes no queue's state.

use std::cmp::Reverse;

use bytes::Bytes;
use rivermark_types::limits::CACHE_VALUE_BYTES_MAX;
use rivermark_types::{DatabaseIndex, StreamKey};
use serde::{Deserialize, Serialize};

use super::arrivals::Arrivals;
use super::tracker::{Known, Tracker};
use crate::backlog::growth::Growth;
use crate::text::Text;

/// The database, the key, and since when jobs have waited. An earlier release has saved only these, for lists that were popped.
#[derive(Serialize, Deserialize)]
struct SavedQueue(
    u8,
    Text,
    Option<u64>,
    #[serde(default)] Option<KnownFields>,
    #[serde(default)] Option<Growth>,
    /// When the last job had arrived.
    #[serde(default)]
    Option<u64>,
);

/// [`Known`] without the names of its fields, which would take most of the space. The first number has a bit for each flag.
type KnownFields = (u8, u64, Option<u64>, u64, u64, Option<u64>);

fn pack(known: Known) -> KnownFields {
    let Known {
        is_sorted_set,
        is_declared,
        was_asked,
        was_popped,
        size,
        popped_at,
        progress_at,
        pace_ms,
        cap,
    } = known;
    let flags = [is_sorted_set, is_declared, was_asked, was_popped];
    let bits = (0..).zip(flags).map(|(bit, flag)| u8::from(flag) << bit).sum();
    (bits, size, popped_at, progress_at, pace_ms, cap)
}

fn unpack((bits, size, popped_at, progress_at, pace_ms, cap): KnownFields) -> Known {
    let [is_sorted_set, is_declared, was_asked, was_popped] = [0, 1, 2, 3].map(|bit| bits & (1 << bit) != 0);
    Known { is_sorted_set, is_declared, was_asked, was_popped, size, popped_at, progress_at, pace_ms, cap }
}

/// Leaves out the queues that do not fit into one value of the cache: first the idle ones, and last those in trouble.
pub(super) fn encode<'a>(trackers: impl Iterator<Item = (&'a StreamKey, &'a Tracker)>) -> Bytes {
    let mut trackers: Vec<_> = trackers.collect();
    trackers.sort_by_key(|(_, it)| {
        Reverse((it.state, it.known.size > 0, it.known.is_declared, it.known.popped_at))
    });
    let mut out = vec![b'['];
    for (key, tracker) in trackers {
        let progress_at = if tracker.is_exempt() { 0 } else { tracker.known.progress_at };
        let saved = SavedQueue(
            key.database().get(),
            Text(key.name().clone()),
            tracker.arrivals.oldest_at(),
            Some(pack(Known { progress_at, ..tracker.known })),
            tracker.growth.filter(|growth| growth.is_sustained()),
            tracker.arrivals.newest_at(),
        );
        let length = out.len();
        if length > 1 {
            out.push(b',');
        }
        serde_json::to_writer(&mut out, &saved).expect("it is plain data");
        if out.len() >= CACHE_VALUE_BYTES_MAX {
            out.truncate(length);
        }
    }
    out.push(b']');
    out.into()
}

pub(super) fn decode(saved: &[u8], now: u64) -> impl Iterator<Item = (StreamKey, Tracker)> {
    let saved: Vec<SavedQueue> = serde_json::from_slice(saved).unwrap_or_default();
    saved.into_iter().filter_map(move |SavedQueue(db, name, oldest_at, known, growth, newest_at)| {
        let mut tracker = Tracker::default();
        tracker.known = known.map_or(Known { was_asked: true, was_popped: true, ..Known::default() }, unpack);
        tracker.used_at = now;
        tracker.growth = growth;
        if let Some(at) = oldest_at {
            tracker.arrivals = Arrivals::between(at, newest_at.unwrap_or(now), tracker.known.size.max(1));
        }
        Some((StreamKey::new(DatabaseIndex::new(db)?, name.0), tracker))
    })
}
