//! Runs the checks of values, and says how much there was to check.

use std::collections::BTreeSet;
use std::fmt;

use super::counters::{self, Counter, Increment};
use super::locks::{self, Hold};
use super::pops::{self, WorkList};
use super::sequences::{self, Sequence};
use rivermark_oracle::Findings;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Values {
    pub counters: Vec<Counter>,
    /// The holds of a single lock.
    pub holds: Vec<Hold>,
    pub sequences: Vec<Sequence>,
    pub work_lists: Vec<WorkList>,
}

pub fn check(values: &Values) -> Findings {
    let of_counters = values.counters.iter().filter_map(counters::check);
    let of_sequences = values.sequences.iter().filter_map(sequences::check);
    let of_work_lists = values.work_lists.iter().filter_map(pops::check);
    of_counters
        .chain(locks::check(&values.holds))
        .chain(of_sequences)
        .chain(of_work_lists)
        .collect::<Vec<_>>()
        .into()
}

impl fmt::Display for Values {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let increments = self.counters.iter().flat_map(|counter| &counter.increments);
        let (answered, unknown): (Vec<&Increment>, Vec<_>) =
            increments.filter(|increment| increment.amount > 0).partition(|it| it.answer.is_some());
        let steps = self.sequences.iter().flat_map(|sequence| &sequence.steps);
        let commands: Vec<_> =
            steps.filter(|step| step.answer.is_some()).flat_map(|it| &it.commands).collect();
        write!(
            f,
            "values: {} increments and {} of unknown outcome, {} holds of the lock, {} popped elements, {} other commands with {} names, {} views",
            answered.len(),
            unknown.len(),
            self.holds.len(),
            self.work_lists.iter().flat_map(|list| &list.pops).flat_map(|pop| &pop.element).count(),
            commands.len(),
            commands.iter().map(|words| words.first()).collect::<BTreeSet<_>>().len(),
            self.sequences.iter().map(|sequence| sequence.views.len()).sum::<usize>(),
        )
    }
}
