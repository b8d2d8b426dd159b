//! `UPDATE_SCRIPTS=1`: writes the actual replies into a script where they differ from the expected ones, to be reviewed
//! before they are committed. They come from the reference redis-server where it applies, otherwise from the cluster.

use std::fs;

use anyhow::Result;
use rivermark_tests::notation::matching::Protocol;
use rivermark_tests::notation::render::{both, shown};

use crate::run::{StepResult, run};
use crate::script::{Outcome, Script, Section, Step};
use crate::target::{Servers, Target};

/// Rewrites a script where replies differ.
///
/// # Errors
/// A server does not answer, or the file cannot be written.
pub fn update(script: &Script, servers: &Servers) -> Result<()> {
    let mut lines = script.lines.clone();
    for section in script.sections.iter().rev() {
        let target = if section.scope.applies_to_reference_redis() { Target::Redis } else { Target::OneNode };
        let protocols = section.scope.protocols();
        let results: Vec<Vec<StepResult>> = protocols
            .iter()
            .map(|protocol| {
                let server = servers.reserve(target, *protocol);
                run(section, target, server.ports.clone(), *protocol)
            })
            .collect::<Result<_>>()?;
        for (index, step) in section.steps.iter().enumerate().rev() {
            let got: Vec<&StepResult> = results.iter().map(|results| &results[index]).collect();
            if let Some(text) = rewritten(section, step, &got) {
                lines.splice(step.outcome_lines.clone(), text.lines().map(str::to_owned));
            }
        }
    }
    fs::write(&script.path, lines.join("\n") + "\n")?;
    Ok(())
}

/// The text that replaces a step's expectation; `None` if the expectation is met.
fn rewritten(section: &Section, step: &Step, got: &[&StepResult]) -> Option<String> {
    if got.iter().all(|got| matches!(got, StepResult::Expected)) {
        return None;
    }
    match got {
        [StepResult::Closed, ..] => Some("(closed)".to_owned()),
        [StepResult::Reply(one)] => both(one, one).map(|expected| expected.show()),
        [StepResult::Reply(two), StepResult::Reply(three)] => Some(match both(two, three) {
            Some(expected) => expected.show(),
            None => format!("@resp2 {}\n@resp3 {}", shown(two), shown(three)),
        }),
        _ if matches!(step.outcome, Outcome::Waits) => None,
        _ => {
            eprintln!("{}, line {}: not rewritten: {got:?}", section.title, step.line);
            None
        }
    }
}

impl crate::script::Scope {
    /// The protocols to run in.
    pub fn protocols(&self) -> Vec<Protocol> {
        self.protocol.map_or_else(|| vec![Protocol::Resp2, Protocol::Resp3], |protocol| vec![protocol])
    }
}
