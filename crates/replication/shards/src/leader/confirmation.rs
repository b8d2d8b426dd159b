//! Gathers the votes that confirm a read ([`FollowerVote`]). They are requested over the links, where they share messages with
//! forwarded commands. So with three replicas every read takes one round trip between nodes, wherever it arrives.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_all;
use rivermark_raft::{FollowerVote, ReadError, Replica};
use tokio::time::sleep;

use crate::endpoint::LeaderEndpoint;
use crate::link::Links;

/// A link may be busy with megabytes, or its peer may hang. Heartbeats have a connection of their own, and are sent after this long.
const HEARTBEAT_DELAY: Duration = Duration::from_millis(20);

/// The call itself sends the requests. The future is ready once the machine shows all that was acknowledged before the read began.
pub(super) fn read_barrier(
    replica: Arc<Replica>,
    links: Option<&Links>,
    forwarded: Option<FollowerVote>,
) -> impl Future<Output = Result<(), ReadError>> + Send + use<> {
    let mut votes = Vec::from_iter(forwarded);
    let asked = replica
        .missing_votes(&votes)
        .into_iter()
        .filter_map(|node| Some(links?.to(node).vote(replica.shard())));
    let mut asked: Vec<_> = asked.collect();
    async move {
        if asked.is_empty() {
            return replica.read_barrier_with(votes).await;
        }
        let by_votes = async {
            while !asked.is_empty() && !replica.missing_votes(&votes).is_empty() {
                let (vote, _, others) = select_all(asked).await;
                votes.extend(vote);
                asked = others;
            }
            replica.read_barrier_with(votes).await
        };
        let by_heartbeats = async {
            sleep(HEARTBEAT_DELAY).await;
            replica.read_barrier().await
        };
        tokio::select! {
            biased;
            result = by_votes => result,
            result = by_heartbeats => result,
        }
    }
}
