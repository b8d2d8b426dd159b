//! Linearizable reads by ReadIndex (Raft thesis, section 6.4). A quorum confirms that this node still leads, and then the machine
//! must have applied everything that was committed before the read began. One round serves all reads that wait for it. Reads that
//! arrive in the meantime form the next round.
//!
//! With lease reads, one confirmation serves all rounds for a while, because a quorum that has just heard from its leader does
//! not elect another one. That relies on clocks, see [`Timing::read_lease`].

mod blobs;

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::LinearizerOption;
use openraft::errors::{LinearizableReadError, RaftError};
use parking_lot::Mutex;
use rivermark_types::ReplicaId;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::error::ReadError;
use crate::replica::apply::Raft;
use crate::replica::confirm::{confirm, leadership};
use crate::replica::leadership::Leadership;
use crate::replica::machine_cell::MachineCell;
use crate::replica::network::ReplicaNetwork;
use crate::timing::Timing;
use crate::type_config::{LeaderId, LogId};

/// How many rounds may run at the same time, so that a read does not have to wait for the end of the previous round.
const ROUNDS_MAX: usize = 4;
/// How long a read waits for the machine after a quorum has confirmed it.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

type Reply = oneshot::Sender<Result<(), ReadError>>;

/// The reads that wait for the next round.
#[derive(Default)]
pub(crate) struct ReadQueue {
    waiting: Mutex<WaitingReads>,
    wake: Notify,
}

#[derive(Default)]
struct WaitingReads {
    replies: Vec<Reply>,
    stopped: bool,
}

impl ReadQueue {
    pub(crate) async fn barrier(&self, leadership: Leadership) -> Result<(), ReadError> {
        if !leadership.is_local_leader {
            return Err(ReadError::NotLeader { leader: leadership.leader });
        }
        let (reply, receiver) = oneshot::channel();
        {
            let mut waiting = self.waiting.lock();
            if waiting.stopped {
                return Err(ReadError::ShuttingDown);
            }
            waiting.replies.push(reply);
        }
        self.wake.notify_one();
        receiver.await.unwrap_or(Err(ReadError::ShuttingDown))
    }

    fn take(&self) -> Vec<Reply> {
        std::mem::take(&mut self.waiting.lock().replies)
    }
}

/// Runs the rounds.
pub(crate) struct Reader {
    pub(crate) queue: Arc<ReadQueue>,
    pub(crate) round: Arc<Round>,
    pub(crate) stopping: CancellationToken,
}

impl Reader {
    /// Runs until the replica stops.
    pub(crate) async fn run(self) {
        let queue = Arc::clone(&self.queue);
        let mut rounds = FuturesUnordered::new();
        loop {
            tokio::select! {
                _ = queue.wake.notified() => {}
                Some(()) = rounds.next() => {}
                () = self.stopping.cancelled() => break,
            }
            if rounds.len() >= ROUNDS_MAX {
                continue;
            }
            let replies = queue.take();
            if !replies.is_empty() {
                let round = Arc::clone(&self.round);
                rounds.push(async move {
                    let result = round.run().await;
                    // A receiver may be gone, because its client has disconnected.
                    replies.into_iter().for_each(|reply| drop(reply.send(result.clone())));
                });
            }
        }
        queue.waiting.lock().stopped = true;
        queue.take().into_iter().for_each(|reply| drop(reply.send(Err(ReadError::ShuttingDown))));
    }
}

/// The state that read rounds share.
pub(crate) struct Round {
    pub(crate) raft: Raft,
    pub(crate) cell: Arc<MachineCell>,
    pub(crate) network: ReplicaNetwork,
    pub(crate) timing: Timing,
    /// With lease reads: a leader, and the time before which no other one can be elected.
    pub(crate) lease: Mutex<Option<(LeaderId, Instant)>>,
}

impl Round {
    async fn run(&self) -> Result<(), ReadError> {
        let read = self.read_log_id().await?;
        let leader = *read.committed_leader_id();
        if !self.is_leased(leader) {
            self.confirm(leader).await?;
        }
        let mut applied_next = self.cell.applied_next();
        let applied = applied_next.wait_for(|next| *next > read.index);
        match tokio::time::timeout(APPLY_TIMEOUT, applied).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(ReadError::ShuttingDown),
            Err(_) => Err(ReadError::Timeout),
        }
    }

    /// Returns the last log entry that was committed when the round began, provided that this node led then. It cannot
    /// know that yet. But if its leadership is confirmed afterwards, or leased, no other node led. This fails during a
    /// leadership transfer.
    async fn read_log_id(&self) -> Result<LogId, ReadError> {
        let recently = LinearizerOption::new(None, true);
        let linearizer = self.raft.get_read_linearizer(recently).await.map_err(|error| match error {
            RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)) => {
                ReadError::NotLeader { leader: forward.leader_id.map(ReplicaId::node) }
            }
            RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)) => ReadError::Timeout,
            RaftError::Fatal(_) => ReadError::ShuttingDown,
        })?;
        Ok(*linearizer.read_log_id().log_id())
    }

    fn is_leased(&self, leader: LeaderId) -> bool {
        self.lease.lock().as_ref().is_some_and(|(of, until)| *of == leader && Instant::now() < *until)
    }

    async fn confirm(&self, leader: LeaderId) -> Result<(), ReadError> {
        let (vote, membership) = leadership(&self.raft).await?;
        if vote.leader_id != leader || !vote.committed {
            return Err(ReadError::NotLeader { leader: None });
        }
        let started = Instant::now();
        confirm(&self.network, vote, membership.membership().get_joint_config()).await?;
        if let Some(lease) = self.timing.read_lease() {
            *self.lease.lock() = Some((leader, started + lease));
        }
        Ok(())
    }
}
