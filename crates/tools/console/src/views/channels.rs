//! The channels that have subscribers.

use rivermark_inspect::Failure;
use rivermark_inspect::question::ChannelsRequest;
use rivermark_output::human;

use crate::context::RequestContext;
use crate::html::{Block, Form, Grid, Heading, Input, Page, Row, Section, name, spans};

pub async fn page(context: &RequestContext<'_>) -> Result<Page, Failure> {
    let channels = context.user.ask(ChannelsRequest { pattern: context.query.text("match") }).await?;
    let mut page = Page::live("Channels", "channels");
    page.subtitle =
        spans!["Channels and patterns that have subscribers on any node. Messages are not stored."];
    let input = Input::new("search", "match", "Pattern").hint("news:*").value(context.query.text("match"));
    let rows = channels.rows.iter().map(|row| {
        Row::new(
            format!("{} {}", row.kind, row.name),
            [spans![name(&row.name)], spans![row.kind.as_str()], spans![row.subscribers]],
        )
    });
    let grid =
        Grid::new([Heading::wide("Name"), Heading::text("Kind"), Heading::numeric("Subscribers")], rows);
    let mut blocks = vec![
        Block::Form(Form::get("channels").input(input).button("Find")),
        Block::grid_or(grid, "There are none."),
    ];
    if let more @ 1.. = channels.matched - channels.rows.len() as u64 {
        blocks
            .push(Block::Footer(spans![format!("and {} more, with fewer subscribers", human::count(more))]));
    }
    page.sections.push(Section::new("", blocks));
    Ok(page)
}
