//! The dead letters of one group.

use rivermark_inspect::policy::{DeadLetter, DeadLetters, DeadLettersRequest};
use rivermark_inspect::question::PolicyRequest;
use rivermark_inspect::{Failure, Gap, Id, link};

use super::{policy, tables, verdict};
use crate::context::{Action, PolicyAction, RequestContext, Target};
use crate::html::{Banner, Block, Form, Grid, Heading, Page, Row, Section, Span, Tone, counted, name, spans};
use crate::policies;

pub async fn page(context: &RequestContext<'_>) -> Result<Page, Failure> {
    let (target, group) = context.group()?;
    let is_oldest_first = context.query.flag("oldest")?;
    let from = context.query.span("from")?.map(|(first, last)| if is_oldest_first { first } else { last });
    let report = context.user.ask(PolicyRequest::of(target.policy())).await?;
    let request = DeadLettersRequest { from, reverse: !is_oldest_first, ..target.letters() };
    let found = policies::letters(context.user, &report, request).await?;
    let stream = Target { stream: found.stream.clone(), db: target.db, group: None };
    let mut page = Page::live(&format!("Dead letters of {}", name(&group)), "groups");
    page.subtitle = spans!["Group ", target.link(), " of ", context.stream_link(&target), " · kept in "];
    page.subtitle.0.extend(match found.stream_entries {
        0 => vec![stream.stream_label().into()],
        entries => {
            vec![context.stream_link(&stream), format!(" ({})", counted(entries, "entry", "entries")).into()]
        }
    });
    let gaps = [&report.gaps[..], &found.gaps].concat();
    page.banners.extend(verdict::of_gaps(&gaps, context.now));
    page.banners.extend(found.streams_left_out.iter().map(|stream| {
        Banner::new(Tone::Warn, spans![format!("More may be in {}, which you may not read.", name(stream))])
    }));
    let may_have_dead_letters = !found.letters.is_empty() || found.next.or(from).is_some();
    if may_have_dead_letters && context.may("xgroup|redrive", &stream) {
        let offered = context.offered(&[Action::Policy(PolicyAction::Redrive)], &target, &gaps);
        page.actions.0.extend(offered.iter().map(|action| action.button(target.parameters())));
    }
    let if_empty = match (found.next, from) {
        (Some(_), _) => {
            "This part of the stream has only other entries. The search goes on with the next page."
        }
        (None, Some(_)) => "There are no more dead letters.",
        (None, None) => "The group has no dead letters.",
    };
    let mut blocks = vec![
        selectable(context, &target, &found, &gaps)
            .unwrap_or_else(|| Block::grid_or(table(context, &target, &found), if_empty)),
    ];
    let first_page = context.query.without(&["from"]);
    let mut pages = spans![];
    pages.0.extend(from.map(|_| Span::link("First page", link("letters", &first_page))));
    let next = |id: Id| link("letters", &first_page.clone().with("from", id.to_string()));
    pages.0.extend(found.next.map(|id| Span::link("Next page", next(id))));
    blocks.push(Block::Footer(pages));
    let (order, other) = if is_oldest_first {
        ("Oldest first", Span::link("Newest first", policy::letters_href(&target)))
    } else {
        ("Newest first", Span::link("Oldest first", format!("{}&oldest=true", policy::letters_href(&target))))
    };
    let aside =
        spans![Span::Muted(order.to_owned()), other, Span::link("Open the policy", policy::href(&target))];
    page.sections.push(Section::new("Dead letters", blocks).aside(aside));
    Ok(page)
}

/// The table with checkboxes, if the user can do anything with its rows.
fn selectable(
    context: &RequestContext<'_>,
    target: &Target,
    found: &DeadLetters,
    gaps: &[Gap],
) -> Option<Block> {
    let may =
        |command| found.letters.iter().any(|letter| context.user.may(command, target.db, &letter.stream.0));
    let actions = [(PolicyAction::RedriveChosen, "xgroup|redrive"), (PolicyAction::Discard, "xdel")];
    let actions: Vec<_> = actions
        .into_iter()
        .filter(|(_, command)| may(command))
        .map(|(action, _)| Action::Policy(action))
        .collect();
    let actions = Some(context.offered(&actions, target, gaps)).filter(|offered| !offered.is_empty())?;
    let mut grid = table(context, target, found);
    let mut form = Form::get(&link("change", &target.parameters()));
    for row in &mut grid.rows {
        row.cells[0].0.insert(0, Span::Checkbox(row.key.clone(), String::new()));
    }
    form.grid = Some(grid);
    Some(Block::Form(actions.iter().fold(form, |form, action| form.choice(action.label(), action.word()))))
}

pub fn table(context: &RequestContext<'_>, group: &Target, found: &DeadLetters) -> Grid {
    let row = |letter: &DeadLetter| {
        let stream = Target { stream: letter.stream.clone(), db: group.db, group: None };
        let reason = letter.reason.as_ref().map(|reason| {
            Span::Badge(name(reason), if reason.0 == "fatal" { Tone::Bad } else { Tone::Warn })
        });
        let cells = [
            spans![Span::Link(letter.entry.id.to_string(), stream.entry_href(letter.id))],
            spans![letter.added_at.map(|at| Span::ago(at, context.now))],
            spans![reason],
            spans![letter.deliveries],
            spans![letter.consumer.as_ref().map(name)],
            spans![letter.error.as_ref().map(ToString::to_string)],
            tables::fields(&letter.entry),
        ];
        Row::new(letter.id, cells)
    };
    let headings = [
        Heading::text("Entry"),
        Heading::text("Dead-lettered"),
        Heading::text("Reason"),
        Heading::numeric("Deliveries"),
        Heading::text("Consumer"),
        Heading::wide("Error"),
        Heading::wide("Fields"),
    ];
    Grid::new(headings, found.letters.iter().map(row))
}
