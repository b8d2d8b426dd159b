//! The default policies, and the way to a policy for a group that does not exist yet.

use rivermark_inspect::policy::{DefaultPolicyRow, PolicyOption};
use rivermark_inspect::question::DefaultPoliciesRequest;
use rivermark_inspect::{Failure, Parameters};

use super::policy;
use crate::context::{Action, PolicyAction, RequestContext};
use crate::html::{Block, Form, Grid, Heading, Input, Line, Page, Row, Section, Span, name, spans};

pub async fn page(context: &RequestContext<'_>) -> Result<Page, Failure> {
    let defaults = context.user.ask(DefaultPoliciesRequest).await?;
    let mut page = Page::live("Default policies", "policies");
    page.subtitle =
        spans!["A stream or a group gets a copy when it is created. The longest pattern that matches wins."];
    let may = |command| !context.is_read_only && context.user.may(command, 0, b"");
    let set = Action::Policy(PolicyAction::SetDefault);
    let remove = Action::Policy(PolicyAction::RemoveDefault);
    if may("xdefault|set") {
        page.actions.0.push(set.button(Parameters::default().with("new", "true")));
    }
    let row = |row: &DefaultPolicyRow| {
        let of = |wanted| {
            let line = policy::in_line(&row.options.only(wanted));
            if line.0.is_empty() { spans![None::<Span>] } else { line }
        };
        let mut cells = vec![
            spans![Span::Code(name(&row.pattern))],
            of(PolicyOption::OF_GROUP),
            of(PolicyOption::OF_STREAM),
        ];
        let pattern = || Parameters::default().with("pattern", &row.pattern);
        let buttons = [("xdefault|set", "Edit", set), ("xdefault|del", "Remove", remove)]
            .into_iter()
            .filter(|(command, ..)| may(command))
            .flat_map(|(_, label, action)| {
                [Span::Button(label.to_owned(), action.href(pattern())), " ".into()]
            });
        cells.push(Line(buttons.collect()));
        Row::new(&row.pattern, cells)
    };
    let mut headings = Vec::from(["Pattern", "For groups", "For streams"].map(Heading::wide));
    if may("xdefault|set") || may("xdefault|del") {
        headings.push(Heading::text("Change"));
    }
    let grid = Grid::new(headings, defaults.rows.iter().map(row));
    let if_empty =
        "There are none. With one, a program that creates its own groups gets retries and dead letters.";
    page.sections.push(Section::new("", [Block::grid_or(grid, if_empty)]));
    page.sections.extend((!context.is_read_only).then(creation));
    Ok(page)
}

fn creation() -> Section {
    let href = Action::Policy(PolicyAction::SetGroup).href(Parameters::default().with("create", "true"));
    let form = Form::get(&href)
        .input(Input::new("text", "name", "Stream").hint("jobs"))
        .input(Input::new("text", "group", "Group").hint("workers"))
        .input(Input::new("text", "db", "Database").hint("0"))
        .button("Set its policy");
    let text = "Defaults do not change groups that exist. Name one here, or a new one, which is then created with its stream.";
    Section::new(
        "Policy of one group",
        [Block::Text(spans![Span::Muted(text.to_owned())]), Block::Form(form)],
    )
}
