//! The global state: the nodes, the committed log, and the faults that may still happen.

use std::ops::{Index, IndexMut, Range};

use crate::bounds::{Bounds, Faults};
use crate::log::{LOG_ENTRIES_MAX, Log};
use crate::members::{Members, NODES_MAX, REPLICAS_PER_NODE, ReplicaId, Replicas};
use crate::node::{Acknowledged, Disk, Health, Node, Role, Watermark};

/// Nodes are found by index: `state[0]` is node 1 in traces.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct State {
    pub nodes: [Node; NODES_MAX],
    /// How many nodes there are.
    pub size: u8,
    /// One bit per ballot.
    pub ballots_used: u16,
    /// The ballots of the committed log entries. No node sees them, but the invariants are checked against them.
    pub committed: [u8; LOG_ENTRIES_MAX],
    /// The greatest ballot whose winner committed anything.
    pub committed_by: u8,
    /// The latest committed membership.
    pub members: Members,
    /// The voters with which the shard was bootstrapped. They are the membership as long as a log has no other.
    pub initial_voters: Replicas,
    /// The nodes on which the topology places the shard.
    pub placed: Replicas,
    /// How many writes clients have sent.
    pub written: u8,
    pub faults_left: Faults,
}

impl Index<usize> for State {
    type Output = Node;
    fn index(&self, node: usize) -> &Node {
        &self.nodes[node]
    }
}

impl IndexMut<usize> for State {
    fn index_mut(&mut self, node: usize) -> &mut Node {
        &mut self.nodes[node]
    }
}

impl State {
    /// Node 1 has won the first election and written nothing yet.
    pub fn start(bounds: &Bounds) -> Self {
        let disk = Disk {
            number: 0,
            vote: 1,
            log: Log::default(),
            watermarks: [Watermark { ballot: 1, len: 0 }; NODES_MAX],
        };
        let node = Node {
            disk,
            copy: None,
            health: Health::Healthy,
            successor: None,
            last_number: 0,
            role: Role::Follower,
            vote_before: 0,
            votes: Replicas::NONE,
            acknowledged: Acknowledged::default(),
        };
        let mut nodes = [node; NODES_MAX];
        nodes[0].role = Role::Leader;
        // A shard can only move to a node that has no replica of it.
        let placed = 0..if bounds.faults.moved > 0 { bounds.nodes - 1 } else { bounds.nodes };
        let initial_voters = placed.clone().map(|node| ReplicaId::new(node, 0)).collect();
        Self {
            nodes,
            size: bounds.nodes as u8,
            ballots_used: 0b11,
            committed: [0; LOG_ENTRIES_MAX],
            committed_by: 1,
            members: Members::of_voters(initial_voters),
            initial_voters,
            placed: placed.fold(Replicas::NONE, |all, node| all | Replicas::on(node)),
            written: 0,
            faults_left: bounds.faults,
        }
    }

    /// The index of every node.
    pub fn nodes(&self) -> Range<usize> {
        0..self.size as usize
    }

    /// Every set of nodes, the empty one first.
    pub fn sets_of_nodes(&self) -> impl Iterator<Item = Replicas> + use<> {
        let nodes = self.nodes();
        (0u32..1 << self.size).map(move |set| {
            let among = nodes.clone().filter(|node| set & 1 << node != 0);
            among.fold(Replicas::NONE, |all, node| all | Replicas::on(node))
        })
    }

    /// How many dead nodes the shard tolerates.
    pub fn minority(&self) -> usize {
        (self.placed.len() / REPLICAS_PER_NODE - 1) / 2
    }

    pub fn is_placed(&self, node: usize) -> bool {
        self.placed.has_one_on(node)
    }

    /// The replica that the node has.
    pub fn replica(&self, node: usize) -> ReplicaId {
        ReplicaId::new(node, self[node].disk.number)
    }

    /// The replicas of all nodes that are not fenced.
    pub fn participants(&self) -> Replicas {
        self.nodes()
            .filter(|node| self[*node].health != Health::Fenced)
            .map(|node| self.replica(node))
            .collect()
    }

    pub fn first_members(&self) -> Members {
        Members::of_voters(self.initial_voters)
    }

    /// The membership that the node uses: the latest in its log, committed or not.
    pub fn members_of(&self, node: usize) -> Members {
        self[node].disk.log.changes().next().map_or(self.first_members(), |(_, _, members)| members)
    }

    /// How much of the node's log is committed.
    pub fn committed_of(&self, node: usize) -> u8 {
        let entries = self[node].disk.log.entries();
        entries.iter().zip(&self.committed).take_while(|(entry, ballot)| entry.ballot == **ballot).count()
            as u8
    }
}
