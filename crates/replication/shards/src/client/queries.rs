//! Queries find the leader by themselves, each in the task of its caller. The leader serves all waiting queries
//! with one round of its read barrier, so collecting them here would gain nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rivermark_commands::command::ParcelId;
use rivermark_commands::{Outcome, Query};
use rivermark_types::NodeId;
use tokio::time::{sleep, timeout};

use super::leader_tracker::{LeaderTracker, SILENCE_SUSPECT, Seeker};
use super::polling::poll;
use super::submitted::{ClientOptions, Unavailable};
use crate::counters::Counters;
use crate::endpoint::Refusal;

/// Asks until a leader answers. A query changes nothing, so every failure may be retried.
pub(super) async fn query(
    tracker: Arc<LeaderTracker>,
    queries: Arc<[Query]>,
    options: ClientOptions,
    counters: Arc<Counters>,
) -> Result<Vec<Outcome>, Unavailable> {
    let arrived = Arc::default();
    let asking = ask(&tracker, &queries, &counters, &arrived);
    tokio::pin!(asking);
    loop {
        let before = arrived.load(Ordering::Relaxed);
        match timeout(options.patience(), &mut asking).await {
            Ok(answer) => return answer,
            // An answer that still arrives over a slow line is not a failure.
            Err(_) if arrived.load(Ordering::Relaxed) > before => {}
            Err(_) => return Err(tracker.unavailable()),
        }
    }
}

/// Waits until a move has no reservation at the tracker's shard any more. False if the move makes no progress.
pub(super) async fn reservation_ends(
    tracker: Arc<LeaderTracker>,
    parcel: ParcelId,
    options: ClientOptions,
    counters: Arc<Counters>,
) -> bool {
    let ask = |_| {
        let asked =
            query(Arc::clone(&tracker), [Query::Reservation(parcel)].into(), options, Arc::clone(&counters));
        async { Ok(asked.await?.pop().unwrap_or(Outcome::Nil)) }
    };
    poll(options.patience(), ask).await == Ok(Outcome::Done)
}

async fn ask(
    tracker: &Arc<LeaderTracker>,
    queries: &Arc<[Query]>,
    counters: &Counters,
    arrived: &Arc<AtomicU64>,
) -> Result<Vec<Outcome>, Unavailable> {
    let mut believed = tracker.subscribe();
    let mut seeker = Seeker::new(tracker);
    loop {
        counters.queries.increase();
        let answer = match tracker.endpoint(seeker.target()) {
            Some(endpoint) => endpoint.query(tracker.shard(), Arc::clone(queries), Arc::clone(arrived)),
            None => Box::pin(std::future::ready(Err(Refusal::Unreachable))),
        };
        tokio::pin!(answer);
        let answer = loop {
            tokio::select! {
                answer = &mut answer => break Some(answer),
                _ = believed.changed() => {
                    let leader = *believed.borrow_and_update();
                    if let Some(leader) = leader.filter(|leader| *leader != seeker.target()) {
                        seeker.follow(leader);
                        break None;
                    }
                }
                () = silence(tracker, seeker.target()) => {}
            }
        };
        let pause = match answer {
            None => continue,
            Some(Ok(outcomes)) => {
                seeker.succeeded(tracker);
                return Ok(outcomes);
            }
            Some(Err(Refusal::NotLeader { leader })) => seeker.refused(tracker, leader),
            Some(Err(Refusal::Malformed)) => return Err(Unavailable::NotUnderstood(tracker.shard())),
            Some(Err(Refusal::Overloaded | Refusal::OutcomeUnknown)) => seeker.busy(),
            Some(Err(Refusal::ShuttingDown | Refusal::Unreachable | Refusal::LinkBroken)) => {
                seeker.unreachable(tracker)
            }
        };
        let Some(pause) = pause else { continue };
        tokio::select! {
            () = sleep(pause) => {}
            _ = believed.changed() => {
                let leader = *believed.borrow_and_update();
                leader.into_iter().for_each(|leader| seeker.follow(leader));
            }
        }
    }
}

/// Returns after a long silence, when the other replicas were asked for the leader.
async fn silence(tracker: &Arc<LeaderTracker>, silent: NodeId) {
    sleep(SILENCE_SUSPECT).await;
    tracker.suspect(silent).await;
}
