//! The libraries of Lua functions.

use rivermark_inspect::Failure;

use crate::context::RequestContext;
use crate::html::{Block, Page, Section, spans};

pub fn page(context: &RequestContext<'_>) -> Result<Page, Failure> {
    let mut page = Page::live("Functions", "functions");
    page.subtitle = spans![
        "The libraries that FUNCTION LOAD has stored. Scripts of EVAL are only cached, and not listed."
    ];
    for library in context.user.libraries()? {
        let functions = Block::Text(spans![format!("Functions: {}", library.functions.join(", "))]);
        page.sections.push(Section::new(
            library.name.as_str(),
            [
                functions,
                Block::Code(library.code.readable().map_or_else(|| library.code.to_string(), str::to_owned)),
            ],
        ));
    }
    if page.sections.is_empty() {
        page.sections.push(Section::new("", [Block::Empty(spans!["There are none."])]));
    }
    Ok(page)
}
