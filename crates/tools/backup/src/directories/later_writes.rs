//! Decides whether the replicas that a backup does not use may have acknowledged writes that the chosen replica lacks.
//!
//! A node records a commit only after the reply, and a damaged or missing log has no known end. So only Raft's rule for elections can clear
//! such a replica: the most up-to-date log of any majority has all committed entries.

use rivermark_raft::LogEnd;
use rivermark_types::{NodeId, ShardId};

use crate::directories::replay::Directory;

/// A directory's log of one shard, compared with that of the chosen replica.
pub(super) struct ComparedLog<'a> {
    directory: &'a str,
    node: NodeId,
    comparison: Comparison,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Comparison {
    Missing,
    NotLater,
    Later,
    Damaged,
    HasOtherCommits,
}

impl<'a> ComparedLog<'a> {
    /// `end` is the end of the log in `chosen`.
    pub fn new(directory: &'a Directory, shard: ShardId, chosen: &Directory, end: LogEnd) -> Self {
        let data = &directory.data;
        // The log may still show how far a replica with a damaged snapshot has got.
        let log_end = data.log_end(shard).or_else(|error| data.last_logged(shard)?.map(Some).ok_or(error));
        let comparison = match log_end {
            _ if chosen.data.lacks_commit_of(data, shard) => Comparison::HasOtherCommits,
            _ if data.lacks_log(shard) => Comparison::Missing,
            Ok(None) => Comparison::Missing,
            Ok(Some(other)) if other <= end => Comparison::NotLater,
            Ok(Some(_)) => Comparison::Later,
            Err(_) => Comparison::Damaged,
        };
        Self { directory: &directory.name, node: data.node(), comparison }
    }
}

/// Returns a warning for each log that may have acknowledged writes that the directory `chosen` lacks.
pub(super) fn later_writes(logs: &[ComparedLog<'_>], voters: &[NodeId], chosen: &str) -> Vec<String> {
    let has =
        |node: NodeId, comparison| logs.iter().any(|log| log.node == node && log.comparison == comparison);
    // An earlier copy of a node's directory says nothing about that node's last writes.
    let has_no_more = |node: NodeId| {
        has(node, Comparison::NotLater) && !has(node, Comparison::Later) && !has(node, Comparison::Damaged)
    };
    let has_all_commits = voters.iter().filter(|node| has_no_more(**node)).count() > voters.len() / 2;
    let warn = |log: &ComparedLog<'_>| {
        let directory = log.directory;
        let state = match log.comparison {
            Comparison::HasOtherCommits => {
                return Some(format!(
                    "{directory} has committed writes that {chosen} lacks. If its replica is intact, back it up separately to save them"
                ));
            }
            Comparison::Missing if !has_all_commits && voters.contains(&log.node) => "is missing",
            Comparison::Later if !has_all_commits => "ends later",
            Comparison::Damaged if !has_all_commits => "is damaged",
            _ => return None,
        };
        Some(format!(
            "the log in {directory} {state}, so {chosen} may lack acknowledged writes. Add another node's directory with --folder"
        ))
    };
    logs.iter().filter_map(warn).collect()
}

#[cfg(test)]
mod tests {
    use super::Comparison::{Damaged, HasOtherCommits, Later, Missing, NotLater};
    use super::*;

    /// The number of voters, the node and the comparison of each log, and the number of warnings.
    type Case = (u64, &'static [(u64, Comparison)], usize);

    #[test]
    fn only_a_majority_clears_a_log_that_is_later_damaged_or_missing() {
        let cases: [Case; _] = [
            (3, &[(1, NotLater)], 0),
            (3, &[(1, Missing)], 1),
            (3, &[(1, NotLater), (2, Missing)], 1),
            (3, &[(1, NotLater), (2, Missing), (3, NotLater)], 0),
            // The other directory is of a node without the shard, or from before the shard was created.
            (3, &[(1, NotLater), (4, Missing)], 0),
            (1, &[(1, NotLater), (1, Missing)], 0),
            (3, &[(1, NotLater), (2, Later)], 1),
            (3, &[(1, NotLater), (2, Damaged)], 1),
            (3, &[(1, NotLater), (2, Later), (3, Damaged)], 2),
            (3, &[(1, NotLater), (2, Later), (3, NotLater)], 0),
            (3, &[(1, NotLater), (2, Damaged), (3, NotLater)], 0),
            (3, &[(1, NotLater), (2, HasOtherCommits), (3, NotLater)], 1),
            // A wiped node, a second copy and a node without a vote are no part of a majority.
            (3, &[(1, NotLater), (2, Later), (3, Missing)], 2),
            (3, &[(1, NotLater), (2, Later), (1, NotLater)], 1),
            (3, &[(1, NotLater), (2, Later), (4, NotLater)], 1),
            (1, &[(1, NotLater), (1, Later)], 1),
            (1, &[(1, NotLater), (1, Damaged)], 1),
            (4, &[(1, NotLater), (2, NotLater), (3, Later)], 1),
            // The voters are unknown if the metadata is lost.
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
