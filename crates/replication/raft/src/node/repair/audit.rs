//! Compares the replicas of the shards led here from time to time, and stops those that differ from most.
//!
//! Replicas that have applied the same log hold the same, whatever has happened to their nodes. If one does not, its machine or
//! its history is wrong, and clients would get different answers whenever it leads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rivermark_types::NodeId;
use rivermark_wire::raft::checkpoint_request::{Step, Stop};
use tokio::sync::watch;

use crate::node::repair::comparison::{Comparer, Comparison};

/// How long to rest after a round of comparisons, in multiples of the time that its digests took here. They read whole
/// machines. Waiting for other nodes does not count, or one that hangs would suspend comparisons for hours.
const REST: u32 = 99;

/// Returns the replicas that must stop, given how many there should be: those that differ from a majority, or all of them if
/// every replica has answered and no majority agrees.
fn wrong(replicas: usize, digests: &[(NodeId, u64)]) -> Vec<NodeId> {
    let mut alike: BTreeMap<u64, usize> = BTreeMap::new();
    digests.iter().for_each(|(_, digest)| *alike.entry(*digest).or_default() += 1);
    let right = alike.iter().find(|(_, count)| **count * 2 > replicas).map(|(digest, _)| *digest);
    let is_known = right.is_some() || digests.len() == replicas;
    let differs = |(_, digest): &&(NodeId, u64)| is_known && Some(*digest) != right;
    digests.iter().filter(differs).map(|(node, _)| *node).collect()
}

/// Runs until the node stops. Between two rounds it rests for `every` at least; zero turns it off.
pub(crate) async fn run(comparer: Arc<Comparer>, every: Duration, mut stopping: watch::Receiver<bool>) {
    if every.is_zero() {
        return;
    }
    let mut rest = every;
    loop {
        tokio::select! {
            _ = stopping.wait_for(|stopping| *stopping) => return,
            _ = tokio::time::sleep(rest) => {}
        }
        let mut worked = Duration::ZERO;
        for replica in comparer.hosted.all() {
            // Another release may compute the digest of the same state differently.
            if replica.is_leader() && comparer.view.peers.speak_alike() {
                stop_wrong(&comparer, comparer.compare(replica.shard()).await).await;
                worked += replica.cell.checkpoints.last_digest_took();
            }
        }
        rest = every.max(worked * REST);
    }
}

async fn stop_wrong(comparer: &Comparer, comparison: Comparison) {
    let (shard, Ok(index)) = (comparison.shard, comparison.index) else { return };
    let known = |(node, digest): &(NodeId, Result<u64, String>)| Some((*node, *digest.as_ref().ok()?));
    let digests: Vec<_> = comparison.digests.iter().filter_map(known).collect();
    for node in wrong(comparison.digests.len(), &digests) {
        tracing::error!(%shard, %node, %index, ?digests, "a replica differs from the others");
        if let Err(reason) = comparer.step(node, shard, Step::Stop(Stop { index: index.get() })).await {
            tracing::warn!(%shard, %node, reason, "it does not stop");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_differs_from_a_majority_is_wrong() {
        // There is a letter for the state of each replica, or `-` if it did not answer.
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
            let found: String = wrong(states.len(), &digests).iter().map(NodeId::to_string).collect();
            assert_eq!(found, expected, "{case}: {states}");
        }
    }
}
