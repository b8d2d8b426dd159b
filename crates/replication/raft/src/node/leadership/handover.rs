//! Decides when a leader that does not serve its shard hands over. It does so only if others would clearly do better, so leaders
//! stay where they are if a log entry takes long everywhere, or if all disks or the whole network are slow.

use std::collections::BTreeMap;
use std::time::Duration;

use rivermark_tasks::mutants::{self, Mutant};
use rivermark_types::NodeId;

use crate::node::peers::node_info::Condition;
use crate::node::peers::probes::Path;
use crate::replica::Replica;
use crate::replica::status::stall::{HANDOVER_AFTER, STALL_REPORTED_AFTER, Stall, Work};

/// A write-out whose operations return sooner than this is busy rather than stuck.
const HUNG_OPERATION: Duration = Duration::from_secs(1);
/// The shortest operation that peers announce.
pub(super) const SLOW_OPERATION: Duration = Duration::from_millis(500);
/// A path on which a probe is fast carries at least this much, because the probe takes turns with the log's chunks.
const FAST_PATH_BYTES_PER_SECOND: u64 = 1 << 20;

/// A new leader commits its first entry, and gets the commands that have waited, within this time.
const TAKEOVER: Duration = Duration::from_secs(1);

/// How long writers have waited for a leader. One that has been stalled since it took over continues the stalls of its predecessors,
/// or each handover would put off the report.
pub(crate) fn writers_wait(stalled_for: Duration, led_for: Duration, followers: &[Follower]) -> Duration {
    let is_inherited = stalled_for >= HANDOVER_AFTER && led_for <= stalled_for + TAKEOVER;
    let predecessors = followers.iter().filter(|it| is_inherited && it.replica.recent >= HANDOVER_AFTER);
    stalled_for + HANDOVER_AFTER * predecessors.count() as u32
}

/// A reachable voter other than the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Follower {
    // In the order of their weight in the choice of a successor.
    pub(crate) is_passed_over: bool,
    pub(crate) replica: Stall,
    pub(crate) disk: Stall,
    pub(crate) node: NodeId,
    /// Whether it cannot forward commands to the leader.
    pub(crate) misses_leader: bool,
    /// Whether it could not get a majority without the leader.
    pub(crate) misses_majority: bool,
    /// From the leader to it.
    pub(crate) path: Path,
}

/// The other voters of a shard that are among the reachable `peers`, the best successor first.
pub(crate) fn followers(replica: &Replica, peers: &BTreeMap<NodeId, Condition>) -> Vec<Follower> {
    let voters = replica.voters();
    let own = replica.id.node();
    let follower = |node: &NodeId| {
        let peer = peers.get(node)?;
        let reached = voters.iter().filter(|voter| **voter != own && !peer.unreachable.contains(voter));
        Some(Follower {
            is_passed_over: peer.avoids_leadership,
            replica: peer.stalls.of_shard(replica.shard),
            disk: peer.stalls.disk,
            node: *node,
            misses_leader: peer.unreachable.contains(&own),
            misses_majority: reached.count() <= voters.len() / 2,
            path: Path::Unknown,
        })
    };
    let mut followers: Vec<_> = voters.iter().filter_map(follower).collect();
    followers.sort_unstable();
    followers
}

/// Whether a majority cannot forward commands to the leader, and could elect another.
pub(crate) fn is_unreachable(followers: &[Follower], voters: usize) -> bool {
    followers.iter().filter(|follower| follower.misses_leader).count() > voters / 2
        && followers.iter().any(|follower| !follower.misses_majority)
        && !mutants::is_on(Mutant::LeadWhileUnreachable)
}

/// What a leader does that has been unreachable for this long. It waits at first, because peers take a second to connect to a node
/// that has just started. `followers` are sorted.
pub(crate) fn decide_unreachable(unreachable_for: Duration, followers: &[Follower]) -> Option<Handover> {
    if unreachable_for >= 2 * HANDOVER_AFTER {
        return Some(Handover::StepDown);
    }
    let targets = followers.iter().filter(|follower| !follower.misses_majority).map(|follower| follower.node);
    (unreachable_for >= HANDOVER_AFTER).then(|| Handover::Transfer(targets.collect()))
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Handover {
    /// To the first of these that has the log.
    Transfer(Vec<NodeId>),
    /// The leader cannot replicate its log, so no follower would accept a transfer.
    StepDown,
}

pub(crate) struct StalledLeader {
    pub(crate) work: Work,
    pub(crate) stalled_for: Duration,
    /// Whether it has had stalls ever since it took over from a stalled leader.
    pub(crate) is_inherited: bool,
    /// The age of the oldest operation on its disk, and the longest time that one has taken of late.
    pub(crate) disk: Stall,
    /// How many its shard has.
    pub(crate) voters: usize,
    /// The size of the log entries that it has not applied.
    pub(crate) backlog_bytes: u64,
}

impl StalledLeader {
    /// A leader that still applies its log, although an operation on its disk hangs. It may be unable to serve reads, or to
    /// replicate to the very node that the balancer would choose.
    pub(crate) fn on_hung_disk(voters: usize) -> Self {
        let stalled_for = STALL_REPORTED_AFTER;
        let disk = Stall { current: stalled_for, recent: stalled_for };
        Self { work: Work::Apply, stalled_for, is_inherited: false, disk, voters, backlog_bytes: 0 }
    }

    /// `followers` are sorted.
    pub(crate) fn decide(&self, followers: &[Follower]) -> Option<Handover> {
        let Self { work, stalled_for, voters, .. } = *self;
        let disk_wait = self.disk.current;
        match work {
            _ if stalled_for < HANDOVER_AFTER => None,
            Work::Commit => {
                let own = stalled_for.min(disk_wait);
                let faster = followers.iter().filter(|follower| follower.disk.recent * 2 <= own).count();
                let has_slow_disk = own >= HANDOVER_AFTER && faster > voters / 2;
                (has_slow_disk || self.fails_to_replicate(followers)).then_some(Handover::StepDown)
            }
            // Producers are faster than the disk, and the next leader would have to hold them back too.
            Work::WriteOut if disk_wait < HUNG_OPERATION && stalled_for < STALL_REPORTED_AFTER => None,
            // Only a leader reads for a batch or runs its scripts, so followers look fast even if their disks are as slow. The
            // predecessor has shown that, and each further handover would begin the work again.
            Work::Propose if self.is_inherited && disk_wait < STALL_REPORTED_AFTER => None,
            Work::Propose | Work::Apply | Work::WriteOut => {
                let is_faster = |follower: &&Follower| {
                    follower.replica.current.is_zero()
                        && follower.replica.recent.max(follower.disk.current) * 2 <= stalled_for
                        && !self.shares_slow_disk_with(follower)
                };
                let targets: Vec<_> = followers.iter().filter(is_faster).map(|faster| faster.node).collect();
                (!targets.is_empty()).then_some(Handover::Transfer(targets))
            }
        }
    }

    /// Whether the stall may be a series of slow operations, which would take as long on this follower's disk.
    fn shares_slow_disk_with(&self, follower: &Follower) -> bool {
        (SLOW_OPERATION..HANDOVER_AFTER).contains(&self.disk.recent)
            && follower.disk.recent * 2 > self.disk.recent
    }

    /// Whether a majority could store the log and does not get it, for any reason but a slow network.
    fn fails_to_replicate(&self, followers: &[Follower]) -> bool {
        let sending = Duration::from_secs(self.backlog_bytes / FAST_PATH_BYTES_PER_SECOND);
        let is_starved = |follower: &&Follower| match follower.path {
            _ if follower.disk.recent * 2 > self.stalled_for.min(HANDOVER_AFTER) => false,
            Path::Broken => true,
            // A follower that lags may refuse entries.
            Path::Fast => {
                follower.replica == Stall::default() && self.stalled_for >= STALL_REPORTED_AFTER + sending
            }
            Path::Unknown => false,
        };
        followers.iter().filter(is_starved).count() > self.voters / 2
            && followers.iter().any(|follower| !follower.misses_majority)
            && !mutants::is_on(Mutant::LeadWithoutCommits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handover_does_not_restart_the_wait_of_writers() {
        let wait = |stalled_ms, led_ms, recent_ms| {
            let replica = Stall { recent: Duration::from_millis(recent_ms), ..Stall::default() };
            let before = [Follower { replica, ..Follower::default() }];
            writers_wait(Duration::from_millis(stalled_ms), Duration::from_millis(led_ms), &before)
                .as_millis()
        };
        assert_eq!(wait(3500, 3600, 1500), STALL_REPORTED_AFTER.as_millis());
        assert_eq!([wait(3500, 9000, 1500), wait(3500, 3600, 500), wait(500, 500, 1500)], [3500, 3500, 500]);
    }

    /// The current and the recent stall of a replica and of its disk, in milliseconds.
    type Stalls = [u64; 4];
    const FAST: Stalls = [0; 4];

    fn decide(work: Work, stalled_ms: u64, disk_ms: u64, followers: &[Stalls]) -> Option<Handover> {
        let ms = Duration::from_millis;
        StalledLeader {
            work,
            stalled_for: ms(stalled_ms),
            is_inherited: false,
            disk: Stall { current: ms(disk_ms), recent: ms(disk_ms) },
            voters: 3,
            backlog_bytes: 0,
        }
        .decide(&sorted(followers))
    }

    fn sorted(followers: &[Stalls]) -> Vec<Follower> {
        let ms = Duration::from_millis;
        let follower = |(node, stalls): (u64, &Stalls)| Follower {
            replica: Stall { current: ms(stalls[0]), recent: ms(stalls[1]) },
            disk: Stall { current: ms(stalls[2]), recent: ms(stalls[3]) },
            node: NodeId::new(node),
            ..Follower::default()
        };
        let mut followers: Vec<_> = (2..).zip(followers).map(follower).collect();
        followers.sort_unstable();
        followers
    }

    fn to(nodes: &[u64]) -> Option<Handover> {
        Some(Handover::Transfer(nodes.iter().copied().map(NodeId::new).collect()))
    }

    #[test]
    fn a_stalled_leader_hands_over_to_the_replicas_that_are_clearly_faster() {
        for (case, stalled_ms, followers, expected) in [
            ("too early", 1400, &[FAST, FAST][..], None),
            ("both apply", 1500, &[FAST, FAST], to(&[2, 3])),
            ("one has been slow", 1500, &[[0, 500, 0, 0], FAST], to(&[3, 2])),
            ("one is stuck", 60_000, &[[500, 500, 0, 0], FAST], to(&[3])),
            ("one has a hung disk", 1500, &[FAST, [0, 0, 1000, 1000]], to(&[2])),
            ("a heavy log entry", 3000, &[[2750, 2750, 0, 0]; 2], None),
            ("which they have just finished", 3500, &[[0, 3000, 0, 0]; 2], None),
            ("long ago", 6000, &[[0, 3000, 0, 0]; 2], to(&[2, 3])),
            ("alone", 60_000, &[], None),
        ] {
            for work in [Work::Propose, Work::Apply] {
                assert_eq!(decide(work, stalled_ms, 0, followers), expected, "{case}");
            }
        }
    }

    #[test]
    fn a_leader_whose_slow_operations_add_up_to_a_stall_stays_if_all_disks_are_as_slow() {
        let between_operations = [0, 0, 0, 500];
        for (case, stalled_ms, disk_ms, followers, expected) in [
            ("all disks are slow", 9000, 700, [between_operations; 2], None),
            ("one is fast", 1500, 700, [between_operations, FAST], to(&[3])),
            ("its own disk is fast", 1500, 400, [between_operations; 2], to(&[2, 3])),
            ("its own disk hangs", 1500, 1500, [[0, 0, 0, 3000]; 2], to(&[2, 3])),
        ] {
            assert_eq!(decide(Work::Apply, stalled_ms, disk_ms, &followers), expected, "{case}");
        }
    }

    #[test]
    fn a_leader_that_prepares_a_batch_as_slowly_as_its_predecessor_stays_unless_its_disk_hangs() {
        let hands_over = |(work, disk_ms)| {
            let disk = Stall { current: Duration::from_millis(disk_ms), ..Stall::default() };
            let stalled_for = Duration::from_secs(60);
            StalledLeader { work, stalled_for, is_inherited: true, disk, voters: 3, backlog_bytes: 0 }
                .decide(&sorted(&[FAST, FAST]))
                .is_some()
        };
        let cases = [(Work::Propose, 300), (Work::Propose, 4900), (Work::Propose, 5000), (Work::Apply, 300)];
        assert_eq!(cases.map(hands_over), [false, false, true, true]);
    }

    #[test]
    fn a_leader_on_a_hung_disk_hands_over_to_any_replica_on_a_working_one() {
        let lagging = [0, 2000, 0, 0];
        let hung = [0, 0, 30_000, 30_000];
        let decide = |followers| StalledLeader::on_hung_disk(3).decide(&sorted(followers));
        assert_eq!(
            [&[lagging, FAST], &[FAST, hung], &[hung, hung]].map(|it| decide(it)),
            [to(&[3, 2]), to(&[2]), None]
        );
    }

    #[test]
    fn a_busy_write_out_gets_more_time_than_a_hung_one() {
        let after = |(stalled_ms, disk_ms)| decide(Work::WriteOut, stalled_ms, disk_ms, &[FAST]).is_some();
        assert_eq!([(4900, 900), (1500, 1000), (5000, 0)].map(after), [false, true, true]);
    }

    #[test]
    fn a_leader_without_a_quorum_steps_down_if_its_own_disk_is_the_slow_one() {
        let slow = [0, 0, 1250, 1250];
        assert_eq!(decide(Work::Commit, 1500, 1500, &[FAST, FAST]), Some(Handover::StepDown));
        assert_eq!(decide(Work::Commit, 9000, 100, &[FAST, FAST]), None, "its disk works");
        assert_eq!(decide(Work::Commit, 1500, 9000, &[slow, slow]), None, "all disks are slow");
        assert_eq!(decide(Work::Commit, 9000, 9000, &[FAST]), None, "the others are no majority");
    }

    #[test]
    fn a_leader_whose_log_does_not_reach_idle_followers_steps_down_unless_the_network_is_slow() {
        use Path::{Broken, Fast, Unknown};
        let slow_disk = [0, 0, 1000, 1000];
        let lagging = [0, 2000, 0, 0];
        for (case, stalled_s, backlog_mib, paths, stalls, steps_down) in [
            ("large packets are lost", 3, 8, [Broken, Broken], FAST, true),
            ("on one path", 60, 0, [Broken, Unknown], FAST, false),
            ("the network is slow", 600, 0, [Unknown, Unknown], FAST, false),
            ("the cause is unknown", 5, 0, [Fast, Fast], FAST, true),
            ("too early", 4, 0, [Fast, Fast], FAST, false),
            ("a large entry is on its way", 20, 16, [Fast, Fast], FAST, false),
            ("their disks are busy", 60, 0, [Fast, Broken], slow_disk, false),
            ("they are overloaded", 60, 0, [Fast, Fast], lagging, false),
        ] {
            let mut followers = sorted(&[stalls, stalls]);
            for (follower, path) in followers.iter_mut().zip(paths) {
                follower.path = path;
            }
            let leader = StalledLeader {
                work: Work::Commit,
                stalled_for: Duration::from_secs(stalled_s),
                is_inherited: false,
                disk: Stall::default(),
                voters: 3,
                backlog_bytes: backlog_mib << 20,
            };
            assert_eq!(leader.decide(&followers), steps_down.then_some(Handover::StepDown), "{case}");
        }
    }

    #[test]
    fn a_leader_hands_over_if_a_majority_cannot_forward_to_it_and_can_elect_another() {
        let follower = |node, misses_leader, misses_majority| Follower {
            node: NodeId::new(node),
            misses_leader,
            misses_majority,
            ..Follower::default()
        };
        let both = [follower(2, true, true), follower(3, true, false)];
        assert!(is_unreachable(&both, 3) && !is_unreachable(&both, 5));
        assert!(!is_unreachable(&[follower(2, true, false), follower(3, false, false)], 3));
        assert!(!is_unreachable(&[follower(2, true, true), follower(3, true, true)], 3));
        let after = |ms| decide_unreachable(Duration::from_millis(ms), &both);
        assert_eq!([1400, 1500, 3000].map(after), [None, to(&[3]), Some(Handover::StepDown)]);
    }
}
