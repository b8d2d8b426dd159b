//! The command line of `rivermark chaos`.

use std::ffi::OsString;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum, value_parser};
use rivermark_config::Config;
use rivermark_input::{duration, list};
use serde::{Deserialize, Serialize};

use crate::fault::FaultKind;
use crate::payload::Payload;

/// Tells the `rivermark chaos inject` of a program which run it belongs to.
pub const PORT_VARIABLE: &str = "RIVERMARK_CHAOS_PORT";

const EXAMPLES: &str = "\
Examples:
  rivermark chaos
  rivermark chaos --unique order_id --report report.html -- python app.py
  rivermark chaos --program worker='python worker.py' --results invoices:order_id -- python producer.py
  rivermark chaos --feed orders --unique order_id --payload item=tea --program worker='python worker.py'
  rivermark chaos --program worker='rq worker' -- python enqueue.py
  rivermark chaos --faults none -- pytest
  rivermark chaos inject kill --node 2
  rivermark chaos heal

Exit status: 0 without findings, 1 with findings, 2 if the test could not run.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ChaosArguments {
    #[command(subcommand)]
    pub(crate) control: Option<ControlRequest>,
    /// How long to inject faults, from the program's first command. Each fault in --faults is injected even if that takes longer
    /// [default: 1m, and until each fault was injected; no limit with --faults none]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    duration: Option<Duration>,
    /// Faults, separated by commas; `all`; or `none`, to inject them by command. `inject --help` lists them
    /// [default: lost-reply, kill, kill-all, pause, partition, slow-network, lost-disk, rolling-restart, kill-program]
    #[arg(long, value_name = "LIST", value_parser = parse_faults)]
    faults: Option<FaultList>,
    /// Repeat the faults of an earlier run [default: random]
    #[arg(long, value_name = "NUMBER")]
    pub(crate) seed: Option<u64>,
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u16).range(3..=9))]
    pub(crate) nodes: u16,
    /// Number of shards [default: 1 for your programs, and the number of nodes under the built-in load]
    #[arg(long, value_parser = value_parser!(u32).range(1..=64))]
    shards: Option<u32>,
    /// Port of node 1; the other nodes use the next ports. Each also uses its port +2000 and +10000
    #[arg(long, global = true, env = PORT_VARIABLE, default_value_t = 6379)]
    #[arg(value_parser = value_parser!(u16).range(1..=55_000))]
    pub(crate) port: u16,
    /// Address on which clients and browsers reach the nodes. Nothing asks for a password
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    pub(crate) bind: IpAddr,
    /// Field that identifies an event, also as a key of a JSON value. Finds events that are written twice, or never
    #[arg(long, value_name = "FIELD")]
    pub(crate) unique: Option<String>,
    /// Add 20 entries a second to this stream, for a program that only consumes; may be repeated
    #[arg(long, value_name = "STREAM")]
    pub(crate) feed: Vec<String>,
    /// Fields of the entries of --feed, as NAME=VALUE words or a JSON object. An n in braces stands for 1, 2, 3…
    #[arg(long, value_name = "FIELDS", requires = "feed", value_parser = Payload::parse)]
    pub(crate) payload: Option<Payload>,
    /// A shell command to supervise, and to kill and restart in `kill-program`; may be repeated
    #[arg(long = "program", value_name = "NAME=COMMAND", value_parser = parse_program)]
    pub(crate) named_programs: Vec<(String, String)>,
    /// Check that every acknowledged job has an entry in this stream whose field has the job's id, or its value of that field or
    /// of --unique
    #[arg(long, value_name = "STREAM:FIELD", value_parser = parse_results)]
    pub(crate) results: Option<(String, String)>,
    /// Check that jobs with the same value in this field are acknowledged, and get their --results, in order
    /// [default: each group's ORDERFIELD]
    #[arg(long, alias = "orderfield", value_name = "FIELD")]
    pub(crate) order_field: Option<String>,
    /// Report more dead letters in a group as a finding
    #[arg(long, value_name = "N")]
    pub(crate) max_dead: Option<u64>,
    /// Without a program, wait for clients that are started elsewhere instead of generating load
    #[arg(long)]
    no_load: bool,
    /// How long consumers may take to recover after the last fault [default: 30s, or more if they claim later]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    pub(crate) settle: Option<Duration>,
    /// Report a longer stall as a finding
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    pub(crate) max_stall: Option<Duration>,
    /// Write the report to this file, as one HTML page
    #[arg(long, value_name = "FILE")]
    pub(crate) report: Option<PathBuf>,
    /// Write the report to this file, as JSON
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Write the report to this file, as JUnit XML
    #[arg(long, value_name = "FILE")]
    pub(crate) junit: Option<PathBuf>,
    /// Keep the nodes' data and logs, and the history, in a new subdirectory of this directory
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    #[arg(long, hide = true, value_parser = value_parser!(i32).range(2..))]
    pub(crate) watchdog: Option<i32>,
    /// The program to test. It gets REDIS_URL (node 1), RIVERMARK_URLS (all nodes, separated by commas) and
    /// RIVERMARK_ADDRESS
    #[arg(last = true, value_name = "PROGRAM")]
    pub(crate) program: Vec<OsString>,
}

/// A command for a run that is in progress.
#[derive(Clone, Debug, Serialize, Deserialize, Subcommand)]
pub enum ControlRequest {
    /// Inject a fault into a run with `--faults none`; returns once it is in effect
    Inject {
        /// The fault
        fault: FaultKind,
        /// The node to hit [default: 1; all nodes for lost-reply]
        #[arg(long, value_name = "ID")]
        node: Option<u16>,
        /// The program for kill-program [default: all named programs]
        #[arg(long, value_name = "NAME", conflicts_with = "node")]
        program: Option<String>,
    },
    /// Heal all faults; returns once every node serves, so it also waits for a run to start
    Heal,
    /// End a run, print its verdict, and exit with its status
    Stop,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct FaultList(Vec<FaultKind>);

fn parse_program(text: &str) -> Result<(String, String), &'static str> {
    let is_name =
        |name: &str| !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || "-_.".contains(c));
    let parts = text.split_once('=').filter(|(name, command)| is_name(name) && !command.trim().is_empty());
    let (name, command) =
        parts.ok_or("give a name and a command in quotes, as in worker='python worker.py'")?;
    Ok((name.to_owned(), command.to_owned()))
}

/// Names of streams have colons more often than those of fields.
fn parse_results(text: &str) -> Result<(String, String), &'static str> {
    let parts = text.rsplit_once(':').filter(|(stream, field)| !stream.is_empty() && !field.is_empty());
    let (stream, field) = parts.ok_or("give a stream and a field, as in invoices:order_id")?;
    Ok((stream.to_owned(), field.to_owned()))
}

fn parse_faults(text: &str) -> Result<FaultList, String> {
    let all = FaultKind::value_variants();
    let invalid = |problem: String| {
        let names: Vec<String> = all.iter().map(ToString::to_string).collect();
        format!("{problem}: give `all`, `none`, or some of {}", names.join(", "))
    };
    let text = text.to_lowercase().replace('_', "-");
    let mut kinds = Vec::new();
    match list::split(&text)[..] {
        [] => return Err(invalid("the list is empty".to_owned())),
        ["none"] => {}
        ["all"] => kinds.extend(all),
        ref names => {
            for name in names {
                let kind = FaultKind::from_str(name, false);
                kinds.push(kind.map_err(|_| invalid(format!("`{name}` is not a fault")))?);
            }
        }
    }
    if kinds.contains(&FaultKind::Partition) {
        kinds.push(FaultKind::OneWayPartition);
    }
    // The seed alone determines the order.
    kinds.sort_unstable();
    kinds.dedup();
    Ok(FaultList(kinds))
}

impl ChaosArguments {
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        let is_all = |list: &FaultList| list.0.len() == FaultKind::value_variants().len();
        let kills = self
            .faults
            .as_ref()
            .is_some_and(|list| !is_all(list) && list.0.contains(&FaultKind::KillProgram));
        anyhow::ensure!(
            !kills || !self.named_programs.is_empty(),
            "kill-program needs a program with a name: --program NAME=COMMAND"
        );
        for (position, (name, _)) in self.named_programs.iter().enumerate() {
            anyhow::ensure!(
                self.named_programs[..position].iter().all(|(other, _)| other != name),
                "two programs are named `{name}`"
            );
        }
        Ok(())
    }

    pub(crate) fn faults(&self) -> Vec<FaultKind> {
        let default = || FaultKind::DEFAULT.into_iter().chain([FaultKind::KillProgram]).collect();
        let mut kinds = self.faults.as_ref().map_or_else(default, |list| list.0.clone());
        kinds.retain(|kind| *kind != FaultKind::KillProgram || !self.named_programs.is_empty());
        kinds
    }

    /// Only a duration without a list of faults may leave some out.
    pub(crate) fn promises_each_fault(&self) -> bool {
        self.duration.is_none() || self.faults.is_some()
    }

    pub(crate) fn duration(&self) -> Option<Duration> {
        self.duration.or((!self.faults().is_empty()).then_some(Duration::from_secs(60)))
    }

    /// Under the built-in load, every node leads a shard. A user's program gets the cluster that it would get in production.
    pub(crate) fn shards(&self) -> u32 {
        let default = if self.has_own_load() { self.nodes.into() } else { Config::default().shards };
        self.shards.unwrap_or(default)
    }

    pub(crate) fn has_own_load(&self) -> bool {
        self.program.is_empty() && self.named_programs.is_empty() && !self.no_load
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_built_in_load_gets_a_shard_for_each_node() {
        for (line, shards) in [
            ("", 3),
            ("--nodes 5", 5),
            ("-- python app.py", 1),
            ("--program worker=rq", 1),
            ("--no-load", 1),
            ("--shards 2 -- python app.py", 2),
        ] {
            let command = ChaosArguments::augment_args(clap::Command::new("chaos"));
            let matches = command.get_matches_from(["chaos"].into_iter().chain(line.split_whitespace()));
            let arguments =
                <ChaosArguments as clap::FromArgMatches>::from_arg_matches(&matches).expect("valid");
            assert_eq!(arguments.shards(), shards, "{line}");
        }
    }

    #[test]
    fn fault_lists_are_read_as_people_type_them() {
        use FaultKind::*;
        let expected = FaultList(vec![LostReply, Kill, Partition, OneWayPartition]);
        for text in ["kill,partition,lost-reply", "Lost_Reply, partition, kill, kill,"] {
            assert_eq!(parse_faults(text).as_ref(), Ok(&expected), "{text}");
        }
        let default =
            "lost-reply, kill, kill-all, pause, partition, slow-network, lost-disk, rolling-restart";
        assert_eq!(parse_faults(default), Ok(FaultList(FaultKind::DEFAULT.to_vec())));
        assert_eq!(parse_faults("none"), Ok(FaultList(Vec::new())));
        for (text, problem) in [("kil", "`kil` is not"), ("", "is empty"), ("kill,none", "`none` is not")] {
            let error = parse_faults(text).expect_err(text);
            assert!(error.contains(problem) && error.contains("lost-reply, kill, kill-all"), "{error}");
        }
    }
}
