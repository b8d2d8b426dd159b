//! `UPDATE_SCRIPTS=1`: writes into a script the replies that came, where they are not those written, for
//! somebody to read before they are kept. The redis-server is asked where it can judge, else the cluster.

use std::fs;

use anyhow::Result;
use rivermark_tests::notation::matching::Protocol;
use rivermark_tests::notation::render::{both, shown};

use crate::run::{Got, run};
use crate::script::{Outcome, Script, Section, Step};
use crate::target::{Servers, Target};

/// Rewrites a script where replies differ.
///
/// # Errors
/// A server does not answer, or the file cannot be written.
pub fn update(script: &Script, servers: &Servers) -> Result<()> {
    let mut lines = script.lines.clone();
    for section in script.sections.iter().rev() {
        let target = if section.scope.holds_on_judge() { Target::Redis } else { Target::OneNode };
        let protocols = section.scope.protocols();
        let met: Vec<Vec<Got>> = protocols
            .iter()
            .map(|protocol| run(section, target, servers.ports(target), *protocol))
            .collect::<Result<_>>()?;
        for (index, step) in section.steps.iter().enumerate().rev() {
            let got: Vec<&Got> = met.iter().map(|met| &met[index]).collect();
            if let Some(text) = rewritten(section, step, &got) {
                lines.splice(step.outcome_lines.clone(), text.lines().map(str::to_owned));
            }
        }
    }
    fs::write(&script.path, lines.join("\n") + "\n")?;
    Ok(())
}

/// The reply to write in the place of what is there; `None` if that holds.
fn rewritten(section: &Section, step: &Step, got: &[&Got]) -> Option<String> {
    if got.iter().all(|got| matches!(got, Got::Expected)) {
        return None;
    }
    match got {
        [Got::Closed, ..] => Some("(closed)".to_owned()),
        [Got::Reply(one)] => both(one, one).map(|expected| expected.show()),
        [Got::Reply(two), Got::Reply(three)] => Some(match both(two, three) {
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
