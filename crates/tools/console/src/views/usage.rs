//! Who uses what: databases, the prefixes of their keys, and users.

use rivermark_inspect::usage::{DatabaseRow, UsageRequest, UserUsageRow};
use rivermark_inspect::{Failure, Parameters, link};
use rivermark_output::human;

use crate::context::RequestContext;
use crate::html::{
    Banner, Block, Grid, Heading, Line, Page, Row, Section, Span, Tone, name, sentence, spans,
};

pub async fn page(context: &RequestContext<'_>) -> Result<Page, Failure> {
    let usage = context.user.ask(UsageRequest).await?;
    let mut page = Page::live("Usage", "usage");
    page.subtitle = sentence(
        "sizes are those of one replica, before compression. Set limits with `rivermark limits set` or `XLIMIT SET`",
    );
    page.banners.extend(usage.gaps.iter().map(|gap| Banner::new(Tone::Warn, sentence(gap))));
    page.sections
        .push(Section::new("Databases", [Block::grid_or(databases(&usage.databases), "There are no keys.")]));
    let prefixes = prefixes(&usage.databases);
    if !prefixes.rows.is_empty() {
        page.sections
            .push(Section::new("Largest prefixes", [Block::Grid(prefixes)]).aside(spans!["Estimates"]));
    }
    let users = Block::grid_or(users(&usage.users), "No client has connected.");
    page.sections.push(Section::new("Users", [users]).aside(spans!["Since each node started"]));
    Ok(page)
}

fn databases(all: &[DatabaseRow]) -> Grid {
    let row = |row: &DatabaseRow| {
        let cells = [
            spans![row.db.to_string()],
            spans![row.keys],
            size(row.memory_bytes, row.memory_limit),
            size(row.disk_bytes, row.disk_limit),
            spans![row.limits()],
        ];
        Row::new(row.db, cells)
    };
    let [keys, memory, disk] = ["Keys", "Memory", "Disk"].map(Heading::numeric);
    Grid::new([Heading::text("Database"), keys, memory, disk, Heading::wide("Limits")], all.iter().map(row))
}

fn size(bytes: u64, limit: Option<u64>) -> Line {
    let mut line = spans![human::bytes(bytes)];
    line.0.extend(limit.map(|limit| Span::Bar((bytes.saturating_mul(100) / limit).min(100))));
    line
}

fn prefixes(databases: &[DatabaseRow]) -> Grid {
    let all = databases.iter().flat_map(|database| database.prefixes.iter().map(|row| (database.db, row)));
    let rows = all.map(|(db, row)| {
        let cells = [
            spans![Span::Code(name(&row.prefix))],
            spans![db.to_string()],
            spans![row.keys],
            spans![human::bytes(row.memory_bytes)],
            spans![human::bytes(row.disk_bytes)],
        ];
        Row::new(format!("{db} {}", row.prefix), cells)
    });
    Grid::new(
        [Heading::wide("Prefix")]
            .into_iter()
            .chain(["Database", "Keys", "Memory", "Disk"].map(Heading::numeric)),
        rows,
    )
}

fn users(all: &[UserUsageRow]) -> Grid {
    let row = |row: &UserUsageRow| {
        let clients = link("clients", &Parameters::default().with_all("user", Some(&row.user)));
        let cells = [
            spans![Span::Link(name(&row.user), clients)],
            spans![row.connections],
            spans![row.subscriptions],
            spans![row.commands],
            spans![human::bytes(row.written_bytes)],
            spans![human::duration(row.script_micros / 1000)],
            spans![row.refusals],
            spans![row.limits()],
        ];
        Row::new(&row.user, cells)
    };
    let numbers = ["Connections", "Subscriptions", "Commands", "Written", "Script time", "Refusals"]
        .map(Heading::numeric);
    let headings =
        [Heading::text("User")].into_iter().chain(numbers).chain([Heading::wide("Limits at each node")]);
    Grid::new(headings, all.iter().map(row))
}
