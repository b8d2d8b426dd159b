//! A summary of a replica's log that outlasts purges: which leader wrote which entries, and checksums of its first few.
//!
//! Raft compares log ids. That is not enough once a data directory was restored from a copy: the replica may lead again in a
//! term that it has forgotten, and give other entries the same ids. Two such runs differ in their first batch, which has a
//! timestamp. So comparing a few checksums for each leader replaces a hash over every entry.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, TryGetError};
use rivermark_raft_log::LeaderId;
use rivermark_types::{LogIndex, Term};
use rivermark_wire::raft as wire;

use crate::error::ReplicaError;

/// The number of leaders that a history covers.
const RUNS_MAX: usize = 64;
/// A run begins with a blank entry, which changes of membership may follow.
const CHECKSUMS_MAX: u64 = 4;

/// A difference between a replica's committed entries and its leader's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Divergence {
    /// The leader whose log differs.
    pub(crate) leader: LeaderId,
    /// The first entry that differs.
    pub(crate) index: LogIndex,
    /// Why the replica has not been rebuilt yet.
    pub(crate) obstacle: Option<String>,
}

impl Divergence {
    pub(crate) fn error(&self) -> ReplicaError {
        let index = self.index;
        let node = self.leader.replica.node();
        let obstacle = self.obstacle.as_ref().map(|why| format!("; not rebuilt: {why}")).unwrap_or_default();
        ReplicaError::Diverged(format!(
            "it has committed log entries from index {index} on that the leader, node {node}, does not have{obstacle}"
        ))
    }
}

/// Consecutive entries of one leader. The leader may have written more before and after them.
#[derive(Clone, Debug, PartialEq, Eq)]
struct TermRange {
    first: u64,
    last: u64,
    /// The checksums of the entries from `first` on.
    checksums: Vec<u32>,
}

impl TermRange {
    fn checksum_at(&self, index: u64) -> Option<u32> {
        self.checksums.get(usize::try_from(index.checked_sub(self.first)?).ok()?).copied()
    }

    /// The index of the first entry without a checksum.
    fn sampled_end(&self) -> u64 {
        self.first.saturating_add(self.checksums.len() as u64)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lineage(BTreeMap<LeaderId, TermRange>);

impl Lineage {
    /// Records that a leader wrote the entries from `first` to `last`.
    pub(crate) fn add(&mut self, leader: LeaderId, first: u64, last: u64) {
        self.add_run(leader, TermRange { first, last, checksums: Vec::new() });
    }

    fn add_run(&mut self, leader: LeaderId, run: TermRange) {
        let known = self.0.entry(leader).or_insert_with(|| run.clone());
        known.last = known.last.max(run.last);
        if run.first < known.first || run.first == known.first && run.sampled_end() > known.sampled_end() {
            known.first = run.first;
            known.checksums = run.checksums;
        }
        if self.0.len() > RUNS_MAX {
            self.0.pop_first();
        }
    }

    /// Both must describe the same log.
    pub(crate) fn merge(&mut self, other: Self) {
        for (leader, run) in other.0 {
            self.add_run(leader, run);
        }
    }

    /// Adds the missing checksums, as far as `checksum` has them.
    pub(crate) fn sample(&mut self, mut checksum: impl FnMut(LeaderId, u64) -> Option<u32>) {
        // Each initial member writes the entry of term 0 by itself, so its content proves nothing.
        for (leader, run) in self.0.iter_mut().filter(|(leader, _)| leader.term.get() > 0) {
            let missing = run.sampled_end()..=run.last.min(run.first + CHECKSUMS_MAX - 1);
            run.checksums.extend(missing.map_while(|index| checksum(*leader, index)));
        }
    }

    /// Returns the part about the entries below `end`.
    pub(crate) fn before(&self, end: u64) -> Self {
        let clip = |(leader, run): (&LeaderId, &TermRange)| {
            let checksums = (run.first..end).map_while(|index| run.checksum_at(index)).collect();
            (*leader, TermRange { first: run.first, last: run.last.min(end - 1), checksums })
        };
        Self(self.0.iter().filter(|(_, run)| run.first < end).map(clip).collect())
    }

    /// The index after the last entry.
    pub(crate) fn end(&self) -> u64 {
        self.0.last_key_value().map_or(0, |(_, run)| run.last.saturating_add(1))
    }

    pub(crate) fn leader_at(&self, index: u64) -> Option<LeaderId> {
        self.0.iter().find(|(_, run)| (run.first..=run.last).contains(&index)).map(|(leader, _)| *leader)
    }

    /// Returns the first index at which the two logs certainly have different entries.
    pub(crate) fn first_difference(&self, other: &Self) -> Option<u64> {
        // Leaders only increase along a log. So if one log has an earlier leader at or after the index at which the other has a
        // later one, they differ at that index.
        let overtaken =
            |earlier: &TermRange, later: &TermRange| (earlier.last >= later.first).then_some(later.first);
        let pairs = self.0.iter().flat_map(|own| other.0.iter().map(move |theirs| (own, theirs)));
        let differences =
            pairs.filter_map(|((leader, own), (their_leader, theirs))| match leader.cmp(their_leader) {
                std::cmp::Ordering::Less => overtaken(own, theirs),
                std::cmp::Ordering::Greater => overtaken(theirs, own),
                std::cmp::Ordering::Equal => (own.first..own.sampled_end()).find(|index| {
                    theirs.checksum_at(*index).is_some_and(|sum| Some(sum) != own.checksum_at(*index))
                }),
            });
        differences.min()
    }

    pub(crate) fn into_wire(self) -> Vec<wire::LeaderRun> {
        let convert = |(leader, TermRange { first, last, checksums }): (LeaderId, TermRange)| {
            wire::LeaderRun { term: leader.term.get(), replica: leader.replica.get(), first, last, checksums }
        };
        self.0.into_iter().map(convert).collect()
    }

    pub(crate) fn from_wire(runs: Vec<wire::LeaderRun>) -> Self {
        let mut history = Self::default();
        for wire::LeaderRun { term, replica, first, last, mut checksums } in runs {
            checksums.truncate(CHECKSUMS_MAX as usize);
            let leader = LeaderId { term: Term::new(term), replica: replica.into() };
            history.add_run(leader, TermRange { first, last, checksums });
        }
        history
    }

    /// Leaves out how far the newest run reaches. The log knows that, and the file would have to be rewritten all the time.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let end = self.0.last_key_value().map_or(0, |(_, run)| run.sampled_end().max(run.first + 1));
        let runs = self.before(end).0;
        out.put_u8(runs.len() as u8);
        for (leader, run) in runs {
            for number in [leader.term.get(), leader.replica.get(), run.first, run.last] {
                out.put_u64_le(number);
            }
            out.put_u8(run.checksums.len() as u8);
            for checksum in &run.checksums {
                out.put_u32_le(*checksum);
            }
        }
    }

    pub(crate) fn decode(bytes: &mut Bytes) -> Result<Self, TryGetError> {
        let mut history = Self::default();
        for _ in 0..bytes.try_get_u8()? {
            let term = Term::new(bytes.try_get_u64_le()?);
            let replica = bytes.try_get_u64_le()?.into();
            let first = bytes.try_get_u64_le()?;
            let last = bytes.try_get_u64_le()?;
            let checksums =
                (0..bytes.try_get_u8()?).map(|_| bytes.try_get_u32_le()).collect::<Result<_, _>>()?;
            history.add_run(LeaderId { term, replica }, TermRange { first, last, checksums });
        }
        Ok(history)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use crate::replica::divergence::lineage::*;

    pub(crate) fn leader(term: u64) -> LeaderId {
        LeaderId { term: Term::new(term), replica: 1.into() }
    }

    /// Each word is an entry: its term and a letter for its content, or `-` if nothing is known about it.
    pub(crate) fn history(log: &str) -> Lineage {
        let entries: Vec<&[u8]> = log.split(' ').map(str::as_bytes).collect();
        let mut history = Lineage::default();
        for (index, entry) in (0..).zip(&entries).filter(|(_, entry)| entry.len() == 2) {
            history.add(leader(u64::from(entry[0] - b'0')), index, index);
        }
        history.sample(|_, index| entries[index as usize].get(1).copied().map(u32::from));
        history
    }

    #[test]
    fn the_first_difference_is_found_from_either_side() {
        for (case, one, other, expected) in [
            ("equal", "1a 1b 2c", "1a 1b 2c", None),
            ("one is behind", "1a 1b", "1a 1b 1c 2d", None),
            ("a tail was replaced", "1a 1b 1c 1d", "1a 1b 2x", Some(2)),
            ("each has a leader of its own", "1a 3b 3c", "1a 2x 4y", Some(1)),
            ("a term was reused", "1a 2b 2c 2d", "1a 2b 2x 2d 3y", Some(2)),
            ("a term was reused at another index", "1a 1b 2c", "1a 2c 2d", Some(1)),
            ("only a later part is known", "1a 1b 1c", "- - - - 2x", None),
            ("only a part is known, and it conflicts", "- - - 1d", "- 2x", Some(1)),
            ("the checksums begin at different entries", "1a 1b 1c", "- 1b 1x", Some(2)),
            ("initial members wrote different first entries", "0a 1b", "0x 1b", None),
            ("nothing is known", "1a", "-", None),
        ] {
            assert_eq!(history(one).first_difference(&history(other)), expected, "{case}");
            assert_eq!(history(other).first_difference(&history(one)), expected, "{case}, reversed");
        }
    }

    #[test]
    fn clipping_and_merging_keep_what_is_known() {
        let whole = history("1a 1b 1c 2d 2e");
        assert_eq!(whole.before(2), history("1a 1b"));
        assert_eq!((whole.before(0), whole.end()), (Lineage::default(), 5));
        let mut merged = history("- - 1c 2d 2e");
        merged.merge(whole.before(4));
        assert_eq!(merged, whole);
        assert_eq!(Lineage::from_wire(whole.clone().into_wire()), whole);
    }

    #[test]
    fn the_encoding_does_not_change_while_a_leader_writes() {
        let encode = |log| {
            let mut out = Vec::new();
            history(log).encode(&mut out);
            Bytes::from(out)
        };
        let mut encoded = encode("1a 1b 1c 1d 1e 2a 2b 2c 2d 2e");
        assert_eq!(encoded, encode("1a 1b 1c 1d 1e 2a 2b 2c 2d 2e 2f 2g"));
        assert_eq!(Lineage::decode(&mut encoded).unwrap(), history("1a 1b 1c 1d 1e 2a 2b 2c 2d"));
    }

    #[test]
    fn the_oldest_leaders_are_forgotten() {
        let mut history = Lineage::default();
        for term in 1..=100 {
            history.add(leader(term), term, term);
        }
        assert_eq!((history.0.len(), history.end()), (RUNS_MAX, 101));
    }
}
