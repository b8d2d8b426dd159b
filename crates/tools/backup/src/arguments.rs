//! The command lines of `rivermark backup` and `rivermark restore`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args, ValueEnum};
use rivermark_input::{ConnectionArguments, duration};
use rivermark_inspect::Position;
use rivermark_output::gaps::Gap;
use rivermark_types::limits::DATABASES;
use rivermark_types::{DatabaseIndex, IsoTime, UnixMillis};

const BACKUP_EXAMPLES: &str = "\
Examples:
  rivermark backup sunday.backup
  rivermark backup --since sunday.backup monday.backup
  rivermark backup s3://backups/sunday.backup
  rivermark backup --into-directory /backups --keep-days 14
  rivermark backup --verify sunday.backup monday.backup
  rivermark backup --follow s3://backups/prod --every 10s --keep-days 14
  rivermark backup --list s3://backups/prod
  rivermark backup --folder node-1 --folder node-2 rescued.backup";

const RESTORE_EXAMPLES: &str = "\
Examples:
  rivermark restore sunday.backup
  rivermark restore sunday.backup monday.backup
  rivermark restore s3://backups/sunday.backup
  rivermark restore --match 'orders:*' --into restored: sunday.backup
  rivermark restore --no-retention --into old: january.backup
  rivermark restore --skip-existing sunday.backup
  rivermark restore --merge --dry-run --match orders sunday.backup
  rivermark restore --archive s3://backups/prod
  rivermark restore --archive s3://backups/prod --before-flush --merge --join --groups deliver
  rivermark restore --archive s3://backups/prod --at 2027-01-02T09:41Z --match orders --merge --groups deliver";

/// Each point pauses writes for a moment, and the cluster keeps deleted data until the next one.
const INTERVALS: std::ops::RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(3600);

#[derive(Clone, Debug, Args)]
#[command(after_help = BACKUP_EXAMPLES, group = ArgGroup::new("series").args(["into_directory", "follow"]))]
pub struct BackupArguments {
    /// The file to write, s3://BUCKET/KEY, or - for standard output. With --verify, the files or the archive to read
    ///
    /// For a bucket, set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION, or AWS_PROFILE, as for the AWS CLI. Set
    /// AWS_ENDPOINT_URL for a store other than Amazon S3
    #[arg(value_name = "FILE", required_unless_present_any = ["into_directory", "follow", "list", "forget_archive", "acknowledge_archive_loss"])]
    pub(crate) files: Vec<PathBuf>,
    /// Write a full backup into this directory or s3://BUCKET/PREFIX, named rivermark-TIME.backup
    #[arg(long, value_name = "DIR", conflicts_with_all = ["files", "since", "directories", "verify"])]
    pub(crate) into_directory: Option<PathBuf>,
    /// With --into-directory, delete the backups whose names say that they are older than this, once the new one is complete.
    /// Each cluster's newest complete backup stays. With --follow, keep one base of each day for this long, by default 14. `off` deletes nothing
    #[arg(long, value_name = "DAYS", requires = "series", conflicts_with = "files", value_parser = KeepDays::parse)]
    pub(crate) keep_days: Option<KeepDays>,
    /// Keep a continuous archive in this directory or at s3://BUCKET/PREFIX, until the command is stopped
    #[arg(long, value_name = "ARCHIVE", conflicts_with_all = ["files", "since", "replace", "directories", "partial", "verify"])]
    pub(crate) follow: Option<PathBuf>,
    /// With --follow, the time between two points, from 100ms to 1h [default: 10s]
    #[arg(long, value_name = "DURATION", requires = "follow", conflicts_with_all = ["files", "into_directory"], value_parser = parse_interval)]
    pub(crate) every: Option<Duration>,
    /// Show the times that an archive can restore, its gaps and flushes, and missing files
    #[arg(long, value_name = "ARCHIVE", conflicts_with_all = ["files", "series", "every", "keep_days", "since", "replace", "directories", "partial"])]
    pub(crate) list: Option<PathBuf>,
    /// Make the cluster stop reporting an archive that you no longer write. Its files remain
    #[arg(long, conflicts_with_all = ["files", "series", "every", "keep_days", "list", "since", "replace", "directories", "partial", "verify"])]
    pub(crate) forget_archive: bool,
    /// Make the cluster stop reporting the points that its archive has lost so far
    #[arg(long, conflicts_with_all = ["files", "series", "every", "keep_days", "list", "forget_archive", "since", "replace", "directories", "partial", "verify"])]
    pub(crate) acknowledge_archive_loss: bool,
    /// Write only what has changed since this backup
    #[arg(long, value_name = "FILE")]
    pub(crate) since: Option<PathBuf>,
    /// Replace the file if it exists, once the new backup is complete
    #[arg(long)]
    pub(crate) replace: bool,
    /// Limit on the read rate, before compression, so that clients are barely affected; 0: unlimited
    #[arg(long, value_name = "MIB", default_value_t = 110)]
    pub(crate) mib_per_second: u32,
    /// Read the data directory of a stopped node instead of a running cluster. Repeat it for every surviving directory
    #[arg(long = "folder", value_name = "DIR", conflicts_with = "since")]
    pub(crate) directories: Vec<PathBuf>,
    /// Accept a backup that lacks something: shards that are down, what an unfinished restore has yet to restore or, with --folder,
    /// damaged data and the writes that the directories may lack. It does not count as the cluster's last one, and deletes no
    /// earlier ones
    #[arg(long)]
    pub(crate) partial: bool,
    /// Check a backup, a chain of them or an archive without a cluster, and list its streams
    #[arg(long, conflicts_with_all = ["since", "replace", "directories"])]
    pub(crate) verify: bool,
    #[command(flatten)]
    pub cluster: ClusterArguments,
}

#[derive(Clone, Debug, Args)]
#[command(after_help = RESTORE_EXAMPLES)]
pub struct RestoreArguments {
    /// A full backup and the incremental ones that build on it, in any order: files, s3://BUCKET/KEY, or - for standard input
    ///
    /// For a bucket, set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION, or AWS_PROFILE, as for the AWS CLI. Set
    /// AWS_ENDPOINT_URL for a store other than Amazon S3
    #[arg(value_name = "FILE", required_unless_present_any = ["abandon", "archive"])]
    pub(crate) files: Vec<PathBuf>,
    /// Restore a point of the archive in this directory or at s3://BUCKET/PREFIX, by default the latest
    #[arg(long, value_name = "ARCHIVE", conflicts_with_all = ["files", "abandon"])]
    pub(crate) archive: Option<PathBuf>,
    /// Restore the last point that is not after this time (UTC, unless it has an offset), or as long ago as 15m, 1h or 2d
    #[arg(long, value_name = "TIME", requires = "archive", conflicts_with_all = ["files", "abandon"], value_parser = parse_time)]
    pub(crate) at: Option<UnixMillis>,
    /// Restore the last point before the latest FLUSHALL or FLUSHDB. With --merge, only the flushed databases are restored
    #[arg(long, requires = "archive", conflicts_with_all = ["files", "abandon", "at"])]
    pub(crate) before_flush: bool,
    /// Prefix the name of every stream. The cluster may then hold other streams, and keeps its users and settings
    #[arg(long, value_name = "PREFIX")]
    pub(crate) into: Option<OsString>,
    /// Restore only the streams whose names match, as in KEYS, and no users or settings. May be repeated
    #[arg(long = "match", value_name = "PATTERN")]
    pub(crate) patterns: Vec<OsString>,
    /// Restore only the keys of this database, and no users or settings. May be repeated
    #[arg(long = "db", value_name = "N", conflicts_with = "abandon", value_parser = parse_database)]
    pub(crate) databases: Vec<DatabaseIndex>,
    /// Restore only the streams that the cluster does not have, and no users or settings. Streams that exist stay unchanged
    #[arg(long)]
    pub(crate) skip_existing: bool,
    /// Also put the backup's entries and groups in front of those of streams that exist, while clients go on. Restores no users or
    /// settings
    #[arg(long, conflicts_with_all = ["skip_existing", "abandon"])]
    pub(crate) merge: bool,
    /// With --merge, also put the saved members of lists, sets, sorted sets and hashes beside the live ones, so that queues get their
    /// jobs back. Repeating it adds nothing
    #[arg(long, requires = "merge", conflicts_with_all = ["skip_existing", "abandon"])]
    pub(crate) join: bool,
    /// With --merge, whether a group that has read on gets its unfinished entries that the merge puts behind its cursor. Without this,
    /// its stream is not merged
    #[arg(long, value_name = "CHOICE", requires = "merge", conflicts_with_all = ["skip_existing", "abandon"])]
    pub(crate) groups: Option<Groups>,
    /// With --merge, also put back the keys that a merge of this backup or point has put back before. Their finished jobs run again
    #[arg(long, requires = "merge", conflicts_with_all = ["skip_existing", "abandon"])]
    pub(crate) again: bool,
    /// Exit with 0 although these are left out: members (what only --join puts back), keys, queues, and what the backup itself lacks:
    /// shards, unfinished-restore
    #[arg(long, value_name = "KINDS", value_delimiter = ',', conflicts_with = "abandon", value_parser = Gap::one_of(ACCEPTABLE))]
    pub(crate) accept: Vec<Gap>,
    /// Only show what --merge would do. It loads the backup under temporary keys, and deletes them again
    #[arg(long, requires = "merge", conflicts_with_all = ["skip_existing", "abandon"])]
    pub(crate) dry_run: bool,
    /// Switch RETAIN-AGE, RETAIN-BYTES and RETAIN-ACKED 0 off in the restored streams, so that they keep all their entries
    #[arg(long)]
    pub(crate) no_retention: bool,
    /// Abandon all unfinished restores, so that the cluster stops reporting them. Their streams stay, even incomplete
    /// ones
    #[arg(long, conflicts_with_all = ["files", "into", "patterns", "skip_existing", "no_retention"])]
    pub(crate) abandon: bool,
    #[command(flatten)]
    pub cluster: ClusterArguments,
}

const ACCEPTABLE: &[Gap] = &[Gap::Members, Gap::Keys, Gap::Queues, Gap::Shards, Gap::UnfinishedRestore];

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Groups {
    /// It gets each of them once, and then goes on where it was
    Deliver,
    /// It never gets them
    Skip,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum KeepDays {
    Off,
    Days(u32),
}

impl KeepDays {
    fn parse(text: &str) -> Result<Self, String> {
        match text.parse() {
            Ok(days @ 1..) => Ok(Self::Days(days)),
            _ if text.eq_ignore_ascii_case("off") => Ok(Self::Off),
            _ => Err("write a number of days from 1, or `off` to delete nothing".to_owned()),
        }
    }

    pub fn days(self) -> Option<u32> {
        match self {
            Self::Off => None,
            Self::Days(days) => Some(days),
        }
    }
}

fn parse_database(text: &str) -> Result<DatabaseIndex, String> {
    text.parse()
        .ok()
        .and_then(DatabaseIndex::new)
        .ok_or_else(|| format!("write a number from 0 to {}", DATABASES - 1))
}

/// Accepts an entry id too, but not a time with a sequence number: `2027-01-04-1055` would be midnight.
fn parse_time(text: &str) -> Result<UnixMillis, String> {
    /// As milliseconds, a smaller number would be a time before 1974.
    const SECONDS_MAX: u64 = 100_000_000_000;
    let position = Position::parse(text)?;
    if let Some((time, number)) = text.trim().rsplit_once('-')
        && time.parse::<u64>().is_err()
        && IsoTime::parse(text.trim().as_bytes()).is_none()
        && IsoTime::parse(time.as_bytes()).is_some()
    {
        return Err(format!(
            "-{number} is neither a time of day nor an offset from UTC. Write a time such as 2027-01-04T10:55, or 2027-01-04T10:55-05:00"
        ));
    }
    let ms = position.first.0.ms;
    Ok(UnixMillis::new(if ms < SECONDS_MAX { ms * 1000 } else { ms }))
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval = duration::parse(text)?;
    if INTERVALS.contains(&interval) {
        Ok(interval)
    } else {
        Err("write a duration from 100ms to 1h".to_owned())
    }
}

#[derive(Clone, Debug, Args)]
pub struct ClusterArguments {
    /// How long to wait for a shard that does not respond
    #[arg(long, value_name = "SECONDS", default_value_t = 120, value_parser = duration::parse_seconds)]
    pub(crate) wait_seconds: u64,
    #[command(flatten)]
    pub connection: ConnectionArguments,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_no_sequence_number() {
        const AT_10_55: u64 = 1_799_060_100_000;
        for typed in [
            "2027-01-04T10:55",
            "2027-01-04 10:55Z",
            "2027-01-04T05:55-05:00",
            "1799060100",
            "1799060100000-7",
        ] {
            assert_eq!(parse_time(typed), Ok(UnixMillis::new(AT_10_55)), "{typed}");
        }
        assert_eq!(parse_time("2027-01-04T05:55-0500"), Ok(UnixMillis::new(AT_10_55)));
        for typed in [
            "2027-01-04-1055",
            "2027-01-04-10",
            "2027-01-04-105500",
            "2027-01-04T10:55Z-3",
            "2027-01-04-0955",
        ] {
            assert!(parse_time(typed).is_err_and(|error| error.contains("such as")), "{typed}");
        }
        assert!(parse_time("-15m").is_ok());
    }
}
