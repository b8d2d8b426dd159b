//! Estimates the age of a queue's oldest job from how many jobs had arrived at a few times.

use std::collections::VecDeque;

/// The error of an estimate is about the age divided by half of this.
const MARKS_MAX: usize = 32;

/// Jobs are taken to arrive evenly between two marks, and to leave in the order of their arrival.
#[derive(Clone, Debug, Default)]
pub(super) struct Arrivals {
    /// The oldest first. It is empty while no job waits, and otherwise the first mark is that of the oldest job.
    marks: VecDeque<Mark>,
}

#[derive(Clone, Copy, Debug)]
struct Mark {
    at: u64,
    /// How many jobs had arrived by then.
    arrived: u64,
}

impl Arrivals {
    /// For jobs that have arrived between two times.
    pub fn between(oldest_at: u64, now: u64, size: u64) -> Self {
        if size == 0 {
            return Self::default();
        }
        Self { marks: [Mark { at: oldest_at.min(now), arrived: 0 }, Mark { at: now, arrived: size }].into() }
    }

    pub fn oldest_at(&self) -> Option<u64> {
        self.marks.front().map(|mark| mark.at)
    }

    /// When the last job had arrived.
    pub fn newest_at(&self) -> Option<u64> {
        let arrived = self.marks.back()?.arrived;
        self.marks.iter().find(|mark| mark.arrived == arrived).map(|mark| mark.at)
    }

    /// Since the last call, `added` jobs have arrived, and `size` are left. `filled_at` is when the queue was last empty, if known.
    pub fn advance(&mut self, added: u64, size: u64, filled_at: Option<u64>, now: u64) {
        let last = self.marks.back().copied().filter(|last| filled_at.is_none_or(|at| at <= last.at));
        let Some(last) = last.filter(|last| size > 0 && last.at <= now) else {
            *self = Self::between(filled_at.unwrap_or(now), now, size.max(added));
            self.keep_last(size);
            return;
        };
        if added == 0 && self.marks.iter().nth_back(1).is_some_and(|before| before.arrived == last.arrived) {
            self.marks.pop_back();
        }
        self.marks.push_back(Mark { at: now, arrived: last.arrived + added });
        self.keep_last(size);
        if self.marks.len() > MARKS_MAX {
            let span = |index: &usize| self.marks[index + 1].at - self.marks[index - 1].at;
            let closest = (1..self.marks.len() - 1).min_by_key(span).expect("there are several marks");
            self.marks.remove(closest);
        }
    }

    fn keep_last(&mut self, size: u64) {
        let Some(last) = self.marks.back().filter(|_| size > 0) else { return self.marks.clear() };
        let gone = last.arrived.saturating_sub(size);
        while self.marks.len() > 2 && self.marks[1].arrived <= gone {
            self.marks.pop_front();
        }
        let (first, second) = (self.marks[0], self.marks[1]);
        if gone > first.arrived {
            let share = (gone - first.arrived) as f64 / (second.arrived - first.arrived) as f64;
            self.marks[0] =
                Mark { at: first.at + ((second.at - first.at) as f64 * share) as u64, arrived: gone };
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(42), failure_persistence: None, ..ProptestConfig::default() })]

        /// Each step adds and takes some jobs, ten seconds after the one before.
        #[test]
        fn the_estimate_is_close_to_the_age_of_the_oldest_job(steps in prop::collection::vec((0..40_usize, 0..30_usize), 1..400)) {
            let mut arrivals = Arrivals::default();
            let mut jobs = VecDeque::new();
            for (now, (added, taken)) in (10_000_u64..).step_by(10_000).zip(steps) {
                jobs.extend(std::iter::repeat_n(now, added));
                jobs.drain(..taken.min(jobs.len()));
                arrivals.advance(added as u64, jobs.len() as u64, None, now);
                prop_assert_eq!(arrivals.oldest_at().is_some(), !jobs.is_empty());
                if let (Some(estimate), Some(&oldest)) = (arrivals.oldest_at(), jobs.front()) {
                    prop_assert!(estimate.abs_diff(oldest) <= 10_000 + (now - oldest) / 5, "{estimate} for {oldest} at {now}");
                }
                prop_assert!(arrivals.marks.len() <= MARKS_MAX);
            }
        }
    }
}
