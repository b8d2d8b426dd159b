//! The command line. Help is the first documentation a user reads, hence the examples.

mod examples;
mod help;
pub mod logins;
mod operate;
mod passwords;
mod settings;

use std::path::PathBuf;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;
use rivermark_bench::BenchArguments;
use rivermark_input::{CONFIG_VARIABLE, ConnectionArguments, duration, path};

use crate::change::Change;
use crate::clients::{self, ClientsArguments};
use crate::context::{self, ContextCommand};
use crate::inspect::Inspect;
use crate::policy::{Access, DEAD_LETTERS_EXAMPLES, DeadLettersCommand, POLICY_EXAMPLES, PolicyCommand};
use crate::result::ResultFormat;
use crate::table::ReportFormat;
use crate::usage::{self, LimitsCommand};
use crate::users::{self, UsersCommand};

use rivermark_config::logs;

use self::examples::{
    BENCH_EXAMPLES, COMPLETIONS_EXAMPLES, DEV_EXAMPLES, DOCTOR_EXAMPLES, ERASE_DELETED_EXAMPLES, EXAMPLES,
    FORK_EXAMPLES, HEALTH_EXAMPLES, LOST_WRITES_EXAMPLES, MAN_PAGES_EXAMPLES, PROMOTE_EXAMPLES,
    SECRET_EXAMPLES, SERVER_EXAMPLES, STATUS_EXAMPLES,
};
pub use self::operate::{OperateArguments, OperateTarget, WaitFor};
use self::settings::SettingFlags;

/// A clustered, replicated stream broker that speaks Redis Streams.
#[derive(Debug, Parser)]
#[command(name = "rivermark", version, after_help = EXAMPLES)]
pub struct Arguments {
    /// What to do.
    #[command(subcommand)]
    pub action: Action,
}

impl Arguments {
    /// The whole definition of the command line.
    pub fn program() -> clap::Command {
        with_json_flag(Self::command())
    }

    /// Parses the command line of this process, or exits with a message.
    pub fn from_env() -> Self {
        passwords::hide_on_stderr();
        let mut program =
            help::group_subcommands(help::keep_examples_whole(path::expand_arguments(Self::program())));
        let matches = program.try_get_matches_from_mut(std::env::args_os()).unwrap_or_else(|error| {
            let first = std::env::args_os().nth(1).unwrap_or_default();
            if first == "users" && error.kind() == clap::error::ErrorKind::UnknownArgument {
                rivermark_output::say_err!(
                    "rivermark: put all rules into one pair of quotes, as in 'on +@all -@dangerous'"
                );
            }
            if first == "server"
                && std::env::args_os().nth(2).is_some_and(|word| std::path::Path::new(&word).is_file())
            {
                rivermark_output::say_err!("rivermark: give a configuration file with --config");
            }
            if first == "server"
                && let Some(advice) = help::advice_for_redis_flag(&error)
            {
                rivermark_output::say_err!("rivermark: {advice}");
            }
            passwords::hide_in_usage_error(help::suggest_nested(error, &program, &first.to_string_lossy()))
                .exit()
        });
        Self::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
    }
}

/// Adds `--json` wherever `--format json` exists.
fn with_json_flag(command: clap::Command) -> clap::Command {
    let command = command.mut_subcommands(with_json_flag);
    let has = |id: &str| command.get_arguments().find(|argument| argument.get_id() == id);
    let Some(format) =
        has("format").filter(|it| it.get_possible_values().iter().any(|value| value.get_name() == "json"))
    else {
        return command;
    };
    let json =
        clap::Arg::new("json").long("json").action(clap::ArgAction::SetTrue).help("Short for --format json");
    let json = json.help_heading(None).display_order(format.get_display_order());
    let json = json.conflicts_with_all(["format", "raw"].into_iter().filter(|id| has(id).is_some()));
    // Unlike `mut_arg`, this keeps the order of the arguments.
    let implied = |it: clap::Arg| {
        if it.get_id() == "format" { it.default_value_if("json", "true", "json") } else { it }
    };
    command.mut_args(implied).arg(json)
}

/// The subcommands.
#[derive(Debug, Subcommand)]
pub enum Action {
    /// Run a whole cluster on this machine
    #[command(after_help = DEV_EXAMPLES)]
    Dev(DevArguments),
    /// Run one node
    #[command(after_help = SERVER_EXAMPLES)]
    Server(Box<ServerArguments>),
    /// Test a program against a cluster that fails
    Chaos(Box<rivermark_chaos::ChaosArguments>),
    /// The commands that show streams and groups.
    #[command(flatten)]
    Inspect(Box<Inspect>),
    /// The commands that change streams and groups.
    #[command(flatten)]
    Change(Box<Change>),
    /// Show or change the retries, limits, retention and delays of groups and streams
    #[command(subcommand, after_help = POLICY_EXAMPLES)]
    Policy(Box<PolicyCommand>),
    /// List the entries that a group has given up, or send them back
    #[command(subcommand, after_help = DEAD_LETTERS_EXAMPLES)]
    DeadLetters(Box<DeadLettersCommand>),
    /// List, create, change or delete users
    #[command(subcommand, after_help = users::EXAMPLES)]
    Users(Box<UsersCommand>),
    /// Show what each database and user uses
    #[command(after_help = usage::EXAMPLES)]
    Usage(Box<Access>),
    /// List or set the limits of databases and users
    #[command(subcommand, after_help = usage::LIMITS_EXAMPLES)]
    Limits(Box<LimitsCommand>),
    /// List the connections of all nodes and routers, or close those of a user
    #[command(after_help = clients::EXAMPLES)]
    Clients(Box<ClientsArguments>),
    /// List, create or revoke the logins with which backups and operators need no cluster secret
    #[command(subcommand, after_help = logins::EXAMPLES)]
    Logins(Box<logins::LoginsCommand>),
    /// Save the addresses and credentials of clusters under names
    #[command(subcommand, after_help = context::EXAMPLES)]
    Context(ContextCommand),
    /// Measure XADD on one or more servers that speak RESP
    #[command(after_help = BENCH_EXAMPLES)]
    Bench(BenchArguments),
    /// Check a cluster: its nodes, leaders and replication lag, and whether all replicas have the same data
    #[command(after_help = DOCTOR_EXAMPLES)]
    Doctor(DoctorArguments),
    /// Exit 0 if a node is ready to serve (for container health checks)
    #[command(after_help = HEALTH_EXAMPLES)]
    Health(HealthArguments),
    /// Show or change a cluster
    Cluster {
        /// What to show or to change.
        #[command(subcommand)]
        action: ClusterAction,
    },
    /// Write a backup of a cluster or of a stopped node's data directory, or verify one
    Backup {
        #[command(flatten)]
        arguments: rivermark_backup::BackupArguments,
        #[command(flatten)]
        output: ResultFormat,
    },
    /// Restore a backup into a cluster
    Restore {
        #[command(flatten)]
        arguments: rivermark_backup::RestoreArguments,
        #[command(flatten)]
        output: ResultFormat,
    },
    /// Remove the values of all deleted and trimmed entries from the files of all nodes
    #[command(after_help = ERASE_DELETED_EXAMPLES)]
    EraseDeleted {
        /// How to connect to the cluster.
        #[command(flatten)]
        target: OperateTarget,
    },
    /// Print the XADD commands in a file of dropped log entries, for redis-cli
    #[command(after_help = LOST_WRITES_EXAMPLES)]
    LostWrites {
        /// A file from `dropped` in a node's data directory; the node may be running
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Copy streams with their groups, and values, from Redis, Valkey or an RDB file
    Import {
        #[command(flatten)]
        arguments: Box<rivermark_import::ImportArguments>,
        #[command(flatten)]
        output: ResultFormat,
    },
    /// Make a standby accept writes, and resume its queues
    #[command(after_help = PROMOTE_EXAMPLES)]
    Promote {
        #[command(flatten)]
        arguments: crate::promote::PromoteArguments,
        #[command(flatten)]
        output: ResultFormat,
    },
    /// Turn copies of a cluster's data directories into a separate cluster
    #[command(after_help = FORK_EXAMPLES)]
    Fork {
        /// Determines the new cluster's id. Use the same name for every directory of one copy, and another for the next copy
        #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        name: String,
        /// Copied data directories. They can never rejoin the original cluster
        #[arg(value_name = "DIR", required = true)]
        directories: Vec<PathBuf>,
    },
    /// Generate a secret with which the nodes of a cluster authenticate to each other
    #[command(after_help = SECRET_EXAMPLES)]
    Secret {
        /// File to write the secret to, for `cluster-secret-file`; an existing file is kept. Without it, the secret is printed
        #[arg(value_name = "FILE")]
        file: Option<PathBuf>,
        /// Print the existing secret that RIVERMARK_CONFIG or the variables name, as in a node's container
        #[arg(long, conflicts_with = "file")]
        show: bool,
    },
    /// Print the completion script for a shell
    #[command(after_help = COMPLETIONS_EXAMPLES)]
    Completions {
        /// Shell to generate the script for
        shell: Shell,
    },
    /// Write a manual page for each command
    #[command(after_help = MAN_PAGES_EXAMPLES)]
    ManPages {
        /// Directory to write to; created if it does not exist
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
}

/// `rivermark cluster …`.
#[derive(Debug, Subcommand)]
pub enum ClusterAction {
    /// Show nodes, shards, leaders, log positions and health
    #[command(after_help = STATUS_EXAMPLES)]
    Status(StatusArguments),
    /// Changes to membership and replica placement.
    #[command(flatten)]
    Operate(OperateArguments),
}

/// `rivermark dev`.
#[derive(Clone, Debug, Args)]
pub struct DevArguments {
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=100))]
    pub nodes: u16,
    /// RESP port of the first node
    #[arg(long, default_value_t = 6379, value_parser = clap::value_parser!(u16).range(1024..=55_000))]
    pub port: u16,
    /// Address on which clients and the console are served. Beyond loopback, anyone may connect unless RIVERMARK_REQUIREPASS is set
    #[arg(long, value_name = "IP", default_value = "127.0.0.1", env = "RIVERMARK_DEV_BIND")]
    pub bind: std::net::IpAddr,
    /// Number of shards. Another number than last time reshards the cluster [default: 1 in a new cluster]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub shards: Option<u32>,
    /// Also start a router, on port+11. It holds no data, and keeps its clients connected when a node dies
    #[arg(long)]
    pub router: bool,
    /// Data directory, with a subdirectory for each node
    #[arg(long, value_name = "DIR", default_value = "rivermark-data", env = "RIVERMARK_DEV_DATA_DIR")]
    pub data_dir: PathBuf,
    /// Use TLS between the nodes, and offer it to clients on port+1000; the certificates are written to DIR/tls
    #[arg(long)]
    pub tls: bool,
    /// Let leaders answer reads from a lease, without asking their followers
    #[arg(long)]
    pub lease_reads: bool,
    /// Threads of each node; 0 is one for each core, as in `rivermark server` [default: the nodes divide the cores]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(..=1024))]
    pub io_threads: Option<u16>,
    /// Log level of the nodes (their logs are in DIR/node-N.log)
    #[arg(long, default_value = "info", value_parser = |level: &str| logs::filter(level).map(|_| level.to_owned()))]
    pub log_level: String,
    /// What to print when all nodes are ready: a table and `ready`, or one line of JSON
    #[arg(long, value_enum, default_value = "table")]
    pub format: ReportFormat,
}

/// `rivermark server`.
#[derive(Clone, Debug, Default, Args)]
pub struct ServerArguments {
    /// Configuration file in TOML, with any of the settings
    #[arg(long, value_name = "FILE", env = CONFIG_VARIABLE)]
    pub config: Option<PathBuf>,
    /// Check the settings and exit, without opening the files or ports that they name
    #[arg(long)]
    pub check: bool,
    /// Exit when this process exits (set by `rivermark dev`)
    #[arg(long, hide = true)]
    pub parent_pid: Option<i32>,
    /// Wait for free disk space before starting (set by a node that stopped because the disk was full)
    #[arg(long, hide = true)]
    pub await_disk_room: bool,
    /// Settings that take precedence over the file.
    #[command(flatten)]
    pub settings: SettingFlags,
}

/// `rivermark health`.
#[derive(Clone, Debug, Args)]
pub struct HealthArguments {
    /// How long to wait until the node is ready
    #[arg(long, value_name = "SECONDS", default_value_t = 0, value_parser = duration::parse_seconds)]
    pub wait_seconds: u64,
    /// Ask /servingz instead of /readyz, so that a shard without a majority does not count
    #[arg(long)]
    pub serving: bool,
    #[command(flatten)]
    pub connection: ConnectionArguments,
}

/// `rivermark cluster status` and `rivermark doctor`.
#[derive(Clone, Debug, Args)]
pub struct StatusArguments {
    /// How to print the report
    #[arg(long, value_enum, default_value = "table")]
    pub format: ReportFormat,
    /// For `cluster status`: exit with 1 if the cluster is degraded, and with 2 if it is down or the node is unreachable.
    /// `doctor` always exits with 1 if it finds a problem
    #[arg(long)]
    pub exit_code: bool,
    #[command(flatten)]
    pub connection: ConnectionArguments,
}

/// `rivermark doctor`.
#[derive(Clone, Debug, Args)]
pub struct DoctorArguments {
    /// Count it as a problem if no archiver is storing points, after waiting up to a minute for one
    #[arg(long)]
    pub expect_archive: bool,
    #[command(flatten)]
    pub status: StatusArguments,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Arguments::program().debug_assert();
        assert_ids_differ(&Arguments::program());
    }

    /// Arguments with one id share their value. clap notices that only if it was compiled with debug assertions.
    fn assert_ids_differ(command: &clap::Command) {
        let mut ids = std::collections::BTreeSet::new();
        for id in command.get_arguments().map(clap::Arg::get_id) {
            assert!(ids.insert(id), "`{}` has two arguments `{id}`", command.get_name());
        }
        command.get_subcommands().for_each(assert_ids_differ);
    }

    /// Returns the settings that these flags give, or the error.
    fn parse_flags(flags: &[&str]) -> Result<Vec<(&'static str, String)>, String> {
        let line = ["rivermark", "server"].iter().chain(flags);
        match Arguments::try_parse_from(line).map_err(|error| error.to_string())?.action {
            Action::Server(arguments) => Ok(arguments.settings.0),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn only_given_flags_are_passed_on() {
        assert_eq!(parse_flags(&["--port", "7000"]), Ok(vec![("port", "7000".to_owned())]));
    }

    #[test]
    fn flags_accept_the_same_values_as_the_file() {
        for flags in
            [["--protected-mode", "no"], ["--tls-cluster", "true"], ["--bind", "[::1]"], ["--role", "Router"]]
        {
            assert!(parse_flags(&flags).is_ok(), "{flags:?}");
        }
        for (flags, reason) in [
            (["--port", "many"], "`many` is invalid: use an integer from 0 to 65535"),
            (["--node-id", "0"], "must be at least 1"),
            (["--role", "boss"], "expected `replica` or `router`"),
        ] {
            let message = parse_flags(&flags).expect_err("refused");
            assert!(message.contains(flags[0]) && message.contains(reason), "{message}");
        }
    }
}
