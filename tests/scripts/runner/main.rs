//! Scripts as specification: every directory next to this one specifies a command, as commands and expected replies.
//! They run against a three-node cluster, in RESP2 and RESP3, with all commands on one node and with each on the next
//! node. For RESP2, that one node keeps no entries in memory. The ignored trials, which `cargo xtask test` runs, send them to a real
//! redis-server whose version has the feature. The README.md there explains the notation. Start reading at [`check`].
//!
//! `cargo test --test scripts -- xadd` runs the scripts whose name contains the word. With
//! `UPDATE_SCRIPTS=1`, the actual replies are written into the files.

mod notation_trials;
mod run;
mod script;
mod target;
mod update;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result};
use libtest_mimic::{Arguments, Failed, Trial};
use rivermark_tests::notation::expected::Expected;
use rivermark_tests::notation::matching::Protocol;
use rivermark_tests::notation::render::shown;
use rivermark_tests::root;
use similar::TextDiff;

use crate::run::{StepResult, expectation};
use crate::script::{Outcome, Script, Section, Step};
use crate::target::{Servers, Target};

const EXTENSION: &str = "script";
/// More than there are clusters, because a trial may wait for its turn on one.
const TRIALS_AT_ONCE: usize = 6;

fn main() -> ExitCode {
    let mut arguments = Arguments::from_args();
    arguments.test_threads.get_or_insert(TRIALS_AT_ONCE);
    let servers = Servers::default();
    let directory = root().join("tests/scripts");
    let updates = std::env::var_os("UPDATE_SCRIPTS").is_some();
    let trials = files(&directory).and_then(|files| {
        let trials = files.into_iter().map(|(name, path)| match updates {
            true => Ok(vec![update_of(&name, path, &servers)]),
            false => trials_of(&name, &path, &servers),
        });
        trials.collect::<Result<Vec<_>>>()
    });
    match trials {
        Ok(trials) => {
            let all = notation_trials::trials().into_iter().chain(trials.into_iter().flatten());
            libtest_mimic::run(&arguments, all.collect()).exit_code()
        }
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

/// The scripts, by `<command>/<name>`, in order.
fn files(directory: &Path) -> Result<Vec<(String, PathBuf)>> {
    let mut found = Vec::new();
    for command in std::fs::read_dir(directory).with_context(|| directory.display().to_string())? {
        let command = command?.path();
        if !command.is_dir() {
            continue;
        }
        for file in std::fs::read_dir(&command)? {
            let path = file?.path();
            if path.extension().is_some_and(|extension| extension == EXTENSION) {
                let name = path.strip_prefix(directory)?.with_extension("");
                found.push((name.display().to_string(), path));
            }
        }
    }
    found.sort();
    Ok(found)
}

fn update_of(name: &str, path: PathBuf, servers: &Servers) -> Trial {
    let servers = servers.clone();
    Trial::test(format!("{name} [update]"), move || {
        let script = Script::read(&path).map_err(failed)?;
        update::update(&script, &servers).map_err(failed)
    })
}

/// One trial for each target and protocol that a script applies to.
fn trials_of(name: &str, path: &Path, servers: &Servers) -> Result<Vec<Trial>> {
    let script = Script::read(path)?;
    let mut trials = Vec::new();
    for target in
        [Target::Redis, Target::NewestRedis, Target::OneNode, Target::EveryNode, Target::WithoutCache]
    {
        // Those nodes must allow DEBUG.
        if target == Target::WithoutCache && name.starts_with("debug/") {
            continue;
        }
        for protocol in [Protocol::Resp2, Protocol::Resp3] {
            if !script.sections.iter().any(|section| applies(section, target, protocol)) {
                continue;
            }
            let path = path.to_owned();
            let servers = servers.clone();
            let name = format!("{name} [{target}, RESP{}]", protocol.number());
            let trial = Trial::test(name, move || {
                let script = Script::read(&path).map_err(failed)?;
                check(&script, target, protocol, &servers)
            });
            trials.push(trial.with_ignored_flag(matches!(target, Target::Redis | Target::NewestRedis)));
        }
    }
    Ok(trials)
}

fn failed(error: anyhow::Error) -> Failed {
    format!("{error:#}").into()
}

fn applies(section: &Section, target: Target, protocol: Protocol) -> bool {
    let scope = &section.scope;
    let applies_to_target = match target {
        Target::Redis => scope.applies_to_reference_redis(),
        Target::NewestRedis => scope.applies_to_newest_redis(),
        Target::EveryNode => !scope.one_node,
        // These two share the protocols between them, so that the second costs little more time.
        Target::OneNode => protocol == scope.protocol.unwrap_or(Protocol::Resp3),
        Target::WithoutCache => protocol == scope.protocol.unwrap_or(Protocol::Resp2),
    };
    applies_to_target && scope.protocol.is_none_or(|only| only == protocol)
}

/// Runs a script against one target, and reports the first failure of each section.
fn check(script: &Script, target: Target, protocol: Protocol, servers: &Servers) -> Result<(), Failed> {
    let server = servers.reserve(target, protocol);
    let mut failures = Vec::new();
    let unforeseen_reads = || (target == Target::WithoutCache).then(|| servers.unforeseen_reads());
    let before = unforeseen_reads();
    for section in script.sections.iter().filter(|section| applies(section, target, protocol)) {
        let results = run::run(section, target, server.ports.clone(), protocol).map_err(failed)?;
        let failing =
            section.steps.iter().zip(&results).find(|(_, got)| !matches!(got, StepResult::Expected));
        if let Some((step, got)) = failing {
            failures.push(report(script, section, step, got, (target, protocol)));
        }
    }
    if unforeseen_reads() != before {
        failures.push("a command read a blob that was not fetched for it".to_owned());
    }
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n\n").into()) }
}

fn report(
    script: &Script,
    section: &Section,
    step: &Step,
    got: &StepResult,
    place: (Target, Protocol),
) -> String {
    let path = script.path.strip_prefix(root()).unwrap_or(&script.path);
    let line = &script.lines[step.line - 1];
    let expected = match &step.outcome {
        Outcome::Unwritten => "no expected reply".to_owned(),
        Outcome::Waits => "(waits)".to_owned(),
        Outcome::NoReply => "(no reply)".to_owned(),
        Outcome::Closed => "(closed)".to_owned(),
        Outcome::Reply(alternatives) => expectation(alternatives, place.0, place.1)
            .map_or_else(|| "no expected reply for this target and protocol".to_owned(), Expected::show),
    };
    let got = match got {
        StepResult::Reply(reply) => shown(reply),
        StepResult::Closed => "(closed)".to_owned(),
        StepResult::Error(text) => text.clone(),
        StepResult::Expected => String::new(),
    };
    let head = format!("{}:{}: {}\n{line}", path.display(), step.line, section.title);
    if expected.contains('\n') && got.contains('\n') {
        let diff = TextDiff::from_lines(&expected, &got);
        return format!("{head}\n{}", diff.unified_diff().context_radius(3).header("expected", "got"));
    }
    format!("{head}\n  expected  {expected}\n  got       {got}")
}
