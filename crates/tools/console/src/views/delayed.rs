//! The entries of a stream that are not due yet.

use rivermark_inspect::{EntriesRequest, Failure, link};

use super::{tables, verdict};
use crate::context::{Action, RequestContext, Target};
use crate::html::{Block, Form, Page, Section, Span, spans};

pub fn link_to(target: &Target) -> Span {
    Span::link("Show the delayed entries", link("delayed", &target.parameters()))
}

pub async fn page(context: &RequestContext<'_>) -> Result<Page, Failure> {
    let target = context.stream()?;
    let from = context.query.span("from")?.map(|(first, _)| first);
    let found = context.user.ask(EntriesRequest { delayed: true, from, ..target.entries() }).await?;
    let mut page = Page::live("Delayed entries", "streams");
    page.subtitle = spans!["Of ", context.stream_link(&target), ", the earliest first"];
    page.banners.extend(verdict::of_gaps(&found.gaps, context.now));
    let mut grid = tables::delayed(&found.entries, context.now);
    let mut blocks = Vec::new();
    if grid.rows.is_empty() || context.offered(&[Action::DeleteEntries], &target, &found.gaps).is_empty() {
        blocks.push(Block::grid_or(grid, "There are none."));
    } else {
        for row in &mut grid.rows {
            row.cells[0].0.insert(0, Span::Checkbox(row.key.clone(), String::new()));
        }
        let mut form = Form::get(&link("change", &target.parameters()));
        form.grid = Some(grid);
        blocks.push(Block::Form(form.choice("Cancel the selected", Action::DeleteEntries.word())));
    }
    if found.more
        && let Some(next) = found.entries.last().and_then(|entry| entry.id.0.successor())
    {
        let href = link("delayed", &target.parameters().with("from", next.to_string()));
        blocks.push(Block::Footer(spans![Span::link("Next", href)]));
    }
    page.sections.push(Section::new("", blocks));
    Ok(page)
}
