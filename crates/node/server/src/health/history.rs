//! Remembers the state of the cluster from one look to the next: since when something is wrong, and how fast a
//! replica catches up. Findings that last are logged when they begin and when they end.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::health::checks::judge;
use crate::health::status::ClusterStatus;
use crate::health::{Finding, Health};

/// The time from one look to the next.
pub(crate) const LOOKED_EVERY: Duration = Duration::from_secs(4);
/// Findings that are over sooner are not logged.
const LOGGED_AFTER: Duration = Duration::from_secs(3);
/// The speed of a replica is measured over at least this time.
const MEASURED_OVER: Duration = Duration::from_secs(8);

#[derive(Debug, Default)]
pub struct HealthHistory(Mutex<Seen>);

#[derive(Debug, Default)]
struct Seen {
    health: Option<(Health, Instant)>,
    findings: BTreeMap<Subject, Noted>,
    /// How many bytes each replica lacked, by shard and node, and how fast they became fewer.
    missing: BTreeMap<(u32, u64), Missing>,
}

/// Identifies a finding. The figures that change from one look to the next are not part of it.
type Subject = (String, Option<u64>, Option<u32>);

#[derive(Clone, Debug)]
struct Noted {
    finding: Finding,
    since: Instant,
    is_logged: bool,
}

#[derive(Clone, Copy, Debug)]
struct Missing {
    at: Instant,
    bytes: u64,
    per_second: Option<u64>,
}

/// A change that is logged.
#[derive(Debug, PartialEq, Eq)]
enum News {
    Begun(Finding),
    Over(Finding),
}

impl HealthHistory {
    /// Judges a status that was just gathered.
    pub fn judge(&self, status: &mut ClusterStatus) {
        let news = self.0.lock().judge(status, Instant::now());
        for news in news {
            match news {
                News::Begun(Finding { what, advice, .. }) => tracing::warn!(advice, "{what}"),
                News::Over(Finding { what, .. }) => tracing::info!("over: {what}"),
            }
        }
    }

    /// The health at the last look, how long it has lasted, and the findings. `None` before the first look.
    pub fn latest(&self) -> Option<(Health, Duration, Vec<Finding>)> {
        let seen = self.0.lock();
        let (health, since) = seen.health?;
        Some((health, since.elapsed(), seen.findings.values().map(|noted| noted.finding.clone()).collect()))
    }
}

impl Seen {
    fn judge(&mut self, status: &mut ClusterStatus, now: Instant) -> Vec<News> {
        self.measure(status, now);
        let (health, mut findings) = judge(status);
        let since = self.health.filter(|(before, _)| *before == health).map_or(now, |(_, since)| since);
        self.health = Some((health, since));
        let news = self.note(&mut findings, now);
        status.health = health;
        status.healthy = health == Health::Healthy;
        status.for_ms = millis(now - since);
        status.findings = findings;
        news
    }

    fn note(&mut self, findings: &mut [Finding], now: Instant) -> Vec<News> {
        let mut before = std::mem::take(&mut self.findings);
        let mut news = Vec::new();
        for finding in findings {
            let subject = (finding.kind.clone(), finding.node, finding.shard);
            let known = before.remove(&subject);
            let since = known.as_ref().map_or(now, |noted| noted.since);
            finding.for_ms = millis(now - since);
            let mut is_logged = known.is_some_and(|noted| noted.is_logged);
            if !is_logged && now - since >= LOGGED_AFTER {
                is_logged = true;
                news.push(News::Begun(finding.clone()));
            }
            self.findings.insert(subject, Noted { finding: finding.clone(), since, is_logged });
        }
        let over = before.into_values().filter(|noted| noted.is_logged);
        news.extend(over.map(|noted| News::Over(noted.finding)));
        news
    }

    fn measure(&mut self, status: &mut ClusterStatus, now: Instant) {
        let before = std::mem::take(&mut self.missing);
        for shard in &mut status.shards {
            for replica in &mut shard.replicas {
                let Some(bytes) = replica.missing_bytes.filter(|bytes| *bytes > 0) else { continue };
                let place = (shard.id, replica.node);
                let missing = match before.get(&place) {
                    Some(before) if now - before.at < MEASURED_OVER => *before,
                    Some(before) => {
                        let less = before.bytes.saturating_sub(bytes) as f64;
                        let per_second = Some((less / (now - before.at).as_secs_f64()) as u64);
                        Missing { at: now, bytes, per_second }
                    }
                    None => Missing { at: now, bytes, per_second: None },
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
    use crate::health::readiness::unready_replica;

    const MANUAL: &str = include_str!("../../../../../docs/watching.md");

    /// What a fault does to the cluster's status, and to what the node it befell says of its replica.
    type Fault = fn(&mut ClusterStatus, &mut ReplicaStatus);

    /// The rows of the manual's table of faults whose `/readyz` is said by the node's own replica, or is not touched. The other
    /// two are in tests/cluster/told.rs: a majority that is away, and a node that does not answer for any reason.
    const FAULTS: [(&str, Fault); 11] = [
        ("a node is away", |cluster, _| cluster.nodes[1].reachable = false),
        ("a disk was lost, a folder put back, a replica damaged", |cluster, replica| {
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
            cluster.nodes.iter_mut().for_each(|node| node.version = "0.3.0".to_owned());
            cluster.nodes[0].version = "0.1.0".to_owned();
        }),
        ("acknowledged writes were lost", |cluster, _| {
            cluster.nodes[0]
                .lost_files
                .push(crate::health::status::LostFile { shard: 1, path: String::new() });
        }),
        ("replicas contradict each other", |cluster, replica| {
            cluster.shards[0].replicas[1].failure = "stopped, with its data kept".to_owned();
            replica.role = RaftRole::Stopped;
        }),
    ];

    fn sound_replica() -> ReplicaStatus {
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
            log_bytes: 0,
            followers: Vec::new(),
            lags: false,
            waiting_bytes: 0,
            batches_in_flight: 0,
            keys: 0,
            failure: None,
        }
    }

    #[test]
    fn operators_are_told_of_each_fault_what_the_manual_says() {
        for (fault, befall) in FAULTS {
            let row = MANUAL.lines().find(|line| line.starts_with(&format!("| {fault} |")));
            let row = row.unwrap_or_else(|| panic!("the manual has no row: {fault}"));
            let cells: Vec<&str> = row.split('|').map(str::trim).collect();
            let (health, words) = cells[2].split_once(": `").expect("how it is called, and what is said");
            let words = words.split('`').next().expect("one at least");

            let (mut seen, start, mut replica) = (Seen::default(), Instant::now(), sound_replica());
            let mut looks = [status(), status()];
            looks.iter_mut().for_each(|look| befall(look, &mut replica));
            assert_eq!(seen.judge(&mut looks[0], start), []);
            let news = seen.judge(&mut looks[1], start + LOOKED_EVERY);
            assert_eq!(looks[1].health.name(), health, "{fault}");
            let [finding] = looks[1].findings.as_slice() else { panic!("{fault}: {:?}", looks[1].findings) };
            assert!(finding.what.contains(words), "{fault}: {finding:?}");
            assert_eq!(news, [News::Begun(finding.clone())], "{fault}");

            let is_ready = unready_replica(replica.shard, Some(&replica)).is_none();
            assert_eq!(is_ready, cells[3].ends_with("ready"), "{fault}: /readyz");
        }
    }

    #[test]
    fn what_lasts_is_told_once_with_its_age_and_when_it_is_over() {
        let (mut seen, start) = (Seen::default(), Instant::now());
        let mut look = |seconds, is_away: bool, lag| {
            let mut status = status();
            status.nodes[1].reachable = !is_away;
            let replica = &mut status.shards[0].replicas[2];
            (replica.lag, replica.missing_bytes) = (Some(lag), Some(lag * 1000));
            let news = seen.judge(&mut status, start + Duration::from_secs(seconds));
            let told = news.into_iter().map(|news| match news {
                News::Begun(finding) => format!("begun: {}", finding.what),
                News::Over(finding) => format!("over: {}", finding.what),
            });
            (status.health, status.for_ms, told.collect::<Vec<_>>(), status.findings)
        };
        assert_eq!(look(0, false, 0), (Health::Healthy, 0, vec![], vec![]));
        assert_eq!(look(4, true, 0).2, [""; 0], "it may be back in a moment");
        assert_eq!(look(5, false, 0).2, [""; 0], "as it was");
        assert_eq!(look(10, true, 41_000).1, 0);
        let (health, for_ms, news, findings) = look(18, true, 33_000);
        assert_eq!((health, for_ms, findings[0].for_ms), (Health::Degraded, 8_000, 8_000));
        let behind =
            "shard 1 on node 3 is behind, 33000 log entries are left, 33.0 MB: 33 s at 1.0 MB a second";
        assert_eq!(news, ["begun: node 2 does not answer".to_owned(), format!("begun: {behind}")]);
        let (_, for_ms, news, _) = look(22, false, 2_000);
        assert_eq!((for_ms, news), (12_000, vec!["over: node 2 does not answer".to_owned()]));
        let (health, for_ms, news, _) = look(26, false, 0);
        assert_eq!((health, for_ms, news.len()), (Health::Healthy, 0, 1), "{news:?}");
    }
}
