//! A model of the rules by which a shard is recovered from one replica (decision 0038). A recovery may lose writes, so the model of
//! a shard does not hold across it. What must hold is that nothing from before it harms what comes after.

mod fencing;
mod messages;

use crate::exhaustive::{self, Check};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Invariant {
    /// No leader of the old voters has a term that routers would prefer, or that the recovered shard would follow.
    NewHistoryWins,
    /// Once every node has acted on the recovery, the old voters commit nothing.
    OldHistoryEnds,
    /// No outbox message is applied twice.
    AppliedOnce,
    /// Every message that a shard still holds, or posts later, is applied.
    Delivered,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// The recovered shard begins far above every known term.
    SkipTerms,
    /// The survivor takes a new replica id.
    NewId,
    /// A recovered shard's leaders admit only replicas whose numbers carry the recovery's tag.
    AdmitOnlyTagged,
    /// A leader admits no replica of a node that knows another recovery than it does.
    CompareRecoveries,
    /// A node that learns of the recovery stops its replica, unless that has the tag.
    Fence,
    /// A recovered sender continues far above every message number that it may have used.
    SkipNumbers,
    /// A barrier tells the receiver that no earlier message will come.
    Barrier,
    /// A barrier is delivered only after all earlier messages have left the outbox.
    BarrierLast,
}

#[derive(Clone, Copy)]
struct Setup(Option<Rule>);

impl Setup {
    fn has(self, rule: Rule) -> bool {
        self.0 != Some(rule)
    }
}

type Step<S> = exhaustive::Step<S, Invariant>;
type Outcome = exhaustive::Outcome<Invariant>;
type Part = (&'static str, fn(Setup) -> Outcome);

/// All of them are quick.
pub fn searches() -> Vec<Check> {
    let fencing: Part = ("the old voters return", fencing::run);
    let messages: Part = ("outbox messages are lost", messages::run);
    let search = |(part, run): Part, without: Option<Rule>, breaks| {
        let rules = without.map_or("all rules".to_owned(), |rule| format!("without {rule:?}"));
        Check::new(format!("recovery, {rules}, {part}"), breaks, move || run(Setup(without)))
    };
    vec![
        search(fencing, None, None),
        search(fencing, Some(Rule::SkipTerms), Some(Invariant::NewHistoryWins)),
        search(fencing, Some(Rule::NewId), Some(Invariant::NewHistoryWins)),
        search(fencing, Some(Rule::AdmitOnlyTagged), Some(Invariant::NewHistoryWins)),
        search(fencing, Some(Rule::CompareRecoveries), Some(Invariant::NewHistoryWins)),
        search(fencing, Some(Rule::Fence), Some(Invariant::OldHistoryEnds)),
        search(messages, None, None),
        search(messages, Some(Rule::SkipNumbers), Some(Invariant::Delivered)),
        search(messages, Some(Rule::Barrier), Some(Invariant::Delivered)),
        search(messages, Some(Rule::BarrierLast), Some(Invariant::Delivered)),
    ]
}
