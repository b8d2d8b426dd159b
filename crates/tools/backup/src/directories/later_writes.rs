//! Decides whether the replica that a backup uses may lack acknowledged writes.
//!
//! No log shows that it is complete: a node may have been behind, and it records a commit only after the reply. So only Raft's rule for
//! elections counts as proof: the most up-to-date log of any majority has all committed entries.

use std::collections::BTreeSet;

use rivermark_raft::LogEnd;
use rivermark_types::{NodeId, ShardId};

use crate::directories::replay::Directory;

/// A directory's log of one shard, compared with that of the chosen replica.
pub(super) struct ComparedLog<'a> {
    directory: &'a str,
    node: NodeId,
    comparison: Comparison,
}

/// In the order of how much more than the chosen replica the log may have.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Comparison {
    Missing,
    RolledBack,
    NotLater,
    Later,
    Damaged,
    HasOtherCommits,
}

impl<'a> ComparedLog<'a> {
    /// `end` is the end of the log in `chosen`.
    pub fn new(
        directory: &'a Directory,
        shard: ShardId,
        all: &[Directory],
        chosen: &Directory,
        end: LogEnd,
    ) -> Self {
        let data = &directory.data;
        // The log may still show how far a replica with a damaged snapshot has got.
        let log_end = data.log_end(shard).or_else(|error| data.last_logged(shard)?.map(Some).ok_or(error));
        let is_rolled_back = all.iter().any(|witness| data.is_rolled_back(&witness.data, shard));
        let comparison = match log_end {
            _ if chosen.data.lacks_commit_of(data, shard) => Comparison::HasOtherCommits,
            _ if data.lacks_log(shard) => Comparison::Missing,
            Ok(None) => Comparison::Missing,
            Ok(Some(other)) if other > end => Comparison::Later,
            Ok(Some(_)) if is_rolled_back => Comparison::RolledBack,
            Ok(Some(_)) => Comparison::NotLater,
            Err(_) => Comparison::Damaged,
        };
        Self { directory: &directory.name, node: data.node(), comparison }
    }
}

/// Returns the reasons why the directory `chosen` may lack acknowledged writes. There is none only if a majority has no later log.
pub(super) fn later_writes(logs: &[ComparedLog<'_>], voters: &[NodeId], chosen: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    // A directory that was restored from a copy can contradict the majority.
    for ComparedLog { directory, .. } in
        logs.iter().filter(|log| log.comparison == Comparison::HasOtherCommits)
    {
        warnings.push(format!(
            "{directory} has committed writes that {chosen} lacks. If its replica is intact, back it up separately to save them"
        ));
    }
    let doubts =
        Vec::from_iter(BTreeSet::from_iter(voters).into_iter().filter_map(|node| doubt_about(*node, logs)));
    if voters.len() - doubts.len() <= voters.len() / 2 {
        let doubts =
            if voters.is_empty() { "the voters are unknown".to_owned() } else { doubts.join(", and ") };
        warnings.push(format!(
            "{doubts}, so {chosen} may lack acknowledged writes. Add another node's directory with --folder"
        ));
    }
    warnings
}

/// Returns why a voter may have writes that the chosen replica lacks. Of several copies of its directory, the most recent one counts.
fn doubt_about(node: NodeId, logs: &[ComparedLog<'_>]) -> Option<String> {
    let Some(log) = logs.iter().filter(|log| log.node == node).max_by_key(|log| log.comparison) else {
        return Some(format!("node {node} has no directory here"));
    };
    let state = match log.comparison {
        Comparison::NotLater => return None,
        Comparison::Missing => "is missing",
        Comparison::RolledBack => "lacks entries that its node has acknowledged",
        Comparison::Later => "ends later",
        Comparison::Damaged => "is damaged",
        Comparison::HasOtherCommits => "has other commits",
    };
    Some(format!("the log in {} {state}", log.directory))
}

#[cfg(test)]
mod tests {
    use super::Comparison::{Damaged, HasOtherCommits, Later, Missing, NotLater, RolledBack};
    use super::*;

    /// The number of voters, the node and the comparison of each log, and the number of warnings.
    type Case = (u64, &'static [(u64, Comparison)], usize);

    #[test]
    fn only_a_majority_proves_that_no_write_is_missing() {
        let cases: [Case; _] = [
            (1, &[(1, NotLater)], 0),
            (3, &[(1, NotLater)], 1),
            (3, &[(1, NotLater), (2, NotLater)], 0),
            (3, &[(1, Missing)], 1),
            (3, &[(1, NotLater), (2, Missing)], 1),
            (3, &[(1, NotLater), (2, Missing), (3, NotLater)], 0),
            // The other directory is of a node without the shard, or from before the shard was created.
            (3, &[(1, NotLater), (2, NotLater), (4, Missing)], 0),
            (3, &[(1, NotLater), (4, Missing)], 1),
            (1, &[(1, NotLater), (1, Missing)], 0),
            (1, &[(1, NotLater), (1, RolledBack)], 0),
            (3, &[(1, NotLater), (2, RolledBack)], 1),
            (3, &[(1, NotLater), (2, Later)], 1),
            (3, &[(1, NotLater), (2, Damaged)], 1),
            (3, &[(1, NotLater), (2, Later), (3, Damaged)], 1),
            (3, &[(1, NotLater), (2, Later), (3, NotLater)], 0),
            (3, &[(1, NotLater), (2, Damaged), (3, NotLater)], 0),
            (3, &[(1, NotLater), (2, HasOtherCommits), (3, NotLater)], 1),
            // A wiped node, a second copy and a node without a vote are no part of a majority.
            (3, &[(1, NotLater), (2, Later), (3, Missing)], 1),
            (3, &[(1, NotLater), (2, Later), (1, NotLater)], 1),
            (3, &[(1, NotLater), (2, Later), (4, NotLater)], 1),
            (1, &[(1, NotLater), (1, Later)], 1),
            (1, &[(1, NotLater), (1, Damaged)], 1),
            (4, &[(1, NotLater), (2, NotLater), (3, Later)], 1),
            // The voters are unknown if the metadata is lost.
            (0, &[(1, NotLater)], 1),
            (0, &[(1, NotLater), (2, Later)], 1),
        ];
        for (number, (voters, logs, expected)) in cases.into_iter().enumerate() {
            let voters = Vec::from_iter((1..=voters).map(NodeId::new));
            let log =
                |&(node, comparison)| ComparedLog { directory: "other", node: NodeId::new(node), comparison };
            let warnings = later_writes(&Vec::from_iter(logs.iter().map(log)), &voters, "chosen");
            assert_eq!(warnings.len(), expected, "case {number}: {warnings:?}");
        }
    }
}
