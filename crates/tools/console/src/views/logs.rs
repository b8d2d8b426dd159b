//! Slow commands, and users with their latest ACL denials.

use std::cmp::Reverse;

use rivermark_inspect::logs::{AbortedScript, AclDenial, NodeLogs, SlowCommand, Timing};
use rivermark_inspect::question::{LogsRequest, UsersRequest};
use rivermark_inspect::{Failure, UserRow};

use super::functions::source_link;
use crate::context::RequestContext;
use crate::html::{Block, Grid, Heading, Page, Row, Section, Span, Tone, listed, name, sentence, spans};

const ROWS: usize = 50;

type Logs = [(u64, Option<NodeLogs>)];

/// The largest items across all nodes, each with its node.
fn largest<T>(logs: &Logs, items: fn(&NodeLogs) -> &Vec<T>, size: fn(&T) -> u64) -> Vec<(u64, &T)> {
    let all = logs.iter().flat_map(|(node, logs)| logs.iter().flat_map(items).map(|item| (*node, item)));
    let mut all: Vec<(u64, &T)> = all.collect();
    all.sort_by_key(|(_, item)| Reverse(size(item)));
    all.truncate(ROWS);
    all
}

fn section(title: &str, logs: &Logs, block: Block) -> Section {
    let unresponsive: Vec<u64> =
        logs.iter().filter(|(_, logs)| logs.is_none()).map(|(node, _)| *node).collect();
    let aside = (!unresponsive.is_empty()).then(|| spans!["No data from ", listed("node", &unresponsive)]);
    Section::new(title, [block]).aside(aside.unwrap_or_default())
}

fn millis(micros: u64) -> String {
    let decimals = if micros < 10_000 { 2 } else { 0 };
    format!("{:.decimals$} ms", micros as f64 / 1000.0)
}

pub async fn slow(context: &RequestContext<'_>) -> Result<Page, Failure> {
    let logs = context.user.ask(LogsRequest).await?;
    let mut page = Page::live("Slow commands", "slow");
    page.subtitle =
        sentence("commands that took longer than `slowlog-log-slower-than`, including disk and quorum");
    if context.user.may("slowlog|get", 0, b"") {
        let aborted = largest(&logs, |logs| &logs.aborted_scripts, |script| script.count);
        if !aborted.is_empty() {
            let grid = Block::Grid(aborted_scripts(context, &aborted));
            page.sections.push(section("Scripts aborted in the last ten minutes", &logs, grid));
        }
        let grid = slowest(context, &largest(&logs, |logs| &logs.slow, |command| command.micros));
        page.sections.push(section(
            "Slowest on all nodes",
            &logs,
            Block::grid_or(grid, "No command was slow."),
        ));
    }
    if context.user.may("info", 0, b"") {
        let grid = timings(&largest(&logs, |logs| &logs.timings, |timing| timing.p99_micros));
        page.sections.push(section(
            "Latency by command",
            &logs,
            Block::grid_or(grid, "No command has run yet."),
        ));
    }
    if page.sections.is_empty() { Err(Failure::may_not_run("slowlog|get")) } else { Ok(page) }
}

fn aborted_scripts(context: &RequestContext<'_>, scripts: &[(u64, &AbortedScript)]) -> Grid {
    let rows = scripts.iter().map(|(node, script)| {
        let mut call = spans![Span::Code(script.name.clone()), " "];
        call.0.extend(source_link(context, script.name.strip_prefix("script ").map(str::as_bytes)));
        let cells = [
            spans![script.count],
            spans![node.to_string()],
            spans![&*script.limit],
            spans![script.key.clone()],
            call,
        ];
        Row::new(format!("{node} {} {}", script.name, script.limit), cells)
    });
    let [node, limit, key] = ["Node", "Limit", "First key"].map(Heading::text);
    Grid::new([Heading::numeric("Times"), node, limit, key, Heading::wide("Script")], rows)
}

fn slowest(context: &RequestContext<'_>, commands: &[(u64, &SlowCommand)]) -> Grid {
    let rows = commands.iter().map(|(node, command)| {
        let mut words = spans![Span::Code(command.words.iter().map(name).collect::<Vec<_>>().join(" "))];
        if command.others > 0 {
            words.0.extend([" and ".into(), command.others.into(), " more in a pipeline".into()]);
        }
        let calls_function =
            command.words.first().is_some_and(|word| word.0.to_ascii_lowercase().starts_with(b"fcall"));
        if (calls_function || command.script.is_some())
            && let Some(source) = source_link(context, command.script.as_ref().map(|sha1| &sha1.0[..]))
        {
            words.0.extend([" ".into(), source]);
        }
        let cells = [
            spans![millis(command.micros), Span::Bar(command.micros * 100 / commands[0].1.micros.max(1))],
            spans![Span::time(command.at, context.now)],
            spans![node.to_string()],
            spans![name(&command.user)],
            spans![&*command.client],
            words,
        ];
        Row::new(command.micros, cells)
    });
    let [time, node, user, client] = ["Time", "Node", "User", "Client"].map(Heading::text);
    Grid::new([Heading::numeric("Took"), time, node, user, client, Heading::wide("Command")], rows)
}

fn timings(timings: &[(u64, &Timing)]) -> Grid {
    let rows = timings.iter().map(|(node, timing)| {
        let cells = [
            spans![timing.command.replace('|', " ").to_uppercase()],
            spans![node.to_string()],
            spans![timing.calls],
            spans![millis(timing.p50_micros)],
            spans![
                millis(timing.p99_micros),
                Span::Bar(timing.p99_micros * 100 / timings[0].1.p99_micros.max(1))
            ],
        ];
        Row::new(format!("{node} {}", timing.command), cells)
    });
    Grid::new(
        [Heading::text("Command")].into_iter().chain(["Node", "Calls", "p50", "p99"].map(Heading::numeric)),
        rows,
    )
}

pub async fn users(context: &RequestContext<'_>) -> Result<Page, Failure> {
    let mut page = Page::live("Users", "users");
    page.subtitle =
        sentence("users are the same on all nodes. Change them with `rivermark users set` or `ACL SETUSER`");
    let headings =
        ["User", "State", "Password"].map(Heading::text).into_iter().chain([Heading::wide("Rules")]);
    page.sections.push(Section::new(
        "Permissions",
        [Block::Grid(Grid::new(headings, context.user.ask(UsersRequest).await?.iter().map(user)))],
    ));
    if context.user.may("acl|log", 0, b"") {
        let logs = context.user.ask(LogsRequest).await?;
        let refusals = largest(&logs, |logs| &logs.refusals, |refused| refused.at);
        let headings =
            ["Time", "Node", "User", "Count"].map(Heading::text).into_iter().chain([Heading::wide("Denied")]);
        let grid =
            Grid::new(headings, refusals.iter().map(|(node, refused)| refusal(*node, refused, context.now)));
        page.sections.push(section("Recent denials", &logs, Block::grid_or(grid, "Nothing was denied.")));
    }
    Ok(page)
}

fn user(user: &UserRow) -> Row {
    let (state, tone) = if user.is_enabled { ("on", Tone::Good) } else { ("off", Tone::Plain) };
    let password =
        if user.needs_password { "required".into() } else { Span::Badge("none".to_owned(), Tone::Warn) };
    let rules = Span::Code(user.rules.to_string());
    Row::new(
        &user.name,
        [
            spans![name(&user.name)],
            spans![Span::Badge(state.to_owned(), tone)],
            spans![password],
            spans![rules],
        ],
    )
}

fn refusal(node: u64, refused: &AclDenial, now: u64) -> Row {
    let what = match &*refused.reason {
        "auth" => spans!["login"],
        reason => spans![reason, " ", Span::Code(name(&refused.object))],
    };
    let time = Span::time(refused.at, now);
    Row::new(
        refused.at,
        [spans![time], spans![node.to_string()], spans![name(&refused.user)], spans![refused.count], what],
    )
}
