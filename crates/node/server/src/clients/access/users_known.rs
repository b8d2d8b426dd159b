//! Tracks whether a node that has just started knows the cluster's users.

use rivermark_protocol::ReplyError;

/// Whether this node knows the cluster's users as of some time after its start. A client that connects before then does
/// not count as authenticated, because the cluster may require a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UsersKnown {
    /// The node has caught up with its cluster.
    Yes,
    No,
}

impl UsersKnown {
    /// Guards an operation that depends on the current users.
    ///
    /// # Errors
    /// The users are not known yet.
    pub fn check(self) -> Result<(), ReplyError> {
        match self {
            Self::Yes => Ok(()),
            Self::No => Err(ReplyError::Loading),
        }
    }
}
