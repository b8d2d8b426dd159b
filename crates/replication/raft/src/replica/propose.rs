//! The write path. Parts wait in a queue; the proposer turns all waiting parts into one log entry, and several such
//! batches can be in flight at once.
//!
//! [`plan`] decides what to do next, [`run`] does it, and [`queue`] holds the parts until they are answered. [`preflight`] keeps
//! commands out of the log that no replica could apply. The rules:
//! * The order of [`queue::ProposeQueue::submit`] calls is the order in the log. If the leader's lease lapses for a moment,
//!   the engine may refuse a batch and accept a later one that was already in flight. The refused batch is then given back
//!   as certainly not applied, because proposing it again would move it behind the later one.
//! * A batch carries the leader's timestamp, which is never below one that the leader or the machine has seen.
//! * Before a batch is closed, all tasks that are ready run once: on an idle machine that takes no time, on a busy one it makes
//!   batches grow. Only a node that is short of CPU time waits for more ([`linger`]).
//! * Every submitted part is answered exactly once: with an outcome, with a refusal that guarantees that the part
//!   was not applied, or with `OutcomeUnknown`. When leadership is lost, batches in flight are answered `OutcomeUnknown` at
//!   once, so that routers turn to the new leader without waiting for this node to learn the fate of its log entries.
//!   Sessions make their retries harmless.
//! * Scripts run on the machine as it will be behind all earlier log entries. If applying those to a copy would take long, the
//!   batch waits until they are applied.
//! * A new leader may not propose until a quorum has answered it; until then the engine refuses with "lease expired". The
//!   proposer then tries again for a limited time, with one batch in flight until the first one succeeds.

pub(crate) mod linger;
pub(crate) mod pause;
pub(crate) mod plan;
pub(crate) mod preflight;
pub(crate) mod queue;
pub(crate) mod run;
pub(crate) mod spacing;

use std::sync::Arc;

use openraft::errors::{ClientWriteError, ForwardReason};
use rivermark_tiering::ReplicaHistory;

use crate::replica::apply::Raft;
use crate::type_config::{Payload, TypeConfig};

/// Proposes the amendments that the applier asks for, until the replica stops. They bypass the queue, which waits for the applier.
pub(crate) async fn amendments(raft: Raft, history: Arc<ReplicaHistory>) {
    while let Some(payload) = history.next_amendment().await {
        // The applier asks again unless it is committed.
        let _ = raft.write(Payload(payload)).await;
    }
}

/// Whether the engine refused a leader's write only because no quorum has responded to that leader recently.
pub(crate) fn is_lease_expired(error: &ClientWriteError<TypeConfig>) -> bool {
    matches!(error, ClientWriteError::ForwardToLeader(forward) if forward.reason == ForwardReason::LeaseExpired)
}
