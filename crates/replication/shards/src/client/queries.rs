//! Queries find the leader by themselves, each in the task of its caller.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rivermark_commands::command::MessageId;
use rivermark_commands::query::ReplySize;
use rivermark_commands::{Outcome, Query};
use rivermark_types::NodeId;
use tokio::time::{Instant, sleep, timeout};

use super::leader_tracker::{LEADER_SILENCE_TIMEOUT, LeaderSearch, LeaderTracker};
use super::polling::poll;
use super::submitted::{ClientOptions, Unavailable};
use crate::counters::Counters;
use crate::endpoint::{Busy, Refusal};
use crate::leader::queries::refusal_of_outdated;

/// Retries until a leader answers. A query changes nothing, so every failure may be retried.
pub(super) async fn query(
    tracker: Arc<LeaderTracker>,
    queries: Arc<[Query]>,
    options: ClientOptions,
    counters: Arc<Counters>,
) -> Result<Vec<Outcome>, Unavailable> {
    let arrived = Arc::default();
    let was_overloaded = AtomicBool::new(false);
    let in_flight = query_leader(&tracker, &queries, &counters, &arrived, &was_overloaded);
    tokio::pin!(in_flight);
    loop {
        let before = arrived.load(Ordering::Relaxed);
        // A read waits while the writes of a long script are applied, and for its turn among the large reads. But if the leader refuses
        // it, its own attempts may be what keeps the leader busy.
        let leader_is_busy = async {
            sleep(LEADER_SILENCE_TIMEOUT).await;
            let since = Instant::now() - LEADER_SILENCE_TIMEOUT;
            let _overdue = queries.iter().any(is_of_client).then(|| tracker.unanswered.register(since));
            let reasons: &[Busy] = if was_overloaded.load(Ordering::Relaxed) {
                &[Busy::WithScripts]
            } else {
                &[Busy::WithScripts, Busy::WithReads]
            };
            Box::pin(Arc::clone(&tracker).leader_is_busy(reasons)).await;
        };
        tokio::select! {
            biased;
            answer = &mut in_flight => return answer,
            waited = timeout(options.retry_timeout(), leader_is_busy) => {
                // An answer that is still arriving over a slow link is not a failure either.
                if waited.is_err() && arrived.load(Ordering::Relaxed) == before {
                    return Err(tracker.unavailable());
                }
            }
        }
    }
}

/// The node's own queries may wait for something to happen.
fn is_of_client(query: &Query) -> bool {
    query.reply_size() != ReplySize::Unknown || matches!(query, Query::ReadIndex)
}

/// Waits until a move has no reservation at the tracker's shard any more. False if the move makes no progress.
pub(super) async fn reservation_ends(
    tracker: Arc<LeaderTracker>,
    message_id: MessageId,
    options: ClientOptions,
    counters: Arc<Counters>,
) -> bool {
    let attempt = |_| {
        let response = query(
            Arc::clone(&tracker),
            [Query::Reservation(message_id)].into(),
            options,
            Arc::clone(&counters),
        );
        async { Ok(response.await?.pop().unwrap_or(Outcome::Nil)) }
    };
    poll(options.retry_timeout(), attempt).await == Ok(Outcome::Done)
}

async fn query_leader(
    tracker: &Arc<LeaderTracker>,
    queries: &Arc<[Query]>,
    counters: &Counters,
    arrived: &Arc<AtomicU64>,
    was_overloaded: &AtomicBool,
) -> Result<Vec<Outcome>, Unavailable> {
    let mut presumed_leader = tracker.subscribe();
    let mut search = LeaderSearch::new(tracker);
    loop {
        counters.queries.increase();
        let answer = match tracker.endpoint(search.target()) {
            Some(endpoint) => endpoint.query(
                tracker.shard(),
                Arc::clone(queries),
                tracker.local_vote(),
                Arc::clone(arrived),
            ),
            None => Box::pin(std::future::ready(Err(Refusal::Unreachable))),
        };
        tokio::pin!(answer);
        let answer = loop {
            tokio::select! {
                answer = &mut answer => break Some(answer),
                _ = presumed_leader.changed() => {
                    let leader = *presumed_leader.borrow_and_update();
                    if let Some(leader) = leader.filter(|leader| *leader != search.target()) {
                        search.follow(leader);
                        break None;
                    }
                }
                () = probe_after_silence(tracker, search.target()) => {}
            }
        };
        let pause = match answer {
            None => continue,
            Some(Ok(outcomes)) => {
                search.succeeded(tracker);
                return Ok(outcomes);
            }
            Some(Err(Refusal::NotLeader { leader })) => search.refused(tracker, leader),
            Some(Err(Refusal::Malformed)) => return Err(Unavailable::NotUnderstood(tracker.shard())),
            Some(Err(Refusal::Overloaded | Refusal::OutcomeUnknown)) => {
                was_overloaded.store(true, Ordering::Relaxed);
                search.busy()
            }
            Some(Err(Refusal::ShuttingDown | Refusal::Unreachable | Refusal::LinkBroken)) => {
                search.unreachable(tracker)
            }
        };
        if tracker.is_removed() {
            return refusal_of_outdated(queries).ok_or_else(|| tracker.unavailable());
        }
        let Some(pause) = pause else { continue };
        tokio::select! {
            () = sleep(pause) => {}
            _ = presumed_leader.changed() => {
                let leader = *presumed_leader.borrow_and_update();
                leader.into_iter().for_each(|leader| search.follow(leader));
            }
        }
    }
}

/// Returns after a long silence, once the other replicas have been asked for the leader.
async fn probe_after_silence(tracker: &Arc<LeaderTracker>, silent: NodeId) {
    sleep(LEADER_SILENCE_TIMEOUT).await;
    tracker.suspect(silent).await;
}
