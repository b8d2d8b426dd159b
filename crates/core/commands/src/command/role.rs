//! Whose writes a shard accepts.

use crate::codec::{wire_enum, wire_struct};

/// The id with which an import marks its writes, unless it is the follower of a standby.
pub const NO_FOLLOWER: u64 = 0;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Role {
    /// Clients and ordinary imports write.
    #[default]
    Primary,
    /// Only the follower with this id writes, and no policy acts.
    Standby { follower: u64 },
    /// No follower writes any more, and no client yet. Suspended streams are being resumed.
    Promoting,
}

/// A shard ignores a role whose epoch is not above that of its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct AssignedRole {
    pub role: Role,
    /// The epoch of the topology in which the cluster has taken the role.
    pub epoch: u64,
}

impl Role {
    /// Whether an import with this id may write.
    pub fn admits(self, import: u64) -> bool {
        match self {
            Self::Primary => import == NO_FOLLOWER,
            Self::Standby { follower } => import == follower && follower != NO_FOLLOWER,
            Self::Promoting => false,
        }
    }
}

wire_enum! { Role { 0 => Primary, 1 => Standby { follower }, 2 => Promoting } }
wire_struct! { AssignedRole { role, epoch } }
