//! The client connections of all nodes.

use rivermark_inspect::clients::{CLIENT_ROWS_MAX, ClientColumn, ClientListing, ClientRow, ClientsRequest};
use rivermark_inspect::{Failure, Parameters, Text, link};
use rivermark_output::human;

use crate::context::{Action, RequestContext};
use crate::html::{
    Banner, Block, Form, Grid, Heading, Input, Line, Page, Row, Section, Span, Tone, counted, name, sentence,
    spans,
};

pub async fn page(context: &RequestContext<'_>) -> Result<Page, Failure> {
    let query = context.query;
    let request = ClientsRequest::parse(context.query)?;
    let listing = context.user.ask(request.clone()).await?;
    let mut page = Page::live("Clients", "clients");
    let place = request.node.map(|node| format!(" to node {node}")).unwrap_or_default();
    page.subtitle = spans![
        counted(listing.matched, "connection", "connections"),
        format!("{place}, {} blocked in a read", human::count(listing.blocked))
    ];
    let toggle = link(
        "clients",
        &query.without(&["blocked", "offset"]).with_all("blocked", (!request.blocked).then_some("1")),
    );
    page.actions =
        spans![Span::link(if request.blocked { "Blocked or not" } else { "Only blocked" }, toggle)];
    if !listing.gaps.is_empty() {
        let lines = listing.gaps.iter().map(|gap| sentence(&gap.reason)).collect();
        page.banners
            .push(Banner { lines, ..Banner::new(Tone::Plain, spans!["Some connections are missing here."]) });
    }
    let contains = Input::new("search", "contains", "Address, name, user, library or command").hint("worker");
    let filter = Form::get(&link("clients", &query.without(&["contains", "node", "offset"])))
        .input(contains.value(query.text("contains")))
        .input(Input::new("number", "node", "Node").hint("all").value(query.text("node")))
        .button("Filter");
    let grid = Block::grid_or(grid(context, &request, &listing.rows), "No connection matches.");
    let blocks = [Block::Form(filter), grid].into_iter().chain(pager(query, &request, &listing));
    page.sections.push(Section::new("", blocks));
    Ok(page)
}

fn grid(context: &RequestContext<'_>, request: &ClientsRequest, rows: &[ClientRow]) -> Grid {
    let may_close = !context.is_read_only && context.user.may("client|kill", 0, b"");
    let sortable = |(column, label): (ClientColumn, &str)| {
        let is_sorted = column == request.sort;
        let mut heading = Heading::numeric(label);
        let sorted = context.query.without(&["sort", "reverse", "offset"]).with("sort", column.name());
        heading.href = Some(link(
            "clients",
            &sorted.with_all("reverse", (is_sorted && !request.reverse).then_some("1")),
        ));
        heading.order = is_sorted.then_some(if request.reverse { "ascending" } else { "descending" });
        heading
    };
    let numbers = [
        (ClientColumn::Age, "Age"),
        (ClientColumn::Idle, "Idle"),
        (ClientColumn::Commands, "Commands"),
        (ClientColumn::Memory, "Memory"),
    ];
    let headings =
        [Heading::wide("Client"), Heading::text("Node"), Heading::text("User"), Heading::wide("Library")];
    let headings = headings.into_iter().chain([Heading::text("Last command")]).chain(numbers.map(sortable));
    let row = |row: &ClientRow| {
        let mut cells = vec![
            identity(row),
            spans![row.node.to_string()],
            spans![name(&row.user)],
            spans![library(row)],
            activity(row),
            spans![human::duration(row.age_ms)],
            spans![human::duration(row.idle_ms)],
            spans![row.commands],
            spans![human::bytes(row.memory_bytes)],
        ];
        let close = Span::Button("Close".to_owned(), Action::CloseClient.href(parameters(row)));
        if may_close {
            cells.push(spans![close]);
        }
        Row::new(format!("{} {}", row.node, row.id), cells)
    };
    Grid::new(headings.chain(may_close.then(|| Heading::numeric("Action"))), rows.iter().map(row))
}

/// Names the connection in the link that closes it.
pub fn parameters(row: &ClientRow) -> Parameters {
    Parameters::default()
        .with("node", row.node.to_string())
        .with("id", row.id.to_string())
        .with("address", &row.address)
}

pub fn identity(row: &ClientRow) -> Line {
    let label = given(&row.name).map(|name| Span::Text(name + " "));
    Line(label.into_iter().chain([Span::Code(row.address.clone())]).collect())
}

pub fn activity(row: &ClientRow) -> Line {
    let mut line = spans![row.last_command.as_ref().map(|command| command.replace('|', " ").to_uppercase())];
    if row.is_blocked {
        line.0.extend([" ".into(), Span::Badge("blocked".to_owned(), Tone::Plain)]);
    }
    line
}

fn library(row: &ClientRow) -> Option<String> {
    given(&row.library).map(|library| format!("{library} {}", row.library_version))
}

fn given(text: &Text) -> Option<String> {
    (!text.0.is_empty()).then(|| text.to_string())
}

fn pager(query: &Parameters, request: &ClientsRequest, listing: &ClientListing) -> Option<Block> {
    let ClientsRequest { offset, limit, .. } = *request;
    let at = |offset: usize| link("clients", &query.without(&["offset"]).with("offset", offset.to_string()));
    let end = (offset + listing.rows.len()) as u64;
    let [first, last, all] = [offset as u64 + 1, end, listing.matched].map(human::count);
    let position = if listing.rows.is_empty() { String::new() } else { format!("{first}–{last} of {all}") };
    let mut pager = spans![Span::Muted(position)];
    if offset > 0 {
        pager.0.push(Span::link("Previous", at(offset.saturating_sub(limit))));
    }
    if end < listing.matched {
        pager.0.push(match offset + 2 * limit {
            ..=CLIENT_ROWS_MAX => Span::link("Next", at(offset + limit)),
            _ => "Filter to see the others".into(),
        });
    }
    (pager.0.len() > 1).then_some(Block::Footer(pager))
}
