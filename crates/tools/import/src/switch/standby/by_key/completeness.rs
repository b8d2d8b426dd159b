//! Decides up to when a standby's copy is complete. On a busy source, every pass may leave something to the next one.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_types::StreamUid;

use crate::model::Key;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Unfinished {
    Key(Key),
    /// It may have another name in each pass.
    Stream(StreamUid),
}

pub(super) struct Completeness<Time> {
    previous_pass: Option<Time>,
    /// Each with the time of the last pass that did not leave it unfinished.
    unfinished: BTreeMap<Unfinished, Option<Time>>,
}

impl<Time: Copy + Ord> Completeness<Time> {
    pub fn unknown() -> Self {
        Self { previous_pass: None, unfinished: BTreeMap::new() }
    }

    /// Takes a pass over the changes up to `time`. Returns the time up to which the copy is now complete, if the passes prove one.
    pub fn end_pass(&mut self, time: Time, unfinished: BTreeSet<Unfinished>) -> Option<Time> {
        let previous_pass = self.previous_pass.replace(time);
        let earlier = std::mem::take(&mut self.unfinished);
        for item in unfinished {
            let since = earlier.get(&item).copied().unwrap_or(previous_pass);
            self.unfinished.insert(item, since);
        }
        self.unfinished.values().copied().min().unwrap_or(Some(time))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_stops_for_one_unfinished_stream_but_not_for_a_series_of_them() {
        let passes: [(&[StreamUid], _); 7] = [
            (&[1], None),
            (&[1, 2], None),
            (&[2, 3], Some(1)),
            (&[2], Some(1)),
            (&[4], Some(4)),
            (&[5], Some(5)),
            (&[], Some(7)),
        ];
        let mut completeness = Completeness::unknown();
        for (time, (uids, expected)) in (1..).zip(passes) {
            let unfinished = uids.iter().copied().map(Unfinished::Stream).collect();
            assert_eq!(completeness.end_pass(time, unfinished), expected, "pass {time}");
        }
    }
}
