//! Command-line arguments of the commands that change streams and groups.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use rivermark_input::{ConnectionArguments, duration};
use rivermark_inspect::{Id, Text};
use rivermark_types::EntryId;

use crate::inspect::text;
use crate::table::ReportFormat;
use rivermark_inspect::Position;

const ADD_EXAMPLES: &str = "\
Examples:
  rivermark add orders item=tea count=2
  rivermark add orders --file orders.jsonl    # one JSON object on each line
  rivermark add orders --file orders.csv --csv --idempotent-id march
  tail -f app.log | rivermark add logs --lines
  rivermark peek orders --since 1h --json | rivermark add replay

Prints the id of each entry once it is durable. After a failover, it retries without adding an entry twice.";

const CONSUME_EXAMPLES: &str = "\
Examples:
  rivermark consume orders billing --create -n 1    # the entry stays pending
  rivermark consume orders billing --ack --follow --json
  rivermark consume orders billing --claim 5m       # also what others have held for that long

With --ack, it first takes the entries that this consumer still holds. To look without consuming, use `rivermark peek`.";

const TRIM_EXAMPLES: &str = "\
Examples:
  rivermark trim orders --keep 100000 --dry-run
  rivermark trim orders --before 7d";

const SEEK_EXAMPLES: &str = "\
Examples:
  rivermark seek orders billing 1h     # deliver the last hour again
  rivermark seek orders billing end    # skip the backlog";

const DELETE_EXAMPLES: &str = "\
Examples:
  rivermark delete stream orders --dry-run
  rivermark delete value celery    # a list, or any other type but a stream
  rivermark delete group orders billing
  rivermark delete consumer orders billing worker-3
  rivermark delete entry orders 1770631200000-0";

#[derive(Debug, Subcommand)]
pub enum Change {
    /// Add entries from the arguments, a file or standard input
    #[command(after_help = ADD_EXAMPLES)]
    Add(AddArguments),
    /// Read entries as a consumer of a group
    #[command(after_help = CONSUME_EXAMPLES)]
    Consume(ConsumeArguments),
    /// Acknowledge pending entries of a group
    #[command(after_help = "Examples:\n  rivermark ack orders billing 1770631200000-0")]
    Ack(AckArguments),
    /// Delete the oldest entries of a stream
    #[command(after_help = TRIM_EXAMPLES)]
    Trim(TrimArguments),
    /// Move a group's cursor, to repeat or to skip entries
    #[command(after_help = SEEK_EXAMPLES)]
    Seek(SeekArguments),
    /// Delete a stream, a value, a group, a consumer or entries
    #[command(subcommand, after_help = DELETE_EXAMPLES)]
    Delete(Delete),
}

impl Change {
    pub(super) fn stream(&self) -> &StreamArguments {
        match self {
            Self::Add(AddArguments { stream, .. })
            | Self::Consume(ConsumeArguments { stream, .. })
            | Self::Ack(AckArguments { stream, .. })
            | Self::Trim(TrimArguments { stream, .. })
            | Self::Seek(SeekArguments { stream, .. })
            | Self::Delete(
                Delete::Stream { stream, .. }
                | Delete::Value { stream, .. }
                | Delete::Group { stream, .. }
                | Delete::Consumer { stream, .. }
                | Delete::Entry { stream, .. },
            ) => stream,
        }
    }
}

#[derive(Debug, Args)]
pub struct StreamArguments {
    /// Name of the stream
    #[arg(id = "STREAM", value_parser = text())]
    pub name: Text,
    /// Database of the stream
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub db: u8,
    /// How to print the result
    #[arg(long, value_enum, default_value = "table")]
    pub format: ReportFormat,
    #[command(flatten)]
    pub connection: ConnectionArguments,
}

#[derive(Debug, Args)]
#[command(next_help_heading = None::<&str>)]
pub struct Consent {
    /// Only show what would change
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask. Without a terminal, it never asks
    #[arg(long, short)]
    pub yes: bool,
}

#[derive(Debug, Args)]
pub struct AddArguments {
    /// File with the entries, by default one JSON object for each, or - for standard input
    #[arg(long, value_name = "FILE", conflicts_with = "fields")]
    pub file: Option<PathBuf>,
    /// Read CSV, whose first line has the names of the fields
    #[arg(long, conflicts_with = "fields")]
    pub csv: bool,
    /// Read CSV with this character between columns, or `tab` [default: as in the first line]
    #[arg(long, value_name = "CHARACTER", value_parser = delimiter, conflicts_with = "fields")]
    pub delimiter: Option<u8>,
    /// Add each line that is not empty as the value of one field [default: line]
    #[arg(long, value_name = "FIELD", num_args = 0..=1, require_equals = true, default_missing_value = "line", conflicts_with_all = ["fields", "csv", "delimiter"])]
    pub lines: Option<String>,
    /// Load a file that `import` has saved. STREAM is a pattern such as '*', and each entry returns to its own stream and database
    #[arg(long, conflicts_with_all = ["fields", "csv", "delimiter", "lines", "db"])]
    pub saved: bool,
    /// Id of the entry, instead of one from the time
    #[arg(long, requires = "fields", value_parser = id)]
    pub id: Option<Id>,
    /// Add the entry, or each entry of the input, only once, however often the command runs with this text. After the stream's
    /// IDMP-DURATION (100 s by default), a repeat is refused
    #[arg(long, value_name = "TEXT", conflicts_with = "id", value_parser = text())]
    pub idempotent_id: Option<Text>,
    #[command(flatten)]
    pub stream: StreamArguments,
    /// Fields of one entry. Without any, JSON objects are read from standard input
    #[arg(value_name = "NAME=VALUE", value_parser = text(), help_heading = None::<&str>)]
    pub fields: Vec<Text>,
}

#[derive(Debug, Args)]
pub struct ConsumeArguments {
    /// Name of this consumer
    #[arg(long, value_name = "NAME", default_value = "cli", value_parser = text())]
    pub consumer: Text,
    /// Number of entries [default: 10, or no limit with --follow]
    #[arg(long, short = 'n', value_name = "N")]
    pub limit: Option<usize>,
    /// Wait for new entries
    #[arg(long, short)]
    pub follow: bool,
    /// Acknowledge entries once they are printed
    #[arg(long)]
    pub ack: bool,
    /// Create the stream and the group if they do not exist. A new group begins with the oldest entry
    #[arg(long)]
    pub create: bool,
    /// Also take entries that have been pending for this long, such as 5m. A bare number counts seconds
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    pub claim: Option<Duration>,
    #[command(flatten)]
    pub stream: StreamArguments,
    /// Name of the group
    #[arg(value_parser = text(), help_heading = None::<&str>)]
    pub group: Text,
}

#[derive(Debug, Args)]
pub struct AckArguments {
    #[command(flatten)]
    pub stream: StreamArguments,
    /// Name of the group
    #[arg(value_parser = text(), help_heading = None::<&str>)]
    pub group: Text,
    /// Ids of the entries
    #[arg(value_name = "ID", required = true, value_parser = id, help_heading = None::<&str>)]
    pub ids: Vec<Id>,
}

#[derive(Debug, Args)]
pub struct TrimArguments {
    /// Keep this many of the newest entries
    #[arg(long, value_name = "N", required_unless_present = "before", conflicts_with = "before")]
    pub keep: Option<u64>,
    /// Delete the entries before this id or time (UTC), or older than 1h or 7d
    #[arg(long, value_name = "TIME", value_parser = Position::parse)]
    pub before: Option<Position>,
    #[command(flatten)]
    pub consent: Consent,
    #[command(flatten)]
    pub stream: StreamArguments,
}

#[derive(Debug, Args)]
pub struct SeekArguments {
    #[command(flatten)]
    pub consent: Consent,
    #[command(flatten)]
    pub stream: StreamArguments,
    /// Name of the group
    #[arg(value_parser = text(), help_heading = None::<&str>)]
    pub group: Text,
    /// The next entry to deliver: start, end, an id, a time (UTC), or a duration before now
    #[arg(value_parser = Position::parse, help_heading = None::<&str>)]
    pub position: Position,
}

#[derive(Debug, Subcommand)]
pub enum Delete {
    /// Delete a stream with its entries and groups
    Stream {
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        stream: StreamArguments,
    },
    /// Delete a string, a hash, a set, a sorted set or a list
    #[command(
        mut_arg("STREAM", |name| name.value_name("KEY").help("Name of the key")),
        mut_arg("db", |db| db.help("Database of the key"))
    )]
    Value {
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        stream: StreamArguments,
    },
    /// Delete a group with its consumers and pending entries
    Group {
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        stream: StreamArguments,
        /// Name of the group
        #[arg(value_parser = text(), help_heading = None::<&str>)]
        group: Text,
    },
    /// Remove a consumer from a group
    Consumer {
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        stream: StreamArguments,
        /// Name of the group
        #[arg(value_parser = text(), help_heading = None::<&str>)]
        group: Text,
        /// Name of the consumer
        #[arg(value_parser = text(), help_heading = None::<&str>)]
        consumer: Text,
    },
    /// Delete single entries, or cancel delayed ones
    #[command(alias = "entries")]
    Entry {
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        stream: StreamArguments,
        /// Ids of the entries
        #[arg(value_name = "ID", required = true, value_parser = id, help_heading = None::<&str>)]
        ids: Vec<Id>,
    },
}

fn id(text: &str) -> Result<Id, &'static str> {
    EntryId::parse(text.trim().as_bytes(), 0).map(Id).map_err(|_| "an id looks like 1770631200000-0")
}

fn delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] => Ok(*byte),
        _ => Err("write one ASCII character, such as ';', or tab"),
    }
}
