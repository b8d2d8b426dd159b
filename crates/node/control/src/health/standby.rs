//! What the status says about a standby, and about streams that an import has suspended.

use rivermark_cluster::Topology;
use rivermark_commands::command::Role;
use rivermark_inspect::status::{Finding, Kind, Message, Name, StandbyStatus};
use rivermark_output::{human, printable};
use rivermark_raft::RaftNode;
use rivermark_types::UnixMillis;
use rivermark_wire::peer as wire;

/// A follower reports five times a second, but a failover or its own restart takes some seconds.
const SILENT_MS_MAX: u64 = 15_000;
const AGE_MS_MAX: u64 = 30_000;

/// Returns the follower's last report. `None` unless the cluster is a standby, and this node has a replica of shard 0.
pub(crate) fn local_progress(raft: &RaftNode) -> Option<wire::CopyProgress> {
    let progress = raft.with_metadata(|machine| {
        machine.topology().standby().is_read_only().then(|| machine.copy_progress().clone())
    })??;
    let now = raft.now();
    Some(wire::CopyProgress {
        complete_at_ms: progress.complete_at.map(UnixMillis::get),
        age_ms: progress.age_ms(now),
        silent_ms: now.since_ms(progress.reported_at),
        is_copied_by_key: progress.complete_at.is_some() && progress.point == 0,
        problem: progress.problem,
        warning: progress.warning,
    })
}

/// Describes the copy, if the cluster is a standby. `latest` has the most advanced replica of each shard.
pub(super) fn status(topology: &Topology, latest: &[&wire::ReplicaStatus]) -> Option<StandbyStatus> {
    let standby = topology.standby();
    if !standby.is_read_only() {
        return None;
    }
    let progress = latest.iter().find_map(|replica| replica.copy_progress.as_ref());
    Some(StandbyStatus {
        source: standby.source.address.clone(),
        source_cluster_id: standby.source.cluster_id.clone(),
        selection: standby.source.selection.clone(),
        is_promoting: standby.assigned.role == Role::Promoting,
        complete_at_ms: progress.and_then(|it| it.complete_at_ms),
        age_ms: progress.and_then(|it| it.age_ms),
        follower_silent_ms: progress.map(|it| it.silent_ms),
        problem: progress.map(|it| it.problem.clone()).unwrap_or_default(),
        warning: progress.map(|it| it.warning.clone()).unwrap_or_default(),
        is_copied_by_key: progress.is_some_and(|it| it.is_copied_by_key),
    })
}

pub(super) fn hint(status: &StandbyStatus) -> Finding {
    let copy = match status.complete_at_ms.zip(status.age_ms) {
        Some((at, age_ms)) => {
            format!("complete up to {} UTC ({} old)", human::utc(at), human::duration(age_ms))
        }
        None if status.follower_silent_ms.is_none() => "of unknown age".to_owned(),
        None => "incomplete".to_owned(),
    };
    let mut what = Message::from(format!("this cluster is a standby of {}", status.source));
    if !status.selection.is_empty() {
        what = what.and(" (").and(Message::naming(Name::AnyKey, &status.selection)).and(")");
    }
    Finding::new(
        Kind::Standby,
        what.and(format!(", and its copy is {copy}")),
        "it refuses writes, and its queues are suspended, until `rivermark promote`",
    )
}

pub(super) fn findings(status: &StandbyStatus) -> impl Iterator<Item = Finding> {
    finding(status).into_iter().chain(status.is_copied_by_key.then(not_one_instant))
}

fn not_one_instant() -> Finding {
    Finding::new(
        Kind::StandbyNotOneInstant,
        "the standby's copy was made key by key, so it is not one instant of its source: after a promotion, keys can be from different \
         times",
        "run the follower of this release, `rivermark import --standby`, which switches the copy to points. If the standby lacks the \
         room for that, add some, or run the follower once with --resync",
    )
}

/// Reports an unfinished promotion, or what is wrong with the follower or the age of the copy.
fn finding(status: &StandbyStatus) -> Option<Finding> {
    if status.is_promoting {
        let advice = "if `rivermark promote` is no longer running, run it again";
        return Some(Finding::new(
            Kind::PromotionUnfinished,
            "a promotion is unfinished, so the cluster refuses writes",
            advice,
        ));
    }
    let advice = |usual: &str| {
        if status.problem.is_empty() {
            Message::from(usual)
        } else {
            Message::from("the follower has reported: ").and(Message::naming(Name::Any, &status.problem))
        }
    };
    let Some(silent_ms) = status.follower_silent_ms else {
        return Some(Finding::new(
            Kind::StandbyBehind,
            "the age of the standby's copy is unknown",
            "no replica of shard 0 answers: start the nodes that are down",
        ));
    };
    if silent_ms > SILENT_MS_MAX {
        let what = format!("the standby's follower has been silent for {}", human::duration(silent_ms));
        let usual = "start `rivermark import --standby`, and read its output. If the source is lost, run `rivermark promote`";
        return Some(Finding::new(Kind::FollowerGone, what, advice(usual)));
    }
    let what = match status.age_ms {
        None => "the standby's copy is incomplete".to_owned(),
        Some(age_ms) if age_ms > AGE_MS_MAX => {
            format!("the standby's copy is {} old", human::duration(age_ms))
        }
        Some(_) if status.warning.is_empty() => return None,
        Some(_) => {
            let what = "the standby's follower has found a problem, and goes on copying";
            return Some(Finding::new(
                Kind::FollowerWarning,
                what,
                Message::naming(Name::Any, &status.warning),
            ));
        }
    };
    Some(Finding::new(
        Kind::StandbyBehind,
        what,
        advice("the follower is copying, and its output shows the progress"),
    ))
}

/// Names the streams that an import has suspended. `latest` has the most advanced replica of each shard.
pub(super) fn suspension_hint(latest: &[&wire::ReplicaStatus]) -> Option<Finding> {
    let wire::Key { database, name } =
        latest.iter().find_map(|replica| replica.importing_example.as_ref())?;
    let count = human::count(latest.iter().map(|replica| replica.importing_streams).sum());
    let what = Message::from(format!("streams whose policies an import has suspended: {count}, such as "))
        .and(Message::naming(Name::Key { database: *database, name: name.clone() }, printable(name)))
        .and(format!(" in database {database}"));
    let advice = "their jobs are not retried, and ordered groups deliver nothing. Let the import finish, or send `XIMPORT END key` \
                  to use a copy as it is. `rivermark groups` marks them";
    Some(Finding::new(Kind::StreamsSuspended, what, advice))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_is_healthy_only_with_a_recent_copy_and_a_follower() {
        let kind = |age_ms, silent_ms| {
            finding(&StandbyStatus {
                age_ms,
                follower_silent_ms: Some(silent_ms),
                ..StandbyStatus::default()
            })
            .map(|it| it.kind)
        };
        assert_eq!(kind(Some(AGE_MS_MAX), SILENT_MS_MAX), None);
        assert_eq!(kind(Some(AGE_MS_MAX + 1), 0).as_deref(), Some("standby-behind"));
        assert_eq!(kind(None, 0).as_deref(), Some("standby-behind"));
        assert_eq!(kind(Some(0), SILENT_MS_MAX + 1).as_deref(), Some("follower-gone"));
    }

    #[test]
    fn without_shard_0_the_status_claims_nothing_about_the_copy() {
        let status = StandbyStatus::default();
        for finding in [Some(hint(&status)), finding(&status)] {
            assert!(format!("{finding:?}").contains("unknown"), "{finding:?}");
        }
    }
}
