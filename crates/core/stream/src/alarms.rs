//! Alarms: the times at which the policies of a group or a stream have work to do.
//!
//! They are derived from the state, and exact. So replicas agree on their order, though no snapshot contains them.

use rivermark_types::UnixMillis;

use crate::chunk_map::ChunkMap;

const KINDS: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Alarm {
    /// A delayed entry is due.
    Delay,
    /// A lease ends.
    Lease,
    /// A backoff or a pause ends, or idle consumers are to be deleted.
    Wait,
    Retention,
    /// The time since which a stream is suspended. It has no other alarm meanwhile.
    Suspension,
}

/// The next alarm of each kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Alarms([Option<UnixMillis>; KINDS]);

impl Alarms {
    pub const NONE: Self = Self([None; KINDS]);

    pub fn with(mut self, kind: Alarm, at: Option<UnixMillis>) -> Self {
        self.0[kind as usize] = at;
        self
    }
}

/// The alarms of all groups of a stream, or of all streams of a shard.
#[derive(Clone, Debug)]
pub(crate) struct AlarmIndex<K>([ChunkMap<(UnixMillis, K), ()>; KINDS]);

impl<K> Default for AlarmIndex<K> {
    fn default() -> Self {
        Self(Default::default())
    }
}

impl<K: Ord + Clone> AlarmIndex<K> {
    pub fn update(&mut self, key: &K, before: &Alarms, after: &Alarms) {
        for ((index, before), after) in self.0.iter_mut().zip(before.0).zip(after.0) {
            if before != after {
                after.map(|at| index.insert((at, key.clone()), ()));
                before.map(|at| index.remove(&(at, key.clone())));
            }
        }
    }

    /// Removes the alarms of the keys that match the predicate.
    pub fn extract(&mut self, predicate: impl Fn(&K) -> bool) -> Self {
        Self(self.0.each_mut().map(|index| index.extract(|(_, key)| predicate(key))))
    }

    /// Adds the alarms of other keys.
    pub fn merge(&mut self, other: &Self) {
        self.0.iter_mut().zip(&other.0).for_each(|(own, other)| own.merge(other));
    }

    pub fn is_empty(&self) -> bool {
        self.0.iter().all(ChunkMap::is_empty)
    }

    /// The earliest of each kind.
    pub fn earliest(&self) -> Alarms {
        Alarms(std::array::from_fn(|kind| self.0[kind].first().map(|((at, _), ())| *at)))
    }

    pub fn next(&self, kind: Alarm) -> Option<UnixMillis> {
        self.0[kind as usize].first().map(|((at, _), ())| *at)
    }

    /// The keys whose alarm is at or before `now`, the earliest first.
    pub fn due(&self, kind: Alarm, now: UnixMillis) -> impl Iterator<Item = &K> {
        self.0[kind as usize].iter().take_while(move |((at, _), ())| *at <= now).map(|((_, key), ())| key)
    }

    /// Whether it holds exactly these alarms.
    pub fn matches<'a>(&self, all: impl Iterator<Item = (&'a K, Alarms)>) -> bool
    where
        K: 'a,
    {
        let mut expected = Self::default();
        all.for_each(|(key, alarms)| expected.update(key, &Alarms::NONE, &alarms));
        self.0.iter().zip(&expected.0).all(|(own, expected)| own.iter().eq(expected.iter()))
    }
}
