//! `rivermark usage` and `rivermark limits list | set`.

use std::process::ExitCode;

use anyhow::ensure;
use clap::{ArgGroup, Args, Subcommand};
use rivermark_inspect::Text;
use rivermark_inspect::usage::{DatabaseRow, Usage, UserUsageRow};
use rivermark_output::human::{bytes, count, duration};
use rivermark_output::{say, say_err};

use crate::change::send;
use crate::client::{Client, ReadEndpoint};
use crate::inspect::{Verdict, table, text, with_client};
use crate::policy::Access;
use crate::table::{ReportFormat, Table};

pub const EXAMPLES: &str = "\
Examples:
  rivermark usage
  rivermark usage --json";

pub const LIMITS_EXAMPLES: &str = "\
Examples:
  rivermark limits list
  rivermark limits set --db 1 --memory 500mb --disk 20gb
  rivermark limits set --for-user billing --connections 200 --write-rate 5mb";

#[derive(Debug, Subcommand)]
pub enum LimitsCommand {
    /// List the databases and users that have limits
    List(Box<Access>),
    /// Change limits of a database or a user. 0 removes a limit
    Set(Box<SetArguments>),
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("owner").required(true)))]
pub struct SetArguments {
    /// The database to limit, in the whole cluster
    #[arg(long, group = "owner", value_name = "INDEX")]
    db: Option<u8>,
    /// Memory for its values, groups and pending entries, such as 500mb
    #[arg(long, value_name = "SIZE", conflicts_with = "for_user")]
    memory: Option<String>,
    /// Disk space for all its data, before compression
    #[arg(long, value_name = "SIZE", conflicts_with = "for_user")]
    disk: Option<String>,
    /// The user to limit, at each node and router
    #[arg(long, group = "owner", value_name = "NAME", value_parser = text())]
    for_user: Option<Text>,
    /// How many connections the user may have
    #[arg(long, value_name = "COUNT", conflicts_with = "db")]
    connections: Option<String>,
    /// How many channels and patterns it may subscribe to
    #[arg(long, value_name = "COUNT", conflicts_with = "db")]
    subscriptions: Option<String>,
    /// How much it may write in a second, such as 5mb
    #[arg(long, value_name = "SIZE", conflicts_with = "db")]
    write_rate: Option<String>,
    /// For what part of the time its scripts may run
    #[arg(long, value_name = "PERCENT", conflicts_with = "db")]
    script_share: Option<String>,
    #[command(flatten)]
    access: Access,
}

pub fn show(access: &Access, read_endpoint: ReadEndpoint) -> ExitCode {
    with_client(&access.connection, read_endpoint, async |client| {
        let usage = fetch(client).await?;
        match access.format {
            ReportFormat::Json => say!("{}", table::json(&usage)?),
            ReportFormat::Table => {
                let all = [databases(&usage.databases), prefixes(&usage.databases), users(&usage.users)];
                let shown = all.iter().filter(|it| !it.is_empty()).map(Table::for_stdout);
                say!("{}", Vec::from_iter(shown).join("\n\n"));
            }
        }
        for gap in &usage.gaps {
            say_err!("rivermark: {gap}");
        }
        Ok(if usage.gaps.is_empty() { Verdict::Done } else { Verdict::Unknown })
    })
}

pub fn run_limits(command: &LimitsCommand, read_endpoint: ReadEndpoint) -> ExitCode {
    let access = match command {
        LimitsCommand::List(access) => &**access,
        LimitsCommand::Set(arguments) => &arguments.access,
    };
    with_client(&access.connection, read_endpoint, async |client| {
        if let LimitsCommand::Set(arguments) = command {
            send(client, 0, arguments.command()?).await?;
        }
        let mut usage = fetch(client).await?;
        usage.databases.retain(|row| !row.limits().is_empty());
        usage.users.retain(|row| !row.limits().is_empty());
        let of_databases = usage.databases.iter().map(|row| [format!("database {}", row.db), row.limits()]);
        let of_users = usage.users.iter().map(|row| [format!("user {}", row.user), row.limits()]);
        let limits = Table::new(["OWNER", "LIMITS"], 2, of_databases.chain(of_users));
        match access.format {
            ReportFormat::Json => say!("{}", table::json(&usage)?),
            ReportFormat::Table if limits.is_empty() => say!("there are no limits"),
            ReportFormat::Table => say!("{}", limits.for_stdout()),
        }
        Ok(Verdict::Done)
    })
}

impl SetArguments {
    /// The node checks the values.
    fn command(&self) -> anyhow::Result<Vec<Text>> {
        let mut words = vec![Text::of("XLIMIT"), Text::of("SET")];
        words.extend(self.db.into_iter().flat_map(|db| [Text::of("DB"), Text::of(db.to_string())]));
        words.extend(self.for_user.iter().flat_map(|name| [Text::of("USER"), name.clone()]));
        let owner_words = words.len();
        for (option, value) in [
            ("MEMORY", &self.memory),
            ("DISK", &self.disk),
            ("CONNECTIONS", &self.connections),
            ("SUBSCRIPTIONS", &self.subscriptions),
            ("WRITE-RATE", &self.write_rate),
            ("SCRIPT-SHARE", &self.script_share),
        ] {
            words.extend(value.iter().flat_map(|value| [Text::of(option), Text::of(value)]));
        }
        ensure!(words.len() > owner_words, "name a limit, such as --memory 500mb or --connections 200");
        Ok(words)
    }
}

async fn fetch(client: &Client) -> anyhow::Result<Usage> {
    client.ask("/v1/usage").await
}

fn databases(rows: &[DatabaseRow]) -> Table {
    let cells = |row: &DatabaseRow| {
        [row.db.to_string(), row.limits(), count(row.keys), bytes(row.memory_bytes), bytes(row.disk_bytes)]
    };
    Table::new(["DB", "LIMITS", "KEYS", "MEMORY", "DISK"], 2, rows.iter().map(cells))
}

fn prefixes(databases: &[DatabaseRow]) -> Table {
    let all = databases.iter().flat_map(|database| database.prefixes.iter().map(|row| (database.db, row)));
    let rows = all.map(|(db, row)| {
        [
            row.prefix.to_string(),
            db.to_string(),
            count(row.keys),
            bytes(row.memory_bytes),
            bytes(row.disk_bytes),
        ]
    });
    Table::new(["PREFIX (ESTIMATED)", "DB", "KEYS", "MEMORY", "DISK"], 1, rows)
}

fn users(rows: &[UserUsageRow]) -> Table {
    let cells = |row: &UserUsageRow| {
        [
            row.user.to_string(),
            row.limits(),
            count(row.connections),
            count(row.subscriptions),
            count(row.commands),
            bytes(row.written_bytes),
            duration(row.script_micros / 1000),
            count(row.refusals),
        ]
    };
    let header =
        ["USER", "LIMITS", "CONNECTIONS", "SUBSCRIPTIONS", "COMMANDS", "WRITTEN", "SCRIPTS", "REFUSALS"];
    Table::new(header, 2, rows.iter().map(cells))
}
