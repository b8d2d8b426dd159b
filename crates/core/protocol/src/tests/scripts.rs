//! The scripts in `tests/scripts` must cover every command and every error that a client can receive.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::ReplyError;
use crate::commands::{CommandGroup, CommandSpec, table};

/// The beginnings of errors that cannot occur in a script, which runs against a healthy cluster with default settings.
const NOT_IN_SCRIPTS: &[&str] = &[
    // Only `rivermark add` sends loads.
    "ERR the stream has been loaded with this idempotent id before",
    // It needs a wrong clock.
    "ERR the standby's time is ahead",
    // The nodes have different configurations.
    "ERR The user default was not changed",
    "ERR This instance has cluster support disabled",
    // A node is starting, stopping or unreachable, a shard is electing its leader, or there is too much load.
    "CLUSTERDOWN ",
    "LOADING ",
    "NOQUORUM ",
    "TIMEOUT ",
    "TRYAGAIN ",
    "UNBLOCKED force",
    "ERR internal error",
    "ERR The shutdown has begun",
    "ERR Errors trying to SHUTDOWN",
    "ERR Background save already in progress",
    "ERR The snapshots were not all taken",
    // A node has a different configuration: redirects, protected mode, a limit on clients, DEBUG allowed, no file.
    "ASK ",
    "MOVED ",
    "DENIED ",
    "ERR This node holds no replicas",
    "ERR The server is running without a config file",
    "ERR Rewriting config file",
    "ERR DEBUG SET-CLOCK-SKEW",
    "ERR DEBUG SET-DISK-DELAY",
    "ERR DEBUG SLEEP",
    "ERR Wrong protocol type name",
    "ERR expiry cannot be switched off",
    // Elections decide whether there is a node that leads nothing.
    "ERR The specified node is not a master",
    // A node runs an earlier release.
    "ERR the command needs the cluster's upgrade",
    // Two other clients must be faster than a RENAMENX.
    "ERR Both keys were created",
    // The bytes are not a request.
    "ERR Protocol error",
    // These need hundreds of megabytes or thousands of users.
    "OOM The stream would take",
    "OOM A node's machine",
    "ERR The range holds more",
    "ERR The reply would hold more",
    "ERR The key is larger than what RESTORE accepts",
    "ERR The definitions of all users",
    "ERR the cluster has {} default policies",
    // This needs 100,000 pending entries. The machine's tests have it.
    "ERR ORDERFIELD can be set with at most",
    // These take long, or much memory. The tests of `rivermark-lua` and `rivermark-script` have them.
    "ERR Script killed by user",
    "ERR The script exceeded its",
    "ERR The writes and the reply of the script",
    // This needs a hung disk. tests/cluster/history/hung_disk.rs has it.
    "ERR The script has not ended yet",
    // Tested beside the subscriptions.
    "ERR A connection may have at most",
    // These need a full disk and damaged files. `tests/cluster/history` has them.
    "OOM A node's disk is nearly full",
    "ERR entries {} to {} are damaged",
];

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

/// Returns the lines of all scripts in a directory and its subdirectories.
fn lines(directory: &Path) -> Vec<String> {
    let mut lines = Vec::new();
    for entry in
        std::fs::read_dir(directory).unwrap_or_else(|error| panic!("{}: {error}", directory.display()))
    {
        let path = entry.expect("a readable directory").path();
        if path.is_dir() {
            lines.extend(self::lines(&path));
        } else if path.extension().is_some_and(|extension| extension == "script") {
            let text = std::fs::read_to_string(&path).expect("a script is text");
            lines.extend(text.lines().map(str::to_owned));
        }
    }
    lines
}

/// Returns the commands sent in these lines: in lower case, with `|` before the subcommand, as in the table.
fn sent(lines: &[String]) -> BTreeSet<&'static str> {
    let mut sent = BTreeSet::new();
    for line in lines {
        let Some((client, command)) = line.split_once("> ") else { continue };
        if !client.chars().all(char::is_alphanumeric) {
            continue;
        }
        let mut words = command.split(' ');
        let spec = words.next().and_then(|name| table::find(name.as_bytes()));
        let mut subcommand = |spec: &'static CommandSpec| spec.subcommand(words.next()?.as_bytes());
        sent.extend(spec.map(|spec| subcommand(spec).unwrap_or(spec).name));
    }
    sent
}

#[test]
fn every_command_is_specified() {
    let scripts = repository().join("tests/scripts");
    let all = sent(&lines(&scripts));
    let specs = table::all().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands));
    let missing: Vec<&str> = specs.map(|spec| spec.name).filter(|name| !all.contains(name)).collect();
    assert!(missing.is_empty(), "no script sends {missing:?}");
    for spec in table::all().filter(|spec| spec.group == CommandGroup::Stream) {
        let own = sent(&lines(&scripts.join(spec.name)));
        assert!(
            own.iter().any(|name| name.split('|').next() == Some(spec.name)),
            "a directory for {}",
            spec.name
        );
    }
}

#[test]
fn every_error_is_specified() {
    let lines = lines(&repository().join("tests/scripts"));
    let is_written = |wording: &str| {
        // `-ERR text` can be the whole line, follow `@7.0 `, or be one of the replies of a transaction.
        lines.iter().any(|line| line.match_indices('-').any(|(at, _)| begins(&line[at + 1..], wording)))
    };
    let is_excused = |wording: &str| NOT_IN_SCRIPTS.iter().any(|start| wording.starts_with(start));
    let (written, missing): (Vec<&str>, Vec<&str>) =
        ReplyError::WORDINGS.iter().partition(|text| is_written(text));
    let missing: Vec<&str> = missing.into_iter().filter(|wording| !is_excused(wording)).collect();
    assert!(missing.is_empty(), "no script covers {missing:#?}");
    let needless: Vec<&str> = written.into_iter().filter(|wording| is_excused(wording)).collect();
    assert!(needless.is_empty(), "there are scripts with {needless:#?}");
}

/// Whether a line starts with this wording, with any text in place of `{}`.
fn begins(line: &str, wording: &str) -> bool {
    // In scripts, replies with variable parts are regular expressions, which begin with `/`.
    let line = line.strip_prefix('/').unwrap_or(line);
    let mut rest = Some(line);
    for (index, part) in wording.split("{}").enumerate() {
        rest = rest.and_then(|rest| match index {
            0 => rest.strip_prefix(part),
            _ => rest.find(part).map(|at| &rest[at + part.len()..]),
        });
    }
    rest.is_some()
}
