//! Writes a difference as a script, in which redis-server's replies are the expectations, in the notation of
//! tests/scripts.

use std::collections::BTreeSet;

use rivermark_tests::notation::render::shown;
use rivermark_tests::notation::words::Word;

use crate::compat::client::Outcome;
use crate::compat::player::{End, Exchange, Playback};
use crate::compat::sequence::{CLIENTS, Sequence};

/// The script, which can be kept in tests/scripts once the difference is understood.
pub fn script(title: &str, sequence: &Sequence, playback: &Playback) -> String {
    let protocol = if sequence.resp3 { 3 } else { 2 };
    let mut lines = vec!["since 8.8".to_owned(), format!("protocol {protocol}\n\n== {title}")];
    let is_named = |name: &str| {
        let commands = playback.transcript.iter().filter_map(|exchange| exchange.command.as_ref());
        commands.flatten().any(|word| matches!(word, Word::Variable(variable) if variable == name))
    };
    for name in CLIENTS.into_iter().filter(|name| is_named(name)) {
        lines.push(format!("{name}> CLIENT ID\n<integer {name}>"));
    }
    for Exchange { client, command, outcome } in &playback.transcript {
        lines.push(match command {
            Some(command) => {
                let words: Vec<String> = command.iter().map(Word::show).collect();
                format!("{client}> {}", words.join(" "))
            }
            None => format!("{client}<"),
        });
        lines.push(show_outcome(outcome));
    }
    match &playback.end {
        End::Differs(ours) => {
            lines.push(format!("# Rivermark: {}", show_outcome(ours).replace('\n', "\n# ")))
        }
        _ => lines.push("# It did not differ when played again.".to_owned()),
    }
    let clients: BTreeSet<_> = sequence.steps.iter().map(|step| step.client).collect();
    if sequence.spread && clients.len() > 1 {
        lines.push("# Each client talked to a different node.".to_owned());
    }
    lines.join("\n")
}

fn show_outcome(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Reply(reply) => shown(reply),
        Outcome::Waits => "(waits)".to_owned(),
        Outcome::Closed => "(closed)".to_owned(),
        Outcome::TimedOut => "(no reply)".to_owned(),
    }
}
