//! A node and its replica: the persistent and the volatile state.

use crate::log::Log;
use crate::members::{NODES_MAX, REPLICAS_PER_NODE, ReplicaId, Replicas};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    Follower,
    Candidate,
    Leader,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Health {
    Healthy,
    /// The replica's disk is damaged, but it still runs and has lost no state.
    Damaged,
    /// The replica has learned that it is rolled back, and no longer participates.
    Fenced,
}

/// An ack watermark: the ballot of the leader that a replica followed, and how much of that leader's log it held.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Watermark {
    pub ballot: u8,
    pub len: u8,
}

/// The contents of the node's directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Disk {
    pub number: u8,
    /// The latest ballot in which it voted, or whose winner it followed.
    pub vote: u8,
    pub log: Log,
    /// This node's watermarks for the other nodes. To keep states small, only the first replica of each node has one,
    /// so no other replica's directory is restored from a copy.
    pub watermarks: [Watermark; NODES_MAX],
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Node {
    pub disk: Disk,
    /// A copy of the directory, which may be restored later.
    pub copy: Option<Disk>,
    pub health: Health,
    /// The number of the replica that is to replace its current one.
    pub successor: Option<u8>,
    /// The last replica number that it allocated. No number is allocated twice, whatever happens to the disk.
    pub last_number: u8,
    pub role: Role,
    /// As a candidate: its vote from before it campaigned.
    pub vote_before: u8,
    /// As a candidate: the replicas that voted for it.
    pub votes: Replicas,
    /// As a leader: how much of its log each replica has acknowledged.
    pub acknowledged: Acknowledged,
}

impl Node {
    pub fn has_free_number(&self) -> bool {
        (self.last_number as usize) < REPLICAS_PER_NODE - 1
    }

    pub fn allocate_number(&mut self) -> u8 {
        self.last_number += 1;
        self.last_number
    }

    /// Takes part in the election of this ballot, or follows its winner.
    pub fn follow(&mut self, ballot: u8) {
        self.disk.vote = ballot;
        self.role = Role::Follower;
        self.vote_before = 0;
        self.votes = Replicas::NONE;
        self.acknowledged = Acknowledged::default();
    }

    /// Removes the log and the vote.
    pub fn remove_log(&mut self) {
        self.follow(0);
        self.disk.log = Log::default();
    }

    /// Stops participating, and requests a successor replica.
    pub fn fence(&mut self) {
        self.follow(self.disk.vote);
        self.health = Health::Fenced;
        if self.successor.is_none() && self.has_free_number() {
            self.successor = Some(self.allocate_number());
        }
    }

    /// Everything but the log, the copy, and the fields that refer to other nodes.
    pub fn packed(&self) -> u64 {
        let Self { disk, copy, health, successor, last_number, role, vote_before, votes: _, acknowledged: _ } =
            self;
        let Disk { number, vote, log, watermarks: _ } = disk;
        let parts = [
            *health as u8,
            *role as u8,
            successor.unwrap_or(0),
            *last_number,
            *vote_before,
            *number,
            *vote,
            log.len(),
            u8::from(copy.is_some()),
        ];
        parts.into_iter().fold(0, |all, part| all << 7 | u64::from(part))
    }
}

/// The acknowledged length for each replica, in four bits.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Acknowledged(u64);

impl Acknowledged {
    const BITS_PER_NODE: usize = 4 * REPLICAS_PER_NODE;

    fn shift(replica: ReplicaId) -> usize {
        replica.node() * Self::BITS_PER_NODE + replica.number() * 4
    }

    pub fn by(self, replica: ReplicaId) -> u8 {
        (self.0 >> Self::shift(replica) & 15) as u8
    }

    pub fn set(&mut self, replica: ReplicaId, len: u8) {
        let shift = Self::shift(replica);
        self.0 = self.0 & !(15 << shift) | u64::from(len) << shift;
    }

    pub fn packed(self) -> u64 {
        self.0
    }

    pub fn packed_on(self, node: usize) -> u64 {
        self.0 >> (node * Self::BITS_PER_NODE) & ((1 << Self::BITS_PER_NODE) - 1)
    }

    pub fn renamed(self, from: &[usize]) -> Self {
        let places = from.iter().enumerate();
        Self(places.fold(0, |all, (at, from)| all | self.packed_on(*from) << (at * Self::BITS_PER_NODE)))
    }
}
