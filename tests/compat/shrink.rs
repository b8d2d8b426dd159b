//! Removes everything from a sequence that is not needed for a difference.

use crate::compat::sequence::Sequence;

/// The most sequences that are tried.
const TRIES_MAX: usize = 1500;

/// The shortest sequence found that still differs, given one that does.
pub fn shortest(sequence: Sequence, differs: impl FnMut(&Sequence) -> bool) -> Sequence {
    let mut search = Search { shortest: sequence, differs, tries: 0 };
    search.settings();
    while search.steps() || search.words() {}
    search.shortest
}

struct Search<F> {
    shortest: Sequence,
    differs: F,
    tries: usize,
}

impl<F: FnMut(&Sequence) -> bool> Search<F> {
    /// Keeps a change if the sequence still differs with it. Returns whether it does.
    fn keeps(&mut self, change: impl FnOnce(&mut Sequence)) -> bool {
        if self.tries == TRIES_MAX {
            return false;
        }
        self.tries += 1;
        let mut shorter = self.shortest.clone();
        change(&mut shorter);
        let keeps = (self.differs)(&shorter);
        if keeps {
            self.shortest = shorter;
        }
        keeps
    }

    fn settings(&mut self) {
        self.keeps(|sequence| sequence.spread = false);
        self.keeps(|sequence| sequence.resp3 = false);
    }

    /// Removes half of the steps at once, then a quarter, and so on. Returns whether any were removed.
    fn steps(&mut self) -> bool {
        let before = self.shortest.steps.len();
        let mut length = before.div_ceil(2);
        loop {
            let mut at = 0;
            while at < self.shortest.steps.len() {
                let end = (at + length).min(self.shortest.steps.len());
                if !self.keeps(|sequence| drop(sequence.steps.drain(at..end))) {
                    at = end;
                }
            }
            if length <= 1 {
                return self.shortest.steps.len() < before;
            }
            length = length.div_ceil(2);
        }
    }

    /// Removes options and values, one or two words at a time. Returns whether any were removed.
    fn words(&mut self) -> bool {
        let mut found = false;
        for step in 0..self.shortest.steps.len() {
            let mut at = 1;
            while at < self.shortest.steps[step].command.len() {
                let left = self.shortest.steps[step].command.len() - at;
                let shorter = [2, 1].into_iter().filter(|words| *words <= left).any(|words| {
                    self.keeps(|sequence| drop(sequence.steps[step].command.drain(at..at + words)))
                });
                found |= shorter;
                at += usize::from(!shorter);
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use rivermark_tests::notation::words::split;

    use super::*;
    use crate::compat::sequence::Step;

    #[test]
    fn shrinking_keeps_what_causes_the_difference() {
        let step = |line| Step { client: 0, command: split(line).expect("words") };
        let steps = ["PING", "XADD s MAXLEN 5 1-1 f v", "PING", "PING", "XLEN s", "PING"].map(step).into();
        let differs = |sequence: &Sequence| {
            let has = |name: &[u8], words| {
                let is = |step: &Step| {
                    step.command.len() >= words
                        && step.command[0].bytes(&Default::default()).is_ok_and(|n| n == name)
                };
                sequence.steps.iter().any(is)
            };
            has(b"XADD", 3) && has(b"XLEN", 1)
        };
        let shortest = shortest(Sequence { resp3: true, spread: true, steps }, differs);
        let lengths: Vec<usize> = shortest.steps.iter().map(|step| step.command.len()).collect();
        assert_eq!((lengths, shortest.resp3, shortest.spread), (vec![3, 1], false, false));
    }
}
