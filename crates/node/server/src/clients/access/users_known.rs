//! Whether a node that has just started knows who its users are.

use rivermark_protocol::ReplyError;

/// Whether this node knows the cluster's users as of some time after its start. Who connects before that does not count as
/// logged in: the cluster may ask for a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UsersKnown {
    /// The node has caught up with its cluster.
    Yes,
    No,
}

impl UsersKnown {
    /// Refuses what only the present users can decide.
    ///
    /// # Errors
    /// They are not known yet.
    pub fn check(self) -> Result<(), ReplyError> {
        match self {
            Self::Yes => Ok(()),
            Self::No => Err(ReplyError::Loading),
        }
    }
}
