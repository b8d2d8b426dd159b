//! `values_exact`: the keys of a single client follow the [`Model`], in its replies and in every later view of them.

use std::ops::Range;

use super::model::{Contents, Model};
use super::reply::Reply;
use rivermark_oracle::{Invariant, Violation};

/// The commands of one client on fresh keys. It waits for each reply, and stops after an unknown outcome.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sequence {
    pub keys: Vec<String>,
    /// Without those that a fault made the cluster refuse.
    pub steps: Vec<Step>,
    pub views: Vec<View>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// Several are a transaction.
    pub commands: Vec<Vec<String>>,
    pub invoked_ns: u64,
    /// When the replies came. `None` if the outcome is unknown.
    pub answer: Option<(u64, Vec<Reply>)>,
}

/// All keys of a sequence at one moment within a span: in a backup, in a restored copy, or at the end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    pub source: &'static str,
    pub span_ns: Range<u64>,
    pub contents: Contents,
}

/// Returns the first violation, because the model is wrong from then on.
pub fn check(Sequence { keys, steps, views }: &Sequence) -> Option<Violation> {
    let violation =
        |index, message| Violation { invariant: Invariant::ValuesExact, message, events: vec![index] };
    let mut model = Model::default();
    let mut states = vec![Contents::new()];
    for (index, Step { commands, invoked_ns, answer }) in steps.iter().enumerate() {
        let expected: Vec<Reply> = commands.iter().map(|words| model.apply(words)).collect();
        if let Some((_, replies)) = answer.as_ref().filter(|(_, replies)| *replies != expected) {
            let before = &states[index];
            let message =
                format!("{commands:?} at {invoked_ns} ns got {replies:?}, not {expected:?}, from {before:?}");
            return Some(violation(index, message));
        }
        states.push(model.contents());
    }
    views.iter().find_map(|View { source, span_ns, contents }| {
        let is_done = |step: &&Step| step.answer.as_ref().is_some_and(|(at_ns, _)| *at_ns < span_ns.start);
        let first = steps.iter().take_while(is_done).count();
        let last = steps.iter().take_while(|step| step.invoked_ns <= span_ns.end).count();
        (!states[first..=last].contains(contents)).then(|| {
            let state = &states[first];
let later = &steps[first..last];
            let message = format!(
                "{source} of {span_ns:?} ns has {contents:?} in {keys:?}, which is not {state:?} after any of {later:?}"
            );
            violation(first, message)
        })
    })
}
