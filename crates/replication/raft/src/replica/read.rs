//! Linearizable reads by ReadIndex (Raft thesis, section 6.4). A quorum confirms that this node still leads, and then the machine
//! must have applied everything that was committed before the read began. One round serves all reads that wait for it. Reads that
//! arrive in the meantime form the next round. A round sends heartbeats only for reads that bring too few [`votes`].
//!
//! With lease reads, one confirmation serves all rounds for a while, because a quorum that has just heard from its leader does
//! not elect another one. That relies on clocks, see [`Timing::read_lease`].

pub(crate) mod votes;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use futures_util::future::join;
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, TryFutureExt};
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::{LinearizerOption, WatchSender};
use parking_lot::Mutex;
use rivermark_tiering::MachineCell;
use rivermark_types::{NodeId, ReplicaId};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::votes::{Electorate, FollowerVote};
use crate::error::ReadError;
use crate::replica::apply::Raft;
use crate::replica::confirm::{confirm, leadership};
use crate::replica::leadership::Leadership;
use crate::replica::network::ReplicaNetwork;
use crate::timing::Timing;
use crate::type_config::{LeaderId, LogId, Vote};

/// How many rounds may run at the same time, so that a read does not have to wait for the end of the previous round.
const ROUNDS_MAX: usize = 4;
/// How long a read waits for the machine after a quorum has confirmed it.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

struct Read {
    votes: Vec<FollowerVote>,
    reply: oneshot::Sender<Result<(), ReadError>>,
}

/// The reads of one replica.
pub(crate) struct Reads {
    raft: Raft,
    cell: Arc<MachineCell>,
    network: ReplicaNetwork,
    timing: Timing,
    /// The reads that wait for the next round. `None` once the replica has stopped.
    waiting: Mutex<Option<Vec<Read>>>,
    wake: Notify,
    /// With lease reads: a leader, and the time before which no other one can be elected.
    lease: Mutex<Option<(LeaderId, Instant)>>,
    /// Without lease reads: what the engine said in the last round, and the index that was committed then.
    last_round: Mutex<Option<(Electorate, u64)>>,
    /// The number of the last read that has begun on this node, and of the latest one that a quorum has confirmed.
    pub(crate) last_begun: AtomicU64,
    pub(crate) last_confirmed: AtomicU64,
}

impl Reads {
    pub(crate) fn new(raft: Raft, cell: Arc<MachineCell>, network: ReplicaNetwork, timing: Timing) -> Self {
        let waiting = Mutex::new(Some(Vec::new()));
        Self {
            raft,
            cell,
            network,
            timing,
            waiting,
            wake: Default::default(),
            lease: Default::default(),
            last_round: Default::default(),
            last_begun: Default::default(),
            last_confirmed: Default::default(),
        }
    }

    /// `own` is this replica's vote.
    pub(crate) async fn barrier(
        &self,
        leadership: Leadership,
        own: Option<FollowerVote>,
        votes: Vec<FollowerVote>,
    ) -> Result<(), ReadError> {
        if !leadership.is_local_leader {
            return Err(ReadError::NotLeader { leader: leadership.leader });
        }
        if own.is_some_and(|own| self.needs_no_round(own, &votes)) {
            return Ok(());
        }
        let (reply, receiver) = oneshot::channel();
        self.waiting.lock().as_mut().ok_or(ReadError::ShuttingDown)?.push(Read { votes, reply });
        self.wake.notify_one();
        receiver.await.unwrap_or(Err(ReadError::ShuttingDown))
    }

    /// The nodes whose votes could spare a read the heartbeats. The voters may have changed since the last round, which the next one
    /// finds out.
    pub(crate) fn missing_votes(&self, votes: &[FollowerVote]) -> Vec<NodeId> {
        self.last_round.lock().as_ref().map(|(electorate, _)| electorate.missing(votes)).unwrap_or_default()
    }

    pub(crate) fn has_applied_whole_log(&self) -> bool {
        *self.cell.applied_next.borrow() > *self.network.log_end.borrow_watched()
    }

    pub(crate) fn uses_leases(&self) -> bool {
        self.timing.lease_reads
    }

    /// While the log ends where the last round found it committed, the engine would name the same index and the same voters.
    fn needs_no_round(&self, own: FollowerVote, votes: &[FollowerVote]) -> bool {
        let Some((electorate, index)) = self.last_round.lock().clone() else { return false };
        own.is_for(electorate.leader)
            && *self.network.log_end.borrow_watched() == index
            && *self.cell.applied_next.borrow() > index
            && electorate.is_confirmed_by(votes)
    }

    /// Runs the rounds until the replica stops.
    pub(crate) async fn run(self: Arc<Self>, stopping: CancellationToken) {
        let mut rounds = FuturesUnordered::new();
        loop {
            tokio::select! {
                _ = self.wake.notified() => {}
                Some(()) = rounds.next() => {}
                () = stopping.cancelled() => break,
            }
            if rounds.len() < ROUNDS_MAX {
                let reads = self.waiting.lock().as_mut().map(std::mem::take);
                rounds.extend(reads.filter(|reads| !reads.is_empty()).map(|reads| self.round(reads)));
            }
        }
        // The reads' receivers take that as the shutdown.
        *self.waiting.lock() = None;
    }

    async fn round(&self, reads: Vec<Read>) {
        let (read, electorate) = match self.ask_engine().await {
            Ok((read, Some(electorate))) => (read, electorate),
            Ok((read, None)) => return answer(reads, &self.applied(read).await),
            Err(error) => return answer(reads, &Err(error)),
        };
        if !self.timing.lease_reads {
            *self.last_round.lock() = Some((electorate.clone(), read.index));
        }
        // With lease reads, only heartbeats may begin a lease, because they also keep the followers from voting.
        let is_confirmed = |read: &Read| !self.timing.lease_reads && electorate.is_confirmed_by(&read.votes);
        let (confirmed, others): (Vec<_>, Vec<_>) = reads.into_iter().partition(is_confirmed);
        let by_votes = async {
            if !confirmed.is_empty() {
                answer(confirmed, &self.applied(read).await);
            }
        };
        let by_heartbeats = async {
            if !others.is_empty() {
                answer(others, &self.confirm(&electorate).and_then(|()| self.applied(read)).await);
            }
        };
        join(by_votes, by_heartbeats).await;
    }

    /// Returns the log entry that reads must see, and who must confirm that. Under a lease, nobody has to.
    async fn ask_engine(&self) -> Result<(LogId, Option<Electorate>), ReadError> {
        let read = self.read_log_id().await?;
        let leader = *read.committed_leader_id();
        if self.is_leased(leader) {
            return Ok((read, None));
        }
        let (vote, membership) = leadership(&self.raft).await?;
        if vote.leader_id != leader || !vote.committed {
            return Err(ReadError::NotLeader { leader: None });
        }
        Ok((read, Some(Electorate { leader, membership })))
    }

    async fn applied(&self, read: LogId) -> Result<(), ReadError> {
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

    async fn confirm(&self, electorate: &Electorate) -> Result<(), ReadError> {
        let started = Instant::now();
        let vote = Vote { leader_id: electorate.leader, committed: true };
        confirm(&self.network, vote, electorate.voters()).await?;
        if let Some(lease) = self.timing.read_lease() {
            *self.lease.lock() = Some((electorate.leader, started + lease));
        }
        Ok(())
    }
}

fn answer(reads: Vec<Read>, result: &Result<(), ReadError>) {
    // A receiver may be gone, because its client has disconnected.
    for read in reads {
        drop(read.reply.send(result.clone()));
    }
}
