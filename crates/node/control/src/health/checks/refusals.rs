//! Derives findings, hints and log lines from the node's table of refusals and long waits.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use rivermark_cluster::Topology;
use rivermark_cluster::settings::Redirects;
use rivermark_inspect::Text;
use rivermark_inspect::status::{ClusterStatus, Finding, Kind, Message, Name, RefusalCount};
use rivermark_output::human;
use rivermark_raft::mutants::{self, Mutant};
use rivermark_server::telemetry::refusals::{Cause, Episode, Refusals, Severity, Subject};
use rivermark_types::NodeId;
use tokio::time::Instant;

const LOG_TARGET: &str = "rivermark_server::health::checks::clients";
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// How many users a finding names.
const USERS_MAX: usize = 3;
/// The kinds of the other hints begin with this. Each node has its own.
pub(super) const HINT_PREFIX: &str = "refused-";

pub fn kind(cause: Cause) -> String {
    match cause.severity() {
        _ if cause == Cause::CrossSlot => Kind::Crossslot.name().to_owned(),
        Severity::Finding => format!("unserved-{}", cause.name()),
        Severity::Hint => format!("{HINT_PREFIX}{}", cause.name()),
    }
}

fn finding(cause: Cause, what: impl Into<Message>, advice: impl Into<Message>) -> Finding {
    Finding::of_kind(kind(cause), what, advice)
}

pub(crate) fn counts(refusals: &Refusals) -> Vec<RefusalCount> {
    let mut counts = Vec::new();
    for (cause, by_user) in refusals.totals() {
        for (user, count) in by_user {
            counts.push(RefusalCount {
                cause: cause.name().to_owned(),
                user: Text::of(&user).to_string(),
                count,
            });
        }
    }
    counts
}

pub(crate) fn findings(node: NodeId, episodes: &[Episode]) -> Vec<Finding> {
    let lasting =
        episodes.iter().filter(|it| it.is_finding() && !mutants::is_on(Mutant::HideUnservedClients));
    lasting.map(|episode| describe(node, episode)).collect()
}

pub(super) fn hints(node: NodeId, topology: &Topology, episodes: &[Episode]) -> Vec<Finding> {
    let ending =
        format!("The hint ends ten minutes after the last one, or with CONFIG RESETSTAT on node {node}");
    let mut hints = Vec::from_iter(missing_commands(episodes));
    for episode in episodes.iter().filter(|episode| episode.cause.severity() == Severity::Hint) {
        match episode.cause {
            // The leader has a hint that names the script.
            Cause::MissingCommand | Cause::ScriptLimit => {}
            Cause::CrossSlot => hints.extend(crossslot(episode, topology, &ending)),
            _ => {
                let hint = describe(node, episode);
                hints.push(Finding { advice: format!("{}. {ending}", hint.advice), ..hint });
            }
        }
    }
    hints
}

fn describe(node: NodeId, episode: &Episode) -> Finding {
    let Episode { cause, subject, detail, .. } = episode;
    let seconds = episode.duration().as_secs();
    let effect = Message::from(format!("clients of node {node} {}", cause.effect()));
    if let Subject::Shard(shard) = subject {
        let what = effect.and(format!(" from shard {shard} for {seconds} s"));
        return finding(*cause, what, cause.advice()).of(shard.get());
    }
    let count = human::count(episode.count());
    let mut what = effect.and(format!(" ({count} in {seconds} s")).and(users(episode)).and(")");
    if !detail.text().is_empty() {
        what = what.and(": ").and(detail.clone());
    }
    finding(*cause, what, cause.advice())
}

/// Names the users that were hit most often, unless that is only `default`.
fn users(episode: &Episode) -> Message {
    let mut named: Vec<_> = episode.by_user.iter().filter(|(user, _)| !user.is_empty()).collect();
    if named.iter().all(|(user, _)| *user == rivermark_cluster::DEFAULT_USER) {
        return Message::default();
    }
    named.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
    let name = |user: &Bytes| Message::naming(Name::User(user.clone()), Text::of(user));
    let names = named.iter().take(USERS_MAX).map(|(user, _)| name(user));
    let others = if named.len() > USERS_MAX { " and others" } else { "" };
    Message::from(", as user ").and(Message::join(names, ", ")).and(others)
}

fn missing_commands(episodes: &[Episode]) -> Option<Finding> {
    let count_of = |episode: &Episode| match episode.subject {
        Subject::Command(name) => Some((name, episode.count())),
        Subject::None | Subject::Shard(_) => None,
    };
    let counts: Vec<_> = episodes.iter().filter_map(count_of).collect();
    let cause = Cause::MissingCommand;
    let advice = format!("{}. CONFIG RESETSTAT on this node clears the counts", cause.advice());
    (!counts.is_empty()).then(|| {
        finding(cause, format!("clients {}: {}", cause.effect(), human::command_counts(counts)), advice)
    })
}

/// `None` once the cluster has one shard.
fn crossslot(episode: &Episode, topology: &Topology, ending: &str) -> Option<Finding> {
    let same_tag = episode.cause.advice();
    let remedy = if topology.settings().redirects() != Redirects::Forward {
        format!("{same_tag}, which `cluster-redirects` requires")
    } else if topology.slot_owners().count() > 1 {
        format!("run `rivermark cluster reshard 1`, which most job queues need, or {same_tag}")
    } else {
        return None;
    };
    let count = human::count(episode.count());
    let what = Message::from(format!("clients get CROSSSLOT ({count} so far), most recently for "))
        .and(episode.detail.clone());
    Some(Finding::new(Kind::Crossslot, what, format!("{remedy}. A library may hide the error. {ending}")))
}

/// Whether a finding only repeats a symptom whose cause another one names.
pub(super) fn is_explained(
    finding: &Finding,
    status: &ClusterStatus,
    is_down: bool,
    refuses_writes: bool,
) -> bool {
    let is = |cause| finding.kind == kind(cause);
    let is_of_unused_shard = || {
        finding.shard.is_some_and(|id| !status.shards.iter().any(|of| of.id == id && of.state.is_active()))
    };
    refuses_writes && is(Cause::NoRoom)
        || is(Cause::NoAnswer) && is_of_unused_shard()
        || is_down
            && [Cause::NoAnswer, Cause::Failure, Cause::LongWait, Cause::MissedMessages].into_iter().any(is)
}

/// Logs each cause when it first occurs, and then at most once a minute while it goes on.
#[derive(Debug, Default)]
pub(super) struct RefusalLog {
    /// The total at the last line, and when that was.
    logged: BTreeMap<Cause, (u64, Instant)>,
}

impl RefusalLog {
    pub(super) fn update(
        &mut self,
        node: NodeId,
        refusals: &Refusals,
        episodes: &[Episode],
        hints: &[Finding],
    ) {
        for (cause, by_user) in refusals.totals() {
            let total = by_user.values().sum();
            if self
                .logged
                .get(&cause)
                .is_some_and(|(logged, at)| *logged == total || at.elapsed() < LOG_INTERVAL)
            {
                continue;
            }
            let report = match cause.severity() {
                Severity::Hint => hints.iter().find(|hint| hint.kind == kind(cause)).cloned(),
                Severity::Finding => {
                    episodes.iter().find(|it| it.cause == cause).map(|it| describe(node, it))
                }
            };
            if let Some(Finding { what, advice, .. }) = report {
                tracing::warn!(target: LOG_TARGET, advice, "{what}");
                self.logged.insert(cause, (total, Instant::now()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rivermark_inspect::status::Health;
    use rivermark_server::telemetry::refusals::Refusal;
    use rivermark_types::ShardId;

    use super::*;
    use crate::health::checks::check_health;
    use crate::health::checks::tests::status;

    const NODE: NodeId = NodeId::new(2);

    fn waited(cause: Cause, subject: Subject, user: &[u8]) -> Vec<Episode> {
        let refusals = Refusals::default();
        refusals.record(&Refusal { cause, subject, user, count: 1, waited: Duration::from_secs(12) }, "");
        refusals.episodes()
    }

    #[test]
    fn every_cause_is_a_finding_or_a_hint_that_names_the_node_and_the_user() {
        let named_elsewhere = [Cause::MissingCommand, Cause::ScriptLimit, Cause::CrossSlot];
        for cause in Cause::ALL.iter().filter(|cause| !named_elsewhere.contains(cause)) {
            let episodes = waited(*cause, Subject::None, b"orders");
            let reports = [findings(NODE, &episodes), hints(NODE, &Topology::default(), &episodes)];
            let expected = if cause.severity() == Severity::Finding { [1, 0] } else { [0, 1] };
            assert_eq!(reports.each_ref().map(Vec::len), expected, "{cause:?}");
            let what = &reports.concat()[0].what;
            assert!(what.starts_with("clients of node 2 ") && what.ends_with("as user orders)"), "{what}");
        }
    }

    #[test]
    fn a_silent_shard_degrades_the_cluster_unless_its_cause_is_known() {
        let mut status = status();
        let episodes = waited(Cause::NoAnswer, Subject::Shard(ShardId::new(1)), b"");
        status.nodes[1].findings = findings(NODE, &episodes).into_iter().map(Into::into).collect();
        let (health, findings) = check_health(&status);
        assert_eq!((health, findings[0].node), (Health::Degraded, Some(2)));
        assert_eq!(findings[0].what, "clients of node 2 have got no answer from shard 1 for 12 s");
        status.shards[0].leader = None;
        let (health, findings) = check_health(&status);
        assert_eq!((health, findings.len()), (Health::Down, 1), "{findings:?}");
    }
}
