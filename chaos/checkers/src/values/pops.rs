//! `popped_once`: an element that was pushed is popped once, or is still there.

use std::collections::BTreeSet;
use std::ops::Range;

use rivermark_oracle::{Invariant, Violation};

/// Two keys between which distinct elements move. Calls that were refused are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WorkList {
    pub keys: [String; 2],
    pub pushes: Vec<Call>,
    pub pops: Vec<Call>,
    pub remainders: Vec<Remainder>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// `None` for a pop that has returned none.
    pub element: Option<String>,
    pub invoked_ns: u64,
    /// `None` if the outcome is unknown.
    pub answered_ns: Option<u64>,
}

/// What both keys held at one moment within a span.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remainder {
    pub source: &'static str,
    pub span_ns: Range<u64>,
    pub elements: Vec<String>,
}

pub fn check(list: &WorkList) -> Option<Violation> {
    list.remainders.iter().find_map(|remainder| {
        let message = format!(
            "{:?} in {} of {:?} ns: {}",
            list.keys,
            remainder.source,
            remainder.span_ns,
            problem(list, remainder)?
        );
        Some(Violation { invariant: Invariant::PoppedOnce, message, events: Vec::new() })
    })
}

fn problem(
    WorkList { pushes, pops, .. }: &WorkList,
    Remainder { span_ns, elements, .. }: &Remainder,
) -> Option<String> {
    let has_begun = |call: &&Call| call.invoked_ns <= span_ns.end;
    let has_ended = |call: &&Call| call.answered_ns.is_some_and(|at_ns| at_ns < span_ns.start);

    let mut unseen: BTreeSet<_> = pushes.iter().filter(has_begun).flat_map(|push| &push.element).collect();
    for element in pops.iter().filter(has_ended).flat_map(|pop| &pop.element).chain(elements) {
        if !unseen.remove(element) {
            return Some(format!("{element} was seen twice, or never pushed"));
        }
    }
    for element in pops.iter().filter(has_begun).flat_map(|pop| &pop.element) {
        unseen.remove(element);
    }
    let acknowledged = pushes.iter().filter(has_ended).flat_map(|push| &push.element);
    let missing: Vec<_> = acknowledged.filter(|element| unseen.contains(element)).collect();
    let unknown = pops.iter().filter(has_begun).filter(|pop| pop.answered_ns.is_none()).count();
    (missing.len() > unknown)
        .then(|| format!("{missing:?} are gone, and only {unknown} pops have an unknown outcome"))
}
