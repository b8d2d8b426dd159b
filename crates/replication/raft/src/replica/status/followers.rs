//! Counts the followers that have everything that is committed, for WAIT.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use rivermark_types::{NodeId, ReplicaId};
use tokio::time::{Instant, timeout_at};

use crate::replica::Replica;

/// A follower that lacks a committed log entry for this long is not following, although its node may be up.
const LAG_MAX: Duration = Duration::from_secs(1);

/// For each follower that was seen to be behind: the index that it had not reached, and when that was.
pub(crate) type Lags = BTreeMap<ReplicaId, (u64, Instant)>;

impl Replica {
    /// How many voters besides this leader have stored all that it has applied. Waits until they are as many as `wanted`, or
    /// until no other one is following.
    pub async fn wait_for_followers(&self, wanted: u64, up: &BTreeSet<NodeId>, deadline: Instant) -> u64 {
        let (index, mut metrics) = (self.cell.applied_next.borrow().saturating_sub(1), self.raft.metrics());
        loop {
            let (count, expected_until) = self.followers_with(index, up);
            let until =
                expected_until.map(|until| until.min(deadline)).filter(|until| Instant::now() < *until);
            let Some(until) = until.filter(|_| count < wanted) else { return count };
            if matches!(timeout_at(until, metrics.changed()).await, Ok(Err(_))) {
                return count;
            }
        }
    }

    /// Also returns until when one of the others counts as following.
    fn followers_with(&self, index: u64, up: &BTreeSet<NodeId>) -> (u64, Option<Instant>) {
        let metrics = self.raft.metrics();
        let (metrics, mut lags) = (metrics.borrow_watched(), self.follower_lags.lock());
        let matched = |voter: &ReplicaId| metrics.replication.as_ref()?.get(voter)?.map(|id| id.index);
        lags.retain(|voter, (missing, _)| matched(voter) < Some(*missing));
        let (mut count, mut expected_until) = (0, None);
        for voter in metrics.membership_config.membership().voter_ids().filter(|voter| *voter != self.id) {
            if matched(&voter) >= Some(index) {
                count += 1;
            } else if up.contains(&voter.node()) {
                let (_, since) = lags.entry(voter).or_insert_with(|| (index, Instant::now()));
                expected_until = expected_until.max(Some(*since + LAG_MAX));
            }
        }
        (count, expected_until)
    }
}
