//! A data directory is restored from a copy, and its shard goes on without an acknowledged write. The node that has the write
//! saves it when it returns, and ends up with the same state as the others.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::path::Path;
use std::time::Duration;

use rivermark_raft::{ReplicaError, ReplicaStatus, Timing};

use crate::lost_disks::{
    SHARD, all_directions, copy, lose_disk, wait_for_preferred_leader, wait_until_fully_replicated,
};
use crate::support::{Cluster, Links, Session, add, length, wait};

/// Three stopped nodes with one entry, and a copy of one of them.
struct Fork {
    cluster: Cluster,
    /// The node that leads in both histories.
    restored: u64,
    /// The node that has only the first history.
    witness: u64,
    /// The node that has only the second one.
    absent: u64,
}

impl Fork {
    fn new() -> Self {
        let mut cluster = Cluster::start(3, 1, 3);
        let restored = wait_for_preferred_leader(&cluster);
        Session::new(1).write(&cluster, SHARD, b"common");
        cluster.wait_until_equal(SHARD);
        let witness = restored % 3 + 1;
        let absent = (restored + 1) % 3 + 1;
        // The leader stops last. Otherwise it hands over, and one follower may learn of a term that the other does not.
        for id in [witness, absent, restored] {
            cluster.stop(id);
        }
        copy(&cluster.data_dir(restored), &cluster.directory.path().join("copy"));
        Self { cluster, restored, witness, absent }
    }

    /// Starts the node that leads, and another one that is slow to campaign. That one votes once its lease has run out.
    fn start_with(&mut self, follower: u64) {
        self.cluster.timing = Timing { election_min_ms: 3_000, election_max_ms: 3_100, ..Timing::default() };
        self.cluster.start_node(follower);
        self.cluster.timing = Timing::default();
        self.cluster.start_node(self.restored);
    }

    /// Commits a write in a new term, and stops both nodes. Returns the term.
    fn write_first_history(&mut self, session: u64) -> u64 {
        self.start_with(self.witness);
        Session::new(session).write(&self.cluster, SHARD, b"precious");
        self.cluster.wait_until_equal(SHARD);
        let term = self.status(self.witness).term.get();
        for id in [self.restored, self.witness] {
            self.cluster.stop(id);
        }
        term
    }

    /// Restores the copy, and commits another write. Returns the term.
    fn begin_second_history(&mut self) -> u64 {
        std::fs::remove_dir_all(self.cluster.data_dir(self.restored)).unwrap();
        copy(&self.cluster.directory.path().join("copy"), &self.cluster.data_dir(self.restored));
        self.start_with(self.absent);
        Session::new(100).write(&self.cluster, SHARD, b"later");
        self.cluster.wait_until_equal(SHARD);
        self.status(self.restored).term.get()
    }

    /// Returns the number of entries. No fixed number is enough on every machine, because snapshots are taken in the background.
    fn write_until_purged(&self, session: &mut Session, nodes: &[u64]) -> i64 {
        let is_purged = |node: &u64| self.status(*node).purged.is_some_and(|index| index.get() > 50);
        let mut written = 0;
        wait("the logs are purged", || {
            for _ in 0..20 {
                session.write(&self.cluster, SHARD, &[b'v'; 1024]);
            }
            written += 20;
            (written >= 100 && nodes.iter().all(is_purged)).then_some(written)
        })
    }

    fn status(&self, node: u64) -> ReplicaStatus {
        self.cluster.node(node).node.replica(SHARD).unwrap().status()
    }

    /// Starts the witness, and checks that the second history, with this many entries, has prevailed.
    fn assert_the_loss_is_saved(&mut self, entries: i64) {
        self.cluster.start_node(self.witness);
        let node = &self.cluster.node(self.witness).node;
        let file = wait("the witness reports the loss", || node.lost_files().pop());
        assert_eq!(file.shard, SHARD);
        assert!(contains(&file.path, "precious") && !contains(&file.path, "common"));
        wait_until_fully_replicated(&self.cluster);
        assert_eq!(length(&self.cluster, SHARD), entries);
        let files = self.cluster.running().flat_map(|running| running.node.lost_files());
        assert_eq!(files.collect::<Vec<_>>(), [file]);
    }
}

fn contains(file: &Path, value: &str) -> bool {
    String::from_utf8_lossy(&std::fs::read(file).unwrap()).contains(value)
}

#[test]
fn entries_with_equal_ids_are_distinguished_after_a_term_was_reused() {
    // A slow disk can add an election to either history, and then the fork is not the one to test.
    for _ in 0..5 {
        let mut fork = Fork::new();
        if fork.write_first_history(2) == fork.begin_second_history() {
            return fork.assert_the_loss_is_saved(2);
        }
    }
    panic!("no fork has reused a term");
}

#[test]
fn a_returning_replica_with_a_later_term_does_not_overwrite_the_majority() {
    let mut fork = Fork::new();
    let first_term = (2..6).map(|session| fork.write_first_history(session)).max();
    assert!(Some(fork.begin_second_history()) < first_term);
    fork.cluster.stop(fork.absent);
    fork.cluster.start_node(fork.absent);
    fork.assert_the_loss_is_saved(2);
}

#[test]
fn a_loss_is_noticed_after_the_majority_has_purged_its_log_and_restarted() {
    let mut fork = Fork::new();
    fork.write_first_history(2);
    let witness_log_bytes = std::mem::replace(&mut fork.cluster.snapshot_log_bytes, 4096);
    fork.begin_second_history();
    let mut session = Session::new(101);
    let majority = [fork.restored, fork.absent];
    let written = fork.write_until_purged(&mut session, &majority);
    // The history is saved once a second.
    std::thread::sleep(Duration::from_secs(2));
    for id in majority {
        fork.cluster.stop(id);
    }
    for id in majority {
        fork.cluster.start_node(id);
    }
    session.write(&fork.cluster, SHARD, b"after the restart");
    fork.cluster.snapshot_log_bytes = witness_log_bytes;
    fork.assert_the_loss_is_saved(3 + written);
}

#[test]
fn a_replica_whose_lost_entries_are_in_its_snapshot_keeps_its_data() {
    let mut fork = Fork::new();
    let log_bytes = std::mem::replace(&mut fork.cluster.snapshot_log_bytes, 4096);
    fork.start_with(fork.witness);
    fork.write_until_purged(&mut Session::new(2), &[fork.witness]);
    for id in [fork.restored, fork.witness] {
        fork.cluster.stop(id);
    }
    fork.cluster.snapshot_log_bytes = log_bytes;
    fork.begin_second_history();
    fork.cluster.start_node(fork.witness);
    wait("the witness says that it keeps its data", || match fork.status(fork.witness).failure? {
        ReplicaError::Diverged(what) => what.contains("only in its snapshot").then_some(()),
        _ => None,
    });
    assert_eq!(length(&fork.cluster, SHARD), 2);
    // The restored node may have to rebuild its replica of the metadata, which needs the witness's.
    std::thread::sleep(Duration::from_secs(2));
    wait("the metadata shard can spare a replica", || {
        let is_voter = |of: ReplicaStatus| {
            of.failure.is_none()
                && of.is_membership_committed
                && of.learners.is_empty()
                && of.voters.contains(&of.id)
        };
        let mut metadata = fork.cluster.running().map(|running| running.node.statuses().remove(0));
        metadata.all(|of| of.shard != SHARD && is_voter(of)).then_some(())
    });
    lose_disk(&mut fork.cluster, fork.witness);
    fork.cluster.start_node(fork.witness);
    wait_until_fully_replicated(&fork.cluster);
}

#[test]
fn an_ordinary_failover_saves_the_uncommitted_tail_and_reports_no_loss() {
    let links = Links::new();
    let mut cluster = Cluster::start_linked(&links);
    Session::new(1).write(&cluster, SHARD, b"common");
    cluster.wait_until_equal(SHARD);
    let leader = wait_for_preferred_leader(&cluster);
    links.hold(all_directions(leader));
    let replica = cluster.node(leader).node.replica(SHARD).unwrap();
    let before = replica.status().last_log;
    drop(replica.submit(Session::new(2).part(&[add(b"never acknowledged")])));
    wait("the entry is in the leader's log", || (replica.status().last_log > before).then_some(()));
    drop(replica);
    cluster.stop(leader);
    Session::new(3).write(&cluster, SHARD, b"later");
    for direction in all_directions(leader) {
        links.release(direction);
    }
    cluster.start_node(leader);
    wait_until_fully_replicated(&cluster);

    assert_eq!(length(&cluster, SHARD), 2);
    let node = &cluster.node(leader).node;
    assert_eq!((node.lost_files(), node.replica(SHARD).unwrap().status().id.number()), (Vec::new(), 0));
    let file =
        std::fs::read_dir(cluster.data_dir(leader).join("dropped")).unwrap().next().unwrap().unwrap().path();
    assert!(file.extension().unwrap() == "unconfirmed" && contains(&file, "never acknowledged"));
}

#[test]
fn an_idle_shard_commits_empty_entries_only_while_a_voter_is_down() {
    let mut cluster = Cluster::start(3, 1, 3);
    let leader = wait_for_preferred_leader(&cluster);
    Session::new(1).write(&cluster, SHARD, b"first");
    let replica = cluster.node(leader).node.replica(SHARD).unwrap();
    let committed = || replica.status().committed.unwrap().get();
    // An election commits an entry too, and a voter that stalls counts as down.
    let before = wait("nothing is committed for several ticks", || {
        let before = committed();
        std::thread::sleep(Duration::from_millis(2500));
        (committed() == before).then_some(before)
    });
    cluster.kill(leader % 3 + 1);
    wait("empty entries are committed", || (committed() >= before + 3).then_some(()));
    assert_eq!(length(&cluster, SHARD), 1);
}
