//! The rules that preserve a shard's invariants when replicas lose their disks. Each can be left out, to see what
//! breaks.
//!
//! Raft lets a minority of the voters stop for good, but no voter may come back with state missing. So a replica that
//! starts with an empty log is a new voter, under an id that was never used before. A replica whose disk was lost is
//! then a voter that died, and its node offers a successor.

use std::fmt;

/// Declares the rules, and a list that always has all of them.
macro_rules! rules {
    ($($(#[$documentation:meta])* $rule:ident,)*) => {
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Rule { $($(#[$documentation])* $rule,)* }

        impl Rule {
            pub const ALL: &[Self] = &[$(Self::$rule,)*];
        }
    };
}

rules! {
    /// 1. A replica that starts with an empty log gets an id that was never used before.
    FreshIds,
    /// 2. Messages name the replica that they are for, and other replicas refuse them.
    Addresses,
    /// 3. The new number is on the disk before the old log is removed.
    NumberFirst,
    /// 4. A replica discards its data only once a leader has committed its successor as a learner.
    AskFirst,
    /// 4. A running replica discards its data only if a majority remains without it, and without others that are about
    /// to do the same.
    SpareMajority,
    /// 5. A leader finishes a change of voters that another one left unfinished.
    FinishChanges,
    /// 6. Learners may campaign. That is needed only where no voter can win, but here they may at any time.
    LearnersCampaign,
    /// 7. Replicas keep ack watermarks for each other, and send them with vote requests and with
    ///    log entries. A replica that finds out in this way that it is rolled back is fenced.
    WatermarksToVoters,
    /// 7. Voters send a candidate their watermark for it.
    WatermarksToCandidates,
    /// 8. A node with another cluster's directory is fenced.
    KnowCluster,
    /// 9. A cluster is bootstrapped only if all of its nodes are empty.
    BootstrapAllEmpty,
}

/// The rules that are in force.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rules {
    All,
    AllBut(Rule),
    /// A node keeps one replica id forever: see `one_id.rs`.
    None,
    Only(Rule),
}

impl Rules {
    pub fn has(self, rule: Rule) -> bool {
        match self {
            Self::All => true,
            Self::AllBut(missing) => missing != rule,
            Self::None => false,
            Self::Only(present) => present == rule,
        }
    }

    pub fn keep_one_id(self) -> bool {
        matches!(self, Self::None | Self::Only(_))
    }
}

impl fmt::Display for Rules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => f.write_str("all rules"),
            Self::AllBut(missing) => write!(f, "all rules but {missing:?}"),
            Self::None => f.write_str("no rules"),
            Self::Only(present) => write!(f, "only {present:?}"),
        }
    }
}
