//! How a replica's callers begin a read.

use rivermark_types::{NodeId, ShardId};

use super::votes::FollowerVote;
use crate::error::ReadError;
use crate::replica::Replica;
use crate::replica::stamps::SETTLE_POLL_INTERVAL;

impl Replica {
    /// Returns once the machine shows everything that was acknowledged before the call.
    pub async fn read_barrier(&self) -> Result<(), ReadError> {
        self.read_barrier_with(Vec::new()).await
    }

    /// Like [`Self::read_barrier`], for a read that began before these votes were taken. If they are enough, no message is sent.
    pub async fn read_barrier_with(&self, votes: Vec<FollowerVote>) -> Result<(), ReadError> {
        let leadership = *self.leadership.borrow();
        self.reads.barrier(leadership, self.saved_vote(), votes).await?;
        // Keys that expired while the shard was down must not be seen.
        while self.shard != ShardId::METADATA && !self.stamps.is_settled() {
            if !self.is_leader() || !self.has_quorum_contact() || self.stopping.is_cancelled() {
                return Err(ReadError::NotLeader { leader: None });
            }
            tokio::time::sleep(SETTLE_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// The nodes whose [`Self::saved_vote`] would complete these votes. Empty if no more are needed, or none would help.
    pub fn missing_votes(&self, votes: &[FollowerVote]) -> Vec<NodeId> {
        if self.leadership.borrow().is_local_leader { self.reads.missing_votes(votes) } else { Vec::new() }
    }

    /// `None` if the replica would not accept a heartbeat from that leader either.
    pub fn saved_vote(&self) -> Option<FollowerVote> {
        let voted = self.log.shard(self.shard).vote().ok()??.leader;
        // Checked after the log was read, which may belong to a successor by now.
        let is_valid = !self.stopping.is_cancelled()
            && self.network.check_watermark(None).is_ok()
            && self.check_leader(voted).is_ok();
        is_valid.then_some(FollowerVote { replica: self.id, term: voted.term, leader: voted.replica })
    }
}
