//! What the status says about the cluster's archive.

use rivermark_cluster::Topology;
use rivermark_cluster::archive::{self, Inventory, SILENT_MS_MAX};
use rivermark_inspect::status::{ArchiveStatus, Finding, Kind, LostPoints, Message, Name};
use rivermark_output::human;
use rivermark_output::shell::quote;
use rivermark_raft::RaftNode;
use rivermark_types::{ShardId, UnixMillis};
use rivermark_wire::peer as wire;

const MISSED_INTERVALS_MAX: u64 = 3;
/// Whatever the interval, a failover or a restart of the archiver is no finding.
const TOLERATED_AGE_MS: u64 = 60_000;
const FORGET: &str = "If you do not want an archive, run `rivermark backup --forget-archive`";
const ACKNOWLEDGE: &str = "`rivermark backup --acknowledge-archive-loss`";

/// `None` unless the cluster has an archive, and this node has a replica of shard 0.
pub(crate) fn local_progress(raft: &RaftNode) -> Option<wire::ArchiveProgress> {
    let progress = raft.with_metadata(|machine| machine.archive().cloned())??;
    let now = raft.now();
    let to_wire = |archive::LostPoints { noticed_at, since, is_total }| wire::LostPoints {
        noticed_at_ms: noticed_at.get(),
        since_ms: since.get(),
        is_total,
    };
    Some(wire::ArchiveProgress {
        interval_ms: progress.interval_ms,
        complete_at_ms: progress.complete_at.map(UnixMillis::get),
        age_ms: progress.age_ms(now),
        silent_ms: progress.silent_ms(now),
        restorable_from_ms: progress
            .state
            .inventory
            .as_ref()
            .and_then(Inventory::restorable_from)
            .map(UnixMillis::get),
        unchecked_ms: progress.state.unchecked_ms.saturating_add(progress.silent_ms(now)),
        lost: progress.state.lost.map(to_wire),
        aged_out: progress.state.aged_out.map(to_wire),
        start_problem: progress.state.start_problem,
        location: progress.location,
        problem: progress.problem,
        warning: progress.warning,
    })
}

/// `latest` has the most advanced replica of each shard.
pub(super) fn status(latest: &[&wire::ReplicaStatus]) -> Option<ArchiveStatus> {
    let progress = latest.iter().find_map(|replica| replica.archive.clone())?;
    let from_wire = |wire::LostPoints { noticed_at_ms, since_ms, is_total }| LostPoints {
        noticed_at_ms,
        since_ms,
        is_total,
    };
    Some(ArchiveStatus {
        location: progress.location,
        interval_ms: progress.interval_ms,
        complete_at_ms: progress.complete_at_ms,
        age_ms: progress.age_ms,
        archiver_silent_ms: progress.silent_ms,
        problem: progress.problem,
        warning: progress.warning,
        restorable_from_ms: progress.restorable_from_ms,
        unchecked_ms: progress.unchecked_ms,
        lost: progress.lost.map(from_wire),
        aged_out: progress.aged_out.map(from_wire),
        start_problem: progress.start_problem,
    })
}

pub(super) fn findings(status: &ArchiveStatus) -> impl Iterator<Item = Finding> {
    let warning = || {
        let what = format!("the archiver of {} has a problem", status.location);
        (!status.warning.is_empty())
            .then(|| Finding::new(Kind::ArchiveWarning, what, reported(&status.warning)))
    };
    behind(status).or_else(warning).into_iter().chain(status.lost.map(|lost| shrunk(&status.location, lost)))
}

/// An error of the archiver may name the key that it was reading.
fn reported(error: &str) -> Message {
    Message::naming(Name::AnyKey, error)
}

fn behind(status: &ArchiveStatus) -> Option<Finding> {
    let ArchiveStatus { location, problem, start_problem, .. } = status;
    let is_old =
        status.age_ms > status.interval_ms.saturating_mul(MISSED_INTERVALS_MAX).max(TOLERATED_AGE_MS);
    let age = human::duration(status.age_ms);
    let what = match status.complete_at_ms {
        Some(_) if is_old => format!("the last point in the archive {location} is {age} old"),
        None if is_old => format!("the archive {location} has no point after {age}"),
        _ if !start_problem.is_empty() => format!("no archiver is writing to {location}"),
        _ if status.unchecked_ms > TOLERATED_AGE_MS => {
            format!(
                "the files of the archive {location} were last checked {} ago",
                human::duration(status.unchecked_ms)
            )
        }
        _ => return None,
    };
    let advice = if !start_problem.is_empty() {
        Message::from("the archiver has failed to start: ")
            .and(reported(start_problem))
            .and(format!(". {FORGET}"))
    } else if status.archiver_silent_ms > SILENT_MS_MAX {
        Message::from(format!(
            "the archiver is not running, or cannot connect to the cluster: read its output, or start `rivermark backup --follow`. {FORGET}"
        ))
    } else if !problem.is_empty() {
        Message::from("the archiver has reported: ").and(reported(problem))
    } else if is_old {
        Message::from("the archiver is writing, which takes long for a first base or with a slow store")
    } else {
        Message::from("the store has not answered the archiver's request for a listing")
    };
    Some(Finding::new(Kind::ArchiveBehind, what, advice))
}

fn shrunk(location: &str, LostPoints { noticed_at_ms, since_ms, is_total }: LostPoints) -> Finding {
    let noticed = human::utc(noticed_at_ms);
    let (what, check) = if is_total {
        let check =
            "if its disk is not mounted, stop the archiver, mount the disk and start the archiver again";
        (format!("the archive {location} has lost all points from before {noticed} UTC"), check.to_owned())
    } else {
        let since = human::utc(since_ms);
        let check = format!(
            "`rivermark backup --list {}` names the files. Put them back if you have copies",
            quote(location)
        );
        (format!("the archive {location} has lost points from between {since} and {noticed} UTC"), check)
    };
    Finding::new(
        Kind::ArchiveShrunk,
        what,
        format!("{check}. Find out what else changes its files, and then run {ACKNOWLEDGE}"),
    )
}

/// A standby is not archived, so it gets no hint.
pub(super) fn hint(topology: &Topology, latest: &[&wire::ReplicaStatus]) -> Option<Finding> {
    let metadata = latest.iter().find(|replica| ShardId::new(replica.shard) == ShardId::METADATA)?;
    match &metadata.archive {
        _ if topology.standby().is_read_only() => None,
        None => topology.expects_archive().then(|| {
            Finding::new(
                Kind::ArchiveExpected,
                "the cluster has no archive, but its data comes from a cluster that had one",
                format!("start `rivermark backup --follow` with a new directory or prefix. {FORGET}"),
            )
        }),
        Some(archive) => archive.aged_out.map(|wire::LostPoints { noticed_at_ms, .. }| {
            Finding::new(
                Kind::ArchiveAgedOut,
                format!(
                    "the oldest points of the archive {} were found deleted or in cold storage at {} UTC",
                    archive.location,
                    human::utc(noticed_at_ms)
                ),
                format!("that is normal with a lifecycle rule. To remove this hint, run {ACKNOWLEDGE}"),
            )
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kinds(status: &ArchiveStatus) -> Vec<String> {
        findings(status).map(|finding| finding.kind).collect()
    }

    #[test]
    fn an_archive_is_behind_after_three_intervals_and_at_least_a_minute() {
        let kinds = |interval_ms, age_ms, warning: &str| {
            kinds(&ArchiveStatus { interval_ms, age_ms, warning: warning.into(), ..Default::default() })
        };
        assert!(kinds(1000, 60_000, "").is_empty());
        assert_eq!(kinds(1000, 60_001, ""), ["archive-behind"]);
        assert!(kinds(60_000, 180_000, "").is_empty());
        assert_eq!(kinds(60_000, 180_001, "full"), ["archive-behind"]);
        assert_eq!(kinds(1000, 0, "cannot delete"), ["archive-warning"]);
    }

    #[test]
    fn a_long_interval_excuses_no_unchecked_archive_and_no_failed_start() {
        let hourly = ArchiveStatus { interval_ms: 3_600_000, unchecked_ms: 60_000, ..Default::default() };
        assert!(kinds(&hourly).is_empty());
        assert_eq!(kinds(&ArchiveStatus { unchecked_ms: 60_001, ..hourly.clone() }), ["archive-behind"]);
        assert_eq!(
            kinds(&ArchiveStatus { start_problem: "denied".into(), ..hourly.clone() }),
            ["archive-behind"]
        );
        assert_eq!(kinds(&ArchiveStatus { lost: Some(LostPoints::default()), ..hourly }), ["archive-shrunk"]);
    }
}
