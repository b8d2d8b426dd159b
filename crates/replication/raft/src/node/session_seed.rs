//! Makes session ids unique in the cluster without coordination.

use rivermark_types::NodeId;

/// How many low bits of a session id the caller of [`crate::RaftNode::session_seed`] may choose.
pub const SESSION_SEED_FREE_BITS: u32 = 20;
const INCARNATION_BITS: u32 = 24;
/// The greatest node id that fits into the remaining bits.
pub const NODE_ID_MAX: u64 = u64::MAX >> (SESSION_SEED_FREE_BITS + INCARNATION_BITS);

/// Returns a number that differs between all starts of all nodes and has zeros in its free bits.
pub(crate) fn session_seed(node: NodeId, incarnation: u64) -> u64 {
    let incarnation = incarnation & ((1 << INCARNATION_BITS) - 1);
    (node.get() << (INCARNATION_BITS + SESSION_SEED_FREE_BITS)) | (incarnation << SESSION_SEED_FREE_BITS)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn seeds_of_nodes_and_starts_differ() {
        let seeds: BTreeSet<u64> =
            [(1, 1), (1, 2), (2, 1), (1 << 19, 1), (NODE_ID_MAX, 1), (3, (1 << 24) - 1)]
                .map(|(node, incarnation)| session_seed(NodeId::new(node), incarnation))
                .into();
        assert_eq!(seeds.len(), 6);
        assert!(seeds.iter().all(|seed| seed.trailing_zeros() >= SESSION_SEED_FREE_BITS));
    }
}
