//! Command-line arguments of `rivermark policy` and `rivermark dead-letters`.

use clap::builder::TypedValueParser;
use clap::error::Error;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches, Subcommand};
use rivermark_input::ConnectionArguments;
use rivermark_inspect::policy::{
    Options, PolicyOption, PolicyTarget, REDRIVE_COUNT_DEFAULT, Value, parse_pause,
};
use rivermark_inspect::{Id, Text};
use rivermark_types::EntryId;

use crate::inspect::text;
use crate::table::ReportFormat;
use rivermark_inspect::Position;

pub const POLICY_EXAMPLES: &str = "\
Examples:
  rivermark policy set jobs workers --create --ackwait 30s
  rivermark policy show jobs workers
  rivermark policy pause jobs workers --for 10m
  rivermark policy default set 'jobs:*' --ackwait 30s --retain-age 7d";

const SHOW_EXAMPLES: &str = "\
Examples:
  rivermark policy show jobs            # the stream, and a line for each group
  rivermark policy show jobs workers    # one group, with its totals
  rivermark policy show jobs workers --format json | jq '.groups[0].waiting'";

const SET_EXAMPLES: &str = "\
Examples:
  rivermark policy set jobs workers --create --ackwait 30s --backoff 1s,1m \\
    --maxdeliver 5 --deadletter jobs:dead
  rivermark policy set jobs workers --prefetch 1    # the other options stay
  rivermark policy set jobs --retain-age 7d --retain-bytes 1gb
  rivermark policy set jobs --retain-age off --delay-field ''

A duration needs a unit. `off` switches a number off, and an empty text a name. Retention begins to delete at once, so the \
command warns if that takes unfinished jobs or most of the stream. On a terminal, it asks.";

const REMOVE_EXAMPLES: &str = "\
Examples:
  rivermark policy remove jobs workers    # of the group
  rivermark policy remove jobs            # of the stream; groups keep theirs";

const PAUSE_EXAMPLES: &str = "\
Examples:
  rivermark policy pause jobs workers --for 10m
  rivermark policy resume jobs workers

Only a group with a policy can be paused. Acks, heartbeats, leases and waits go on.";

const DEFAULT_EXAMPLES: &str = "\
Examples:
  rivermark policy default set 'jobs:*' --ackwait 30s --maxdeliver 5 \\
    --deadletter 'dead:*'    # jobs:mail gets dead:jobs:mail
  rivermark policy default list
  rivermark policy default remove 'jobs:*'

A stream or a group gets a copy when it is created, in any database. An exact name wins, and then the longest pattern.";

pub const DEAD_LETTERS_EXAMPLES: &str = "\
Examples:
  rivermark dead-letters list jobs workers
  rivermark dead-letters redrive jobs workers --all";

const LIST_EXAMPLES: &str = "\
Examples:
  rivermark dead-letters list jobs workers              # the oldest 50
  rivermark dead-letters list jobs workers --reverse    # the newest 50
  rivermark dead-letters list jobs workers --format json | jq .entry.fields";

const REDRIVE_EXAMPLES: &str = "\
Examples:
  rivermark dead-letters redrive jobs workers --count 1    # try the oldest
  rivermark dead-letters redrive jobs workers --all
  rivermark dead-letters redrive jobs workers --job 1770000000000-0

A job returns to this group alone, under its old id, even if it has left the stream.";

const DISCARD_EXAMPLES: &str = "\
Examples:
  rivermark dead-letters discard jobs workers --job 1770000000000-0
  rivermark dead-letters discard jobs workers --all --yes

The dead letters of other groups in the same stream stay.";

#[derive(Debug, Subcommand)]
pub enum PolicyCommand {
    /// Show the policy of a stream or a group, and what it has done
    #[command(after_help = SHOW_EXAMPLES)]
    Show(TargetArguments),
    /// Change options of a stream or a group
    #[command(after_help = SET_EXAMPLES)]
    Set(SetArguments),
    /// Remove the policy of a stream or a group
    #[command(after_help = REMOVE_EXAMPLES)]
    Remove(TargetArguments),
    /// Deliver nothing to a group's readers for a while
    #[command(after_help = PAUSE_EXAMPLES)]
    Pause {
        /// How long, such as 10m; at most 30 days
        #[arg(long = "for", value_name = "DURATION", value_parser = parse_pause)]
        ms: u64,
        #[command(flatten)]
        group: GroupArguments,
    },
    /// End the pause of a group
    #[command(after_help = PAUSE_EXAMPLES)]
    Resume(GroupArguments),
    /// List, set or remove the policies that new streams and groups get by their names
    #[command(subcommand, after_help = DEFAULT_EXAMPLES)]
    Default(DefaultCommand),
}

#[derive(Debug, Subcommand)]
pub enum DefaultCommand {
    /// List the default policies
    #[command(after_help = DEFAULT_EXAMPLES)]
    List(Access),
    /// Set the default policy of a pattern; it replaces all options that the pattern had
    #[command(after_help = DEFAULT_EXAMPLES)]
    Set {
        /// Pattern for the names of streams, as in KEYS
        #[arg(value_parser = text())]
        pattern: Text,
        #[command(flatten)]
        options: OptionFlags,
        #[command(flatten)]
        access: Access,
    },
    /// Remove the default policy of a pattern; streams and groups keep what they got
    #[command(after_help = DEFAULT_EXAMPLES)]
    Remove {
        /// The pattern, as it was set
        #[arg(value_parser = text())]
        pattern: Text,
        #[command(flatten)]
        access: Access,
    },
}

#[derive(Debug, Subcommand)]
pub enum DeadLettersCommand {
    /// List the entries that a group has given up, with the reasons
    #[command(after_help = LIST_EXAMPLES)]
    List(ListArguments),
    /// Send a group's dead letters back to it, the oldest first
    #[command(after_help = REDRIVE_EXAMPLES)]
    Redrive(RedriveArguments),
    /// Delete dead letters of a group permanently
    #[command(after_help = DISCARD_EXAMPLES)]
    Discard(DiscardArguments),
}

/// How to reach the cluster, and how to print its response.
#[derive(Debug, Args)]
pub struct Access {
    /// How to print the result
    #[arg(long, value_enum, default_value = "table")]
    pub format: ReportFormat,
    #[command(flatten)]
    pub connection: ConnectionArguments,
}

#[derive(Debug, Args)]
pub struct TargetArguments {
    /// Name of the stream
    #[arg(value_parser = text())]
    stream: Text,
    /// Name of a group; without it, the stream itself
    #[arg(value_parser = text())]
    group: Option<Text>,
    /// Database of the stream
    #[arg(long, value_name = "N", default_value_t = 0)]
    db: u8,
    #[command(flatten)]
    pub access: Access,
}

#[derive(Debug, Args)]
pub struct GroupArguments {
    /// Name of the stream
    #[arg(value_parser = text())]
    stream: Text,
    /// Name of the group
    #[arg(value_parser = text())]
    group: Text,
    /// Database of the stream
    #[arg(long, value_name = "N", default_value_t = 0)]
    db: u8,
    #[command(flatten)]
    pub access: Access,
}

#[derive(Debug, Args)]
pub struct SetArguments {
    /// Create the stream and the group if they do not exist; a new group gets every entry of the stream
    #[arg(long)]
    pub create: bool,
    /// With --create, a new group gets only the entries that are added later
    #[arg(long, requires = "create", requires = "group")]
    pub only_new: bool,
    /// Do not ask before removing unfinished jobs or most of the stream
    #[arg(long, short = 'y')]
    pub yes: bool,
    #[command(flatten)]
    pub options: OptionFlags,
    #[command(flatten)]
    pub target: TargetArguments,
}

#[derive(Debug, Args)]
pub struct ListArguments {
    /// Maximum number of dead letters to print
    #[arg(long, short = 'n', value_name = "N", default_value_t = 50)]
    pub limit: usize,
    /// Begin at this id of a dead letter, or at this time (UTC, unless it has an offset)
    #[arg(long, value_name = "TIME", value_parser = Position::parse)]
    pub from: Option<Position>,
    /// Only dead letters since this time, or of the last 15m, 1h or 2d
    #[arg(long, value_name = "TIME", value_parser = Position::parse)]
    pub since: Option<Position>,
    /// Only dead letters up to this time, or up to this long ago
    #[arg(long, value_name = "TIME", value_parser = Position::parse)]
    pub until: Option<Position>,
    /// Print the newest dead letter first
    #[arg(long)]
    pub reverse: bool,
    #[command(flatten)]
    pub group: GroupArguments,
}

#[derive(Debug, Args)]
pub struct RedriveArguments {
    /// Maximum number of dead letters to send back
    #[arg(long, value_name = "N", default_value_t = REDRIVE_COUNT_DEFAULT, conflicts_with = "Choice")]
    pub count: usize,
    #[command(flatten)]
    pub choice: Choice,
    #[command(flatten)]
    pub group: GroupArguments,
}

#[derive(Debug, Args)]
pub struct DiscardArguments {
    #[command(flatten)]
    pub choice: Choice,
    /// Do not ask
    #[arg(long, short = 'y')]
    pub yes: bool,
    #[command(flatten)]
    pub group: GroupArguments,
}

#[derive(Debug, Args)]
#[group(multiple = false)]
pub struct Choice {
    /// All dead letters that the group has now
    #[arg(long)]
    pub all: bool,
    /// The dead letters of these jobs, by the ids that `list` prints. May be repeated
    #[arg(long, value_name = "ID,...", value_delimiter = ',', value_parser = exact_id)]
    pub job: Vec<Id>,
    /// The dead letters with these ids in the dead-letter stream: `id` in JSON. May be repeated
    #[arg(long, value_name = "ID,...", value_delimiter = ',', value_parser = exact_id)]
    pub id: Vec<Id>,
}

fn exact_id(typed: &str) -> Result<Id, String> {
    EntryId::parse(typed.trim().as_bytes(), 0)
        .map(Id)
        .map_err(|_| "write an id such as 1770000000000-0".to_owned())
}

impl PolicyCommand {
    pub fn access(&self) -> &Access {
        match self {
            Self::Show(target) | Self::Set(SetArguments { target, .. }) | Self::Remove(target) => {
                &target.access
            }
            Self::Pause { group, .. } | Self::Resume(group) => &group.access,
            Self::Default(
                DefaultCommand::List(access)
                | DefaultCommand::Set { access, .. }
                | DefaultCommand::Remove { access, .. },
            ) => access,
        }
    }
}

impl TargetArguments {
    pub fn target(&self) -> PolicyTarget {
        PolicyTarget { stream: self.stream.clone(), db: self.db, group: self.group.clone() }
    }
}

impl GroupArguments {
    pub fn target(&self) -> PolicyTarget {
        PolicyTarget { stream: self.stream.clone(), db: self.db, group: Some(self.group.clone()) }
    }
}

/// A flag for each option of a policy.
#[derive(Debug)]
pub struct OptionFlags(pub Options);

impl Args for OptionFlags {
    fn augment_args(command: Command) -> Command {
        command.args(PolicyOption::all().map(|option| {
            let is_of_group = PolicyOption::OF_GROUP.contains(&option);
            let aliases: &[&str] = match option {
                PolicyOption::OrderField => &["order-field"],
                PolicyOption::OrderPath => &["order-path"],
                _ => &[],
            };
            Arg::new(option.name())
                .long(option.name())
                .visible_aliases(aliases)
                .value_name(option.value_name())
                .value_parser(text().try_map(move |typed| option.parse(&typed)))
                .help(option.meaning())
                .help_heading(if is_of_group { "Options of a group" } else { "Options of a stream" })
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for OptionFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let given = |option: PolicyOption| Some((option, matches.get_one::<Value>(option.name())?.clone()));
        Ok(Self(Options(PolicyOption::all().filter_map(given).collect())))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        self.0.0.extend(Self::from_arg_matches(matches)?.0.0);
        Ok(())
    }
}
