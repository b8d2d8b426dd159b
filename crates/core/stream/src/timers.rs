//! Timers: the times at which the policies of a group or a stream have work to do.
//!
//! They are derived from the state, and exact. So replicas agree on their order, though no snapshot contains them.

use rivermark_types::UnixMillis;

use crate::chunk_map::ChunkMap;

const KINDS: usize = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Timer {
    /// A delayed entry is due.
    Delay,
    /// A lease ends.
    Lease,
    /// A backoff or a pause ends, or idle consumers are to be deleted.
    Wait,
    Retention,
    /// The time since which a stream is suspended. It has no other timer meanwhile.
    Suspension,
    /// Set while an import suspends a stream, so that such streams can be listed. It is never due.
    Import,
}

/// The next timer of each kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Timers([Option<UnixMillis>; KINDS]);

impl Timers {
    pub const NONE: Self = Self([None; KINDS]);

    pub fn with(mut self, kind: Timer, at: Option<UnixMillis>) -> Self {
        self.0[kind as usize] = at;
        self
    }
}

/// The timers of all groups of a stream, or of all streams of a shard.
#[derive(Clone, Debug)]
pub(crate) struct TimerIndex<K>([ChunkMap<(UnixMillis, K), ()>; KINDS]);

impl<K> Default for TimerIndex<K> {
    fn default() -> Self {
        Self(Default::default())
    }
}

impl<K: Ord + Clone> TimerIndex<K> {
    pub fn update(&mut self, key: &K, before: &Timers, after: &Timers) {
        for ((index, before), after) in self.0.iter_mut().zip(before.0).zip(after.0) {
            if before != after {
                after.map(|at| index.insert((at, key.clone()), ()));
                before.map(|at| index.remove(&(at, key.clone())));
            }
        }
    }

    /// Removes the timers of the keys that match the predicate.
    pub fn extract(&mut self, predicate: impl Fn(&K) -> bool) -> Self {
        Self(self.0.each_mut().map(|index| index.extract(|(_, key)| predicate(key))))
    }

    /// Adds the timers of other keys.
    pub fn merge(&mut self, other: &Self) {
        for (own, other) in self.0.iter_mut().zip(&other.0) {
            own.merge(other);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.iter().all(ChunkMap::is_empty)
    }

    /// The earliest of each kind.
    pub fn earliest(&self) -> Timers {
        Timers(std::array::from_fn(|kind| self.0[kind].first().map(|((at, _), ())| *at)))
    }

    pub fn next(&self, kind: Timer) -> Option<UnixMillis> {
        self.0[kind as usize].first().map(|((at, _), ())| *at)
    }

    pub fn all(&self, kind: Timer) -> impl ExactSizeIterator<Item = &K> {
        self.0[kind as usize].iter().map(|((_, key), ())| key)
    }

    /// The keys whose timer is at or before `now`, the earliest first.
    pub fn due(&self, kind: Timer, now: UnixMillis) -> impl Iterator<Item = &K> {
        self.0[kind as usize].iter().take_while(move |((at, _), ())| *at <= now).map(|((_, key), ())| key)
    }

    /// Whether it holds exactly these timers.
    pub fn matches<'a>(&self, all: impl Iterator<Item = (&'a K, Timers)>) -> bool
    where
        K: 'a,
    {
        let mut expected = Self::default();
        for (key, timers) in all {
            expected.update(key, &Timers::NONE, &timers);
        }
        self.0.iter().zip(&expected.0).all(|(own, expected)| own.iter().eq(expected.iter()))
    }
}
