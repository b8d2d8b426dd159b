//! Deliberate defects. The simulation must find each of them, otherwise it proves nothing.
//!
//! They cannot be switched on in builds without debug assertions, which includes every release. The compiler removes the code
//! that asks for them.

use std::sync::atomic::{AtomicU8, Ordering};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Mutant {
    /// A leader counts a follower's silence as agreement.
    AnswerBeforeCommit = 1,
    /// After a restart, a node remembers the terms in its log, but not the vote that it gave later.
    ForgetVote,
    /// Repeated commands are not recognised, and take effect again.
    DropSessions,
    /// A replica of streams takes over the position of an installed snapshot, but not its state.
    HalfSnapshot,
    /// A replica that begins with an empty log has the same id as the one before it.
    ReuseReplicaIds,
    /// A replica answers messages that were meant for the one before it.
    AnswerForOthers,
    /// A leader does not finish a change of members that an earlier leader began.
    LeaveChangesHalfDone,
    /// A replica ignores what others remember about it.
    KeepSilent,
    /// Learners never campaign.
    KeepLearnersOut,
    /// A replica's log is removed before the number of its successor is stored.
    RemoveLogFirst,
    /// A damaged replica removes its data without its leader's permission.
    SkipLeave,
    /// A node neither refuses messages of another cluster, nor stops if its folder belongs to one.
    IgnoreCluster,
    /// Nodes that have not answered are not waited for when a cluster is founded, if they are a minority.
    FoundByMajority,
    /// The number of a start does not follow the clock, so an empty folder counts from one again.
    CountStartsFromOne,
    /// A backup leaves out the parts of transactions that are still in an outbox.
    SkipCompletion,
}

static ON: AtomicU8 = AtomicU8::new(0);

/// Switches one on in all nodes of this process, for good. Does nothing in builds without debug assertions.
pub fn switch_on(mutant: Mutant) {
    ON.store(mutant as u8, Ordering::Relaxed);
}

pub fn is_on(mutant: Mutant) -> bool {
    cfg!(debug_assertions) && ON.load(Ordering::Relaxed) == mutant as u8
}
