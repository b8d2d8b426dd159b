//! The libraries of Lua functions, and the source of a script.

use rivermark_inspect::question::ScriptRequest;
use rivermark_inspect::{Failure, Parameters, link};

use crate::context::RequestContext;
use crate::html::{Block, Page, Section, Span, name, spans};

pub fn page(context: &RequestContext<'_>) -> Result<Page, Failure> {
    let mut page = Page::live("Functions", "functions");
    page.subtitle = spans![
        "The libraries that FUNCTION LOAD has stored. Slow links to the scripts of EVAL that were slow or aborted."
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

pub async fn script(context: &RequestContext<'_>) -> Result<Page, Failure> {
    let sha1 = context.query.text("sha1").ok_or_else(|| "the URL has no `sha1` parameter".to_owned())?;
    let mut page = Page { tab: "slow", subtitle: spans![Span::Code(name(&sha1))], ..Page::dialog("Script") };
    let source = context.user.ask(ScriptRequest { sha1 }).await?;
    let code = source.readable().map_or_else(|| source.to_string(), str::to_owned);
    page.sections.push(Section::new("Source", [Block::Code(code)]));
    Ok(page)
}

/// A link to the source of a script, or without a SHA1 to that of the functions, if the user may follow it.
pub(super) fn source_link(context: &RequestContext<'_>, sha1: Option<&[u8]>) -> Option<Span> {
    let may_see = ScriptRequest::COMMANDS.iter().all(|command| context.user.may(command, 0, b""));
    let href =
        sha1.map_or("functions".to_owned(), |sha1| link("script", &Parameters::default().with("sha1", sha1)));
    may_see.then(|| Span::link("Source", href))
}
