//! Describes the contents of a backup.

use std::time::SystemTime;

use rivermark_cluster::{ClusterSettings, Setting, Topology};
use rivermark_commands::command::StreamTotals;
use rivermark_output::{human, printable, say_err};
use rivermark_types::{StreamKey, UnixMillis};

use crate::catalog::ListedStream;
use crate::chain::Policies;

pub(crate) fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{} {}", human::count(count), if count == 1 { one } else { many })
}

/// `2 streams with 1,200 entries, 1 group, 3 consumers and 40 pending entries`, with `7 values and ` before it if there are any.
pub(crate) fn totals<'a>(keys: impl Iterator<Item = &'a ListedStream> + Clone) -> String {
    let values = match keys.clone().filter(|listed| listed.is_value()).count() {
        0 => String::new(),
        count => format!("{} and ", counted(count as u64, "value", "values")),
    };
    let streams = keys.filter(|listed| !listed.is_value());
    let sum = |part: fn(&StreamTotals) -> u64| {
        streams.clone().map(|listed| part(&listed.outline.totals)).fold(0, u64::saturating_add)
    };
    format!(
        "{values}{} with {}, {}, {} and {}",
        counted(sum(|_| 1), "stream", "streams"),
        counted(sum(|stream| stream.entries), "entry", "entries"),
        counted(sum(|stream| stream.groups), "group", "groups"),
        counted(sum(|stream| stream.consumers), "consumer", "consumers"),
        counted(sum(|stream| stream.pending), "pending entry", "pending entries"),
    )
}

/// `, plus 30 delayed entries`, or nothing.
pub(crate) fn delayed<'a>(streams: impl Iterator<Item = &'a ListedStream>, policies: &Policies) -> String {
    match streams.filter_map(|listed| policies.get(&listed.key)).map(|policy| policy.delayed).sum() {
        0 => String::new(),
        count => format!(", plus {}", counted(count, "delayed entry", "delayed entries")),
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

pub(crate) fn warn_of_missing(shards: &[u32]) {
    for shard in shards {
        match shard {
            0 => say_err!(
                "the backup is partial: it lacks users and settings, and any shard that was in none of the data \
                 directories"
            ),
            _ => say_err!(
                "the backup is partial: it lacks the streams of shard {shard}, or some of their entries"
            ),
        }
    }
}

/// `topology` is the one that the backup has saved.
pub(crate) fn warn_of_unfinished_restore(topology: &Topology) {
    if !topology.unfinished_restores().is_empty() {
        say_err!(
            "the backup is partial: a restore into its cluster was unfinished, so streams may be missing or incomplete"
        );
    }
}

/// A backup has its deadlines as dates in the cluster's time.
pub(crate) fn warn_of_future(moment: UnixMillis) {
    const TOLERATED_MS: u64 = 60_000;
    let now = UnixMillis::new(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64);
    if moment.since_ms(now) > TOLERATED_MS {
        say_err!(
            "warning: the backup's time is {} ahead of this machine's clock, so its locks, leases and other deadlines end that much later. If \
             the status of its cluster has the finding `time-ahead`, run `rivermark cluster reset-time` and back up again",
            human::duration(moment.since_ms(now))
        );
    }
}
