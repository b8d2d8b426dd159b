//! Decides a trial, and names the promise that it breaks.

use super::search::{self, SearchResult};
use super::trial::{Outcome, Request, Trial};
use rivermark_oracle::{Findings, Invariant, Violation};

/// The invariants that the search can waive, each with the diagnosis if the trial then has a valid order.
const WAIVABLE: [(Invariant, &str); 5] = [
    (
        Invariant::WatchExact,
        "EXEC was aborted although its watched key had not changed, or ran although it had",
    ),
    (Invariant::WholeTransactions, "a transaction took effect on some of its shards only"),
    (
        Invariant::TransactionOrder,
        "transactions with the same first shard took effect in another order on a later shard",
    ),
    (Invariant::PipelineOrder, "a command took effect before, or without, an earlier write of its pipeline"),
    (Invariant::RefusedHasNoEffect, "a command that was refused took effect"),
];

/// Checks a trial against all promises about keys.
pub fn check(trial: &Trial) -> Findings {
    if let Some(index) = trial.requests.iter().position(is_wrongly_refused) {
        let message =
            format!("trial {}: CROSSSLOT for a command that works on any layout\n{trial}", trial.name);
        return vec![Violation { invariant: Invariant::LinearizableKeys, message, events: vec![index] }]
            .into();
    }
    match search::run(trial, None) {
        SearchResult::Found => Findings::default(),
        SearchResult::TooLarge => {
            let undecided = vec![format!("trial {}: too many possible orders\n{trial}", trial.name)];
            Findings { violations: Vec::new(), undecided }
        }
        SearchResult::Impossible => {
            let (invariant, reason) = WAIVABLE
                .into_iter()
                .find(|(waived, _)| search::run(trial, Some(*waived)) == SearchResult::Found)
                .unwrap_or((Invariant::LinearizableKeys, "no order of the commands explains their replies"));
            let message = format!("trial {}: {reason}\n{trial}", trial.name);
            vec![Violation { invariant, message, events: (0..trial.requests.len()).collect() }].into()
        }
    }
}

fn is_wrongly_refused(Request { command, outcome, .. }: &Request) -> bool {
    matches!(outcome, Outcome::Refused(error) if error.starts_with("CROSSSLOT")) && !command.may_cross_slots()
}
