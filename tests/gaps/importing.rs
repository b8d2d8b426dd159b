//! `rivermark import`.

use std::process::Command;

use rand::RngExt;
use rand::seq::IndexedRandom;
use rivermark_output::gaps::Gap;
use rivermark_tests::cluster::binary;
use rivermark_tests::{Cluster, Flavor, RedisServer};

use super::contents::{add_key, contents, differences};
use super::{Judge, Run};
use crate::import::client::Client;

pub const KINDS: &[Gap] =
    &[Gap::Values, Gap::Types, Gap::Entries, Gap::Keys, Gap::Policies, Gap::Functions, Gap::Permissions];
const RANDOM_CASES: usize = 20;
const SELECTIONS: [&str; 4] = ["", "--match a:*", "--exclude b:*", "--db 0"];

/// What makes an import miss something, and the flags.
struct Case {
    hazard: Option<Gap>,
    /// The name of the key that has the hazard begins with this.
    prefix: &'static str,
    selection: &'static str,
    is_accepted: bool,
}

#[test]
fn an_import_succeeds_only_if_the_target_has_all_that_is_selected() {
    let redis = RedisServer::start_flavor(Flavor::Newest, &[]);
    let (rivermark, target) = (Cluster::start(1, 1), Cluster::start(1, 2));
    let mut judge = Judge::new(KINDS);
    let mut cases = Vec::from_iter(KINDS.iter().map(|kind| Case {
        hazard: Some(*kind),
        prefix: "a",
        selection: "",
        is_accepted: false,
    }));
    for _ in 0..RANDOM_CASES {
        let random = &mut judge.random;
        cases.push(Case {
            hazard: KINDS.choose(random).copied().filter(|_| random.random_ratio(3, 4)),
            prefix: if random.random() { "a" } else { "b" },
            selection: SELECTIONS.choose(random).expect("there are some"),
            is_accepted: random.random_ratio(1, 3),
        });
    }
    for case in cases {
        let port = if case.hazard == Some(Gap::Policies) { rivermark.port(0) } else { redis.port() };
        import(&mut judge, &case, &mut Client::open(port), &mut Client::open(target.port(0)));
    }
    judge.finish();
}

fn import(judge: &mut Judge, case: &Case, source: &mut Client, target: &mut Client) {
    for side in [&mut *source, &mut *target] {
        side.run("FLUSHALL; FUNCTION FLUSH");
        side.send("XDEFAULT DEL a:*");
    }
    for database in [1, 0] {
        source.run(&format!("SELECT {database}"));
        for number in 0..8 {
            let is_stream = number < 2 || judge.random.random();
            add_key(source, &format!("{}:{number}", ["a", "b"][number % 2]), is_stream, &mut judge.random);
        }
    }
    let user = add_hazard(case, source, target);
    let accepted = case.hazard.filter(|kind| case.is_accepted && *kind != Gap::Keys);
    let flags = match (case.hazard, accepted) {
        (Some(Gap::Values), None) => String::new(),
        (Some(Gap::Values), Some(_)) => "--streams-only".to_owned(),
        (_, None) => "--values".to_owned(),
        (_, Some(kind)) => format!("--values --accept {}", kind.name()),
    };
    let line = format!(
        "redis://{user}127.0.0.1:{} --to 127.0.0.1:{} {flags} {}",
        source.port, target.port, case.selection
    );
    let command = || {
        let mut command = Command::new(binary());
        command.arg("import").args(line.split_whitespace());
        command
    };
    if judge.random.random() {
        judge.interrupt(&mut command(), 300);
    }
    let run = Run::of(&mut command());

    let mut selected = contents(source);
    selected.retain(|(database, name), description| {
        let is_selected = match case.selection {
            "" => true,
            "--db 0" => *database == 0,
            _ => name.starts_with("a:"),
        };
        let is_accepted = match accepted {
            Some(Gap::Values) => !description.starts_with("stream"),
            Some(_) => name.ends_with("hazard"),
            None => false,
        };
        is_selected && !is_accepted
    });
    let mut missing = differences(&selected, &contents(target));
    for (kind, question) in [(Gap::Functions, "FCALL answer 0"), (Gap::Policies, "XDEFAULT LIST")] {
        if case.hazard == Some(kind) && accepted.is_none() && source.send(question) != target.send(question) {
            missing.push(question.to_owned());
        }
    }
    // This user's import cannot know that the other hashes have no deadlines.
    let has_hash = selected.values().any(|description| description.starts_with("hash"));
    if case.hazard == Some(Gap::Permissions) && accepted.is_none() && has_hash {
        missing.push("any deadlines".to_owned());
    }
    judge.check(&run, &missing);
}

/// Returns the login for the source.
fn add_hazard(case: &Case, source: &mut Client, target: &mut Client) -> &'static str {
    let key = format!("{}:hazard", case.prefix);
    match case.hazard {
        Some(Gap::Values) => source.run(&format!("LPUSH {key} job")),
        Some(Gap::Types) => source.run(&format!("ARSET {key} 7 a")),
        Some(Gap::Entries) => {
            source.run(&format!("XADD {key} 1 a b; XADD {key} 2 a {}", "x".repeat(17 << 20)))
        }
        Some(Gap::Keys) => {
            source.run(&format!("SET {key} old"));
            target.run(&format!("SET {key} other"));
        }
        Some(Gap::Policies) => source.run("XDEFAULT SET a:* ACKWAIT 1h"),
        Some(Gap::Functions) => {
            for (side, answer) in [(source, 1), (target, 2)] {
                let code = format!(
                    "#!lua name=shop\nredis.register_function('answer', function() return {answer} end)"
                );
                assert!(!side.connection.command(&["FUNCTION", "LOAD", &code]).expect("a reply").is_error());
            }
        }
        Some(Gap::Permissions) => {
            source.run(&format!("HSET {key} lock 1; HEXPIRE {key} 9999 FIELDS 1 lock"));
            source.run("ACL SETUSER blind on >secret ~* +@all -hpttl");
            return "blind:secret@";
        }
        _ => {}
    }
    ""
}
