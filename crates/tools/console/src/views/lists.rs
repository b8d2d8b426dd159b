//! All streams and all groups, filtered, sorted and paged by the server.

use rivermark_inspect::{BacklogState, Column, Failure, ListRequest, Listing, Parameters, Text, link};
use rivermark_inspect::{GroupColumn, StreamColumn};
use rivermark_output::human;

use super::{tables, verdict};
use crate::context::{Action, RequestContext};
use crate::html::{Block, Form, Grid, Heading, Input, Page, Section, Span, counted, sentence, spans};

pub async fn streams(context: &RequestContext<'_>) -> Result<Page, Failure> {
    let request: ListRequest<StreamColumn> = request(context.query)?;
    let listing = context.user.ask(request.clone()).await?;
    let mut page = Page::live("Streams", "streams");
    page.banners.extend(verdict::of_gaps(&listing.gaps, context.now));
    page.banners.extend(verdict::of_invalid_times(listing.totals.invalid_times, None));
    if listing.matched == 0 && listing.gaps.is_empty() && request == ListRequest::default() {
        page.sections.push(first_steps(context));
        return Ok(page);
    }
    let entries = counted(listing.totals.entries, "entry", "entries");
    let bytes = human::bytes(listing.totals.bytes);
    page.subtitle =
        spans![counted(listing.matched, "stream", "streams"), format!(" with {entries} in {bytes}")];
    if listing.gaps.is_empty() {
        page.actions.0.extend(add_anywhere(context));
    }
    let list = List { path: "streams", query: context.query, request: &request };
    let grid = Grid {
        headings: list.sortable(tables::stream_columns()),
        ..tables::streams(&listing.rows, context.now)
    };
    page.sections.push(list.section(Block::grid_or(grid, "No stream matches."), &listing));
    Ok(page)
}

pub async fn groups(context: &RequestContext<'_>) -> Result<Page, Failure> {
    let mut request: ListRequest<GroupColumn> = request(context.query)?;
    let mut abandoned = 0;
    if request.states.is_empty() {
        let count =
            ListRequest { states: vec![BacklogState::Abandoned], offset: 0, limit: 0, ..request.clone() };
        abandoned = context.user.ask(count).await?.matched;
        request.states =
            BacklogState::ALL.into_iter().filter(|state| *state != BacklogState::Abandoned).collect();
    }
    let listing = context.user.ask(request.clone()).await?;
    let mut page = Page::live("Groups", "groups");
    page.banners.extend(verdict::of_gaps(&listing.gaps, context.now));
    let states = listing
        .totals
        .groups
        .iter()
        .rev()
        .map(|(state, count)| format!("{} {}", human::count(*count), state.name()));
    page.subtitle = spans![states.collect::<Vec<_>>().join(" · ")];
    let list = List { path: "groups", query: context.query, request: &request };
    let grid =
        Grid { headings: list.sortable(tables::group_columns()), ..tables::groups(context, &listing.rows) };
    let is_filtered = *context.query != Parameters::default();
    let if_empty =
        if is_filtered { "No group matches." } else { "No group is in use. Create one with XGROUP CREATE." };
    let mut section = list.section(Block::grid_or(grid, if_empty), &listing);
    if abandoned > 0 {
        let label = format!("Show {}", counted(abandoned, "abandoned group", "abandoned groups"));
        let href = link("groups", &context.query.without(&["offset"]).with("state", "abandoned"));
        section.blocks.push(Block::Footer(spans![Span::Link(label, href)]));
    }
    page.sections.push(section);
    Ok(page)
}

pub fn first_steps(context: &RequestContext<'_>) -> Section {
    if !context.user.is_unrestricted() {
        return Section::new("No streams", [Block::Empty(spans!["There are no streams that you may see."])]);
    }
    let mut blocks = vec![
        Block::Text(sentence(
            "a stream begins with its first entry. Add one with any Redis client, and it appears here",
        )),
        Block::Code(format!("{} XADD orders '*' item book quantity 2", context.backend.redis_cli())),
        Block::Text(sentence(
            "to bring your data over from Redis, run `rivermark import redis://HOST:6379 --values`",
        )),
    ];
    blocks.extend(add_anywhere(context).map(|button| Block::Text(spans![button])));
    Section::new("No streams yet", blocks)
}

fn add_anywhere(context: &RequestContext<'_>) -> Option<Span> {
    (!context.is_read_only && context.user.is_unrestricted())
        .then(|| Action::Add.button(Parameters::default()))
}

fn request<C: Column>(query: &Parameters) -> Result<ListRequest<C>, Failure> {
    let request = ListRequest::parse(query)?;
    Ok(ListRequest { pattern: request.pattern.as_ref().map(containing), ..request })
}

/// The pattern for what was typed into a search box. Without `*` or `?`, it finds the names that contain the text.
pub(super) fn containing(typed: &Text) -> Text {
    let typed = typed.0.trim_ascii();
    if typed.contains(&b'*') || typed.contains(&b'?') {
        return Text::of(typed);
    }
    let literal: Vec<u8> = typed.iter().flat_map(|byte| [b'\\', *byte]).collect();
    Text::of([b"*", &literal[..], b"*"].concat())
}

struct List<'a, C> {
    path: &'static str,
    query: &'a Parameters,
    request: &'a ListRequest<C>,
}

impl<C: Column> List<'_, C> {
    fn sortable(&self, columns: impl IntoIterator<Item = (C, Heading)>) -> Vec<Heading> {
        let sortable = |(column, mut heading): (C, Heading)| {
            let is_sorted = column == self.request.sort;
            let reverse = self.request.reverse;
            let query = self.query.without(&["sort", "reverse", "offset"]).with("sort", column.name());
            heading.href =
                Some(link(self.path, &query.with_all("reverse", (is_sorted && !reverse).then_some("true"))));
            let ascends = matches!(column.name(), "stream" | "group") != reverse;
            heading.order = is_sorted.then_some(if ascends { "ascending" } else { "descending" });
            heading
        };
        columns.into_iter().map(sortable).collect()
    }

    fn section<Row>(&self, rows: Block, listing: &Listing<Row>) -> Section {
        let input = Input::new("search", "match", "Name contains, or matches")
            .hint("orders:*")
            .value(self.query.text("match"));
        let filter = Form::get(&link(self.path, &self.query.without(&["match", "offset"])))
            .input(input)
            .button("Filter");
        let offset = self.request.offset;
        let limit = self.request.limit;
        let at = |offset: usize| {
            link(self.path, &self.query.without(&["offset"]).with("offset", offset.to_string()))
        };
        let end = (offset + listing.rows.len()) as u64;
        let [first, last, all] = [offset as u64 + 1, end, listing.matched].map(human::count);
        let mut pager = spans![Span::Muted(if listing.rows.is_empty() {
            String::new()
        } else {
            format!("{first}–{last} of {all}")
        })];
        if offset > 0 {
            pager.0.push(Span::link("Previous", at(offset.saturating_sub(limit))));
        }
        if end < listing.matched {
            pager.0.push(Span::link("Next", at(offset + limit)));
        }
        let pager = (pager.0.len() > 1).then_some(Block::Footer(pager));
        Section::new("", [Block::Form(filter), rows].into_iter().chain(pager))
    }
}
