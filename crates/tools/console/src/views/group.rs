//! One group with its consumers and pending entries, and the failed entries of all groups.

use futures_util::future::join_all;
use rivermark_inspect::queues::QueuesRequest;
use rivermark_inspect::{
    BacklogState, ConsumerRow, DeadLetterCount, Entries, EntriesRequest, Failure, Gap, GroupColumn, GroupRow,
    JobState, ListRequest, link,
};
use rivermark_output::human;

use super::{charts, problems, queues, tables, verdict};
use crate::context::{Action, RequestContext, Target};
use crate::html::{
    Banner, Block, Form, Grid, Heading, Line, Page, Row, Section, Span, Tile, Tone, counted, name, sentence,
    spans,
};

const CONSUMERS_SHOWN: usize = 50;
/// The view of failed entries shows this many groups, and as many entries of each.
const FAILED_SHOWN: usize = 10;

pub async fn page(context: &RequestContext<'_>) -> Result<Page, Failure> {
    let (target, group) = context.group()?;
    let listing = context.user.ask(target.groups()).await?;
    let row = listing.rows.first().ok_or_else(|| Failure::no_group(&target.stream, &group))?;
    let mut page = Page::live(&name(&group), "groups");
    page.subtitle = spans![
        "Group of ",
        context.stream_link(&target),
        format!(" · delivered up to {}", row.last_delivered_id)
    ];
    page.actions.0.extend(
        context
            .offered(&[Action::Move, Action::DeleteGroup], &target, &listing.gaps)
            .iter()
            .map(|action| action.button(target.parameters())),
    );
    page.banners.extend(verdict::of_gaps(&listing.gaps, context.now));
    let problems = problems::of(row, context.now);
    page.banners.extend(problems.iter().map(|problem| problem.banner(context, row, &listing.gaps)));
    match page.banners.iter_mut().rev().take(problems.len()).next_back() {
        Some(worst) => worst.lines.insert(0, verdict::figures(row)),
        None => page.banners.push(verdict::of_group(row, context.now)),
    }
    page.tiles = tiles(row);
    page.tiles.extend(dead_letters(row, context.now));
    page.sections.extend(row.account.map(super::policy::account));
    page.sections.extend(super::policy::summary(context, &target).await);
    page.sections.extend(charts::section(context, Some(&target)).await?);
    if context.may("xinfo|consumers", &target) {
        page.sections.push(consumers(context, row, &listing.gaps));
    }
    if context.may("xpending", &target) {
        page.sections.push(pending(context, &target, row.ack_wait_ms.is_some()).await?);
    }
    Ok(page)
}

fn tiles(row: &GroupRow) -> Vec<Tile> {
    let rate = |rate: Option<f64>, what: &str, otherwise: &str| {
        spans![
            rate.filter(|rate| *rate > 0.0)
                .map_or(otherwise.to_owned(), |rate| format!("{} {what} per second", human::rate(rate)))
        ]
    };
    let pending = match row.queued {
        0 => "read, not acknowledged".to_owned(),
        queued => format!("{} of them queued", human::count(queued)),
    };
    let lost = if row.lost.is_some() { "removed unfinished" } else { "not counted yet" };
    vec![
        Tile::new("Undelivered", row.undelivered, rate(row.delivered_per_second, "read", "not read yet")),
        Tile::new("Pending", row.pending, rate(row.acked_per_second, "acked", &pending)),
        Tile::new("Failed", row.failed, spans!["delivered 5 times or more"]),
        Tile::new("Longest wait", row.wait_ms.map(human::duration), spans!["of any of these"]),
        Tile::new("Lost", row.lost, spans![lost]),
    ]
}

fn dead_letters(row: &GroupRow, now: u64) -> Option<Tile> {
    let letters = row.dead_letters.as_ref()?;
    let stored = row.stored_dead_letters();
    let rate =
        letters.per_second.filter(|rate| *rate > 0.0).map(|rate| format!("{} per second", human::rate(rate)));
    let oldest = stored
        .and_then(|stored| stored.oldest_at)
        .map(|at| format!("oldest {}", human::duration(now.saturating_sub(at))));
    let notes: Vec<String> =
        [format!("{} in total", human::count(letters.total))].into_iter().chain(rate).chain(oldest).collect();
    (letters.total > 0 || stored.is_none_or(|stored| stored.count > 0))
        .then(|| Tile::new("Dead letters", stored.map(DeadLetterCount::show), spans![notes.join(" · ")]))
}

fn consumers(context: &RequestContext<'_>, group: &GroupRow, gaps: &[Gap]) -> Section {
    let target = Target::of(group);
    let now = context.now;
    let actions = context.offered(&Action::ON_CONSUMER, &target, gaps);
    let row = |row: &ConsumerRow| {
        let mut title = spans![name(&row.consumer), " "];
        if row.is_stuck {
            title.0.push(BacklogState::Stuck.into());
        }
        let active = row.active_at.map(|at| Span::ago(at, now));
        let mut cells = vec![title, spans![row.pending], spans![Span::ago(row.seen_at, now)], spans![active]];
        let can_claim = row.pending > 0 && group.ack_wait_ms.is_none();
        let buttons = actions.iter().filter(|action| can_claim || **action != Action::ClaimAll);
        let buttons = buttons.map(|action| action.button(target.parameters().with("from", &row.consumer)));
        cells.push(Line(buttons.flat_map(|button| [button, " ".into()]).collect()));
        Row::new(&row.consumer, cells)
    };
    let headings = [Heading::wide("Consumer")]
        .into_iter()
        .chain(["Pending", "Last seen", "Last active"].map(Heading::numeric))
        .chain((!actions.is_empty()).then(|| Heading::numeric("Actions")));
    let grid = Grid::new(headings, group.consumer_rows.iter().take(CONSUMERS_SHOWN).map(row));
    let mut section = Section::new("Consumers", [Block::grid_or(grid, "The group has no consumers.")]);
    if group.consumers > CONSUMERS_SHOWN as u64 {
        section.aside = spans![format!("The {CONSUMERS_SHOWN} with the most pending entries")];
    }
    section
}

async fn pending(
    context: &RequestContext<'_>,
    target: &Target,
    has_policy: bool,
) -> Result<Section, Failure> {
    let failed = context.query.flag("failed")?;
    let from = context.query.span("from")?.map(|(first, _)| first);
    let state = context.query.job_state()?;
    let found = context.user.ask(EntriesRequest { failed, from, state, ..target.entries() }).await?;
    let is_by_id = failed || from.is_some() || state.is_some();
    let mut blocks =
        vec![Block::Text(state_links(target, state, has_policy)), selectable(context, target, &found)];
    if found.more
        && let Some(next) = found.entries.last().and_then(|entry| entry.id.0.successor())
    {
        let (label, from) =
            if is_by_id { ("Next", next.to_string()) } else { ("Page through all by id", "0".to_owned()) };
        blocks.push(Block::Footer(spans![Span::link(
            label,
            link("group", &context.query.without(&["from"]).with("from", from))
        )]));
    }
    let order = Span::Muted(if is_by_id { "Oldest first" } else { "Longest idle first" }.to_owned());
    let (title, other) = if failed {
        ("Failed entries", Span::link("All pending", target.href()))
    } else {
        ("Pending entries", Span::link("Only failed", target.failed_href()))
    };
    Ok(Section::new(title, blocks).aside(spans![order, other]))
}

fn state_links(target: &Target, shown: Option<JobState>, has_policy: bool) -> Line {
    let occurs = |state: &JobState| match state {
        JobState::Leased | JobState::Ready => true,
        JobState::Waiting | JobState::Queued | JobState::Parked => has_policy,
    };
    let mut line = spans!["State:"];
    for state in [None].into_iter().chain(JobState::ALL.into_iter().filter(occurs).map(Some)) {
        let label = state.map_or("any", JobState::name).to_owned();
        let href = link("group", &target.parameters().with_all("state", state.map(JobState::name)));
        line.0.push(if state.is_some() { " · " } else { " " }.into());
        line.0.push(if state == shown { Span::Badge(label, Tone::Plain) } else { Span::Link(label, href) });
    }
    line
}

/// Pending entries, with checkboxes if the user can do anything with them.
fn selectable(context: &RequestContext<'_>, target: &Target, found: &Entries) -> Block {
    let mut grid = tables::pending(context, target, &found.entries);
    let mut actions = context.offered(&Action::ON_PENDING, target, &found.gaps);
    actions.retain(|action| found.entries.iter().any(|entry| action.obstacle(entry).is_none()));
    if actions.is_empty() || grid.rows.is_empty() {
        return Block::grid_or(grid, "There are none.");
    }
    for (row, entry) in grid.rows.iter_mut().zip(&found.entries) {
        let excluded: Vec<_> = actions
            .iter()
            .filter(|action| action.obstacle(entry).is_some())
            .map(|action| action.word())
            .collect();
        row.cells[0].0.insert(0, Span::Checkbox(row.key.clone(), excluded.join(" ")));
    }
    let mut form = Form::get(&link("change", &target.parameters()));
    form.grid = Some(grid);
    Block::Form(actions.iter().fold(form, |form, action| form.choice(action.label(), action.word())))
}

pub async fn failed(context: &RequestContext<'_>) -> Result<Page, Failure> {
    let request =
        ListRequest { sort: GroupColumn::Failed, limit: FAILED_SHOWN + 1, ..ListRequest::default() };
    let mut listing = context.user.ask(request).await?;
    listing.rows.retain(|row| row.failed > 0);
    let queues =
        queues::with_failed_jobs(&context.user.ask(QueuesRequest::folded(QueuesRequest::LIMIT_MAX)).await?);
    let mut page = Page::live("Failed entries", "failed");
    page.subtitle = spans![
        "Pending entries that were delivered 5 times or more, or that a consumer has rejected with FATAL."
    ];
    page.banners.extend(verdict::of_gaps(&listing.gaps, context.now));
    if let count @ 1.. = listing.totals.groups_dead_lettering {
        let groups = Span::link(&counted(count, "group has", "groups have"), "groups?state=failing");
        page.banners.push(Banner::new(Tone::Warn, spans![groups, " new dead letters."]));
    } else if listing.rows.is_empty() && listing.gaps.is_empty() && queues.is_none() {
        page.banners.push(Banner::new(Tone::Good, spans!["No entry keeps failing."]));
    }
    page.sections = join_all(listing.rows.iter().take(FAILED_SHOWN).map(|row| failed_in(context, row))).await;
    page.sections.extend(queues);
    if listing.rows.len() > FAILED_SHOWN {
        page.actions = spans![Span::link("More groups have failed entries", "groups?sort=failed")];
    }
    Ok(page)
}

async fn failed_in(context: &RequestContext<'_>, row: &GroupRow) -> Section {
    let target = Target::of(row);
    let block = match context
        .user
        .ask(EntriesRequest { failed: true, limit: FAILED_SHOWN, ..target.entries() })
        .await
    {
        Ok(found) => selectable(context, &target, &found),
        Err(failure) => Block::Empty(sentence(failure.message())),
    };
    let all = Span::Link(counted(row.failed, "failed entry", "failed entries"), target.failed_href());
    Section::new(&format!("{} of {}", name(&row.group), target.stream_label()), [block]).aside(spans![all])
}
