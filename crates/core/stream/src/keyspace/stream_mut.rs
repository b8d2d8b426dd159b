//! Mutable access to a stream, which keeps the keyspace's totals and timers up to date.

use std::ops::{Deref, DerefMut};

use rivermark_types::StreamKey;

use super::Totals;
use crate::stream::Stream;
use crate::timers::Timers;
use crate::usage::Usage;

/// Whether a change aborts the transactions that watch its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Watchers {
    Notify,
    Ignore,
}

/// The stream's size is recounted, and its timers are indexed again, when this is dropped.
pub(crate) struct StreamMut<'a> {
    key: &'a StreamKey,
    stream: &'a mut Stream,
    totals: &'a mut Totals,
    before: Usage,
    /// Boxed, so that streams without policies do not pay for it.
    timers_before: Option<Box<Timers>>,
}

impl<'a> StreamMut<'a> {
    #[inline]
    pub(super) fn new(key: &'a StreamKey, stream: &'a mut Stream, totals: &'a mut Totals) -> Self {
        let before = Usage::of(stream);
        totals.usage.subtract(key, before);
        let timers_before = stream.has_policies().then(|| Box::new(stream.timers()));
        Self { key, stream, totals, before, timers_before }
    }

    /// Gives the key a new version, so that WATCH notices the change.
    pub fn touch(&mut self) {
        self.count_change(Watchers::Notify);
    }

    pub fn count_change(&mut self, watchers: Watchers) {
        self.totals.version += 1;
        if watchers == Watchers::Notify {
            self.stream.version = self.totals.version;
        }
    }

    #[cold]
    fn update_timers(&mut self) {
        let before = self.timers_before.as_deref().unwrap_or(&Timers::NONE);
        self.totals.timers.update(self.key, before, &self.stream.timers());
        if self.totals.changed_queues.last() != Some(self.key) {
            self.totals.changed_queues.push(self.key.clone());
        }
    }
}

impl Drop for StreamMut<'_> {
    fn drop(&mut self) {
        let usage = Usage::of(self.stream);
        self.totals.usage.add(self.key, usage);
        self.totals.garbage += self.before.cold_bytes.saturating_sub(usage.cold_bytes);
        if self.before.fresh_bytes == 0 && usage.fresh_bytes > 0 {
            self.totals.fresh.insert(self.key.clone(), ());
        }
        if self.timers_before.is_some() || self.stream.has_policies() {
            self.update_timers();
        }
    }
}

impl Deref for StreamMut<'_> {
    type Target = Stream;

    fn deref(&self) -> &Stream {
        self.stream
    }
}

impl DerefMut for StreamMut<'_> {
    fn deref_mut(&mut self) -> &mut Stream {
        self.stream
    }
}
