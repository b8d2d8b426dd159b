//! What the status says about the cluster's archive.

use rivermark_inspect::status::{ArchiveStatus, Finding};
use rivermark_output::human;
use rivermark_raft::RaftNode;
use rivermark_types::UnixMillis;
use rivermark_wire::peer as wire;

const MISSED_INTERVALS_MAX: u64 = 3;
/// Whatever the interval, a failover or a restart of the archiver is no finding.
const TOLERATED_AGE_MS: u64 = 60_000;
/// An archiver reports every two seconds.
const SILENT_MS_MAX: u64 = 15_000;

/// `None` unless the cluster has an archive, and this node has a replica of shard 0.
pub(crate) fn local_progress(raft: &RaftNode) -> Option<wire::ArchiveProgress> {
    let progress = raft.with_metadata(|machine| machine.archive().cloned())??;
    let now = raft.now();
    Some(wire::ArchiveProgress {
        interval_ms: progress.interval_ms,
        complete_at_ms: progress.complete_at.map(UnixMillis::get),
        age_ms: progress.age_ms(now),
        silent_ms: progress.silent_ms(now),
        location: progress.location,
        problem: progress.problem,
        warning: progress.warning,
    })
}

/// `latest` has the most advanced replica of each shard.
pub(super) fn status(latest: &[&wire::ReplicaStatus]) -> Option<ArchiveStatus> {
    let wire::ArchiveProgress { location, interval_ms, complete_at_ms, age_ms, silent_ms, problem, warning } =
        latest.iter().find_map(|replica| replica.archive.clone())?;
    Some(ArchiveStatus {
        location,
        interval_ms,
        complete_at_ms,
        age_ms,
        archiver_silent_ms: silent_ms,
        problem,
        warning,
    })
}

pub(super) fn finding(status: &ArchiveStatus) -> Option<Finding> {
    let ArchiveStatus { location, problem, warning, .. } = status;
    if status.age_ms <= status.interval_ms.saturating_mul(MISSED_INTERVALS_MAX).max(TOLERATED_AGE_MS) {
        let what = format!("the archiver of {location} has a problem, and goes on storing points");
        return (!warning.is_empty()).then(|| Finding::new("archive-warning", what, warning.clone()));
    }
    let age = human::duration(status.age_ms);
    let what = match status.complete_at_ms {
        Some(_) => format!("the last point in the archive {location} is {age} old"),
        None => format!("the archive {location} has no point after {age}"),
    };
    let advice = if status.archiver_silent_ms > SILENT_MS_MAX {
        "the archiver is not running: start `rivermark backup --follow`. If you no longer want an archive, run \
         `rivermark backup --forget-archive`"
            .to_owned()
    } else if problem.is_empty() {
        "the archiver is writing, which takes long for a first base or with a slow store".to_owned()
    } else {
        format!("the archiver has reported: {problem}")
    };
    Some(Finding::new("archive-behind", what, advice))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_is_behind_after_three_intervals_and_at_least_a_minute() {
        let kind = |interval_ms, age_ms, warning: &str| {
            finding(&ArchiveStatus { interval_ms, age_ms, warning: warning.into(), ..Default::default() })
                .map(|it| it.kind)
        };
        assert_eq!(kind(1000, 60_000, ""), None);
        assert_eq!(kind(1000, 60_001, "").as_deref(), Some("archive-behind"));
        assert_eq!(kind(60_000, 180_000, ""), None);
        assert_eq!(kind(60_000, 180_001, "full").as_deref(), Some("archive-behind"));
        assert_eq!(kind(1000, 0, "cannot delete").as_deref(), Some("archive-warning"));
    }
}
