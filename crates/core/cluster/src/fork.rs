//! The id of a fork: a copy of a cluster's data directories that runs as a separate cluster.
//!
//! A fork keeps the high half of its parent's id and replaces the low half, which is the half that messages between nodes carry.
//! Its metadata log still has the parent's id, and the shared high half shows that the log is the fork's own.

use crc::{CRC_64_XZ, Crc};

use crate::topology::Topology;

const LOW_HALF: u128 = u64::MAX as u128;
/// The lowest 24 bits of every fork's id. A bootstrap sets the lowest bit.
const MARK: u64 = 0xf0_f0f0;
const MARK_BITS: u32 = 24;

/// Deterministic and idempotent, so that each node can be forked without contacting the others.
pub fn fork_id(parent: u128, name: &str) -> u128 {
    let high = parent & !LOW_HALF;
    let low = Crc::<u64>::new(&CRC_64_XZ).checksum(&[&high.to_be_bytes(), name.as_bytes()].concat());
    high | u128::from(low << MARK_BITS | MARK)
}

pub fn is_fork(cluster: u128) -> bool {
    cluster % (1 << MARK_BITS) == u128::from(MARK)
}

impl Topology {
    /// Returns this topology under the id `cluster`, if that is the id of a fork of its cluster.
    pub fn forked_as(&self, cluster: u128) -> Option<Self> {
        let is_parent =
            self.cluster_id.is_some_and(|own| own != cluster && own | LOW_HALF == cluster | LOW_HALF);
        is_parent.then(|| Self { cluster_id: Some(cluster), ..self.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT: u128 = 0x0123_4567_89ab_cdef_0000_0000_0000_0007;

    #[test]
    fn the_name_alone_distinguishes_forks() {
        let staging = fork_id(PARENT, "staging");
        assert_eq!(fork_id(staging, "staging"), staging);
        assert!(is_fork(staging) && !is_fork(PARENT));
        assert!(
            ![PARENT, fork_id(PARENT, "drill")].iter().any(|other| other & LOW_HALF == staging & LOW_HALF)
        );
    }

    #[test]
    fn only_a_fork_renames_a_topology() {
        let topology = Topology { cluster_id: Some(PARENT), ..Topology::default() };
        let renamed = |cluster| topology.forked_as(cluster).and_then(|topology| topology.cluster_id());
        let fork = fork_id(PARENT, "staging");
        assert_eq!([fork, PARENT, fork_id(!PARENT, "staging")].map(renamed), [Some(fork), None, None]);
    }
}
