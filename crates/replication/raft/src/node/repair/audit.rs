//! Periodically compares the replicas of the shards led here, and stops those that differ from the majority.
//!
//! Replicas that have applied the same log have the same state, whatever has happened to their nodes. If one differs,
//! its state machine or its history is wrong, and clients would get different replies whenever it leads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rivermark_types::NodeId;
use rivermark_wire::raft::checkpoint_request::{Step, Stop};
use tokio_util::sync::CancellationToken;

use crate::node::repair::comparison::{Comparer, Comparison};

/// The pause after a round of comparisons, as a multiple of the time that its digests took on this node. A digest reads
/// the whole state machine. Time spent waiting for other nodes does not count, or a hung node would suspend comparisons
/// for hours.
const PAUSE_FACTOR: u32 = 99;

/// Returns the replicas that must stop, given how many there should be: those that differ from a majority, or all of them if
/// every replica has answered and no majority agrees.
fn inconsistent_replicas(replicas: usize, digests: &[(NodeId, u64)]) -> Vec<NodeId> {
    let mut counts: BTreeMap<u64, usize> = BTreeMap::new();
    for (_, digest) in digests {
        *counts.entry(*digest).or_default() += 1;
    }
    let majority = counts.iter().find(|(_, count)| **count * 2 > replicas).map(|(digest, _)| *digest);
    let is_known = majority.is_some() || digests.len() == replicas;
    let differs = |(_, digest): &&(NodeId, u64)| is_known && Some(*digest) != majority;
    digests.iter().filter(differs).map(|(node, _)| *node).collect()
}

/// Runs until the node stops. Pauses for at least `every` between rounds; zero disables the audit.
pub(crate) async fn run(comparer: Arc<Comparer>, version: u32, every: Duration, stopping: CancellationToken) {
    if every.is_zero() {
        return;
    }
    let mut pause = every;
    loop {
        tokio::select! {
            () = stopping.cancelled() => return,
            _ = tokio::time::sleep(pause) => {}
        }
        let mut worked = Duration::ZERO;
        for replica in comparer.hosted.all() {
            // Another release may compute the digest of the same state differently.
            if replica.is_leader() && comparer.view.peers.all_on_version(version) {
                stop_inconsistent(&comparer, comparer.compare(replica.shard()).await).await;
                worked += replica.cell.checkpoints.last_digest_took();
            }
        }
        pause = every.max(worked * PAUSE_FACTOR);
    }
}

async fn stop_inconsistent(comparer: &Comparer, comparison: Comparison) {
    let (shard, Ok(index)) = (comparison.shard, comparison.index) else { return };
    let known = |(node, digest): &(NodeId, Result<u64, String>)| Some((*node, *digest.as_ref().ok()?));
    let digests: Vec<_> = comparison.digests.iter().filter_map(known).collect();
    for node in inconsistent_replicas(comparison.digests.len(), &digests) {
        tracing::error!(%shard, %node, %index, ?digests, "replica state differs from the other replicas; stopping it");
        if let Err(reason) = comparer.step(node, shard, Step::Stop(Stop { index: index.get() })).await {
            tracing::warn!(%shard, %node, reason, "cannot stop the inconsistent replica");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_that_differ_from_the_majority_are_inconsistent() {
        // One letter for each replica's state, or `-` if it did not respond.
        for (case, states, expected) in [
            ("all are equal", "aaa", ""),
            ("one differs", "aba", "2"),
            ("the leader differs", "baa", "1"),
            ("one differs, and one does not answer", "ab-", ""),
            ("nobody can tell", "abc", "123"),
            ("two of five", "aabca", "34"),
            ("two halves", "ab", "12"),
            ("alone", "a", ""),
        ] {
            let nodes = (1..).map(NodeId::new).zip(states.bytes().map(u64::from));
            let digests: Vec<_> = nodes.filter(|(_, state)| *state != u64::from(b'-')).collect();
            let found: String =
                inconsistent_replicas(states.len(), &digests).iter().map(NodeId::to_string).collect();
            assert_eq!(found, expected, "{case}: {states}");
        }
    }
}
