//! Search in the entries of a stream.
//!
//! A page is one step of the search. Its links carry the cursor and the totals so far, so the node keeps no state. The
//! script follows the continuation until the page is full.

use rivermark_inspect::search::{Excerpt, Match, SearchRequest, SearchResults, Skipped};
use rivermark_inspect::{EntriesRequest, Failure, Id, Parameters, Text, link};
use rivermark_output::human;

use super::tables;
use crate::context::{RequestContext, Target};
use crate::html::{
    Banner, Block, Form, Grid, Heading, Input, Line, Page, Row, Section, Span, Tone, counted, name, sentence,
    spans,
};

const ROWS: usize = 50;
const INPUTS: [&str; 4] = ["contains", "where", "from", "to"];
const EXAMPLES: [(&str, &str); 8] = [
    ("status = paid", "a field with exactly this value. Put quotes around a value with spaces"),
    ("error ~ timeout", "a field that contains the text"),
    ("error", "entries that have the field"),
    ("payload.order.id = 9007199254741000", "a path into the JSON in a field. Numbers compare exactly"),
    ("$.order.id = 42", "the same in any field"),
    ("payload.items[*].price > 100", "any element of an array. Also !=, <, <= and >="),
    ("created >= 2026-02-09T10:00", "times in ISO 8601, or since 1970 in any unit"),
    ("status = paid and total >= 20", "entries that meet both conditions"),
];

/// What the earlier steps of the search have done.
struct Progress {
    searched: usize,
    matched: usize,
    /// The rows that the browser already shows, to which the script adds those of this step.
    shown: usize,
    skipped: Skipped,
}

/// The form on the page of a stream.
pub fn short_form(target: &Target) -> Form {
    filter_inputs(target, &Parameters::default()).button("Search")
}

fn filter_inputs(target: &Target, query: &Parameters) -> Form {
    let contains = Input::new("search", "contains", "Any value contains").hint("timeout");
    let conditions = Input::new("search", "where", "Field or JSON path").hint("payload.order.id = 42");
    Form::get(&link("search", &target.parameters()))
        .input(contains.value(query.text("contains")))
        .input(conditions.value(query.text("where")))
}

pub async fn page(context: &RequestContext<'_>) -> Result<Page, Failure> {
    let target = context.stream()?;
    let query = context.query;
    let mut page = Page { tab: "streams", continuation: Some(String::new()), ..Page::dialog("Search") };
    page.subtitle = spans!["In the entries of ", context.stream_link(&target), ", newest first"];
    let bound =
        |name, label| Input::new("text", name, label).hint("2026-02-09T10:00").value(query.text(name));
    let form = filter_inputs(&target, query)
        .input(bound("from", "From an id or a time (UTC)"))
        .input(bound("to", "To an id or a time (UTC)"));
    page.sections.push(Section::new("", [Block::Form(form.button("Search"))]));
    if query.word("contains").or(query.word("where")).is_none() {
        page.sections.push(examples());
        return Ok(page);
    }
    let number = |name, max| query.number(name, 0..=max).map(Option::unwrap_or_default);
    let max = usize::MAX / 2;
    let before = Progress {
        searched: number("searched", max)?,
        matched: number("matched", max)?,
        shown: number("shown", ROWS - 1)?,
        skipped: Skipped {
            undecoded: number("undecoded", max)? as u64,
            incomparable: number("incomparable", max)? as u64,
            without_field: number("without-field", max)? as u64,
        },
    };
    match search(context, &target, ROWS - before.shown).await {
        Ok(results) => show(&mut page, context, &target, &before, &results),
        // The form stays, with what was typed.
        Err(Failure::Invalid(message)) => {
            page.banners.push(Banner::new(Tone::Bad, sentence(&message)));
            page.sections.push(examples());
        }
        Err(other) => return Err(other),
    }
    Ok(page)
}

async fn search(
    context: &RequestContext<'_>,
    target: &Target,
    limit: usize,
) -> Result<SearchResults, Failure> {
    let typed = INPUTS.into_iter().chain(["cursor"]).fold(Parameters::default(), |typed, name| {
        // Pasted text often has spaces around it.
        typed.with_all(name, context.query.all(name).map(|text| text.0.trim_ascii()))
    });
    let request = SearchRequest::parse(&typed.with("stream", &target.stream))?;
    let scope = EntriesRequest { from: request.scope.from, to: request.scope.to, limit, ..target.entries() };
    if scope.from.or(scope.to).is_some() && request.cursor.is_none() {
        let newest = context.user.ask(EntriesRequest { limit: 1, ..target.entries() }).await?.entries;
        for (entry, bound) in newest.iter().flat_map(|entry| [(entry, "from"), (entry, "to")]) {
            entry.id.check_position(&context.query.word(bound).unwrap_or_default())?;
        }
    }
    context.user.ask(SearchRequest { scope, ..request }).await
}

fn show(
    page: &mut Page,
    context: &RequestContext<'_>,
    target: &Target,
    before: &Progress,
    results: &SearchResults,
) {
    let found = results.entries.len();
    let total = Progress {
        searched: before.searched + results.searched as usize,
        matched: before.matched + found,
        shown: before.shown + found,
        skipped: before.skipped.plus(results.skipped),
    };
    let Skipped { undecoded, incomparable, without_field } = total.skipped;
    let counts = [("undecoded", undecoded), ("incomparable", incomparable), ("without-field", without_field)];
    let next = results.cursor.map(|cursor| {
        let query = context.query.without(&["cursor", "searched", "matched", "shown"]);
        (counts.iter().filter(|(_, count)| *count > 0))
            .fold(query, |query, (name, count)| query.without(&[name]).with(name, count.to_string()))
            .with("cursor", cursor.to_string())
            .with("searched", total.searched.to_string())
            .with("matched", total.matched.to_string())
    });
    if let Some(next) = next.clone()
        && total.shown < ROWS
    {
        page.continuation = Some(link("search", &next.with("shown", total.shown.to_string())));
    }
    page.banners.extend(results.gaps.iter().map(|gap| {
        let headline =
            format!("A follower of shard {} was searched, so the newest entries may be missing.", gap.shard);
        Banner::new(Tone::Warn, spans![headline]).line(sentence(&gap.reason))
    }));
    let rows = results.entries.iter().map(|found| row(target, found, context.now));
    let grid = Grid::new([Heading::text("Id"), Heading::text("Added"), Heading::wide("Fields")], rows);
    let mut blocks = vec![match (total.shown, total.matched, &next) {
        (1.., ..) => Block::Grid(grid),
        (_, _, Some(_)) => Block::Empty(spans!["No match here so far."]),
        (_, 0, None) => Block::Empty(spans!["No entry matches."]),
        (_, _, None) => Block::Empty(spans!["No older entry matches."]),
    }];
    let warnings = total.skipped.warnings(total.searched as u64);
    blocks.extend(warnings.iter().map(|warning| Block::Footer(sentence(warning))));
    blocks.extend(
        next.map(|next| Block::Footer(spans![Span::link("Search older entries", link("search", &next))])),
    );
    let title = counted(total.matched as u64, "match", "matches")
        + if results.cursor.is_some() { " so far" } else { "" };
    page.sections.push(Section::new(&title, blocks).aside(extent(
        total.searched as u64,
        results,
        context.now,
    )));
}

/// Says how far the search has come.
fn extent(searched: u64, results: &SearchResults, now: u64) -> Line {
    let (Some(reached), Some(_)) = (results.searched_to, &results.cursor) else {
        return spans![format!("Search complete: {} searched", counted(searched, "entry", "entries"))];
    };
    let all = searched + results.remaining.unwrap_or(0);
    let position = Id::time(reached).map_or_else(|| reached.to_string().into(), |at| Span::time(at, now));
    let entries = format!("{} entries,", human::count(all));
    let percent = (searched as f64 * 100.0 / all as f64) as u64;
    spans![
        Span::Meter(format!("Searched {}", human::count(searched)), entries, percent, Tone::Plain),
        "back to ",
        position
    ]
}

/// Fields that matched show the match instead of their beginning, even if the list would leave them out.
fn row(target: &Target, Match { entry, excerpts }: &Match, now: u64) -> Row {
    let mut fields = tables::fields(entry);
    let mut left_out = Vec::new();
    for excerpt in excerpts.iter().rev() {
        if excerpt.field < entry.fields.len() {
            fields.0[excerpt.field] = marked(excerpt);
        } else {
            left_out.push(marked(excerpt));
        }
    }
    fields.0.extend(left_out.into_iter().flat_map(|span| [" ".into(), span]));
    let id = Span::Link(entry.id.to_string(), target.entry_href(entry.id));
    Row::new(entry.id, [spans![id], spans![entry.added_at.map(|at| Span::time(at, now))], fields])
}

fn marked(excerpt: &Excerpt) -> Span {
    let Excerpt { before, matched, after, offset, value_bytes, .. } = excerpt;
    let text = |part: &Text| part.readable().map_or_else(|| part.to_string(), str::to_owned);
    let end = offset + (before.0.len() + matched.0.len() + after.0.len()) as u64;
    let rest =
        if end < *value_bytes { format!("… ({})", human::bytes(*value_bytes)) } else { String::new() };
    let encoding = excerpt.encoding.as_ref().map(|encoding| format!("({encoding}) ")).unwrap_or_default();
    let start = encoding + if *offset > 0 { "…" } else { "" };
    Span::Excerpt(name(&excerpt.name), start + &text(before), text(matched), text(after) + &rest)
}

fn examples() -> Section {
    let rows = EXAMPLES.map(|(example, meaning)| {
        Row::new(example, [spans![Span::Code(example.to_owned())], spans![meaning]])
    });
    Section::new(
        "Examples",
        [Block::Grid(Grid::new([Heading::text("Field or JSON path"), Heading::wide("Finds")], rows))],
    )
}
