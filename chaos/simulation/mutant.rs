//! Deliberate bugs: a simulation that detects none of them proves nothing.

use rivermark_raft::mutants::{self, Mutant as RaftMutant};

use crate::cluster::Machine;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Mutant {
    /// Data counts as durable although it was never synced.
    SkipFsync,
    /// Writes are acknowledged once the leader has them, without waiting for a quorum.
    AnswerBeforeCommit,
    /// A node loses its vote when it restarts.
    ForgetVote,
    /// Commands that are retried after a leader failure are not deduplicated.
    DropSessions,
    /// Installing a snapshot takes over its position, but not its state.
    HalfSnapshot,
    /// A node that lost its disk keeps its replica ids, and votes as if it had lost nothing.
    ReuseReplicaIds,
    /// A node that lost its disk answers messages that were meant for its former replica.
    AnswerForOthers,
    /// A membership change stays unfinished when its leader dies.
    LeaveChangesHalfDone,
    /// No node is notified that it is rolled back.
    KeepSilent,
    /// A learner never leads, even if it holds data that no other replica has.
    KeepLearnersOut,
    /// A replica's log is removed before the number of its successor is stored.
    RemoveLogFirst,
    /// A damaged replica removes its data without asking its leader.
    SkipLeave,
    /// Nodes join any cluster, whichever one their directory belongs to.
    IgnoreCluster,
    /// A majority of empty nodes bootstraps a cluster.
    FoundByMajority,
    /// A node that lost its disk counts its starts from one again.
    CountStartsFromOne,
    /// A backup leaves out the parts of transactions that are still in an outbox.
    SkipCompletion,
}

impl Mutant {
    /// Injects the bug into the code that all nodes share.
    pub fn switch_on(self) {
        match self {
            Self::SkipFsync => {}
            Self::AnswerBeforeCommit => mutants::switch_on(RaftMutant::AnswerBeforeCommit),
            Self::ForgetVote => mutants::switch_on(RaftMutant::ForgetVote),
            Self::DropSessions => mutants::switch_on(RaftMutant::DropSessions),
            Self::HalfSnapshot => mutants::switch_on(RaftMutant::HalfSnapshot),
            Self::ReuseReplicaIds => mutants::switch_on(RaftMutant::ReuseReplicaIds),
            Self::AnswerForOthers => mutants::switch_on(RaftMutant::AnswerForOthers),
            Self::LeaveChangesHalfDone => mutants::switch_on(RaftMutant::LeaveChangesHalfDone),
            Self::KeepSilent => mutants::switch_on(RaftMutant::KeepSilent),
            Self::KeepLearnersOut => mutants::switch_on(RaftMutant::KeepLearnersOut),
            Self::RemoveLogFirst => mutants::switch_on(RaftMutant::RemoveLogFirst),
            Self::SkipLeave => mutants::switch_on(RaftMutant::SkipLeave),
            Self::IgnoreCluster => mutants::switch_on(RaftMutant::IgnoreCluster),
            Self::FoundByMajority => mutants::switch_on(RaftMutant::FoundByMajority),
            Self::CountStartsFromOne => mutants::switch_on(RaftMutant::CountStartsFromOne),
            Self::SkipCompletion => mutants::switch_on(RaftMutant::SkipCompletion),
        }
    }

    /// Injects the bug into one node's machine.
    pub fn prepare(self, machine: &Machine) {
        if self == Self::SkipFsync {
            machine.files().ignore_syncs();
        }
    }
}
