//! Identifies a replica among those of its shard.

use std::fmt;

use crate::NodeId;

/// One instance of a shard's replica on a node: the node's id and a number.
///
/// A replica that starts with an empty log does not know the votes and acknowledgements of earlier replicas on its
/// node, so it gets a number that none of the node's replicas of the shard has had. The replicas that bootstrapped
/// their shard have the number 0, which makes their id equal to the node's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaId(u64);

impl ReplicaId {
    pub const NUMBER_MAX: u64 = (1 << (u64::BITS - NodeId::BITS)) - 1;

    pub const fn new(node: NodeId, number: u64) -> Self {
        Self(number << NodeId::BITS | node.get())
    }

    pub const fn node(self) -> NodeId {
        NodeId::new(self.0 & ((1 << NodeId::BITS) - 1))
    }

    /// 0 for a replica that bootstrapped its shard.
    pub const fn number(self) -> u64 {
        self.0 >> NodeId::BITS
    }

    /// Node and number in one integer, for encodings.
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl From<u64> for ReplicaId {
    fn from(raw: u64) -> Self {
        Self(raw)
    }
}

impl From<ReplicaId> for u64 {
    fn from(id: ReplicaId) -> Self {
        id.0
    }
}

/// `2` for the replica that bootstrapped its shard on node 2, `2/b07` for a later one.
impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.number() {
            0 => write!(f, "{}", self.node()),
            number => write!(f, "{}/{number:x}", self.node()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_and_number_round_trip_and_initial_replicas_have_the_node_id() {
        let node = NodeId::new((1 << NodeId::BITS) - 1);
        for number in [0, 1, 0xb07, ReplicaId::NUMBER_MAX] {
            let id = ReplicaId::from(u64::from(ReplicaId::new(node, number)));
            assert_eq!((id.node(), id.number()), (node, number));
        }
        assert_eq!(ReplicaId::new(NodeId::new(2), 0).get(), 2);
        assert_eq!(ReplicaId::new(NodeId::new(2), 0xb07).to_string(), "2/b07");
    }
}
