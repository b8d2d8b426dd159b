//! Keeps series, trends and events in the node's cache, so that they survive a restart. Losing them costs only that past.
//!
//! All keys begin with `stats/`. What memory no longer holds is removed, so the limits of memory also bound the cache.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use rivermark_console::backend::Event;
use rivermark_inspect::status::{Message, Name};
use rivermark_inspect::{Checkpoint, Recording};
use rivermark_store::{Cache, CacheError, Change};
use rivermark_types::ShardId;

use super::scanner::{ShardPast, StatsScanner};
use crate::health::events::Events;

const LOG_TARGET: &str = "rivermark_server::inspect::archive";
const PREFIX: &[u8] = b"stats/";
/// Then the time, a number among the events of that time, and as the value the text.
const EVENT: u8 = b'o';
/// The same for a text that has names, somewhere. Release 0.7.0 has stored all events so.
const EVENT_WITH_NAMES: u8 = b'e';
/// Then the shard and the series' own key.
const SERIES: u8 = b's';
/// Then the shard.
const TRENDS: u8 = b't';
/// Then nothing: it is about all shards.
const QUEUES: u8 = b'q';
const EVENT_BYTES_MAX: usize = 4096;

pub struct ChartCache {
    cache: Arc<Cache>,
    stored: BTreeSet<Bytes>,
    trends: BTreeMap<ShardId, Bytes>,
    queues: Bytes,
}

/// What an earlier process has left.
#[derive(Default)]
pub struct SavedCharts {
    pub shards: BTreeMap<ShardId, ShardPast>,
    /// Oldest first.
    pub events: Vec<Event>,
    pub queues: Bytes,
}

impl ChartCache {
    /// Blocks on the disk.
    pub fn open(cache: Arc<Cache>, now: u64) -> (Self, SavedCharts) {
        let mut stored = BTreeSet::new();
        let mut saved = SavedCharts::default();
        for item in cache.scan(PREFIX) {
            match item {
                Ok((key, value)) => {
                    saved.add(key.slice(PREFIX.len()..), &value, now);
                    stored.insert(key);
                }
                Err(error) => {
                    tracing::warn!(target: LOG_TARGET, %error, "cannot read all saved charts and events")
                }
            }
        }
        saved.events.sort_by_key(|event| event.at);
        (Self { cache, stored, trends: BTreeMap::new(), queues: saved.queues.clone() }, saved)
    }

    /// Saves new events and trends, and about `series_max` changed series. Blocks on the disk, unless nothing has changed.
    pub fn save(
        &mut self,
        scanner: &StatsScanner,
        events: &Events,
        series_max: usize,
    ) -> Result<(), CacheError> {
        let mut wanted = BTreeSet::new();
        let mut puts = Vec::new();
        let mut previous = None;
        for Event { at, what } in events.latest().into_iter().rev() {
            let number =
                previous.filter(|(time, _)| *time == at).map_or(0, |(_, number): (u64, u32)| number + 1);
            previous = Some((at, number));
            let kind = if what.has_names() { EVENT_WITH_NAMES } else { EVENT };
            let what = what.text();
            let key = key(kind, &[&at.to_be_bytes(), &number.to_be_bytes()]);
            if !self.stored.contains(&key) {
                puts.push((
                    key.clone(),
                    Bytes::copy_from_slice(&what.as_bytes()[..what.len().min(EVENT_BYTES_MAX)]),
                ));
            }
            wanted.insert(key);
        }
        wanted.insert(key(QUEUES, &[]));
        if series_max > 0 || scanner.queue_trends.lock().has_unsaved_state() {
            let queues = scanner.queue_trends.lock().save();
            if std::mem::replace(&mut self.queues, queues.clone()) != queues {
                puts.push((key(QUEUES, &[]), queues));
            }
        }
        let tables = scanner.tables();
        let pasts = scanner.pasts();
        for (shard, past) in &pasts {
            let number = shard.get().to_be_bytes();
            let mut past = past.lock();
            wanted.extend(past.recording.keys().map(|name| key(SERIES, &[&number, &name])));
            let changed = past.recording.take_changed(series_max.div_ceil(pasts.len()));
            puts.extend(changed.into_iter().map(|(name, value)| (key(SERIES, &[&number, &name]), value)));
            wanted.insert(key(TRENDS, &[&number]));
            // Until the replica has caught up, the saved trends are the better ones.
            let trends = tables.get(shard).filter(|_| past.saved.is_none()).map(|table| table.checkpoint());
            if let Some(trends) = trends.filter(|trends| self.trends.get(shard) != Some(trends)) {
                puts.push((key(TRENDS, &[&number]), trends.clone()));
                self.trends.insert(*shard, trends);
            }
        }
        self.trends.retain(|shard, _| pasts.contains_key(shard));
        let mut changes: Vec<Change> =
            self.stored.difference(&wanted).map(|key| Change::Remove { key: key.clone() }).collect();
        self.stored.retain(|key| wanted.contains(key));
        self.stored.extend(puts.iter().map(|(key, _)| key.clone()));
        changes.extend(puts.into_iter().map(|(key, value)| Change::Put { key, value }));
        if changes.is_empty() { Ok(()) } else { self.cache.write(changes) }
    }
}

impl SavedCharts {
    /// Ignores keys of other releases.
    fn add(&mut self, key: Bytes, value: &Bytes, now: u64) -> Option<()> {
        let (kind, rest) = key.split_first()?;
        if *kind == QUEUES {
            self.queues = value.clone();
        }
        let shard = ShardId::new(u32::from_be_bytes(*rest.first_chunk()?));
        match *kind {
            EVENT | EVENT_WITH_NAMES => {
                let at = u64::from_be_bytes(*rest.first_chunk()?);
                let text = String::from_utf8_lossy(value);
                let what = if *kind == EVENT { text.into() } else { Message::naming(Name::Any, text) };
                self.events.push(Event { at, what });
            }
            SERIES => {
                let recording: &mut Recording = &mut self.shards.entry(shard).or_default().recording;
                recording.restore(&key.slice(1 + size_of::<u32>()..), value);
            }
            TRENDS => self.shards.entry(shard).or_default().saved = Some(Checkpoint::decode(value, now)),
            _ => {}
        }
        Some(())
    }
}

fn key(kind: u8, parts: &[&[u8]]) -> Bytes {
    [PREFIX, &[kind], &parts.concat()].concat().into()
}
