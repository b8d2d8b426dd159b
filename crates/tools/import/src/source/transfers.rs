//! The jobs that a source has transferred from one stream to another, as dead letters or by a redrive.
//!
//! A transfer is *open* until the standby is known to have its jobs. Until then, the stream that they have left may hold the standby's
//! only copy of them. They may already have left their destination too, so a [`Trace`] follows them from stream to stream.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_types::StreamUid;

use crate::fault::Fault;
use crate::model::Key;

/// Other streams wait for a trace, so it gives up on jobs that keep moving. A later pass tries again.
const ROUNDS_MAX: u32 = 10;
const ROUNDS_WITH_REDRIVES_MAX: u32 = 2;
pub(crate) const CYCLING_JOBS: &str = "jobs keep moving to a dead-letter stream and back at the source";

/// Renamed streams, with each of their old and new names.
pub(crate) type Renames = BTreeSet<(StreamUid, Key)>;
/// Increases whenever transfers are reported.
pub(crate) type Version = u64;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Destination {
    pub key: Key,
    pub is_redrive: bool,
}

#[derive(Default)]
pub(crate) struct OpenTransfers {
    pub version: Version,
    /// Each with the version in which it was last reported.
    by_origin: BTreeMap<Key, BTreeMap<Destination, Version>>,
    previous_renames: Renames,
}

impl OpenTransfers {
    pub fn origins(&self) -> impl ExactSizeIterator<Item = &Key> {
        self.by_origin.keys()
    }

    pub fn has_origin(&self, key: &Key) -> bool {
        self.by_origin.contains_key(key)
    }

    pub fn clear(&mut self) {
        self.by_origin.clear();
    }

    pub fn add(&mut self, transfers: Vec<(Key, Destination)>) {
        self.version += 1;
        for (from, to) in transfers {
            self.by_origin.entry(from).or_default().insert(to, self.version);
        }
    }

    /// Extends the transfers to the other names of their streams. The shards answer at different moments, so the previous reply may have
    /// had a RENAME that happened after a transfer of this one.
    pub fn add_renames(&mut self, renames: &Renames) {
        let previous = std::mem::replace(&mut self.previous_renames, renames.clone());
        if self.by_origin.is_empty() || (previous.is_empty() && renames.is_empty()) {
            return;
        }
        let mut names = BTreeMap::<StreamUid, Vec<&Key>>::new();
        for (uid, key) in previous.union(renames) {
            names.entry(*uid).or_default().push(key);
        }
        let destinations: BTreeSet<&Key> = self.by_origin.values().flatten().map(|(to, _)| &to.key).collect();
        let mut added = Vec::new();
        for names in names.values() {
            for &name in names.iter().filter(|name| self.has_origin(name) || destinations.contains(*name)) {
                for &other in names.iter().filter(|other| **other != name) {
                    added.extend(self.leaving(name).map(|(to, _)| (other.clone(), to.clone())));
                    if destinations.contains(name) {
                        added.push((name.clone(), Destination { key: other.clone(), is_redrive: false }));
                    }
                }
            }
        }
        added.retain(|(from, to)| *from != to.key);
        self.add(added);
    }

    fn leaving(&self, from: &Key) -> impl Iterator<Item = (&Destination, &Version)> {
        self.by_origin.get(from).into_iter().flatten()
    }

    fn close(&mut self, from: &Key, to: &Destination, version: Version) {
        let Some(open) = self.by_origin.get_mut(from) else { return };
        if open.get(to) == Some(&version) {
            open.remove(to);
        }
        if open.is_empty() {
            self.by_origin.remove(from);
        }
    }
}

/// Decides which streams to read, in order to find all jobs that have left some others.
#[derive(Default)]
pub(crate) struct Trace {
    /// The streams that the jobs may have left.
    frontier: BTreeSet<Key>,
    /// The origins of each destination.
    followed: BTreeMap<Destination, BTreeMap<Key, Version>>,
    failures: Vec<(Key, Fault)>,
    rounds: u32,
    rounds_with_redrives: u32,
}

impl Trace {
    pub fn new(origins: BTreeSet<Key>) -> Self {
        Self { frontier: origins, ..Self::default() }
    }

    /// The destinations whose jobs must be copied next. `open` must have been updated after those of the previous round were read.
    pub fn next_round(&mut self, open: &OpenTransfers) -> Option<BTreeMap<Destination, Version>> {
        let mut round = BTreeMap::new();
        for from in &self.frontier {
            for (to, &version) in open.leaving(from) {
                if self.followed.entry(to.clone()).or_default().insert(from.clone(), version) != Some(version)
                {
                    let latest = round.entry(to.clone()).or_default();
                    *latest = version.max(*latest);
                }
            }
        }
        self.frontier = round.keys().map(|to| to.key.clone()).collect();
        self.rounds += 1;
        if round.keys().any(|to| to.is_redrive) {
            self.rounds_with_redrives += 1;
        }
        if self.rounds > ROUNDS_MAX || self.rounds_with_redrives > ROUNDS_WITH_REDRIVES_MAX {
            self.fail_round(&Fault::Postponed(CYCLING_JOBS.to_owned()));
            return None;
        }
        (!round.is_empty()).then_some(round)
    }

    pub fn fail(&mut self, destination: Key, fault: Fault) {
        self.frontier.remove(&destination);
        self.failures.push((destination, fault));
    }

    pub fn fail_round(&mut self, fault: &Fault) {
        while let Some(destination) = self.frontier.pop_first() {
            self.fail(destination, fault.clone());
        }
    }

    /// Closes the transfers whose jobs were found. Returns the origins of the others, each with the reason.
    pub fn finish(mut self, open: &mut OpenTransfers) -> BTreeMap<Key, Fault> {
        let mut blocked = BTreeMap::new();
        while let Some((key, fault)) = self.failures.pop() {
            for is_redrive in [false, true] {
                let origins = self.followed.remove(&Destination { key: key.clone(), is_redrive });
                for from in origins.unwrap_or_default().into_keys() {
                    blocked.entry(from.clone()).or_insert_with(|| fault.clone());
                    self.failures.push((from, fault.clone()));
                }
            }
        }
        for (to, origins) in &self.followed {
            for (from, version) in origins {
                open.close(from, to, *version);
            }
        }
        blocked
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::model::Name;

    fn key(name: u8) -> Key {
        Key { database: 0, name: Name(vec![name]) }
    }

    fn transfer(open: &mut OpenTransfers, from: u8, to: u8) {
        open.add(vec![(key(from), Destination { key: key(to), is_redrive: to < from })]);
    }

    #[test]
    fn a_transfer_is_closed_only_after_its_job_was_read_wherever_it_goes() {
        let mut random = StdRng::seed_from_u64(1);
        let mut failed_traces = 0;
        for _ in 0..3000 {
            let mut open = OpenTransfers::default();
            let mut place = 1;
            transfer(&mut open, 0, place);
            let mut was_read = false;
            while open.has_origin(&key(0)) {
                let origins = (0..4).filter(|_| random.random()).map(key).collect();
                let mut trace = Trace::new(origins);
                while let Some(round) = trace.next_round(&open) {
                    for to in round.into_keys() {
                        while random.random_bool(0.3) {
                            let next = (place + random.random_range(1..4)) % 4;
                            transfer(&mut open, std::mem::replace(&mut place, next), next);
                        }
                        if random.random_bool(0.1) {
                            trace.fail(to.key, Fault::Replaced);
                        } else {
                            was_read |= to.key == key(place);
                        }
                    }
                }
                failed_traces += usize::from(!trace.finish(&mut open).is_empty());
            }
            assert!(was_read);
        }
        assert!(failed_traces > 100);
    }

    #[test]
    fn a_steady_flow_of_dead_letters_takes_one_round() {
        let mut open = OpenTransfers::default();
        transfer(&mut open, 0, 1);
        let mut trace = Trace::new([key(0)].into());
        assert!(trace.next_round(&open).is_some());
        transfer(&mut open, 0, 1);
        assert!(trace.next_round(&open).is_none());
        assert!(trace.finish(&mut open).is_empty());
        assert!(open.has_origin(&key(0)));
    }

    #[test]
    fn a_trace_follows_renames_of_both_streams() {
        let mut open = OpenTransfers::default();
        open.add_renames(&[(7, key(1)), (7, key(3))].into());
        transfer(&mut open, 0, 1);
        open.add_renames(&[(8, key(0)), (8, key(2))].into());
        let mut trace = Trace::new([key(2)].into());
        let read: Vec<_> =
            std::iter::from_fn(|| trace.next_round(&open)).flatten().map(|(to, _)| to.key).collect();
        assert_eq!(read, [key(1), key(3)]);
    }
}
