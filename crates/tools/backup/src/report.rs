//! Describes the contents of a backup.

use std::fmt;

use rivermark_cluster::{ClusterSettings, Setting, Topology};
use rivermark_commands::command::StreamTotals;
use rivermark_output::gaps::{Gap, Gaps};
pub(crate) use rivermark_output::human::counted;
use rivermark_output::{human, printable, say_err};
use rivermark_stream::backup::PolicySummary;
use rivermark_types::{StreamKey, UnixMillis};
use serde_json::{Value, json};

use crate::clock;
use crate::listing::ListedStream;

/// Counts keys and their contents.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    pub values: u64,
    pub streams: u64,
    of_streams: StreamTotals,
    delayed: u64,
    /// The size of their records.
    pub bytes: u64,
}

impl Totals {
    pub fn add(&mut self, listed: &ListedStream) {
        self.bytes += listed.bytes();
        if listed.is_value() {
            self.values += 1;
            return;
        }
        self.streams += 1;
        let (sum, more) = (self.of_streams, listed.outline.totals);
        self.of_streams = StreamTotals {
            entries: sum.entries.saturating_add(more.entries),
            groups: sum.groups.saturating_add(more.groups),
            consumers: sum.consumers.saturating_add(more.consumers),
            pending: sum.pending.saturating_add(more.pending),
        };
    }

    pub fn json(&self) -> Value {
        let StreamTotals { entries, groups, consumers, pending } = self.of_streams;
        json!({
            "values": self.values,
            "streams": self.streams,
            "entries": entries,
            "groups": groups,
            "consumers": consumers,
            "pending": pending,
        })
    }

    /// Also counts the stream's delayed entries.
    pub fn add_with_policy(&mut self, listed: &ListedStream, policy: Option<&PolicySummary>) {
        self.add(listed);
        self.delayed += policy.map_or(0, |policy| policy.delayed);
    }
}

/// `2 streams with 1,200 entries, 1 group, 3 consumers and 40 pending entries`, with `7 values and ` before it and `, plus 30 delayed
/// entries` after it if there are any.
impl fmt::Display for Totals {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.values > 0 {
            write!(out, "{} and ", counted(self.values, "value", "values"))?;
        }
        let StreamTotals { entries, groups, consumers, pending } = self.of_streams;
        write!(
            out,
            "{} with {}, {}, {} and {}",
            counted(self.streams, "stream", "streams"),
            counted(entries, "entry", "entries"),
            counted(groups, "group", "groups"),
            counted(consumers, "consumer", "consumers"),
            counted(pending, "pending entry", "pending entries"),
        )?;
        if self.delayed > 0 {
            write!(out, ", plus {}", counted(self.delayed, "delayed entry", "delayed entries"))?;
        }
        Ok(())
    }
}

/// Counts keys, and remembers the names of the first ones.
pub(crate) struct SomeNames {
    pub count: u64,
    pub names: Vec<String>,
    names_max: usize,
}

impl SomeNames {
    pub fn up_to(names_max: usize) -> Self {
        Self { count: 0, names: Vec::new(), names_max }
    }

    pub fn add(&mut self, name: impl FnOnce() -> String) {
        self.count += 1;
        if self.names.len() < self.names_max {
            self.names.push(name());
        }
    }

    /// `and 7 more`, unless all are named.
    pub fn rest(&self) -> Option<String> {
        let rest = self.count - self.names.len() as u64;
        (rest > 0).then(|| format!("and {} more", human::count(rest)))
    }
}

/// `2 users and 1 changed setting`.
pub(crate) fn users_and_settings(topology: &Topology) -> String {
    let is_changed =
        |setting: &Setting| topology.settings().get(*setting) != ClusterSettings::default().get(*setting);
    let settings = counted(
        Setting::ALL.into_iter().filter(is_changed).count() as u64,
        "changed setting",
        "changed settings",
    );
    format!("{} and {settings}", counted(topology.users().iter().count() as u64, "user", "users"))
}

pub(crate) fn stream_name(key: &StreamKey) -> String {
    match key.database().get() {
        0 => printable(key.name()),
        database => format!("{} (database {database})", printable(key.name())),
    }
}

/// Adds what a backup lacks. `topology` is the one that it has saved.
pub(crate) fn add_gaps_of_backup(gaps: &mut Gaps, missing_shards: &[u32], topology: &Topology) {
    for shard in missing_shards {
        gaps.add(Gap::Shards, || match shard {
            0 => "the backup is partial: it lacks users and settings, and any shard that was in none of the data directories".to_owned(),
            _ => format!("the backup is partial: it lacks the streams of shard {shard}, or some of their entries"),
        });
    }
    if topology.has_unfinished_restore() {
        let target =
            if topology.unfinished_restores().is_empty() { "the standby's source" } else { "its cluster" };
        gaps.add(Gap::UnfinishedRestore, || {
            format!("the backup is partial: a restore into {target} was unfinished, so streams may be missing or incomplete")
        });
    }
}

/// What `--partial` accepts.
pub(crate) const PARTIAL: [Gap; 3] = [Gap::Shards, Gap::UnfinishedRestore, Gap::IncompleteCopy];

/// `topology` is the one that the backup has saved.
pub(crate) fn warn_of_selection(topology: &Topology) {
    let standby = topology.standby();
    if standby.is_read_only() && !standby.source.selection.is_empty() {
        say_err!(
            "warning: the backup is of a standby that copies only some keys ({}). Its other keys are older than the backup's time",
            printable(standby.source.selection.as_bytes())
        );
    }
}

/// Prints the gaps on standard error, because standard output may have the backup.
pub(crate) fn conclude(gaps: &Gaps) -> anyhow::Result<()> {
    Ok(gaps.conclude(|line| say_err!("{line}"))?)
}

/// A backup has its deadlines as dates in the cluster's time.
pub(crate) fn warn_of_future(moment: UnixMillis) {
    const TOLERATED_MS: u64 = 60_000;
    let now = clock::now();
    if moment.since_ms(now) > TOLERATED_MS {
        say_err!(
            "warning: the backup's time is {} ahead of this machine's clock, so its locks, leases and other deadlines end that much later. If \
             the status of its cluster has the finding `time-ahead`, run `rivermark cluster reset-time` and back up again",
            human::duration(moment.since_ms(now))
        );
    }
}
