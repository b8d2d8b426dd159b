//! Copies [transferred jobs](crate::source::transfers) to their destinations before any write may remove them from their origins.
//!
//! The update of a destination may be running meanwhile. What it has read is then out of date, so it must start again.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};
use std::time::{Duration, Instant};

use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt, stream};
use tokio::sync::{RwLock, RwLockReadGuard};
use tokio::time::sleep;
use tokio::try_join;

use super::transfers::add_redriven_jobs_alone;
use super::{Standby, position};
use crate::fault::{Fault, Result};
use crate::job::{STREAMS_AT_ONCE, WriteBarrier, Writer};
use crate::model::{Content, Key};
use crate::read;
use crate::source::Live;
use crate::source::changes::{MessageNumbers, Position};
use crate::source::transfers::{CYCLING_JOBS, Destination, Trace, Version};

/// Other streams wait for the end of the pass, so a later pass continues to wait.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(1);
const ARRIVAL_POLL_INTERVAL: Duration = Duration::from_millis(5);
pub(super) const MISSED_CHANGES: &str = "the follower has missed changes of the source";
const IN_TRANSIT: &str = "its jobs may still be in transit between the source's shards";
/// More than the streams that are in use at a time.
const LOCKS_MAX: usize = 8 * STREAMS_AT_ONCE;

/// Lasts for one step of a pass.
pub(super) struct TransferCopier<'a> {
    standby: &'a Standby<'a>,
    /// The keys whose streams still have another name on the standby.
    awaiting_rename: BTreeSet<Key>,
    /// The streams that must keep their jobs, because some transfers could not be copied when the step began.
    pub blocked: BTreeMap<Key, Fault>,
    locks: RefCell<BTreeMap<Key, Weak<StreamLock>>>,
}

#[derive(Default)]
struct StreamLock {
    /// How often transferred jobs were added. The writes of the stream's own update share the lock.
    additions: RwLock<u64>,
    /// By [`Destination::is_redrive`]. Queues with a common dead-letter stream need not each copy it.
    copied: RefCell<BTreeMap<bool, Version>>,
}

impl<'a> TransferCopier<'a> {
    /// Copies the jobs of all open transfers.
    pub async fn start(standby: &'a Standby<'a>, awaiting_rename: BTreeSet<Key>) -> Result<Self> {
        let mut copier =
            Self { standby, awaiting_rename, blocked: BTreeMap::new(), locks: RefCell::default() };
        let origins = standby.live.transfers().origins().cloned().collect();
        copier.blocked = copier.copy_from(origins).await?;
        Ok(copier)
    }

    pub fn block<'k>(&mut self, keys: impl Iterator<Item = &'k Key>, fault: &Fault) {
        for key in keys {
            self.blocked.entry(key.clone()).or_insert_with(|| fault.clone());
        }
    }

    /// Must precede the first read of an update.
    pub async fn barrier(&'a self, key: &'a Key) -> Barrier<'a> {
        let lock = self.lock_of(key);
        let additions = *lock.additions.read().await;
        Barrier { copier: self, key, lock, additions }
    }

    fn lock_of(&self, key: &Key) -> Rc<StreamLock> {
        let mut locks = self.locks.borrow_mut();
        if let Some(lock) = locks.get(key).and_then(Weak::upgrade) {
            return lock;
        }
        if locks.len() >= LOCKS_MAX {
            locks.retain(|_, lock| lock.strong_count() > 0);
        }
        let lock = Rc::default();
        locks.insert(key.clone(), Rc::downgrade(&lock));
        lock
    }

    /// Returns the streams that must keep their jobs for now.
    async fn copy_from(&self, origins: BTreeSet<Key>) -> Result<BTreeMap<Key, Fault>> {
        let Standby { job, live, .. } = self.standby;
        let mut trace = Trace::new(origins);
        loop {
            let Some(round) = trace.next_round(&live.transfers()) else { break };
            let copies =
                stream::iter(round).map(async |(to, version)| (self.copy_to(&to, version).await, to.key));
            for (result, key) in copies.buffer_unordered(STREAMS_AT_ONCE).collect::<Vec<_>>().await {
                match result {
                    Ok(()) => {}
                    // Any stream then looks replaced. The whole round fails below, with the true reason.
                    Err(Fault::Replaced) if live.later_changes().may_lack_transfers() => {}
                    Err(Fault::Replaced) => {
                        trace.fail(key.clone(), Fault::DestinationReplaced(key.to_string()));
                    }
                    Err(fault @ Fault::Postponed(_)) => trace.fail(key, fault),
                    Err(fault) if fault.is_about_stream() || matches!(fault, Fault::Refused(_)) => {
                        trace.fail(key, Fault::Postponed(fault.to_string()));
                    }
                    Err(fault) => return Err(fault),
                }
            }
            live.verify().await?;
            job.ensure_standby_may_follow()?;
            if live.later_changes().may_lack_transfers() {
                trace.fail_round(&Fault::Postponed(MISSED_CHANGES.to_owned()));
            }
        }
        Ok(trace.finish(&mut live.transfers()))
    }

    async fn copy_to(&self, to: &Destination, version: Version) -> Result<()> {
        let Standby { job, live, .. } = self.standby;
        if !job.arguments.selects(&to.key.name.0) {
            return Ok(());
        }
        let lock = self.lock_of(&to.key);
        let latest = live.transfers().version;
        wait_for_arrival(live, |key| *key == to.key).await?;
        let mut additions = lock.additions.write().await;
        if lock.copied.borrow().get(&to.is_redrive) < Some(&version) {
            *additions += 1;
            self.add_while_locked(&to.key, to.is_redrive).await?;
            lock.copied.borrow_mut().insert(to.is_redrive, latest);
        }
        Ok(())
    }

    /// For a stream from which nothing may be removed.
    pub async fn add_missing(&self, key: &Key) -> Result<()> {
        let lock = self.lock_of(key);
        let _guard = lock.additions.write().await;
        self.add_while_locked(key, false).await
    }

    async fn add_while_locked(&self, key: &Key, is_redrive: bool) -> Result<()> {
        let Standby { job, live, mirror, .. } = self.standby;
        let (source, target) = try_join!(read::content(&live.server, key), read::content(&job.target, key))?;
        let Content::Stream(identity) = source else { return Ok(()) };
        let writer = Writer::of_stream(job, key, identity);
        // The standby may lack the space for a queue's new entries until it has trimmed old ones.
        if is_redrive && Box::pin(add_redriven_jobs_alone(&writer, target == source)).await? {
            return writer.verify().await.map(drop);
        }
        if target != source && (target != Content::Nothing || self.awaiting_rename.contains(key)) {
            return Err(Fault::Replaced);
        }
        Box::pin(mirror.add_missing(&writer)).await
    }
}

/// Waits until the jobs that are in transit between the source's shards can be read under the awaited keys.
pub(super) async fn wait_for_arrival(live: &Live, is_awaited: impl Fn(&Key) -> bool) -> Result<()> {
    if position(live).held_dead_letters.iter().any(&is_awaited) {
        return Err(Fault::Postponed(IN_TRANSIT.to_owned()));
    }
    wait_for_messages(live, |position| position.in_outboxes).await?;
    // A receiver may have answered just before it got a message, and its sender just after that.
    live.poll().await?;
    wait_for_messages(live, |position| position.in_inboxes).await?;
    if let Some(key) = position(live).blocking_values.into_iter().find(is_awaited) {
        return Err(Fault::Postponed(format!("dead letters wait behind the value of {key} at the source")));
    }
    Ok(())
}

/// Ignores later messages, because a busy source always has some.
async fn wait_for_messages(live: &Live, messages: fn(Position) -> MessageNumbers) -> Result<()> {
    let began = Instant::now();
    let awaited = messages(position(live));
    while messages(position(live)).has_any_up_to(&awaited) {
        let now = Instant::now();
        if now - began > ARRIVAL_TIMEOUT {
            return Err(Fault::Postponed(IN_TRANSIT.to_owned()));
        }
        sleep(ARRIVAL_POLL_INTERVAL).await;
        live.poll_after(now).await?;
    }
    Ok(())
}

/// For one update of one stream.
pub(super) struct Barrier<'a> {
    copier: &'a TransferCopier<'a>,
    key: &'a Key,
    lock: Rc<StreamLock>,
    additions: u64,
}

impl WriteBarrier for Barrier<'_> {
    fn wait(&self) -> LocalBoxFuture<'_, Result<()>> {
        let Self { copier, key, .. } = *self;
        Box::pin(async move {
            let mut fault = copier.blocked.get(key).cloned();
            if fault.is_none() && copier.standby.live.transfers().has_origin(key) {
                fault = Box::pin(copier.copy_from([key.clone()].into())).await?.remove(key);
            }
            fault.map_or(Ok(()), |fault| Err(Fault::Postponed(fault.to_string())))
        })
    }

    fn lock(&self) -> Result<RwLockReadGuard<'_, u64>> {
        let guard = self.lock.additions.try_read().ok().filter(|additions| **additions == self.additions);
        guard.ok_or_else(|| Fault::Postponed(CYCLING_JOBS.to_owned()))
    }
}
