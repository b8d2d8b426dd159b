//! The router's side of blocked readers. A wait is registered at the leader of each of its shards and follows
//! leadership changes, until it is served, times out or is dropped.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_all;
use rivermark_types::{GroupName, NodeId, ShardId, StreamKey};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use crate::client::leader_tracker::{LeaderSearch, LeaderTracker};
use crate::counters::Counters;
use crate::endpoint::{Registration, WaitCondition, WaitEvent, Wakeup};

/// Why a wait returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wake {
    /// A condition held a moment ago, or is about to, so the whole command must run again. If it finds nothing, call [`Wait::woken`]
    /// again. If it is served, drop the [`Wait`] soon, because entries of a group are reserved for it.
    Woken(Wakeup),
    /// The reader's group was removed from this stream. It may have been created again.
    GroupRemoved(StreamKey, GroupName),
    TimedOut,
    /// The deadline passed while a shard had no leader.
    NoLeader,
    /// The leader of the shard does not understand what the reader waits for, perhaps because it runs an earlier
    /// version.
    NotUnderstood(ShardId),
}

/// A blocked read. It keeps its position in every queue until it is dropped, which cancels it immediately.
pub struct Wait {
    parked: Vec<ShardWait>,
    deadline: Option<Instant>,
    counters: Arc<Counters>,
}

impl Wait {
    pub(crate) fn new(
        conditions: Vec<(Arc<LeaderTracker>, WaitCondition)>,
        deadline: Option<Instant>,
        counters: Arc<Counters>,
    ) -> Self {
        counters.waits.add(conditions.len() as u64);
        let parked: Vec<ShardWait> =
            conditions.into_iter().map(|(tracker, condition)| ShardWait::new(tracker, condition)).collect();
        Self { parked, deadline, counters }
    }

    /// About how much the reader of a group will get from the leaders that have woken it.
    pub fn reply_bytes(&self) -> usize {
        self.parked.iter().filter(|parked| parked.woken).map(|parked| parked.reply_bytes).sum()
    }

    /// Whether it waits at the nodes to which this node's commands go. If one of those has just succeeded, its leader knows the wait.
    pub fn is_at_presumed_leaders(&self) -> bool {
        let is_at_leader = |it: &ShardWait| {
            it.registration.is_some() && *it.presumed_leader.borrow() == Some(it.search.target())
        };
        self.parked.iter().all(is_at_leader)
    }

    /// Waits until a condition holds, a leader refuses it, or the deadline passes. May be called again after
    /// [`Wake::Woken`].
    /// Cancelling the call loses nothing.
    pub async fn woken(&mut self) -> Wake {
        for parked in &mut self.parked {
            parked.rearm();
        }
        let deadline = self.deadline;
        let any = async {
            if self.parked.is_empty() {
                return std::future::pending().await;
            }
            select_all(self.parked.iter_mut().map(|parked| Box::pin(parked.woken()))).await.0
        };
        let woken = match deadline {
            Some(deadline) => timeout_at(deadline, any).await.ok(),
            None => Some(any.await),
        };
        match woken {
            Some(wake) => wake,
            None if self.parked.iter().all(|parked| parked.registration.is_some()) => Wake::TimedOut,
            None => Wake::NoLeader,
        }
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        self.counters.waits.subtract(self.parked.len() as u64);
    }
}

/// The part of a wait that belongs to one shard.
struct ShardWait {
    tracker: Arc<LeaderTracker>,
    condition: WaitCondition,
    search: LeaderSearch,
    presumed_leader: watch::Receiver<Option<NodeId>>,
    /// `None` while it is not registered at any leader.
    registration: Option<Registration>,
    /// Whether it was woken and not rearmed since.
    woken: bool,
    /// The leader reports a removed group only once, and the caller may be cancelled before it has acted on that.
    removal: Option<Wake>,
    reply_bytes: usize,
    /// How long to wait after the leaders refused.
    pause: Option<Duration>,
}

impl ShardWait {
    fn new(tracker: Arc<LeaderTracker>, condition: WaitCondition) -> Self {
        let search = LeaderSearch::new(&tracker);
        let presumed_leader = tracker.subscribe();
        Self {
            tracker,
            condition,
            search,
            presumed_leader,
            registration: None,
            woken: false,
            removal: None,
            reply_bytes: 0,
            pause: None,
        }
    }

    fn rearm(&mut self) {
        if std::mem::take(&mut self.woken)
            && let Some(registration) = &self.registration
        {
            registration.rearm();
        }
    }

    /// Knows no deadline. Cancel-safe at every await, because all progress is stored
    /// in `self`.
    async fn woken(&mut self) -> Wake {
        loop {
            if let Some(removal) = &self.removal {
                return removal.clone();
            }
            if let Some(pause) = self.pause {
                tokio::select! {
                    () = sleep(pause) => {}
                    Ok(()) = self.presumed_leader.changed() => self.follow(),
                }
                self.pause = None;
            }
            if self.registration.is_none()
                && let Some(endpoint) = self.tracker.endpoint(self.search.target())
            {
                let registration =
                    Registration::new(&*endpoint, self.tracker.shard(), self.condition.clone());
                self.registration = Some(registration);
            }
            let event = tokio::select! {
                event = event_of(self.registration.as_mut()) => event,
                Ok(()) = self.presumed_leader.changed() => {
                    self.follow();
                    continue;
                }
            };
            match event {
                WaitEvent::GroupRemoved(index)
                    if let WaitCondition::Group(wait) = &self.condition
                        && let Some(key) = wait.keys.get(index as usize) =>
                {
                    self.removal = Some(Wake::GroupRemoved(key.clone(), wait.group.clone()));
                }
                WaitEvent::Woken(wakeup) => {
                    self.reply_bytes = wakeup.reply_bytes;
                    self.woken = true;
                    self.search.succeeded(&self.tracker);
                    return Wake::Woken(wakeup);
                }
                WaitEvent::Moved { leader } => {
                    self.registration = None;
                    self.pause = self.search.refused(&self.tracker, leader);
                }
                WaitEvent::Unreachable => {
                    self.registration = None;
                    self.pause = self.search.unreachable(&self.tracker);
                }
                WaitEvent::NotUnderstood | WaitEvent::GroupRemoved(_) => {
                    self.registration = None;
                    return Wake::NotUnderstood(self.tracker.shard());
                }
            }
        }
    }

    /// Moves to the leader that another source named, if it is another one.
    fn follow(&mut self) {
        let presumed_leader = *self.presumed_leader.borrow_and_update();
        if let Some(leader) = presumed_leader.filter(|leader| *leader != self.search.target()) {
            self.registration = None;
            self.search.follow(leader);
        }
    }
}

async fn event_of(registration: Option<&mut Registration>) -> WaitEvent {
    match registration {
        Some(registration) => registration.event().await,
        None => WaitEvent::Unreachable,
    }
}
