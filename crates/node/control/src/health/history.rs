//! Tracks the cluster's state across health checks: how long each finding has lasted, and how fast replicas catch up.
//! Persistent findings are logged when they begin and when they are resolved.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use rivermark_inspect::status::{ClusterStatus, Finding, GoalStatus, Health};
use tokio::time::Instant;

use crate::health::checks::check_health;

const LOG_TARGET: &str = "rivermark_server::health::history";
/// The time between health checks.
pub(crate) const HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(4);
/// Findings that are resolved sooner are not logged.
const LOG_DELAY: Duration = Duration::from_secs(3);
/// The speed of a replica is measured over at least this time.
const RATE_WINDOW: Duration = Duration::from_secs(8);

#[derive(Debug, Default)]
pub struct HealthHistory(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    health: Option<(Health, Instant)>,
    findings: BTreeMap<FindingKey, TrackedFinding>,
    /// The kinds of the hints at the last check.
    hints: Vec<String>,
    /// How many bytes each replica was behind, by shard and node, and how fast it is catching up.
    missing: BTreeMap<(u32, u64), CatchUpProgress>,
    /// The goal at the last check.
    goal: Option<GoalStatus>,
    /// The goal when it last made progress, and that time.
    progress: Option<(GoalStatus, Instant)>,
}

/// Identifies a finding. Numbers that change between checks are not part of it.
type FindingKey = (String, Option<u64>, Option<u32>);

#[derive(Clone, Debug)]
struct TrackedFinding {
    finding: Finding,
    since: Instant,
    is_logged: bool,
}

#[derive(Clone, Copy, Debug)]
struct CatchUpProgress {
    at: Instant,
    bytes: u64,
    per_second: Option<u64>,
}

/// A change that is logged.
#[derive(Debug, PartialEq, Eq)]
enum HealthChange {
    Started(Finding),
    Resolved(Finding),
}

impl HealthHistory {
    /// Runs the health checks on a fresh status, and stores the result in it.
    pub fn update(&self, status: &mut ClusterStatus) {
        let changes = self.0.lock().update(status, Instant::now());
        for change in changes {
            match change {
                HealthChange::Started(Finding { what, advice, .. }) => {
                    tracing::warn!(target: LOG_TARGET, advice, "{what}")
                }
                HealthChange::Resolved(Finding { what, .. }) => {
                    tracing::info!(target: LOG_TARGET, "resolved: {what}")
                }
            }
        }
    }

    /// The goal at the last check.
    pub fn goal(&self) -> Option<GoalStatus> {
        self.0.lock().goal.clone()
    }

    /// The kind of each hint at the last check.
    pub fn hints(&self) -> Vec<String> {
        self.0.lock().hints.clone()
    }

    /// The health at the last check, how long it has lasted, and the findings. `None` before the first check.
    pub fn latest(&self) -> Option<(Health, Duration, Vec<Finding>)> {
        let state = self.0.lock();
        let (health, since) = state.health?;
        Some((
            health,
            since.elapsed(),
            state.findings.values().map(|tracked| tracked.finding.clone()).collect(),
        ))
    }
}

impl State {
    fn update(&mut self, status: &mut ClusterStatus, now: Instant) -> Vec<HealthChange> {
        self.measure(status, now);
        self.track_goal(status, now);
        self.hints = status.hints.iter().map(|hint| hint.kind.clone()).collect();
        let (health, mut findings) = check_health(status);
        let since = self.health.filter(|(before, _)| *before == health).map_or(now, |(_, since)| since);
        self.health = Some((health, since));
        let changes = self.note(&mut findings, now);
        status.health = health;
        status.healthy = health == Health::Healthy;
        status.for_ms = millis(now - since);
        status.findings = findings;
        changes
    }

    fn track_goal(&mut self, status: &mut ClusterStatus, now: Instant) {
        let before = self.progress.take();
        if let Some(goal) = &mut status.goal {
            let is_stalled = |(then, _): &(GoalStatus, Instant)| {
                (&then.description, then.steps_left) == (&goal.description, goal.steps_left)
                    && then.bytes_left <= goal.bytes_left
            };
            let (_, since) =
                self.progress.insert(before.filter(is_stalled).unwrap_or_else(|| (goal.clone(), now)));
            goal.stalled_ms = millis(now - *since);
        }
        self.goal.clone_from(&status.goal);
    }

    fn note(&mut self, findings: &mut [Finding], now: Instant) -> Vec<HealthChange> {
        let mut before = std::mem::take(&mut self.findings);
        let mut changes = Vec::new();
        for finding in findings {
            let key = (finding.kind.clone(), finding.node, finding.shard);
            let known = before.remove(&key);
            let since = known.as_ref().map_or(now, |tracked| tracked.since);
            finding.for_ms = millis(now - since);
            let mut is_logged = known.is_some_and(|tracked| tracked.is_logged);
            if !is_logged && now - since >= LOG_DELAY {
                is_logged = true;
                changes.push(HealthChange::Started(finding.clone()));
            }
            self.findings.insert(key, TrackedFinding { finding: finding.clone(), since, is_logged });
        }
        let over = before.into_values().filter(|tracked| tracked.is_logged);
        changes.extend(over.map(|tracked| HealthChange::Resolved(tracked.finding)));
        changes
    }

    fn measure(&mut self, status: &mut ClusterStatus, now: Instant) {
        let before = std::mem::take(&mut self.missing);
        for shard in &mut status.shards {
            for replica in &mut shard.replicas {
                let Some(bytes) = replica.missing_bytes.filter(|bytes| *bytes > 0) else { continue };
                let place = (shard.id, replica.node);
                let missing = match before.get(&place) {
                    Some(before) if now - before.at < RATE_WINDOW => *before,
                    Some(before) => {
                        let less = before.bytes.saturating_sub(bytes) as f64;
                        let per_second = Some((less / (now - before.at).as_secs_f64()) as u64);
                        CatchUpProgress { at: now, bytes, per_second }
                    }
                    None => CatchUpProgress { at: now, bytes, per_second: None },
                };
                replica.bytes_per_second = missing.per_second;
                self.missing.insert(place, missing);
            }
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use rivermark_raft::{RaftRole, ReplicaStatus};
    use rivermark_types::ShardId;

    use super::*;
    use crate::health::checks::tests::status;
    use crate::health::readiness::replica_not_ready_reason;

    const MANUAL: &str = include_str!("../../../../../docs/reference/findings.md");

    /// Applies a fault to the cluster's status, and to the replica status of the affected node.
    type Fault = fn(&mut ClusterStatus, &mut ReplicaStatus);

    /// The rows of the manual's table of faults in which `/readyz` depends on the node's own replica, or is unaffected.
    /// The other two need a real cluster, and are tested in tests/cluster: the loss of a majority, and a node that is
    /// unreachable for any reason.
    const FAULTS: [(&str, Fault); 11] = [
        ("a node is down or cut off", |cluster, _| cluster.nodes[1].reachable = false),
        ("a replica is being rebuilt because its data was lost, outdated or damaged", |cluster, replica| {
            cluster.shards[0].replicas[1].role = "learner".to_owned();
            replica.role = RaftRole::Learner;
        }),
        ("a disk or a network does not keep up", |cluster, replica| {
            cluster.shards[0].replicas[1].lags = true;
            replica.lags = true;
        }),
        ("a clock is wrong", |cluster, _| cluster.nodes[1].clock_ahead_ms = 600_000),
        ("two nodes do not reach each other", |cluster, _| cluster.nodes[0].detours = vec![2]),
        ("a node was drained", |cluster, _| cluster.nodes[1].is_draining = true),
        ("a shard refuses writes", |cluster, _| cluster.shards[0].is_full = true),
        ("a restore is running or was interrupted", |cluster, _| cluster.has_unfinished_restore = true),
        ("nodes run different releases", |cluster, _| {
            for node in &mut cluster.nodes {
                node.version = "0.3.0".to_owned();
            }
            cluster.nodes[0].version = "0.1.0".to_owned();
        }),
        ("acknowledged writes were lost", |cluster, _| {
            cluster.nodes[0]
                .lost_files
                .push(rivermark_wire::peer::LostFile { shard: 1, path: String::new() });
        }),
        ("replicas contradict each other", |cluster, replica| {
            cluster.shards[0].replicas[1].failure = "stopped, with its data kept".to_owned();
            replica.role = RaftRole::Stopped;
        }),
    ];

    fn healthy_replica() -> ReplicaStatus {
        ReplicaStatus {
            shard: ShardId::new(1),
            id: Default::default(),
            role: RaftRole::Follower,
            term: Default::default(),
            leader: None,
            voters: Default::default(),
            learners: Default::default(),
            is_membership_committed: true,
            last_log: None,
            committed: None,
            applied: None,
            snapshot: None,
            purged: None,
            purged_attach: 0,
            log_bytes: 0,
            followers: Vec::new(),
            lags: false,
            waiting_bytes: 0,
            batches_in_flight: 0,
            keys: 0,
            stall: None,
            failure: None,
        }
    }

    #[test]
    fn each_fault_is_reported_as_the_manual_says() {
        for (fault, inject) in FAULTS {
            let row = MANUAL.lines().find(|line| line.starts_with(&format!("| {fault} |")));
            let row = row.unwrap_or_else(|| panic!("the manual has no row: {fault}"));
            let cells: Vec<&str> = row.split('|').map(str::trim).collect();
            let (health, words) = cells[2].split_once(": `").expect("how it is called, and what is said");
            let words = words.split('`').next().expect("one at least");

            let mut state = State::default();
            let start = Instant::now();
            let mut replica = healthy_replica();
            let mut checks = [status(), status()];
            for check in &mut checks {
                inject(check, &mut replica);
            }
            assert_eq!(state.update(&mut checks[0], start), []);
            let changes = state.update(&mut checks[1], start + HEALTH_CHECK_INTERVAL);
            assert_eq!(checks[1].health.name(), health, "{fault}");
            let [finding] = checks[1].findings.as_slice() else {
                panic!("{fault}: {:?}", checks[1].findings)
            };
            assert!(finding.what.contains(words), "{fault}: {finding:?}");
            assert_eq!(changes, [HealthChange::Started(finding.clone())], "{fault}");

            let is_ready = replica_not_ready_reason(replica.shard, Some(&replica)).is_none();
            assert_eq!(is_ready, cells[3].ends_with("ready"), "{fault}: /readyz");
        }
    }

    #[test]
    fn persistent_findings_are_logged_once_and_when_resolved() {
        let mut state = State::default();
        let start = Instant::now();
        let mut check = |seconds, is_away: bool, lag| {
            let mut status = status();
            status.nodes[1].reachable = !is_away;
            let replica = &mut status.shards[0].replicas[2];
            replica.lag = Some(lag);
            replica.missing_bytes = Some(lag * 1000);
            let changes = state.update(&mut status, start + Duration::from_secs(seconds));
            let logged = changes.into_iter().map(|change| match change {
                HealthChange::Started(finding) => format!("begun: {}", finding.what),
                HealthChange::Resolved(finding) => format!("over: {}", finding.what),
            });
            (status.health, status.for_ms, logged.collect::<Vec<_>>(), status.findings)
        };
        assert_eq!(check(0, false, 0), (Health::Healthy, 0, vec![], vec![]));
        assert_eq!(check(4, true, 0).2, [""; 0], "it may be back in a moment");
        assert_eq!(check(5, false, 0).2, [""; 0], "as it was");
        assert_eq!(check(10, true, 41_000).1, 0);
        let (health, for_ms, changes, findings) = check(18, true, 33_000);
        assert_eq!((health, for_ms, findings[0].for_ms), (Health::Degraded, 8_000, 8_000));
        let behind = "shard 1 on node 3 is behind, 33000 log entries remaining, 33 MB: 33 s at 1.0 MB/s";
        assert_eq!(changes, ["begun: node 2 is unreachable".to_owned(), format!("begun: {behind}")]);
        let (_, for_ms, changes, _) = check(22, false, 2_000);
        assert_eq!((for_ms, changes), (12_000, vec!["over: node 2 is unreachable".to_owned()]));
        let (health, for_ms, changes, _) = check(26, false, 0);
        assert_eq!((health, for_ms, changes.len()), (Health::Healthy, 0, 1), "{changes:?}");
    }

    #[test]
    fn a_goal_is_stalled_since_its_last_step_or_byte() {
        let mut state = State::default();
        let start = Instant::now();
        let stalled_s = |(at_s, steps_left, bytes_left)| {
            let mut status = crate::health::checks::tests::status();
            status.goal = Some(GoalStatus { steps_left, bytes_left, ..GoalStatus::default() });
            state.update(&mut status, start + Duration::from_secs(at_s));
            status.goal.expect("set").stalled_ms / 1000
        };
        let checks =
            [(0, 5, 100), (4, 5, 100), (8, 5, 120), (12, 5, 110), (16, 5, 90), (20, 4, 95), (24, 4, 95)];
        assert_eq!(checks.map(stalled_s), [0, 4, 8, 12, 0, 0, 4]);
    }
}
