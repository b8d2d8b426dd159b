//! Records what a committed script has done: in the statistics, MONITOR and the logs of its client's node.

use std::time::Duration;

use rivermark_commands::script::{ScriptLimit, ScriptReport, TracedCall};
use rivermark_commands::{Outcome, Rejection};
use rivermark_protocol::Request;
use rivermark_protocol::commands::{resolve, table};

use super::manage;
use crate::clients::Client;
use crate::clients::access::{Context, audit};
use crate::node::Node;
use crate::telemetry::refusals::Cause;
use crate::telemetry::slow_log::SlowLogArgs;

/// The commands that a script may call only while its shard has all slots.
const KEYSPACE_COMMANDS: [&str; 6] = ["KEYS", "SCAN", "RANDOMKEY", "DBSIZE", "FLUSHDB", "FLUSHALL"];

/// Takes the reports out of the outcomes of scripts, and records them.
pub fn take<'a>(node: &Node, client: &Client, outcomes: impl IntoIterator<Item = &'a mut Outcome>) {
    for outcome in outcomes {
        let crossslot =
            |keys| node.telemetry.refusals.record_crossslot(client.account().name(), "eval", keys);
        match outcome {
            Outcome::Script(script) => record(node, client, &std::mem::take(&mut script.report)),
            Outcome::Rejected(Rejection::ScriptUsesOtherShard(keys)) => {
                crossslot(Some([&keys.0, &keys.1]));
            }
            Outcome::Rejected(Rejection::ScriptCrossesShards { .. }) => crossslot(None),
            Outcome::Rejected(rejection) if let Some(took) = time_until_abort(node, rejection) => {
                client.account().meter().add_script(took);
            }
            _ => {}
        }
    }
}

/// A script that was ended has no report, so it counts with the time that it was allowed.
fn time_until_abort(node: &Node, rejection: &Rejection) -> Option<Duration> {
    let limits = manage::limits(node);
    let ms = match rejection {
        Rejection::ScriptExceededCap(ScriptLimit::Time) => manage::extension(node, limits).caps.time_ms,
        Rejection::ScriptExceeded(_)
        | Rejection::ScriptExceededInitial(_)
        | Rejection::ScriptExceededCap(_)
        | Rejection::ScriptKilled => limits.time_ms,
        _ => return None,
    };
    Some(Duration::from_millis(ms))
}

fn record(node: &Node, client: &Client, report: &ScriptReport) {
    let telemetry = &node.telemetry;
    for count in &report.counts {
        if count.name.is_empty() {
            client.account().meter().add_script(Duration::from_micros(count.micros));
        } else if let Some(spec) = table::find_full(&count.name) {
            let each = Duration::from_micros(count.micros / count.calls.max(1));
            telemetry.stats.command(spec, count.calls, count.failed, each);
            telemetry.stats.reject(spec, count.rejected);
            if let Some(command) = KEYSPACE_COMMANDS.iter().find(|name| name.eq_ignore_ascii_case(spec.name))
                && count.calls > count.failed
            {
                telemetry.colocation.record_keyspace(command);
            }
        } else if let Some(name) = table::find_absent(&count.name) {
            telemetry.refusals.record_missing_command(client.account().name(), name, count.rejected);
        }
    }
    for call in &report.calls {
        record_call(node, client, call);
    }
    for (level, line) in &report.log {
        let line = line.escape_ascii();
        match level {
            0 | 1 => tracing::debug!(%line, "a script logs"),
            2 => tracing::info!(%line, "a script logs"),
            _ => tracing::warn!(%line, "a script logs"),
        }
    }
    if let Some((one, other)) = &report.colocated {
        telemetry.colocation.record(one, other);
    }
}

fn record_call(node: &Node, client: &Client, call: &TracedCall) {
    let request = Request::from_arguments(&call.words);
    let Ok(spec) = resolve(&request) else { return };
    let Some(elapsed) = call.micros.map(Duration::from_micros) else {
        // Repeating the check adds the denial to ACL LOG.
        let account = client.account();
        if let Err(denial) = account.permissions().check(spec, &request, call.database) {
            node.access.record_denial(client, &account, spec, &request, denial, Context::Lua);
        }
        return;
    };
    if spec.is_audited(&request) {
        audit::of_command(&client.account(), client.peer(), call.database, spec, &request)
            .finish(call.has_failed.then_some("ERR"));
    }
    let telemetry = &node.telemetry;
    if telemetry.monitors.any() {
        let result = telemetry.monitors.broadcast(spec, &request, "lua", call.database.get());
        telemetry.refusals.count(Cause::OutputLimit, result.disconnected);
    }
    if telemetry.is_slow(elapsed) {
        telemetry.record_slow(vec![SlowLogArgs::keep(spec, request)], elapsed, client);
    }
}
