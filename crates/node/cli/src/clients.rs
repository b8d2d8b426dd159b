//! `rivermark clients`.

use std::process::ExitCode;

use clap::Args;
use rivermark_inspect::clients::{CLIENT_ROWS_MAX, ClientListing, ClientRow};
use rivermark_inspect::{Parameters, Preview, Text, link};
use rivermark_output::human::{bytes, count, duration};
use rivermark_output::{say, say_err};

use crate::change::Consent;
use crate::client::{Client, ReadEndpoint};
use crate::inspect::{Verdict, table, text, with_client};
use crate::policy::Access;
use crate::table::{ReportFormat, Table};

pub const EXAMPLES: &str = "\
Examples:
  rivermark clients --sort memory
  rivermark clients --for-user billing
  rivermark clients --for-user billing --close";

#[derive(Debug, Args)]
pub struct ClientsArguments {
    /// Only the connections of this user
    #[arg(long, value_name = "NAME", value_parser = text())]
    for_user: Option<Text>,
    /// Only those whose address, name, user, library or last command contains this text
    #[arg(long, value_name = "TEXT", value_parser = text(), conflicts_with = "close")]
    contains: Option<Text>,
    /// Only those of this node or router
    #[arg(long, value_name = "ID", conflicts_with = "close")]
    node: Option<u64>,
    /// The column to sort by, descending
    #[arg(long, value_name = "COLUMN", default_value = "age", value_parser = ["age", "idle", "commands", "memory"])]
    sort: String,
    /// How many connections to show
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 50, value_parser = clap::value_parser!(u64).range(..=CLIENT_ROWS_MAX as u64))]
    limit: u64,
    /// Close all connections of the user. Its programs can connect again, unless you turn the user off first
    #[arg(long, requires = "for_user")]
    close: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    access: Access,
}

pub fn run(arguments: &ClientsArguments, read_endpoint: ReadEndpoint) -> ExitCode {
    with_client(&arguments.access.connection, read_endpoint, async |client| {
        let listing = list(client, arguments).await?;
        let format = arguments.access.format;
        if let Some(user) = arguments.for_user.as_ref().filter(|_| arguments.close) {
            let preview = Preview {
                lines: vec![format!(
                    "This closes all connections of the user {user} ({} now).",
                    count(listing.matched)
                )],
                command: vec![Text::of("CLIENT"), Text::of("KILL"), Text::of("USER"), user.clone()],
            };
            let describe = |closed| format!("closed connections: {}", count(closed));
            return arguments.consent.run(client, 0, &preview, format, describe).await;
        }
        match format {
            ReportFormat::Json => say!("{}", table::json(&listing)?),
            ReportFormat::Table => say!("{}", client_table(&listing.rows).for_stdout()),
        }
        if listing.matched > listing.rows.len() as u64 {
            say_err!(
                "showing {} of {} connections; --limit shows more",
                listing.rows.len(),
                count(listing.matched)
            );
        }
        for gap in &listing.gaps {
            say_err!("rivermark: {}", gap.reason);
        }
        Ok(if listing.gaps.is_empty() { Verdict::Done } else { Verdict::Unknown })
    })
}

async fn list(client: &Client, arguments: &ClientsArguments) -> anyhow::Result<ClientListing> {
    let parameters = Parameters::default()
        .with_all("user", &arguments.for_user)
        .with_all("contains", &arguments.contains)
        .with_all("node", arguments.node.map(|node| node.to_string()))
        .with("sort", &arguments.sort)
        .with("limit", arguments.limit.to_string());
    client.ask(&link("/v1/clients", &parameters)).await
}

fn client_table(rows: &[ClientRow]) -> Table {
    let cells = |row: &ClientRow| {
        [
            row.user.to_string(),
            row.address.clone(),
            row.name.to_string(),
            row.last_command.as_deref().unwrap_or_default().replace('|', " ").to_uppercase(),
            row.node.to_string(),
            row.db.to_string(),
            duration(row.age_ms),
            duration(row.idle_ms),
            count(row.commands),
            bytes(row.memory_bytes),
        ]
    };
    let header =
        ["USER", "ADDRESS", "NAME", "LAST COMMAND", "NODE", "DB", "AGE", "IDLE", "COMMANDS", "MEMORY"];
    Table::new(header, 4, rows.iter().map(cells))
}
