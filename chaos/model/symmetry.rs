//! Symmetry reduction: one canonical state stands for all those that differ only in the nodes' names, or in details
//! that no longer matter. This leaves about a sixth of the states with three nodes, and a hundredth with five.

use crate::bounds::Faults;
use crate::fingerprints::Fingerprint;
use crate::log::Content;
use crate::members::{Members, NODES_MAX};
use crate::node::{Acknowledged, Disk, Role};
use crate::state::State;

/// The permutation that sorted the nodes: `names[0]` is the former index of the node that is now first.
pub type Names = [usize; NODES_MAX];

impl State {
    /// Converts the state to its canonical form. Returns the permutation of its nodes.
    pub fn canonicalise(&mut self) -> Names {
        self.drop_irrelevant_details();
        let mut keys: [(u64, usize); NODES_MAX] = std::array::from_fn(|node| (0, node));
        for node in self.nodes() {
            keys[node].0 = self.key(node);
        }
        keys[self.nodes()].sort_unstable();
        let names = keys.map(|(_, node)| node);
        if !names.is_sorted() {
            self.rename(&names);
        }
        names
    }

    fn drop_irrelevant_details(&mut self) {
        for leader in self.nodes() {
            if self[leader].role != Role::Leader {
                continue;
            }
            // Acknowledgements of what is already committed will never be counted again.
            let committed = self.committed_of(leader);
            let before = self[leader].acknowledged;
            let mut acknowledged = Acknowledged::default();
            for replica in
                self.members_of(leader).all().iter().filter(|replica| before.by(*replica) >= committed)
            {
                acknowledged.set(replica, before.by(replica));
            }
            self[leader].acknowledged = acknowledged;
        }
        if self.faults_left.restored == 0 {
            for node in self.nodes() {
                self[node].copy = None;
            }
        }
    }

    fn rename(&mut self, names: &Names) {
        let from = &names[self.nodes()];
        let disk = |mut disk: Disk| {
            for entry in disk.log.entries_mut() {
                if let Content::Change(members) = &mut entry.content {
                    *members = members.renamed(from);
                }
            }
            disk.watermarks = names.map(|node| disk.watermarks[node]);
            disk
        };
        let before = *self;
        for at in self.nodes() {
            self[at] = before[names[at]];
            let node = &mut self[at];
            node.disk = disk(node.disk);
            node.copy = node.copy.map(disk);
            node.votes = node.votes.renamed(from);
            node.acknowledged = node.acknowledged.renamed(from);
        }
        self.members = self.members.renamed(from);
        self.initial_voters = self.initial_voters.renamed(from);
        self.placed = self.placed.renamed(from);
    }

    /// A hash of everything about a node that does not name the other nodes. Nodes are sorted by it.
    fn key(&self, node: usize) -> u64 {
        let subject = &self[node];
        let mut hash = Fingerprint::of(subject.packed());
        let own = |members: Members| members.packed_on(node);
        for entry in subject.disk.log.entries() {
            let content =
                if let Content::Change(members) = entry.content { own(members) } else { entry.packed() };
            hash.add(u64::from(entry.ballot) << 56 | content);
        }
        hash.add(own(self.members));
        hash.add(u64::from(self.initial_voters.has_one_on(node)) << 1 | u64::from(self.is_placed(node)));
        for at in self.nodes().filter(|at| self[*at].role != Role::Follower) {
            let other = &self[at];
            let acknowledged = other.acknowledged.packed_on(node);
            let voted = other.votes.packed_on(node);
            hash.add(
                u64::from(other.disk.vote) << 32 | acknowledged << 8 | voted << 1 | u64::from(at == node),
            );
        }
        hash.value()
    }

    /// A hash of the whole state. It destructures every field, so that a new one cannot be overlooked. Otherwise,
    /// states that differ only in the new field would count as one, and some of their successors would never be
    /// visited.
    pub fn fingerprint(&self) -> u64 {
        let Self {
            nodes,
            size,
            ballots_used,
            committed,
            committed_by,
            members,
            initial_voters,
            placed,
            written,
            faults_left,
        } = self;
        let Faults { lost, damaged, restored, swapped, moved } = faults_left;
        let mut hash = Fingerprint::of(u64::from(*ballots_used));
        let counts = [written, lost, damaged, restored, swapped, moved, committed_by];
        hash.add(counts.into_iter().fold(0, |all, count| all << 8 | u64::from(*count)));
        hash.add(committed.iter().fold(0, |all, ballot| all << 4 | u64::from(*ballot)));
        hash.add(members.packed());
        hash.add(initial_voters.packed() << 16 | placed.packed());
        for node in &nodes[..*size as usize] {
            hash.add(node.packed());
            hash.add(node.votes.packed());
            hash.add(node.acknowledged.packed());
            for Disk { number, vote, log, watermarks } in
                [Some(&node.disk), node.copy.as_ref()].into_iter().flatten()
            {
                hash.add(u64::from(*vote) << 8 | u64::from(*number));
                hash.add(
                    watermarks
                        .iter()
                        .fold(0, |all, known| all << 8 | u64::from(known.ballot << 4 | known.len)),
                );
                for entry in log.entries() {
                    hash.add(entry.packed());
                }
            }
        }
        hash.value()
    }
}
