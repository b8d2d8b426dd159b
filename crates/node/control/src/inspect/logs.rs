//! This node's slow log, command latencies and ACL LOG, without keys that the user may not read.

use rivermark_acl::AllowedKeys;
use rivermark_inspect::Text;
use rivermark_inspect::logs::{AbortedScript, AclDenial, NodeLogs, SlowCommand, Timing};
use rivermark_protocol::Request;
use rivermark_protocol::commands::{resolve, table};
use rivermark_server::clients::access::{Access, Principal, Reason};
use rivermark_server::telemetry::Telemetry;
use rivermark_shards::Counters;
use rivermark_types::DatabaseIndex;
use rivermark_types::limits::{SLOW_LOG_ARGUMENT_BYTES_MAX, SLOW_LOG_ARGUMENTS_MAX};

/// How many of the latest entries of each log are considered.
const ENTRIES_MAX: usize = 256;

pub(super) fn visible_to(
    account: &Principal,
    telemetry: &Telemetry,
    access: &Access,
    counters: &Counters,
) -> NodeLogs {
    let readable = account.permissions().keys_for(table::find(b"xrange").expect("a known command"));
    let mut logs = NodeLogs::default();
    if account.may("slowlog|get", DatabaseIndex::default(), b"") {
        logs.slow = telemetry.slow_log.commands(ENTRIES_MAX);
        let aborted = counters.refused_scripts.recent().into_iter().map(|(refusal, count)| AbortedScript {
            name: refusal.script,
            key: refusal.key,
            limit: refusal.cause.name().to_owned(),
            count,
        });
        logs.aborted_scripts = aborted.collect();
        if !readable.is_all() {
            let is_readable = |key: &String| readable.contains_in_every_database(key.as_bytes());
            logs.aborted_scripts.retain(|script| script.key.as_ref().is_some_and(is_readable));
            logs.slow.retain(|command| has_only_readable_keys(&readable, command));
            // The other commands of a pipeline may be for streams that this user must not learn of.
            for command in &mut logs.slow {
                command.others = 0;
            }
        }
    }
    if account.may("info", DatabaseIndex::default(), b"") {
        let timings = telemetry.stats.called().into_iter().filter_map(|(command, stats)| {
            let durations = stats.durations()?;
            let p50_micros = durations.percentile(50.0);
            let p99_micros = durations.percentile(99.0);
            Some(Timing { command: command.to_owned(), calls: stats.calls.get(), p50_micros, p99_micros })
        });
        logs.timings = timings.collect();
    }
    if account.may("acl|log", DatabaseIndex::default(), b"") {
        let entries = access.log.newest(ENTRIES_MAX).into_iter();
        let visible = entries.filter(|entry| {
            entry.attempt.reason != Reason::Key || readable.contains_in_every_database(&entry.attempt.object)
        });
        logs.refusals.extend(visible.map(|entry| AclDenial {
            at: entry.updated_ms,
            user: Text(entry.attempt.username),
            reason: entry.attempt.reason.name().to_owned(),
            object: Text(entry.attempt.object),
            count: entry.count,
        }));
    }
    logs
}

/// Commands without keys don't qualify, since KEYS or ACL SETUSER may name any stream. Nor do commands that were
/// clipped so that their keys are uncertain.
fn has_only_readable_keys(readable: &AllowedKeys<'_>, command: &SlowCommand) -> bool {
    let request = Request::from_arguments(&command.words);
    let keys: Vec<usize> =
        resolve(&request).and_then(|spec| spec.keys_of(&request)).into_iter().flatten().collect();
    let is_readable =
        |key: &[u8]| key.len() <= SLOW_LOG_ARGUMENT_BYTES_MAX && readable.contains_in_every_database(key);
    let are_certain = request.len() < SLOW_LOG_ARGUMENTS_MAX || keys == [1];
    are_certain
        && !keys.is_empty()
        && keys.into_iter().all(|index| request.get(index).is_some_and(is_readable))
}
