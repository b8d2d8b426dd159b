//! Decides when a stalled leader hands over. It does so only to a replica that is clearly faster, so leaders stay where they are
//! if a log entry takes long everywhere, or if all disks are slow.

use std::collections::BTreeMap;
use std::time::Duration;

use rivermark_types::NodeId;

use crate::node::peers::node_info::NodeStalls;
use crate::replica::Replica;
use crate::replica::status::stall::{STALL_REPORTED_AFTER, Stall, Work};

/// Together with the transfer, this keeps the wait of writers under three seconds.
pub(crate) const HANDOVER_AFTER: Duration = Duration::from_millis(1500);
/// A write-out whose operations return sooner than this is busy rather than stuck.
const HUNG_OPERATION: Duration = Duration::from_secs(1);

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
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Follower {
    // In the order of their weight in the choice of a successor.
    pub(crate) replica: Stall,
    pub(crate) disk: Stall,
    pub(crate) node: NodeId,
}

/// The other voters of a shard that are among the reachable `peers`, the best successor first.
pub(crate) fn followers(replica: &Replica, peers: &BTreeMap<NodeId, NodeStalls>) -> Vec<Follower> {
    let follower = |node| {
        let stalls = peers.get(&node)?;
        Some(Follower { replica: stalls.of_shard(replica.shard), disk: stalls.disk, node })
    };
    let mut followers: Vec<_> = replica.voters().into_iter().filter_map(follower).collect();
    followers.sort_unstable();
    followers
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
    /// The age of the oldest operation on its disk.
    pub(crate) disk_wait: Duration,
    /// How many its shard has.
    pub(crate) voters: usize,
}

impl StalledLeader {
    /// A leader that still applies its log, although an operation on its disk hangs. It may be unable to serve reads, or to
    /// replicate to the very node that the balancer would choose.
    pub(crate) fn on_hung_disk(voters: usize) -> Self {
        let stalled_for = STALL_REPORTED_AFTER;
        let disk_wait = STALL_REPORTED_AFTER;
        Self { work: Work::Apply, stalled_for, disk_wait, voters }
    }

    /// `followers` are sorted.
    pub(crate) fn decide(&self, followers: &[Follower]) -> Option<Handover> {
        let Self { work, stalled_for, disk_wait, voters } = *self;
        match work {
            _ if stalled_for < HANDOVER_AFTER => None,
            Work::Commit => {
                let own = stalled_for.min(disk_wait);
                let faster = followers.iter().filter(|follower| follower.disk.recent * 2 <= own).count();
                (own >= HANDOVER_AFTER && faster > voters / 2).then_some(Handover::StepDown)
            }
            // Producers are faster than the disk, and the next leader would have to hold them back too.
            Work::WriteOut if disk_wait < HUNG_OPERATION && stalled_for < STALL_REPORTED_AFTER => None,
            Work::Propose | Work::Apply | Work::WriteOut => {
                let is_faster = |follower: &&Follower| {
                    follower.replica.current.is_zero()
                        && follower.replica.recent.max(follower.disk.current) * 2 <= stalled_for
                };
                let targets: Vec<_> = followers.iter().filter(is_faster).map(|faster| faster.node).collect();
                (!targets.is_empty()).then_some(Handover::Transfer(targets))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handover_does_not_restart_the_wait_of_writers() {
        let wait = |stalled_ms, led_ms, recent_ms| {
            let replica = Stall { recent: Duration::from_millis(recent_ms), ..Stall::default() };
            let before = [Follower { replica, disk: Stall::default(), node: NodeId::new(2) }];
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
        StalledLeader { work, stalled_for: ms(stalled_ms), disk_wait: ms(disk_ms), voters: 3 }
            .decide(&sorted(followers))
    }

    fn sorted(followers: &[Stalls]) -> Vec<Follower> {
        let ms = Duration::from_millis;
        let follower = |(node, stalls): (u64, &Stalls)| Follower {
            replica: Stall { current: ms(stalls[0]), recent: ms(stalls[1]) },
            disk: Stall { current: ms(stalls[2]), recent: ms(stalls[3]) },
            node: NodeId::new(node),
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
    fn a_leader_without_a_quorum_steps_down_only_if_its_own_disk_is_the_slow_one() {
        let slow = [0, 0, 1250, 1250];
        assert_eq!(decide(Work::Commit, 1500, 1500, &[FAST, FAST]), Some(Handover::StepDown));
        assert_eq!(decide(Work::Commit, 9000, 100, &[FAST, FAST]), None, "its disk works");
        assert_eq!(decide(Work::Commit, 1500, 9000, &[slow, slow]), None, "all disks are slow");
        assert_eq!(decide(Work::Commit, 9000, 9000, &[FAST]), None, "the others are no majority");
    }
}
