//! What replicas remember about each other: how much of a leader's log each of them has acknowledged.
//!
//! If a data folder is restored from a copy, it does not have everything that its node has promised since, and the node cannot
//! notice that by itself. So every node remembers how far the other replicas were, which their leader tells once a second. It
//! reminds a replica of that with each message that begins something: an election, a stream of log entries, a heartbeat. A
//! replica that finds out that it is behind stops taking part, and begins anew as after damage.
//!
//! If the replica has a later vote, that proves nothing, because the vote may have been given after the folder was restored. And
//! if none of the nodes that answer remembers more than the copy holds, nobody can know. The loss then shows when a replica
//! with the lost entries returns ([`crate::replica::divergence`]).

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, TryGetError};
use parking_lot::Mutex;
use rivermark_raft_log::{LeaderId, ShardLog, Vote};
use rivermark_types::{LogIndex, ReplicaId, ShardId, Term};

/// How much of a leader's log a replica has acknowledged. A later leader's log is always greater, however short it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Promise {
    pub(crate) leader: LeaderId,
    pub(crate) index: LogIndex,
}

impl Promise {
    /// Whether a replica has forgotten this promise, if it has this vote, and the log up to `last` on its disk.
    pub(crate) fn is_forgotten(self, vote: Option<Vote>, last: Option<LogIndex>) -> bool {
        let vote = vote.map(|vote| vote.leader);
        vote < Some(self.leader) || vote == Some(self.leader) && last < Some(self.index)
    }

    /// Whether the reminder comes too late, because a quorum has committed entries without the promised ones. Stopping the
    /// replica would no longer save those, and could leave neither history with a majority. It is not too late if the replica has
    /// turned to the promise's leader since.
    fn is_superseded(self, had_quorum: bool, vote: Option<Vote>, committed: Option<LeaderId>) -> bool {
        let follows_it = vote == Some(Vote { leader: self.leader, committed: true });
        had_quorum && (!follows_it || committed == Some(self.leader))
    }

    /// Whether the replica with this log has forgotten the promise, and must stop. If the log cannot be read, that is noticed
    /// elsewhere. `members` is the size of its shard.
    pub(crate) fn is_forgotten_by(
        self,
        log: &ShardLog,
        since_start: &Mutex<SinceStart>,
        members: usize,
    ) -> bool {
        // The vote is read first, because whatever is appended in between only adds to the log.
        let (Ok(vote), Ok(last)) = (log.vote(), log.last_durable()) else { return false };
        if !self.is_forgotten(vote, last.map(|id| id.index)) {
            return false;
        }
        let committed = log.committed().ok().flatten().map(|id| id.leader);
        !self.is_superseded(since_start.lock().had_quorum(committed, members), vote, committed)
    }
}

/// The evidence that a replica has been part of a working quorum since it started.
#[derive(Debug, Default)]
pub(crate) struct SinceStart {
    replica: ReplicaId,
    first_vote: Option<LeaderId>,
    /// The commit index in the latest heartbeat.
    heard: Option<(LeaderId, u64)>,
    has_seen_progress: bool,
}

impl SinceStart {
    pub(crate) fn new(replica: ReplicaId, first_vote: Option<LeaderId>) -> Self {
        Self { replica, first_vote, ..Self::default() }
    }

    /// A deposed leader passes old commits on, but only one with a quorum advances its commit index.
    pub(crate) fn hear_commit(&mut self, leader: LeaderId, index: u64) {
        let before = self.heard.replace((leader, index));
        self.has_seen_progress |= before.is_some_and(|before| before.0 == leader && before.1 < index);
    }

    /// `committed` is the leader that wrote the replica's last committed entry. A new one proves a quorum if it is the replica
    /// itself, or if the two are a majority.
    fn had_quorum(&self, committed: Option<LeaderId>, members: usize) -> bool {
        let is_own = committed.is_some_and(|leader| leader.replica == self.replica);
        self.has_seen_progress || committed > self.first_vote && (is_own || members <= 3)
    }
}

/// The latest promise of each member of a shard; `None` for members that nobody has heard of yet.
type Promises = BTreeMap<ReplicaId, Option<Promise>>;
/// How much of a leader's log each member has acknowledged; `None` for members that have not answered that leader.
pub(crate) type Acknowledged = Vec<(ReplicaId, Option<LogIndex>)>;

/// What a node remembers about the replicas of all its shards.
#[derive(Debug, Default)]
pub(crate) struct Memory(Mutex<BTreeMap<ShardId, Promises>>);

impl Memory {
    pub(crate) fn of(&self, shard: ShardId, replica: ReplicaId) -> Option<Promise> {
        self.0.lock().get(&shard)?.get(&replica).copied().flatten()
    }

    /// Returns how many members of a shard this node remembers.
    pub(crate) fn members(&self, shard: ShardId) -> usize {
        self.0.lock().get(&shard).map_or(0, BTreeMap::len)
    }

    /// Takes over what a leader says about all members, including itself. Replicas that are no longer members are forgotten.
    pub(crate) fn learn(&self, shard: ShardId, leader: LeaderId, told: Acknowledged) {
        let mut memory = self.0.lock();
        let known = memory.entry(shard).or_default();
        // This leader has not heard of its successor, and what it says is out of date.
        if known.values().flatten().any(|promise| promise.leader > leader) {
            return;
        }
        let latest = |(replica, index): (ReplicaId, Option<LogIndex>)| {
            let told = index.map(|index| Promise { leader, index });
            (replica, told.max(known.get(&replica).copied().flatten()))
        };
        *known = told.into_iter().map(latest).collect();
    }

    /// Returns what a leader on this node tells the other members.
    pub(crate) fn told_by(&self, shard: ShardId, leader: LeaderId) -> Acknowledged {
        let memory = self.0.lock();
        let promises = memory.get(&shard).into_iter().flatten();
        let index = |promise: &Option<Promise>| {
            promise.filter(|known| known.leader == leader).map(|known| known.index)
        };
        promises.map(|(replica, promise)| (*replica, index(promise))).collect()
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        for (shard, promises) in &*self.0.lock() {
            let known =
                promises.iter().filter_map(|(replica, promise)| promise.map(|promise| (replica, promise)));
            for (replica, Promise { leader, index }) in known {
                out.put_u32_le(shard.get());
                for number in [replica.get(), leader.term.get(), leader.replica.get(), index.get()] {
                    out.put_u64_le(number);
                }
            }
        }
        out.into()
    }

    /// Restores what was remembered before a restart. Ignores what cannot be read.
    pub(crate) fn decode(mut bytes: Bytes) -> Self {
        let memory = Self::default();
        let mut take = || -> Result<(), TryGetError> {
            let shard = ShardId::new(bytes.try_get_u32_le()?);
            let replica = ReplicaId::from(bytes.try_get_u64_le()?);
            let (term, leader) = (Term::new(bytes.try_get_u64_le()?), bytes.try_get_u64_le()?.into());
            let index = LogIndex::new(bytes.try_get_u64_le()?);
            let promise = Promise { leader: LeaderId { term, replica: leader }, index };
            memory.0.lock().entry(shard).or_default().insert(replica, Some(promise));
            Ok(())
        };
        while take().is_ok() {}
        memory
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leader(term: u64, replica: u64) -> LeaderId {
        LeaderId { term: Term::new(term), replica: replica.into() }
    }

    fn promise(term: u64, index: u64) -> Promise {
        Promise { leader: leader(term, 1), index: LogIndex::new(index) }
    }

    #[test]
    fn a_copy_is_behind_what_its_node_promised_since() {
        let forgets = |term, last: u64| {
            let vote = Vote { leader: leader(term, 1), committed: true };
            promise(5, 20).is_forgotten(Some(vote), Some(LogIndex::new(last)))
        };
        assert!(forgets(4, 30), "it has not heard of that leader");
        assert!(forgets(5, 19) && !forgets(5, 20) && !forgets(5, 21));
        assert!(!forgets(6, 10), "a later leader may have cut its log");
        assert!(promise(5, 20).is_forgotten(None, None));
    }

    #[test]
    fn a_reminder_is_too_late_once_a_second_history_has_committed_entries() {
        for (case, first_vote, vote, committed, expected) in [
            ("just restored", 3, 3, 3, false),
            ("elected, with nothing committed", 3, 4, 3, false),
            ("committed under an earlier leader than the promise's", 3, 4, 4, true),
            ("committed in the promise's term, which was reused", 3, 5, 5, true),
            ("followed a deposed leader first", 3, 5, 4, false),
            ("the promise's leader was known to the copy", 5, 5, 5, false),
        ] {
            let vote = Some(Vote { leader: leader(vote, 1), committed: true });
            let [first_vote, committed] = [first_vote, committed].map(|term| Some(leader(term, 1)));
            let had_quorum = |members| SinceStart::new(2.into(), first_vote).had_quorum(committed, members);
            let found =
                [3, 5].map(|members| promise(5, 20).is_superseded(had_quorum(members), vote, committed));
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
            let mut since_start = SinceStart::new(2.into(), Some(leader(3, 1)));
            heartbeats.iter().for_each(|(term, index)| since_start.hear_commit(leader(*term, 1), *index));
            assert_eq!(since_start.had_quorum(Some(committed), 5), expected, "{case}");
        }
    }

    #[test]
    fn the_latest_leader_is_believed_and_who_left_is_forgotten() {
        let (memory, shard) = (Memory::default(), ShardId::new(1));
        let learn = |by, told: &[(u64, u64)]| {
            let index = |index| (index > 0).then_some(LogIndex::new(index));
            memory.learn(shard, by, told.iter().map(|(id, last)| ((*id).into(), index(*last))).collect());
        };
        let index = |replica: u64| memory.of(shard, replica.into()).map(|promise| promise.index.get());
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
        assert_eq!(memory.told_by(shard, leader(4, 2))[1], (3.into(), None));
        let again = Memory::decode(memory.encode());
        assert_eq!(*again.0.lock(), *memory.0.lock());
    }
}
