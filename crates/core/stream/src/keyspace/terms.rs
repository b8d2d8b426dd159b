//! The times during which each leader has written to the shard.
//!
//! If all replicas are restored from old copies of their disks, the shard soon reuses the indexes of the entries that it has lost.
//! But it begins a new term, so the times of those entries lie between two terms. That is how a standby notices the rollback.

use std::sync::Arc;

use rivermark_commands::codec::{DecodeError, Reader, WireValue};
use rivermark_types::Stamp;

/// A standby that has missed more elections than this must assume a rollback.
const TERMS_MAX: usize = 1024;

/// The stamps of the first and the last batch of each term that has had a batch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TermTimes {
    earlier: Arc<Vec<(Stamp, Stamp)>>,
    current: Option<(Stamp, Stamp)>,
}

impl TermTimes {
    pub fn begin_term(&mut self) {
        let Some(ended) = self.current.take() else { return };
        let earlier = Arc::make_mut(&mut self.earlier);
        if earlier.len() == TERMS_MAX {
            earlier.remove(0);
        }
        earlier.push(ended);
    }

    pub fn record_batch(&mut self, stamp: Stamp) {
        self.current.get_or_insert((stamp, stamp)).1 = stamp;
    }

    pub fn latest(&self) -> Option<Stamp> {
        self.current.as_ref().or(self.earlier.last()).map(|(_, last)| *last)
    }

    pub fn contains(&self, stamp: Stamp) -> bool {
        self.earlier.iter().chain(&self.current).rev().any(|(first, last)| (*first..=*last).contains(&stamp))
    }
}

impl WireValue for TermTimes {
    fn encode(&self, out: &mut Vec<u8>) {
        self.earlier.as_ref().encode(out);
        self.current.encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { earlier: Arc::new(Vec::decode(reader)?), current: Option::decode(reader)? })
    }
}

#[cfg(test)]
mod tests {
    use rivermark_types::UnixMillis;

    use super::*;

    fn at(ms: u64) -> Stamp {
        UnixMillis::new(ms).into()
    }

    #[test]
    fn a_batch_is_known_through_elections_but_not_after_a_rollback() {
        let mut terms = TermTimes::default();
        terms.record_batch(at(10));
        let mut restored = terms.clone();
        terms.record_batch(at(20));
        for ms in (30..).take(TERMS_MAX) {
            for shard in [&mut terms, &mut restored] {
                shard.begin_term();
                shard.record_batch(at(ms));
            }
            assert!(terms.contains(at(20)) && restored.contains(at(10)) && !restored.contains(at(20)));
        }
        terms.begin_term();
        assert!(!terms.contains(at(20)));
    }
}
