//! Compares a leader's log with this replica's before the engine sees any of it.
//!
//! In Raft, a leader has every committed entry. That fails if a replica was restored from a copy and voted before a
//! peer could detect the rollback. Then two histories exist, each with acknowledged writes. A replica that finds out
//! has *diverged*: it keeps its log and refuses that leader as if the link were cut. So the history that a majority
//! holds elects the next leader, and the other replicas save their entries and are rebuilt ([`crate::node::repair::rebuild`]).
//!
//! A tail that is not known to be committed is replaced as usual. It is saved first, because the commit notification
//! may have been lost in a power failure.

pub(crate) mod lineage;
pub(crate) mod lineages;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use openraft::EntryPayload;
use rivermark_commands::Batch;
use rivermark_raft_log::{EntryCodec, LeaderId, ShardLog, StoredEntry};
use rivermark_store::{DropReason, DroppedRange};
use rivermark_tasks::offload;
use rivermark_types::{LogIndex, ShardId};

use self::lineage::Lineage;
use self::lineages::{Lineages, LogSummary};
use crate::codec::Codec;
use crate::replica::convert::log_id_from_log;

const READ_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Leave the message to the engine.
    Pass,
    /// The engine will replace the entries from this index on.
    Truncate(u64),
    Diverged(u64),
}

pub(super) fn compare_logs(own: &LogSummary, leader: LeaderId, theirs: &Lineage) -> Verdict {
    match own.history.first_difference(theirs) {
        // A deposed leader may lack committed entries, and the engine will tell it about its successor.
        Some(_) if Some(leader) < own.vote => Verdict::Pass,
        Some(index) if index < own.committed_end => Verdict::Diverged(index),
        // The engine assumes that entries with equal ids are equal, and would keep them.
        Some(index) if own.history.leader_at(index) == theirs.leader_at(index) => Verdict::Diverged(index),
        Some(index) => Verdict::Truncate(index),
        None => Verdict::Pass,
    }
}

/// Saves the entries from `first` on that contain writes. Returns the file, or `None` if there are no such entries.
pub(crate) async fn save_entries(
    log: ShardLog,
    lineages: Arc<Lineages>,
    first: LogIndex,
    reason: DropReason,
) -> io::Result<Option<PathBuf>> {
    let (shard, Some(last)) = (log.shard(), log.state()?.last) else { return Ok(None) };
    let range = DroppedRange { shard, term: last.leader.term, first, last: last.index, reason };
    let save = move || {
        let writes = read_range(&log, first.get(), last.index.get() + 1)
            .filter_map(|entry| entry.and_then(|entry| payload_with_writes(shard, entry)).transpose());
        lineages.dropped.save(range, writes).map_err(io::Error::other)
    };
    offload(save).await?
}

/// Fails at an entry that the log does not hold.
fn read_range(log: &ShardLog, start: u64, end: u64) -> impl Iterator<Item = io::Result<StoredEntry>> {
    let mut batch = Vec::new().into_iter();
    (start..end).map(move |index| {
        if batch.len() == 0 {
            batch = log.read(LogIndex::new(index)..LogIndex::new(end), READ_BYTES)?.into_iter();
        }
        let entry = batch.next().filter(|entry| entry.id.index.get() == index);
        entry.ok_or_else(|| io::Error::other(format!("log entry {index} is no longer in the log")))
    })
}

fn payload_with_writes(shard: ShardId, entry: StoredEntry) -> io::Result<Option<(LogIndex, Bytes)>> {
    let EntryPayload::Normal(payload) = Codec::decode(log_id_from_log(entry.id), entry.payload)?.payload
    else {
        return Ok(None);
    };
    let is_empty = if shard == ShardId::METADATA {
        rivermark_cluster::Command::decode(&payload.0).is_ok_and(|command| command.is_noop())
    } else {
        Batch::decode(&payload.0).is_ok_and(|batch| batch.parts.iter().all(|part| part.count == 0))
    };
    Ok((!is_empty).then_some((entry.id.index, payload.0)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::divergence::lineage::tests::{history, leader};

    #[test]
    fn only_a_current_leader_that_lacks_committed_entries_causes_a_divergence() {
        for (case, own, committed_end, vote, theirs, term, expected) in [
            ("a follower is behind", "1a 1b", 2, 1, "1a 1b 1c 2d", 2, Verdict::Pass),
            ("an ordinary failover", "1a 1b 1c", 2, 1, "1a 1b 2x", 2, Verdict::Truncate(2)),
            ("a committed entry is gone", "1a 1b 1c", 3, 1, "1a 1b 2x", 2, Verdict::Diverged(2)),
            ("its heartbeat came first", "1a 1b 1c", 3, 2, "1a 1b 2x", 2, Verdict::Diverged(2)),
            ("a deposed leader", "1a 1b 2x", 3, 2, "1a 1b 1c", 1, Verdict::Pass),
            ("a reused term", "1a 2b 2c", 3, 2, "1a 2b 2x", 2, Verdict::Diverged(2)),
            ("a reused term, not committed", "1a 2b 2c", 1, 2, "1a 2b 2x 3y", 3, Verdict::Diverged(2)),
            ("a leader of an earlier release", "1a 1b", 2, 1, "-", 2, Verdict::Pass),
        ] {
            let own = LogSummary { history: history(own), committed_end, vote: Some(leader(vote)) };
            assert_eq!(compare_logs(&own, leader(term), &history(theirs)), expected, "{case}");
        }
    }
}
