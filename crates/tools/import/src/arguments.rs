//! The command line.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;
use clap::{Args, ValueEnum};
use rivermark_input::{ConnectionArguments, duration};
use rivermark_output::gaps::{Gap, Gaps};
use rivermark_output::shell::quote;
use rivermark_types::glob::glob_matches;
use rivermark_types::size::{self, Units};
use rivermark_types::{EntryId, TimeId};

use crate::model::Key;

const EXAMPLES: &str = "\
Examples:
  # Count, and list what would not be copied:
  rivermark import redis://old:6379 --values --dry-run
  # Copy and check. Run it again to resume:
  rivermark import redis://old:6379 --to new:6379 --values
  # Keep a copy of the streams up to date until you switch over:
  rivermark import rediss://reader@old:6380 --streams-only --follow
  # Leave a cache behind:
  rivermark import redis://old:6379 --values --exclude 'cache:*'
  # Move a job queue:
  rivermark import redis://old:6379 --follow --values --replace --prune --match 'rq:*'
  # Copy database 20 into database 2:
  rivermark import redis://old:6379/20 --to new:6379/2 --values
  # Copy an RDB file:
  rivermark import dump.rdb --values
  # Keep a standby in a second site:
  rivermark import redis://east:6379 --to west:6379 --standby
  # After `rivermark promote` there, make the old site a standby:
  rivermark import redis://west:6379 --to east:6379 --standby --resync
  # Compare both sides:
  rivermark import redis://old:6379 --values --check

Passwords are read from RIVERMARK_SOURCE_PASSWORD and, for the target, RIVERMARK_PASSWORD, or from files, or prompted for.
Exit status: 0 if the target has all that is selected, 1 if something is missing or differs, 2 if the import did not finish.";

const ACCEPTABLE: &[Gap] = &[Gap::Types, Gap::Entries, Gap::Permissions, Gap::Policies, Gap::Functions];

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(group = clap::ArgGroup::new("with_values").args(["values", "standby"]).multiple(true))]
pub struct ImportArguments {
    #[allow(rustdoc::broken_intra_doc_links, reason = "this is the text of --help")]
    /// Server or RDB file to read: redis://[USER@]HOST[:PORT][/DB], rediss://… for TLS, or a path. For a cluster, any node
    #[arg(value_name = "SOURCE")]
    pub(crate) source: String,
    /// Client port of any Rivermark node: HOST:PORT, or a URL with a user, a database or TLS [default: 127.0.0.1:6379]
    #[arg(long, value_name = "TARGET")]
    pub to: Option<String>,
    /// Instead of --to, the HTTP address or URL of a node, from which its client port is looked up [env: RIVERMARK_ADDRESS]
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "to")]
    address: Option<String>,
    /// Instead of --to, the configuration file of that node
    #[arg(long, value_name = "FILE", conflicts_with = "to")]
    config: Option<PathBuf>,
    /// Copy only streams that match a pattern such as 'orders:*'; can be repeated
    #[arg(long = "match", value_name = "PATTERN")]
    pub(crate) patterns: Vec<String>,
    /// Skip streams that match this pattern; can be repeated
    #[arg(long, value_name = "PATTERN")]
    pub(crate) exclude: Vec<String>,
    /// Also copy strings, hashes, sets, sorted sets and lists. --match and --exclude apply to them
    #[arg(long)]
    pub(crate) values: bool,
    /// Leave all keys but streams behind. Without this or --values, a source with selected values is refused
    #[arg(long, conflicts_with_all = ["values", "standby"])]
    pub(crate) streams_only: bool,
    /// Exit with 0 although these are left out: types (keys of types that Rivermark lacks), entries (those that are too large),
    /// permissions (what a user may not read or write), policies, functions
    #[arg(long, value_name = "KINDS", value_delimiter = ',', conflicts_with = "standby", value_parser = Gap::one_of(ACCEPTABLE))]
    pub(crate) accept: Vec<Gap>,
    /// Databases to copy, such as 0-3,7 [default: the one in the URL, or all]
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',', value_parser = databases)]
    pub(crate) db: Vec<RangeInclusive<u16>>,
    /// Databases to copy them into, in the same order [default: the one in the URL, or the same numbers]
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',', value_parser = databases)]
    pub(crate) to_db: Vec<RangeInclusive<u16>>,
    /// Skip entries before this time (2026-01-01, 2026-01-01T10:00Z) or id
    #[arg(long, value_name = "TIME", default_value = "0", hide_default_value = true, value_parser = first_id)]
    pub(crate) since: EntryId,
    /// Read at most this many bytes of entries per second, such as 50MB
    #[arg(long, value_name = "BYTES", value_parser = rate)]
    pub(crate) rate: Option<f64>,
    /// Keep the copy up to date until Enter is pressed
    #[arg(long)]
    pub(crate) follow: bool,
    /// Stop following once the source has not changed for this long, such as 10s
    #[arg(long, value_name = "DURATION", requires = "follow", value_parser = duration::parse)]
    pub(crate) finish_when_idle: Option<Duration>,
    /// Delete and recopy streams at the target that cannot be resumed, and values that differ. Streams that are ahead of the source are kept
    #[arg(long)]
    pub(crate) replace: bool,
    /// Delete the selected values that only the target has, such as the copy of a queue that is empty by now. They are saved first.
    /// It is refused if programs appear to be using the target. With --standby, delete the standby's keys that are not selected
    /// instead, without saving them
    #[arg(long, requires = "with_values", conflicts_with_all = ["check", "resync"])]
    pub(crate) prune: bool,
    /// New file for what --replace, --prune or --resync delete at the target [default: rivermark-saved-TIME.jsonl]
    #[arg(long, value_name = "FILE")]
    pub(crate) save: Option<PathBuf>,
    /// Write nothing: count the streams, and list what would not be copied
    #[arg(long, conflicts_with_all = ["follow", "check"])]
    pub(crate) dry_run: bool,
    /// Write nothing: compare both sides
    #[arg(long, value_name = "DEPTH", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "full", conflicts_with_all = ["follow", "replace"])]
    pub(crate) check: Option<Depth>,
    /// How to compare both sides at the end. A sample shortens the pause at the switch, but can miss a change at the target
    #[arg(long, value_name = "DEPTH", default_value = "full", conflicts_with_all = ["check", "dry_run"])]
    pub(crate) final_check: Depth,
    /// How long to keep retrying when a server is unavailable
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = duration::parse)]
    pub(crate) retry_for: Duration,
    /// Make the target a read-only standby of a Rivermark cluster, and keep it up to date until `rivermark promote`. Implies --values
    #[arg(long, help_heading = "Standby", conflicts_with_all = ["check", "dry_run", "finish_when_idle", "since", "to_db", "retry_for", "final_check"])]
    pub(crate) standby: bool,
    /// Save what only the target has, make it an equal standby, and exit. For failing back, and after a loss at the source
    #[arg(long, help_heading = "Standby", requires = "standby")]
    pub(crate) resync: bool,
    /// Also copy users and limits, and delete those that only the standby has. The user of --to stays as it is
    #[arg(long, help_heading = "Standby", requires = "standby")]
    pub(crate) users: bool,
    /// Also copy default policies, and delete those that only the standby has
    #[arg(long, help_heading = "Standby", requires = "standby")]
    pub(crate) default_policies: bool,
    /// File whose first line is the password for the source. It is read again for each connection
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// The same for the target
    #[arg(long, value_name = "FILE")]
    pub(crate) to_password_file: Option<PathBuf>,
    /// CA certificate to verify the source with [default: the system's CA certificates]
    #[arg(long, value_name = "FILE", help_heading = "TLS")]
    pub(crate) cacert: Option<PathBuf>,
    /// Client certificate for the source
    #[arg(long, value_name = "FILE", help_heading = "TLS", requires = "key")]
    pub(crate) cert: Option<PathBuf>,
    /// Private key of --cert
    #[arg(long, value_name = "FILE", help_heading = "TLS", requires = "cert")]
    pub(crate) key: Option<PathBuf>,
    /// Name to verify the source's certificate against [default: the host in the URL]
    #[arg(long, value_name = "NAME", help_heading = "TLS", visible_alias = "sni")]
    pub(crate) server_name: Option<String>,
    /// Do not verify the source's certificate
    #[arg(long, help_heading = "TLS")]
    pub(crate) insecure: bool,
    /// CA certificate to verify the target with [default: the system's CA certificates]
    #[arg(long, value_name = "FILE", help_heading = "TLS")]
    pub(crate) to_cacert: Option<PathBuf>,
    /// Client certificate for the target
    #[arg(long, value_name = "FILE", help_heading = "TLS", requires = "to_key")]
    pub(crate) to_cert: Option<PathBuf>,
    /// Private key of --to-cert
    #[arg(long, value_name = "FILE", help_heading = "TLS", requires = "to_cert")]
    pub(crate) to_key: Option<PathBuf>,
    /// Name to verify the target's certificate against [default: the host in the URL]
    #[arg(long, value_name = "NAME", help_heading = "TLS")]
    pub(crate) to_server_name: Option<String>,
    /// Do not verify the target's certificate
    #[arg(long, help_heading = "TLS")]
    pub(crate) to_insecure: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Depth {
    /// Counters, groups, pending entries, 100 entries of each stream, and 1,000 values
    Sample,
    /// Every entry and every value
    #[default]
    Full,
}

impl ImportArguments {
    /// The node from which to look up [`Self::to`], if the target is given as in other subcommands.
    pub fn target_node(&self) -> Option<ConnectionArguments> {
        let is_http = |to: &String| ["http://", "https://"].iter().any(|scheme| to.starts_with(scheme));
        let address = self.address.clone().or(self.to.clone().filter(is_http));
        let is_named = address.is_some();
        let node =
            ConnectionArguments { address, config: self.config.clone(), ..ConnectionArguments::default() };
        let is_implied =
            self.to.is_none() && (node.config.is_some() || node.given_addresses() != Ok(Vec::new()));
        (is_named || is_implied).then_some(node)
    }

    /// No gaps yet, but with those accepted that the flags accept.
    pub(crate) fn gaps(&self) -> Gaps {
        let mut gaps = Gaps::default();
        gaps.accept(self.accept.iter().copied());
        if self.streams_only {
            gaps.accept([Gap::Values, Gap::Types]);
        }
        gaps
    }

    pub(crate) fn selects(&self, name: &[u8]) -> bool {
        let matches = |pattern: &String| glob_matches(pattern.as_bytes(), name);
        (self.patterns.is_empty() || self.patterns.iter().any(matches)) && !self.exclude.iter().any(matches)
    }

    /// Whether a pattern of --match or --exclude fits the name.
    pub(crate) fn mentions(&self, name: &[u8]) -> bool {
        self.patterns.iter().chain(&self.exclude).any(|pattern| glob_matches(pattern.as_bytes(), name))
    }

    /// A mistyped pattern would silently skip its streams, and the rest would be reported as equal.
    pub(crate) fn ensure_patterns_match(&self, keys: &[&BTreeSet<Key>]) -> anyhow::Result<()> {
        let nor_value = if self.values || self.standby { " or value" } else { "" };
        for pattern in &self.patterns {
            ensure!(
                keys.iter().copied().flatten().any(|key| glob_matches(pattern.as_bytes(), &key.name.0)),
                "--match {} selects no stream{nor_value} at the source. It must match the whole name, as in 'orders:*'. \
                 Check --db, --exclude and --values too",
                quote(pattern)
            );
        }
        Ok(())
    }
}

fn databases(text: &str) -> Result<RangeInclusive<u16>, &'static str> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.trim().parse(), last.trim().parse()) {
        (Ok(first), Ok(last)) if first <= last => Ok(first..=last),
        _ => Err("expected database numbers, such as 2 or 0-3,7"),
    }
}

fn first_id(text: &str) -> Result<EntryId, String> {
    TimeId::check_plausible(text)?;
    TimeId::parse_argument(text).map(TimeId::first)
}

fn rate(text: &str) -> Result<f64, &'static str> {
    let bytes =
        size::parse(text.trim().trim_end_matches("/s"), Units::Si).ok().filter(|bytes| *bytes >= 1000);
    bytes
        .map(|bytes| bytes as f64)
        .ok_or("expected bytes per second, at least 1kB, such as 500kB, 50MB or 1GiB")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_parse_in_common_spellings() {
        for text in ["50MB", "50 mb", "50M", "50MB/s", "0.05GB", "50000000"] {
            assert_eq!(rate(text), Ok(5e7), "{text}");
        }
        assert_eq!([rate("1kB"), rate("1KiB")], [Ok(1000.0), Ok(1024.0)]);
        for text in ["90", "90s", "1.5m", "1.5 min", "90000ms"] {
            assert_eq!(duration::parse(text), Ok(Duration::from_secs(90)), "{text}");
        }
        for text in ["1970-01-02", "1970-01-02T01:00+01:00", "1970-01-02 00:00:00 UTC", "86400000-0"] {
            assert_eq!(first_id(text), Ok(EntryId::new(86_400_000, 0)), "{text}");
        }
        assert_eq!([databases("0-15"), databases(" 7")], [Ok(0..=15), Ok(7..=7)]);
    }

    #[test]
    fn invalid_values_are_rejected() {
        for text in ["", "-1", "NaN", "inf", "5 parsecs", "é", "1e400"] {
            assert!(rate(text).is_err() && duration::parse(text).is_err(), "{text}");
            assert!(databases(text).is_err() && first_id(text).is_err(), "{text}");
        }
        assert!(first_id("20260210").unwrap_err().contains("Did you mean 2026-02-10"));
        assert!(rate("999").is_err() && databases("65536").is_err() && databases("3-1").is_err());
    }
}
