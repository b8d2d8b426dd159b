//! Checks each read alone: what it must show, and what it cannot have shown.
//!
//! A read must show an entry in its range that was acknowledged before the read began, unless something can
//! have removed the entry. The same goes for every entry older than one that the read shows, whenever it was
//! added, because adds take effect in id order. This is how a gap in a `$` reader's entries is found. The
//! check is sound for any history, with or without removals, but does not see contradictions between reads.

use crate::chain::Chain;
use crate::evidence::StreamEvidence;
use crate::linearizable::{Read, Shape};
use crate::removals::Removals;
use crate::violation::{Invariant, Violation};

pub(crate) fn check(
    stream: &StreamEvidence<'_>,
    chain: &Chain<'_>,
    removals: &Removals,
    reads: &[Read<'_>],
) -> Vec<Violation> {
    let lengths = Lengths::of(chain);
    let settled = CertainPrefix::of(chain);
    let mut violations = Vec::new();
    for read in reads {
        let found = match &read.shape {
            Shape::Length(length) => lengths.contradict(chain, removals, read, *length),
            Shape::Forward(_) | Shape::Backward(_) => contradict(chain, removals, &settled, read),
            Shape::Resolved(_) => None,
        };
        if let Some(reason) = found {
            let who = read.call.map_or_else(|| "the final observation".to_owned(), ToString::to_string);
            let calls: Vec<_> = read.call.into_iter().collect();
            let message = format!("stream {:?}: {who} {reason}", stream.key);
            violations.push(Violation::new(Invariant::LinearizableReads, &calls, message));
        }
    }
    violations
}

/// The first contradiction in the read's result.
fn contradict(
    chain: &Chain<'_>,
    removals: &Removals,
    settled: &CertainPrefix,
    read: &Read<'_>,
) -> Option<String> {
    let (result, forward) = match &read.shape {
        Shape::Forward(result) => (result, true),
        Shape::Backward(result) => (result, false),
        _ => return None,
    };
    if let Some(place) =
        result.places.last().filter(|place| chain.links[**place].possible_from_ns() > read.by_ns)
    {
        return Some(format!("shows {} before its XADD began", chain.links[*place].id));
    }
    // What COUNT may have cut off lies beyond the last entry in the direction of the read.
    let first = result.places.first().copied();
    let last = result.places.last().copied();
    let from = if forward || !result.is_full() { result.window.start } else { first? };
    let to = if !forward || !result.is_full() { result.window.end } else { last? + 1 };
    // Most of a long history comes after the read, which did not have to show any of that.
    let to = to.min(settled.before(read.from_ns).max(last.map_or(0, |last| last + 1)));
    let mut seen = result.places.iter().copied().peekable();
    for (place, link) in chain.links.iter().enumerate().take(to).skip(from) {
        if seen.next_if_eq(&place).is_some() {
            continue;
        }
        let surely_added = last.is_some_and(|last| place < last) || link.certain_by_ns() < read.from_ns;
        if surely_added && !removals.may_have_taken(link.id, read.by_ns) {
            let writer = link.writers.first().map_or_else(String::new, |call| format!(" ({call})"));
            return Some(format!("does not show {} {:?}{writer}", link.id, link.payload));
        }
    }
    None
}

/// How far the chain certainly reached at each time.
struct CertainPrefix(Vec<(u64, usize)>);

impl CertainPrefix {
    fn of(chain: &Chain<'_>) -> Self {
        let links = chain.links.iter().zip(1..);
        let mut reached: Vec<(u64, usize)> =
            links.map(|(link, length)| (link.certain_by_ns(), length)).collect();
        reached.sort_unstable();
        let mut longest = 0;
        for (_, length) in &mut reached {
            longest = longest.max(*length);
            *length = longest;
        }
        Self(reached)
    }

    /// From this place on, no entry certainly existed before `time_ns`.
    fn before(&self, time_ns: u64) -> usize {
        let settled = self.0.partition_point(|(by_ns, _)| *by_ns < time_ns);
        settled.checked_sub(1).map_or(0, |index| self.0[index].1)
    }
}

/// The bounds of every entry's appearance, each sorted by itself.
struct Lengths {
    certain_by_ns: Vec<u64>,
    possible_from_ns: Vec<u64>,
}

impl Lengths {
    fn of(chain: &Chain<'_>) -> Self {
        let mut certain_by_ns: Vec<u64> = chain.links.iter().map(|link| link.certain_by_ns()).collect();
        let mut possible_from_ns: Vec<u64> = chain.links.iter().map(|link| link.possible_from_ns()).collect();
        possible_from_ns.extend(chain.unseen.iter().map(|call| call.invoked_ns));
        certain_by_ns.sort_unstable();
        possible_from_ns.sort_unstable();
        Self { certain_by_ns, possible_from_ns }
    }

    fn contradict(
        &self,
        chain: &Chain<'_>,
        removals: &Removals,
        read: &Read<'_>,
        length: usize,
    ) -> Option<String> {
        let most = self.possible_from_ns.partition_point(|from_ns| *from_ns <= read.by_ns);
        let least = if removals.none() {
            self.certain_by_ns.partition_point(|by_ns| *by_ns < read.from_ns)
        } else {
            let stays = |link: &&crate::chain::Link<'_>| {
                link.certain_by_ns() < read.from_ns && !removals.may_have_taken(link.id, read.by_ns)
            };
            chain.links.iter().filter(stays).count()
        };
        (!(least..=most).contains(&length))
            .then(|| format!("counts {length} entries, but only {least} to {most} are possible"))
    }
}
