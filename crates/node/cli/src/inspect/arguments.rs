//! Command-line arguments of the inspection commands.

use std::time::Duration;

use clap::builder::{OsStringValueParser, PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand, ValueEnum};
use rivermark_input::{ConnectionArguments, duration};
use rivermark_inspect::keys::Type;
use rivermark_inspect::search::{Filter, FilterError};
use rivermark_inspect::{Column, GroupColumn, JobState, ListRequest, StreamColumn, Text};

use crate::inspect::condition::{Condition, QueueCondition};
use crate::table::ReportFormat;
use rivermark_inspect::Position;

const INTERVAL_MIN: Duration = Duration::from_millis(100);

const TOP_EXAMPLES: &str = "\
Examples:
  rivermark top
  rivermark top --view commands --address 10.0.0.2:8379

Keys: the arrows move the cursor, Enter opens a stream's groups or a group's consumers, and Esc goes back. \
g groups, s streams, l queues, c commands, n nodes, o sort, r reverse, / filter, q quit. In a pipe, it prints one screen.";

const STREAMS_EXAMPLES: &str = "\
Examples:
  rivermark streams --sort bytes --limit 10
  rivermark streams --match 'orders:*' --format json | jq .totals.entries";

const GROUPS_EXAMPLES: &str = "\
Examples:
  rivermark groups                         # the groups in trouble come first
  rivermark groups orders --watch          # with their consumers
  rivermark groups --fail-if 'wait>10m'    # for cron

Exits with 1 if a condition holds or the stream does not exist, and with 2 if the result is unknown.";

const QUEUES_EXAMPLES: &str = "\
Examples:
  rivermark queues --watch                 # the queues in trouble come first
  rivermark queues 'rq:queue:*' --json
  rivermark queues --fail-if 'state!=ok'   # for cron

Exits with 1 if a condition holds, and with 2 if the result is unknown.";

const PEEK_EXAMPLES: &str = "\
Examples:
  rivermark peek orders --follow
  rivermark peek orders --from 2026-02-09T10:00 -n 100
  rivermark peek orders --since 1h --until 30m
  rivermark peek orders --group billing    # pending entries and their consumers
  rivermark peek orders --group billing --state parked
  rivermark peek mail --delayed
  rivermark peek orders --contains timeout
  rivermark peek orders --where 'status = paid and payload.order.id = 42'
  rivermark peek images -n 1 --field png --raw > last.png";

#[derive(Debug, Subcommand)]
pub enum Inspect {
    /// Watch the cluster, its groups, streams and commands in a full-screen view
    #[command(after_help = TOP_EXAMPLES)]
    Top(TopArguments),
    /// List streams with their sizes and rates
    #[command(after_help = STREAMS_EXAMPLES)]
    Streams(StreamsArguments),
    /// List consumer groups with their states and backlogs
    #[command(after_help = GROUPS_EXAMPLES)]
    Groups(GroupsArguments),
    /// List job queues with their states, jobs and rates
    #[command(after_help = QUEUES_EXAMPLES)]
    Queues(QueuesArguments),
    /// Show entries of a stream without consuming them
    #[command(after_help = PEEK_EXAMPLES)]
    Peek(Box<PeekArguments>),
    /// List keys of all types with their sizes and times to live
    #[command(after_help = "Examples:\n  rivermark keys 'lock:*'\n  rivermark keys --type hash --sort bytes")]
    Keys(KeysArguments),
    /// Show a string, a hash, a set, a sorted set or a list
    #[command(
        after_help = "Examples:\n  rivermark get lock:report\n  rivermark get thumbnail --raw > thumbnail.png"
    )]
    Get(GetArguments),
    /// List the channels that have subscribers
    #[command(after_help = "Examples:\n  rivermark channels 'news:*'")]
    Channels(ChannelsArguments),
}

impl Inspect {
    pub(crate) fn source(&self) -> &ConnectionArguments {
        match self {
            Self::Top(TopArguments { source, .. })
            | Self::Streams(StreamsArguments { source, .. })
            | Self::Queues(QueuesArguments { source, .. })
            | Self::Keys(KeysArguments { source, .. })
            | Self::Get(GetArguments { source, .. })
            | Self::Channels(ChannelsArguments { source, .. })
            | Self::Groups(GroupsArguments { source, .. }) => source,
            Self::Peek(arguments) => &arguments.source,
        }
    }
}

#[derive(Clone, Debug, Args)]
pub struct Selection {
    /// Only names that match this pattern, such as 'orders:*'
    #[arg(long = "match", value_name = "PATTERN", value_parser = text())]
    pub pattern: Option<Text>,
    /// Only this database
    #[arg(long, value_name = "N")]
    pub db: Option<u8>,
    /// Reverse the order
    #[arg(long)]
    pub reverse: bool,
    /// Maximum number of rows to print
    #[arg(long, short = 'n', value_name = "N", default_value_t = 50)]
    pub limit: usize,
    /// How to print the rows
    #[arg(long, value_enum, default_value = "table")]
    pub format: ReportFormat,
    /// Refresh every 2 seconds, or at this interval
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "2", value_parser = interval)]
    pub watch: Option<Duration>,
}

impl Selection {
    /// With a pattern that was given without --match.
    pub(crate) fn or_matching(&self, names: Option<&Text>) -> Self {
        Self { pattern: self.pattern.as_ref().or(names).cloned(), ..self.clone() }
    }

    pub(crate) fn request<C: Column>(&self, sort: C) -> ListRequest<C> {
        let Self { db, reverse, limit, .. } = *self;
        ListRequest { pattern: self.pattern.clone(), db, sort, reverse, limit, ..ListRequest::default() }
    }
}

#[derive(Debug, Args)]
pub struct StreamsArguments {
    /// Only names that match this pattern, like --match
    #[arg(value_name = "PATTERN", value_parser = text(), conflicts_with = "pattern")]
    pub names: Option<Text>,
    /// Column to sort by
    #[arg(long, value_name = "COLUMN", default_value = "rate", ignore_case = true, value_parser = column::<StreamColumn>())]
    pub sort: StreamColumn,
    /// Exit with 1 if a group of these streams meets a condition, as for `rivermark groups`
    #[arg(long, value_name = "CONDITION")]
    pub fail_if: Vec<Condition>,
    /// Exit with 1 if nothing is listed, or --fail-if has nothing to check
    #[arg(long)]
    pub fail_if_empty: bool,
    #[command(flatten)]
    pub selection: Selection,
    #[command(flatten)]
    pub source: ConnectionArguments,
}

#[derive(Debug, Args)]
pub struct QueuesArguments {
    /// Only names that match this pattern, like --match
    #[arg(value_name = "PATTERN", value_parser = text(), conflicts_with = "pattern")]
    pub names: Option<Text>,
    /// Also list the internal lists of libraries, and lists that are only trimmed. JSON always has them
    #[arg(long)]
    pub all: bool,
    /// Exit with 1 if a queue meets a condition such as 'state!=ok', 'wait>10m', 'waiting>1000' or 'failed>0'. May be repeated
    #[arg(long, value_name = "CONDITION")]
    pub fail_if: Vec<QueueCondition>,
    /// Exit with 1 if nothing is listed
    #[arg(long)]
    pub fail_if_empty: bool,
    #[command(flatten)]
    pub selection: Selection,
    #[command(flatten)]
    pub source: ConnectionArguments,
}

#[derive(Debug, Args)]
pub struct GroupsArguments {
    /// Only the groups of this stream, with their consumers. If no stream has this name, it is a pattern, like --match
    #[arg(value_name = "STREAM|PATTERN", value_parser = text())]
    pub stream: Option<Text>,
    /// Column to sort by
    #[arg(long, value_name = "COLUMN", default_value = "state", ignore_case = true, value_parser = column::<GroupColumn>())]
    pub sort: GroupColumn,
    /// Exit with 1 if a group meets a condition such as 'wait>10m', 'backlog>1000', 'lost>0', 'dead-letters>0' or
    /// 'state=stopped,losing'. May be repeated
    #[arg(long, value_name = "CONDITION")]
    pub fail_if: Vec<Condition>,
    /// Exit with 1 if nothing is listed, or --fail-if has nothing to check
    #[arg(long)]
    pub fail_if_empty: bool,
    #[command(flatten)]
    pub selection: Selection,
    #[command(flatten)]
    pub source: ConnectionArguments,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum View {
    Groups,
    Streams,
    Queues,
    Commands,
    Nodes,
}

#[derive(Debug, Args)]
pub struct TopArguments {
    /// What to show first
    #[arg(long, value_enum, default_value = "groups")]
    pub view: View,
    /// Column to sort by; for groups, the longest wait comes first by default
    #[arg(long, value_name = "COLUMN")]
    pub sort: Option<String>,
    #[command(flatten)]
    pub selection: Selection,
    #[command(flatten)]
    pub source: ConnectionArguments,
}

#[derive(Debug, Args)]
pub struct KeysArguments {
    /// Only names that match this pattern, such as 'lock:*'
    #[arg(value_parser = text())]
    pub pattern: Option<Text>,
    /// Another way to give the pattern
    #[arg(long = "match", value_name = "PATTERN", value_parser = text(), conflicts_with = "pattern")]
    pub matching: Option<Text>,
    /// Only keys of this type: stream, string, hash, set, zset or list
    #[arg(long = "type", value_name = "TYPE", value_parser = |word: &str| Type::try_from(word.to_owned()))]
    pub kind: Option<Type>,
    /// Only this database
    #[arg(long, value_name = "N")]
    pub db: Option<u8>,
    /// Go through all keys, and print the largest
    #[arg(long, value_name = "COLUMN", value_parser = ["bytes"])]
    pub sort: Option<String>,
    /// Maximum number of keys to print
    #[arg(long, short = 'n', value_name = "N", default_value_t = 50)]
    pub limit: usize,
    /// How to print the result
    #[arg(long, value_enum, default_value = "table")]
    pub format: ReportFormat,
    #[command(flatten)]
    pub source: ConnectionArguments,
}

#[derive(Debug, Args)]
pub struct GetArguments {
    /// Name of the key
    #[arg(id = "name", value_name = "KEY", value_parser = text())]
    pub key: Text,
    /// Database of the key
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub db: u8,
    /// Number of members to skip
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub offset: usize,
    /// Maximum number of members to print
    #[arg(long, short = 'n', value_name = "N", default_value_t = 50)]
    pub limit: usize,
    /// Print only the bytes of a string
    #[arg(long, conflicts_with_all = ["format", "offset", "limit"])]
    pub raw: bool,
    /// How to print the result
    #[arg(long, value_enum, default_value = "table")]
    pub format: ReportFormat,
    #[command(flatten)]
    pub source: ConnectionArguments,
}

#[derive(Debug, Args)]
pub struct ChannelsArguments {
    /// Only names that match this pattern, such as 'news:*'
    #[arg(value_parser = text())]
    pub pattern: Option<Text>,
    /// How to print the result
    #[arg(long, value_enum, default_value = "table")]
    pub format: ReportFormat,
    #[command(flatten)]
    pub source: ConnectionArguments,
}

#[derive(Debug, Args)]
pub struct PeekArguments {
    /// Name of the stream
    #[arg(value_parser = text())]
    pub stream: Text,
    /// Database of the stream
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub db: u8,
    /// Number of entries [default: 10, or all with --since]
    #[arg(long, short = 'n', value_name = "N")]
    limit: Option<usize>,
    /// Begin at this id or time (UTC, unless it has an offset) instead of showing the newest entries
    #[arg(long, value_name = "TIME", value_parser = Position::parse)]
    from: Option<Position>,
    /// Show all entries since this id or time, or of the last 15m, 1h or 2d
    #[arg(long, value_name = "TIME", value_parser = Position::parse, conflicts_with = "from")]
    since: Option<Position>,
    /// End with this id or time, or this long ago
    #[arg(long, alias = "to", value_name = "TIME", value_parser = Position::parse, conflicts_with_all = ["follow", "watch"])]
    pub until: Option<Position>,
    /// Only the entries that are pending in this group, from the oldest
    #[arg(long, value_parser = text())]
    pub group: Option<Text>,
    /// Only the group's entries in this state
    #[arg(long, requires = "group", conflicts_with_all = ["contains", "conditions"], value_parser = job_state())]
    pub state: Option<JobState>,
    /// The entries that are not due yet, from the earliest. `rivermark delete entry` cancels one
    #[arg(long, conflicts_with_all = ["group", "state", "contains", "conditions", "follow", "watch"])]
    pub delayed: bool,
    /// Only entries with a value that contains this text, in any case; gzip, zstd and MessagePack are decoded
    #[arg(long, value_name = "TEXT", value_parser = text(), allow_negative_numbers = true)]
    pub contains: Option<Text>,
    /// Only entries whose fields meet conditions such as 'status = paid' or 'payload.items[*].price > 100', joined
    /// with `and`. The operators are =, !=, <, <=, >, >= and ~ (contains)
    #[allow(rustdoc::broken_intra_doc_links, reason = "the comment is the text of --help")]
    #[arg(long = "where", value_name = "CONDITIONS", value_parser = conditions)]
    pub conditions: Option<String>,
    /// Only entries with a whole value that matches this pattern, such as 'ann*'; may download the whole stream
    #[arg(long = "match", value_name = "PATTERN", value_parser = text())]
    pub pattern: Option<Text>,
    /// Only this field, at its full length
    #[arg(long, value_parser = text())]
    pub field: Option<Text>,
    /// Print the raw bytes of the field, with a newline after each value unless you ask for one entry
    #[arg(long, requires = "field", conflicts_with = "format")]
    pub raw: bool,
    /// Print the newest entry first
    #[arg(long, conflicts_with_all = ["follow", "watch"])]
    pub reverse: bool,
    /// Keep printing new entries
    #[arg(long, short)]
    pub follow: bool,
    /// Like --follow, but poll only every 2 seconds, or at this interval
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "2", value_parser = interval)]
    pub watch: Option<Duration>,
    /// How to print the entries
    #[arg(long, value_enum, default_value = "table")]
    pub format: ReportFormat,
    #[command(flatten)]
    pub source: ConnectionArguments,
}

impl PeekArguments {
    pub(crate) fn start(&self) -> Option<&Position> {
        self.from.as_ref().or(self.since.as_ref())
    }

    pub(crate) fn limit(&self) -> usize {
        let is_range = self.since.is_some() || (self.from.is_some() && self.until.is_some());
        self.limit.unwrap_or(if is_range { usize::MAX } else { 10 })
    }

    /// What the node searches for.
    pub(crate) fn filter(&self) -> Filter {
        Filter {
            contains: self.contains.clone().filter(|text| !text.0.is_empty()),
            conditions: self.conditions.clone(),
        }
    }
}

fn conditions(text: &str) -> Result<String, FilterError> {
    Filter { contains: None, conditions: Some(text.to_owned()) }.validate().map(|()| text.to_owned())
}

/// Names need not be UTF-8.
pub(crate) fn text() -> impl TypedValueParser<Value = Text> {
    OsStringValueParser::new().map(|given| Text::of(given.as_encoded_bytes()))
}

fn column<C: Column + Send + Sync>() -> impl TypedValueParser<Value = C> {
    PossibleValuesParser::new(C::ALL.iter().map(|column| column.name())).try_map(|name| C::parse(&name))
}

fn job_state() -> impl TypedValueParser<Value = JobState> {
    PossibleValuesParser::new(JobState::ALL.map(JobState::name))
        .try_map(|name| JobState::ALL.into_iter().find(|it| it.name() == name).ok_or("unknown"))
}

fn interval(text: &str) -> Result<Duration, String> {
    let interval = duration::parse(text)?;
    if interval < INTERVAL_MIN {
        Err("the shortest interval is 0.1 seconds".to_owned())
    } else {
        Ok(interval)
    }
}
