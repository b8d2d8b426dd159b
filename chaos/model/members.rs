//! Replicas, and the memberships that consist of them.

use std::ops::{BitAnd, BitOr, Sub};

/// The most nodes that a search can have.
pub const NODES_MAX: usize = 5;
/// How many replicas a node can create, one after another.
pub const REPLICAS_PER_NODE: usize = 3;

/// A replica: the node it is on, and its number there. A node's first replica has number 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicaId(u8);

impl ReplicaId {
    pub fn new(node: usize, number: u8) -> Self {
        Self((node * REPLICAS_PER_NODE) as u8 + number)
    }

    pub fn node(self) -> usize {
        self.0 as usize / REPLICAS_PER_NODE
    }

    pub fn number(self) -> usize {
        self.0 as usize % REPLICAS_PER_NODE
    }
}

/// A set of replicas. A set of nodes is the set of all replicas that these nodes can have.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Replicas(u16);

impl Replicas {
    pub const NONE: Self = Self(0);

    /// Every replica that the node can have.
    pub fn on(node: usize) -> Self {
        Self(((1 << REPLICAS_PER_NODE) - 1) << (node * REPLICAS_PER_NODE))
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    pub fn contains(self, replica: ReplicaId) -> bool {
        self.0 & 1 << replica.0 != 0
    }

    /// Whether the set has a replica on this node.
    pub fn has_one_on(self, node: usize) -> bool {
        !(self & Self::on(node)).is_empty()
    }

    pub fn iter(self) -> impl Iterator<Item = ReplicaId> {
        let mut left = self.0;
        std::iter::from_fn(move || {
            let next = ReplicaId(left.trailing_zeros() as u8);
            let is_one = left != 0;
            left &= left.wrapping_sub(1);
            is_one.then_some(next)
        })
    }

    pub fn packed(self) -> u64 {
        u64::from(self.0)
    }

    /// The replicas on one node, as a number that does not depend on the node.
    pub fn packed_on(self, node: usize) -> u64 {
        (self & Self::on(node)).packed() >> (node * REPLICAS_PER_NODE)
    }

    /// The same replicas once the node at `from[at]` has moved to `at`.
    pub fn renamed(self, from: &[usize]) -> Self {
        let places = from.iter().enumerate();
        Self(
            places
                .fold(0, |all, (at, from)| all | (self.packed_on(*from) as u16) << (at * REPLICAS_PER_NODE)),
        )
    }
}

impl From<ReplicaId> for Replicas {
    fn from(replica: ReplicaId) -> Self {
        Self(1 << replica.0)
    }
}

impl FromIterator<ReplicaId> for Replicas {
    fn from_iter<I: IntoIterator<Item = ReplicaId>>(replicas: I) -> Self {
        replicas.into_iter().fold(Self::NONE, |all, replica| all | replica.into())
    }
}

impl BitOr for Replicas {
    type Output = Self;
    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitAnd for Replicas {
    type Output = Self;
    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl Sub for Replicas {
    type Output = Self;
    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Members {
    pub voters: Replicas,
    /// The voters after the change in progress. Empty if there is none.
    pub next: Replicas,
    pub learners: Replicas,
}

impl Members {
    pub fn of_voters(voters: Replicas) -> Self {
        Self { voters, ..Self::default() }
    }

    /// Whether the membership is joint, so that everything needs a majority of both sets of voters.
    pub fn is_joint(self) -> bool {
        !self.next.is_empty()
    }

    pub fn all(self) -> Replicas {
        self.voters | self.next | self.learners
    }

    pub fn is_voter(self, replica: ReplicaId) -> bool {
        (self.voters | self.next).contains(replica)
    }

    pub fn is_quorum(self, replicas: Replicas) -> bool {
        let most = |voters: Replicas| (voters & replicas).len() * 2 > voters.len();
        most(self.voters) && (!self.is_joint() || most(self.next))
    }

    pub fn packed(self) -> u64 {
        self.voters.packed() << 32 | self.next.packed() << 16 | self.learners.packed()
    }

    pub fn packed_on(self, node: usize) -> u64 {
        self.voters.packed_on(node) << 32 | self.next.packed_on(node) << 16 | self.learners.packed_on(node)
    }

    pub fn renamed(self, from: &[usize]) -> Self {
        Self {
            voters: self.voters.renamed(from),
            next: self.next.renamed(from),
            learners: self.learners.renamed(from),
        }
    }
}
