//! The policy of a group or a stream, and what it has done.

use rivermark_inspect::policy::{
    GroupPolicyRow, KeyQueue, Options, PolicyOption, PolicyReport, TrialRequest,
};
use rivermark_inspect::question::PolicyRequest;
use rivermark_inspect::{Account, Failure, JobState, link};
use rivermark_output::human;

use super::verdict;
use crate::context::{Action, PolicyAction, RequestContext, Target};
use crate::html::{
    Banner, Block, Grid, Heading, Line, Page, Row, Section, Span, Tile, Tone, counted, name, sentence, spans,
};

const GROUPS_SHOWN: usize = 50;
const NONE_OF_GROUP: &str =
    "No policy: pending entries stay with their consumers until they are acked or claimed.";
const NONE_OF_STREAM: &str = "No policy: entries stay until they are trimmed or deleted.";

pub fn href(target: &Target) -> String {
    link("policy", &target.parameters())
}

pub fn letters_href(target: &Target) -> String {
    link("letters", &target.parameters())
}

pub async fn page(context: &RequestContext<'_>) -> Result<Page, Failure> {
    let target = Target { group: context.query.text("group"), ..context.stream()? };
    let report =
        context.user.ask(PolicyRequest { target: target.policy(), groups_max: GROUPS_SHOWN }).await?;
    let (mut page, actions) = match report.groups.first() {
        Some(row) if target.group.is_some() => of_group(context, &target, row),
        _ => of_stream(context, &target, &report),
    };
    let actions: Vec<Action> = actions.into_iter().map(Action::Policy).collect();
    let offered = context.offered(&actions, &target, &report.gaps);
    page.actions.0.extend(offered.iter().map(|action| action.button(target.parameters())));
    page.banners.extend(verdict::of_gaps(&report.gaps, context.now));
    if report.is_suspended {
        let why =
            "They resume once the restore or import ends, or the damaged entries are restored or trimmed.";
        page.banners.push(
            Banner::new(Tone::Warn, spans!["The policies of this stream are suspended."]).line(spans![why]),
        );
    }
    Ok(page)
}

fn of_group(
    context: &RequestContext<'_>,
    target: &Target,
    row: &GroupPolicyRow,
) -> (Page, Vec<PolicyAction>) {
    let mut page = Page::live(&format!("Policy of {}", name(&row.group)), "groups");
    page.subtitle = spans!["Group ", target.link(), " of ", context.stream_link(target)];
    page.sections.extend(row.account.map(account));
    let of_stream = spans![Span::link("Policy of the stream", href(&target.whole()))];
    let Some(options) = &row.options else {
        let offer = "With a policy, the server redelivers them, waits between retries, and moves entries that \
                     keep failing to a dead-letter stream.";
        page.banners.push(Banner::new(Tone::Plain, spans![NONE_OF_GROUP]).line(spans![offer]));
        page.sections.push(totals(row).aside(of_stream));
        return (page, vec![PolicyAction::SetGroup]);
    };
    page.banners.extend(row.paused_until.map(|until| {
        Banner::new(Tone::Warn, spans!["Paused until ", Span::time(until, context.now), "."])
            .line(spans!["Readers get no entries. Acks, leases and waits go on."])
    }));
    page.banners.extend(
        row.mismatch.map(|it| Banner::new(Tone::Warn, spans![it.effect()]).line(spans![it.advice()])),
    );
    let letters = if has_dead_letters(row) {
        spans!["in total · ", Span::link("Show the dead letters", letters_href(target))]
    } else {
        spans!["no dead-letter stream"]
    };
    page.tiles = vec![
        Tile::new("Leased", row.leased, spans!["held by consumers"]),
        Tile::new("Waiting", row.waiting, spans!["failed, retry not due yet"]),
        Tile::new("Ready", row.ready, spans!["for the next reader"]),
        Tile::new("Dead-lettered", row.dead_lettered, letters),
    ];
    if options.order().is_some() {
        page.tiles.insert(3, Tile::new("Queued", row.queued, spans!["behind an entry of their key"]));
    }
    page.sections.extend(longest_queues(context, target, row));
    let next =
        row.next_due_at.map(|at| spans![format!("The next lease or wait ends {}", due(at, context.now))]);
    page.sections.push(
        Section::new("Options", [options_table(&options.with_all(PolicyOption::OF_GROUP))]).aside(of_stream),
    );
    page.sections.push(totals(row).aside(next.unwrap_or_default()));
    let pause = if row.paused_until.is_some() { PolicyAction::Resume } else { PolicyAction::Pause };
    (page, vec![PolicyAction::SetGroup, pause, PolicyAction::RemoveGroup])
}

fn longest_queues(context: &RequestContext<'_>, target: &Target, row: &GroupPolicyRow) -> Option<Section> {
    let field = name(row.options.as_ref()?.order()?);
    let describe = |KeyQueue { key, queued, first_id, first }: &KeyQueue| {
        let state = match first.state() {
            JobState::Leased => spans![
                "leased by ",
                first.consumer.as_ref().map(name),
                " ",
                first.delivered_at.map(|at| Span::ago(at, context.now))
            ],
            JobState::Parked => {
                spans![Span::Badge("parked".to_owned(), Tone::Bad), " until it is acknowledged"]
            }
            JobState::Ready | JobState::Queued => spans!["waits for a reader"],
            JobState::Waiting => spans!["waits for a retry"],
        };
        let href = link("group", &target.parameters().with("from", first_id.to_string()));
        let cells = [
            spans![key.as_ref().map_or_else(|| Span::Muted("hidden".to_owned()), |key| name(key).into())],
            spans![*queued],
            spans![Span::Link(first_id.to_string(), href)],
            state,
            spans![first.deliveries],
        ];
        Row::new(first_id, cells)
    };
    let headings = [
        Heading::wide("Key"),
        Heading::numeric("Queued"),
        Heading::text("Held up by"),
        Heading::wide("Its state"),
        Heading::numeric("Deliveries"),
    ];
    let grid = Grid::new(headings, row.longest_queues.iter().map(describe));
    (!grid.rows.is_empty())
        .then(|| Section::new("Longest queues", [Block::Grid(grid)]).aside(spans!["By ", field]))
}

fn has_dead_letters(row: &GroupPolicyRow) -> bool {
    !row.origins.is_empty() || row.options.as_ref().and_then(Options::dead_letter).is_some()
}

pub fn account(account: Account) -> Section {
    let mut line = spans![account.offered, " offered"];
    for (place, (label, count)) in account.parts().enumerate() {
        let text = format!("{} {label}", human::count(count));
        let part = if label == "lost" && count > 0 { Span::Badge(text, Tone::Bad) } else { text.into() };
        line.0.extend([if place == 0 { " = " } else { " + " }.into(), part]);
    }
    Section::new("Account", [Block::Text(line)])
}

fn totals(row: &GroupPolicyRow) -> Section {
    let loss = |count: u64| if count > 0 { Span::Badge(human::count(count), Tone::Bad) } else { 0.into() };
    let rows: [(&str, Span, &str); 5] = [
        ("Redelivered", row.redelivered.into(), "Deliveries after a failure"),
        ("Dead-lettered", row.dead_lettered.into(), "Entries that became dead letters"),
        ("In transit", row.owed.into(), "Dead letters on their way to another shard"),
        ("Lost while pending", loss(row.lost), "Entries removed while they were pending"),
        ("Lost while undelivered", row.missed.map(loss).into(), "Entries removed before their delivery"),
    ];
    let without_field = [
        ("Unordered", row.without_order_field, "Entries without the field of the order"),
        ("Without field", row.without_filter_field, "Entries without the field of the filter"),
    ];
    let without_field = without_field
        .into_iter()
        .filter(|(_, count, _)| *count > 0)
        .map(|(label, count, meaning)| (label, count.into(), meaning));
    let rows = rows.into_iter().chain(without_field).map(|(label, count, meaning)| {
        Row::new(label, [spans![label], spans![count], spans![Span::Muted(meaning.to_owned())]])
    });
    let headings = [Heading::text("Total"), Heading::numeric("Count"), Heading::wide("Meaning")];
    Section::new("Totals", [Block::Facts(Grid::new(headings, rows))])
}

fn of_stream(
    context: &RequestContext<'_>,
    target: &Target,
    report: &PolicyReport,
) -> (Page, Vec<PolicyAction>) {
    let mut page = Page::live(&format!("Policy of {}", target.stream_label()), "streams");
    page.subtitle = spans!["Stream ", context.stream_link(target)];
    let next = report.next_due_at.map(|at| format!("the next is due {}", due(at, context.now)));
    page.tiles = vec![
        Tile::new("Delayed", report.delayed, spans![next.unwrap_or_else(|| "added for later".to_owned())]),
        Tile::new("Lost", report.lost, spans!["removed by retention, unfinished"]),
    ];
    page.sections
        .push(Section::new("Options", [options_table(&report.options.with_all(PolicyOption::OF_STREAM))]));
    if !report.groups.is_empty() {
        let mut section = Section::new("Groups", [Block::Grid(groups(target, &report.groups))]);
        if report.groups_left_out > 0 {
            let more = counted(report.groups_left_out, "more group", "more groups");
            section.aside = spans![format!("The first {GROUPS_SHOWN} by name; {more}")];
        }
        page.sections.push(section);
    }
    let mut actions = vec![PolicyAction::SetStream];
    if !report.options.summary().is_empty() {
        actions.push(PolicyAction::RemoveStream);
    }
    (page, actions)
}

fn groups(stream: &Target, rows: &[GroupPolicyRow]) -> Grid {
    let row = |row: &GroupPolicyRow| {
        let mut title = spans![Span::Link(
            name(&row.group),
            href(&Target { group: Some(row.group.clone()), ..stream.clone() })
        )];
        title.0.extend(row.paused_until.iter().flat_map(|_| [" ".into(), paused()]));
        let count = |count: u64| spans![row.options.as_ref().map(|_| count)];
        let options = row.options.as_ref().map_or_else(|| spans![Span::Muted("none".to_owned())], in_line);
        let cells = [
            title,
            count(row.leased),
            count(row.waiting),
            count(row.ready),
            count(row.dead_lettered),
            options,
        ];
        Row::new(&row.group, cells)
    };
    let counts = ["Leased", "Waiting", "Ready", "Dead-lettered"].map(Heading::numeric);
    let headings = [Heading::wide("Group")].into_iter().chain(counts).chain([Heading::wide("Policy")]);
    Grid::new(headings, rows.iter().map(row))
}

fn options_table(options: &Options) -> Block {
    let row = |option: &PolicyOption| {
        let cells = [
            spans![option.name()],
            spans![value(*option, options)],
            spans![Span::Muted(option.meaning().to_owned())],
        ];
        Row::new(option.name(), cells)
    };
    let headings = [Heading::text("Option"), Heading::wide("Value"), Heading::wide("Meaning")];
    Block::Facts(Grid::new(headings, options.0.keys().map(row)))
}

/// A dash for an option that is not among them.
pub fn value(option: PolicyOption, options: &Options) -> Span {
    let shown = options.0.get(&option).map(|value| option.show(value));
    shown.map(if options.is_on(option) { Span::Text } else { Span::Muted }).into()
}

/// The options that are on.
pub fn in_line(options: &Options) -> Line {
    Line(options.summary().into_iter().map(|(name, value)| Span::Field(name.to_owned(), value)).collect())
}

fn paused() -> Span {
    Span::Badge("paused".to_owned(), Tone::Warn)
}

fn due(at: u64, now: u64) -> String {
    format!("in {}", human::duration(at.saturating_sub(now)))
}

/// The sections on the page of a group or a stream. They are left out if the user may not see the policy.
pub async fn summary(context: &RequestContext<'_>, target: &Target) -> Vec<Section> {
    let Ok(report) = context.user.ask(PolicyRequest::of(target.policy())).await else { return Vec::new() };
    let mut links = spans![Span::link("Open the policy", href(target))];
    let mut state = Vec::new();
    if report.groups.first().is_some_and(has_dead_letters) {
        links.0.push(Span::link("Dead letters", letters_href(target)));
    }
    let none = |text: &str| spans![Span::Muted(text.to_owned())];
    let options = match report.groups.first() {
        Some(row @ GroupPolicyRow { options: Some(options), .. }) => {
            let until = |at| [paused(), " until ".into(), Span::time(at, context.now), " · ".into()];
            state.extend(row.paused_until.into_iter().flat_map(until));
            let [leased, waiting, ready, letters] =
                [row.leased, row.waiting, row.ready, row.dead_lettered].map(human::count);
            let queued = options.order().is_some().then(|| format!(" · {} queued", human::count(row.queued)));
            let queued = queued.unwrap_or_default();
            state.push(
                format!(
                    "{leased} leased · {waiting} waiting · {ready} ready{queued} · {letters} dead-lettered"
                )
                .into(),
            );
            in_line(options)
        }
        Some(_) => none(NONE_OF_GROUP),
        None => {
            let delayed = counted(report.delayed, "delayed entry", "delayed entries");
            let next = |at| Span::from(format!("{delayed}; the next is due {}", due(at, context.now)));
            state.extend(report.next_due_at.map(next));
            Some(in_line(&report.options))
                .filter(|line| !line.0.is_empty())
                .unwrap_or_else(|| none(NONE_OF_STREAM))
        }
    };
    let mut policy = Section::new("Policy", [Block::Text(Line(state)), Block::Text(options)]).aside(links);
    if let Some(GroupPolicyRow { options: Some(options), mismatch: Some(_), .. }) = report.groups.first() {
        let warnings =
            crate::policies::trial(context.user, TrialRequest::new(&target.policy(), options)).await;
        policy
            .blocks
            .extend(warnings.iter().flatten().map(|warning| Block::Text(sentence(&warning.message))));
    }
    let queues = report.groups.first().and_then(|row| longest_queues(context, target, row));
    [policy].into_iter().chain(queues).collect()
}
