//! Ack watermarks: each node's record of how much of a leader's log every replica has acknowledged.
//!
//! A data directory that is restored from a copy lacks the votes and acknowledgements that its node has made since, and
//! the node cannot detect that by itself. So every node keeps the watermarks of the other replicas, which their leader
//! reports once a second. It sends a replica's watermark with each message that starts an exchange: an election, an
//! append stream, a heartbeat. A replica that finds itself behind its watermark has been rolled back: it stops taking
//! part, and is rebuilt as after damage.
//!
//! A later vote on the replica proves nothing, because it may have been cast after the directory was restored. And if
//! no reachable node has a watermark beyond the copy, the rollback cannot be detected. The loss then shows when a
//! replica with the lost entries returns ([`crate::replica::divergence`]).

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, TryGetError};
use parking_lot::Mutex;
use rivermark_raft_log::{LeaderId, ShardLog, Vote};
use rivermark_types::{LogIndex, ReplicaId, ShardId, Term};

/// How much of a leader's log a replica has acknowledged. A later leader's log is always greater, however short it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Watermark {
    pub(crate) leader: LeaderId,
    pub(crate) index: LogIndex,
}

impl Watermark {
    /// Whether a replica with this vote, and a durable log up to `last`, has been rolled back behind this watermark.
    pub(crate) fn is_rolled_back(self, vote: Option<Vote>, last: Option<LogIndex>) -> bool {
        let vote = vote.map(|vote| vote.leader);
        vote < Some(self.leader) || vote == Some(self.leader) && last < Some(self.index)
    }

    /// Whether the watermark arrives too late, because a quorum has committed entries without the acknowledged ones.
    /// Stopping the replica would no longer save those, and could leave neither history with a majority. It is not too
    /// late if the replica has since started following the watermark's leader.
    fn is_superseded(self, had_quorum: bool, vote: Option<Vote>, committed: Option<LeaderId>) -> bool {
        let follows_it = vote == Some(Vote { leader: self.leader, committed: true });
        had_quorum && (!follows_it || committed == Some(self.leader))
    }

    /// Whether the replica with this log has been rolled back behind this watermark, and must stop. An unreadable log
    /// is detected elsewhere. `members` is the size of its shard.
    pub(crate) fn is_rolled_back_in(
        self,
        log: &ShardLog,
        quorum_evidence: &Mutex<QuorumEvidence>,
        members: usize,
    ) -> bool {
        // The vote is read first, because whatever is appended in between only adds to the log.
        let (Ok(vote), Ok(last)) = (log.vote(), log.last_durable()) else { return false };
        if !self.is_rolled_back(vote, last.map(|id| id.index)) {
            return false;
        }
        let committed = log.committed().ok().flatten().map(|id| id.leader);
        !self.is_superseded(quorum_evidence.lock().had_quorum(committed, members), vote, committed)
    }
}

/// The evidence that a replica has been part of a working quorum since it started.
#[derive(Debug, Default)]
pub(crate) struct QuorumEvidence {
    replica: ReplicaId,
    first_vote: Option<LeaderId>,
    /// The commit index in the latest heartbeat.
    last_commit: Option<(LeaderId, u64)>,
    has_seen_progress: bool,
}

impl QuorumEvidence {
    pub(crate) fn new(replica: ReplicaId, first_vote: Option<LeaderId>) -> Self {
        Self { replica, first_vote, ..Self::default() }
    }

    /// A deposed leader passes old commits on, but only one with a quorum advances its commit index.
    pub(crate) fn observe_commit(&mut self, leader: LeaderId, index: u64) {
        let before = self.last_commit.replace((leader, index));
        self.has_seen_progress |= before.is_some_and(|before| before.0 == leader && before.1 < index);
    }

    /// `committed` is the leader that wrote the replica's last committed entry. A new one proves a quorum if it is the replica
    /// itself, or if the two are a majority.
    fn had_quorum(&self, committed: Option<LeaderId>, members: usize) -> bool {
        let is_own = committed.is_some_and(|leader| leader.replica == self.replica);
        self.has_seen_progress || committed > self.first_vote && (is_own || members <= 3)
    }
}

/// The latest watermark of each member of a shard; `None` for members that have none yet.
type ShardWatermarks = BTreeMap<ReplicaId, Option<Watermark>>;
/// How much of a leader's log each member has acknowledged; `None` for members that have not responded to that leader.
pub(crate) type Acknowledged = Vec<(ReplicaId, Option<LogIndex>)>;

/// A node's watermarks for the replicas of all its shards.
#[derive(Debug, Default)]
pub(crate) struct AckWatermarks(Mutex<BTreeMap<ShardId, ShardWatermarks>>);

impl AckWatermarks {
    pub(crate) fn of(&self, shard: ShardId, replica: ReplicaId) -> Option<Watermark> {
        self.0.lock().get(&shard)?.get(&replica).copied().flatten()
    }

    /// How far each member of a shard has acknowledged the log of any leader.
    pub(crate) fn indexes(&self, shard: ShardId) -> Vec<(ReplicaId, LogIndex)> {
        let watermarks = self.0.lock();
        let members = watermarks.get(&shard).into_iter().flatten();
        members.filter_map(|(replica, watermark)| Some((*replica, (*watermark)?.index))).collect()
    }

    /// Returns how many members of a shard this node tracks.
    pub(crate) fn members(&self, shard: ShardId) -> usize {
        self.0.lock().get(&shard).map_or(0, BTreeMap::len)
    }

    /// Records a leader's report on all members, including itself. Replicas that are no longer members are dropped.
    pub(crate) fn learn(&self, shard: ShardId, leader: LeaderId, report: Acknowledged) {
        let mut watermarks = self.0.lock();
        let known = watermarks.entry(shard).or_default();
        // This leader does not know that it was deposed, and its report is stale.
        if known.values().flatten().any(|watermark| watermark.leader > leader) {
            return;
        }
        let latest = |(replica, index): (ReplicaId, Option<LogIndex>)| {
            let reported = index.map(|index| Watermark { leader, index });
            (replica, reported.max(known.get(&replica).copied().flatten()))
        };
        *known = report.into_iter().map(latest).collect();
    }

    /// For a shard that no longer exists.
    pub(crate) fn forget(&self, shard: ShardId) {
        self.0.lock().remove(&shard);
    }

    /// Returns the report that a leader on this node sends to the other members.
    pub(crate) fn report_of(&self, shard: ShardId, leader: LeaderId) -> Acknowledged {
        let watermarks = self.0.lock();
        let members = watermarks.get(&shard).into_iter().flatten();
        let index = |watermark: &Option<Watermark>| {
            watermark.filter(|known| known.leader == leader).map(|known| known.index)
        };
        members.map(|(replica, watermark)| (*replica, index(watermark))).collect()
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        for (shard, members) in &*self.0.lock() {
            let known = members
                .iter()
                .filter_map(|(replica, watermark)| watermark.map(|watermark| (replica, watermark)));
            for (replica, Watermark { leader, index }) in known {
                out.put_u32_le(shard.get());
                for number in [replica.get(), leader.term.get(), leader.replica.get(), index.get()] {
                    out.put_u64_le(number);
                }
            }
        }
        out.into()
    }

    /// Restores the watermarks after a restart. Ignores undecodable data.
    pub(crate) fn decode(mut bytes: Bytes) -> Self {
        let watermarks = Self::default();
        let mut take = || -> Result<(), TryGetError> {
            let shard = ShardId::new(bytes.try_get_u32_le()?);
            let replica = ReplicaId::from(bytes.try_get_u64_le()?);
            let term = Term::new(bytes.try_get_u64_le()?);
            let leader = bytes.try_get_u64_le()?.into();
            let index = LogIndex::new(bytes.try_get_u64_le()?);
            let watermark = Watermark { leader: LeaderId { term, replica: leader }, index };
            watermarks.0.lock().entry(shard).or_default().insert(replica, Some(watermark));
            Ok(())
        };
        while take().is_ok() {}
        watermarks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leader(term: u64, replica: u64) -> LeaderId {
        LeaderId { term: Term::new(term), replica: replica.into() }
    }

    fn watermark(term: u64, index: u64) -> Watermark {
        Watermark { leader: leader(term, 1), index: LogIndex::new(index) }
    }

    #[test]
    fn a_restored_copy_is_behind_its_watermark() {
        let is_behind = |term, last: u64| {
            let vote = Vote { leader: leader(term, 1), committed: true };
            watermark(5, 20).is_rolled_back(Some(vote), Some(LogIndex::new(last)))
        };
        assert!(is_behind(4, 30), "it has not heard of that leader");
        assert!(is_behind(5, 19) && !is_behind(5, 20) && !is_behind(5, 21));
        assert!(!is_behind(6, 10), "a later leader may have cut its log");
        assert!(watermark(5, 20).is_rolled_back(None, None));
    }

    #[test]
    fn a_watermark_is_too_late_once_a_second_history_has_committed_entries() {
        for (case, first_vote, vote, committed, expected) in [
            ("just restored", 3, 3, 3, false),
            ("elected, with nothing committed", 3, 4, 3, false),
            ("committed under an earlier leader than the watermark's", 3, 4, 4, true),
            ("committed in the watermark's term, which was reused", 3, 5, 5, true),
            ("followed a deposed leader first", 3, 5, 4, false),
            ("the watermark's leader was known to the copy", 5, 5, 5, false),
        ] {
            let vote = Some(Vote { leader: leader(vote, 1), committed: true });
            let [first_vote, committed] = [first_vote, committed].map(|term| Some(leader(term, 1)));
            let had_quorum =
                |members| QuorumEvidence::new(2.into(), first_vote).had_quorum(committed, members);
            let found =
                [3, 5].map(|members| watermark(5, 20).is_superseded(had_quorum(members), vote, committed));
            assert_eq!(found, [expected, false], "{case}");
        }
    }

    #[test]
    fn only_progress_under_one_leader_or_an_own_commit_proves_a_quorum_of_five() {
        for (case, heartbeats, committed, expected) in [
            ("a deposed leader", &[(4, 9), (4, 9)][..], leader(4, 1), false),
            ("two of them", &[(3, 8), (4, 9)], leader(4, 1), false),
            ("the leader from before the restart commits", &[(3, 8), (3, 9)], leader(3, 1), true),
            ("it has led", &[], leader(4, 2), true),
            ("it led before the copy was made", &[], leader(2, 2), false),
        ] {
            let mut quorum_evidence = QuorumEvidence::new(2.into(), Some(leader(3, 1)));
            for (term, index) in heartbeats {
                quorum_evidence.observe_commit(leader(*term, 1), *index);
            }
            assert_eq!(quorum_evidence.had_quorum(Some(committed), 5), expected, "{case}");
        }
    }

    #[test]
    fn the_latest_leader_wins_and_removed_members_are_dropped() {
        let watermarks = AckWatermarks::default();
        let shard = ShardId::new(1);
        let learn = |by, report: &[(u64, u64)]| {
            let index = |index| (index > 0).then_some(LogIndex::new(index));
            watermarks.learn(
                shard,
                by,
                report.iter().map(|(id, last)| ((*id).into(), index(*last))).collect(),
            );
        };
        let index =
            |replica: u64| watermarks.of(shard, replica.into()).map(|watermark| watermark.index.get());
        learn(leader(3, 1), &[(1, 9), (2, 8), (3, 0)]);
        assert_eq!(index(3), None);
        learn(leader(3, 1), &[(1, 12), (2, 7), (3, 4)]);
        assert_eq!(
            [1, 2, 3].map(index),
            [Some(12), Some(8), Some(4)],
            "nobody takes back what it has acknowledged"
        );
        learn(leader(2, 3), &[(1, 50), (2, 50), (3, 50)]);
        assert_eq!(index(1), Some(12), "an earlier leader does not count");
        learn(leader(4, 2), &[(2, 10), (3, 0), (4, 1)]);
        assert_eq!(
            [1, 2, 3, 4].map(index),
            [None, Some(10), Some(4), Some(1)],
            "3 has not answered the new leader"
        );
        assert_eq!(watermarks.report_of(shard, leader(4, 2))[1], (3.into(), None));
        let again = AckWatermarks::decode(watermarks.encode());
        assert_eq!(*again.0.lock(), *watermarks.0.lock());
    }
}
