//! A shard's leadership, as far as this node knows.

use rivermark_types::{NodeId, Term};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The greatest term known.
    pub term: Term,
    /// The leader of that term, if known.
    pub leader: Option<NodeId>,
    /// Whether this node is the leader. Another leader may have been elected without this node knowing, which reads and proposals
    /// find out.
    pub is_local_leader: bool,
}

impl Leadership {
    /// The term of the latest leader that can have counted on this replica. A campaign does not raise it: a replica that was
    /// removed and has not heard so may campaign in a term that no leader ever reaches.
    pub(crate) fn followed_term(&self, of_last_log_entry: Term) -> Term {
        if self.leader.is_some() { self.term } else { of_last_log_entry }
    }
}
