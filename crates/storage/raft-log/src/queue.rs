//! The queue in front of the writer, which holds the operations of all shards, and the failure latch.

use std::collections::BTreeMap;
use std::time::Duration;

use rivermark_types::ShardId;

use crate::entry::{EncodedPayload, LogId};
use crate::error::LogFailed;
use crate::on_durable::OnDurable;
use crate::record::Record;

#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) shard: ShardId,
    pub(crate) operation: Operation,
    pub(crate) on_durable: OnDurable,
}

#[derive(Debug)]
pub(crate) enum Operation {
    /// Entries with their tickets.
    Append(Vec<(LogId, EncodedPayload, u64)>),
    Record(Record),
    /// Marks the shard's durable state as corrupt.
    MarkCorrupt,
    /// Rewrites the hard states of all shards.
    RewriteHardStates,
    /// Leaves the rest of the active segment unused.
    Rotate,
}

#[derive(Debug, Default)]
pub(crate) struct PendingWork {
    pub(crate) jobs: Vec<Job>,
    /// The latest commit hint of each shard. They are written at the end of the next group.
    pub(crate) committed: BTreeMap<ShardId, Option<LogId>>,
}

pub(crate) enum Wake {
    Work,
    Quiet,
    Close,
}

#[derive(Debug, Default)]
pub(crate) struct Queue {
    state: parking_lot::Mutex<QueueState>,
    changed: parking_lot::Condvar,
}

#[derive(Debug, Default)]
struct QueueState {
    waiting: PendingWork,
    closing: bool,
    failed: Option<LogFailed>,
}

impl Queue {
    /// Runs `prepare` and queues the job it returns, under one lock. Does neither if the log has stopped.
    pub(crate) fn push(&self, prepare: impl FnOnce() -> Job) -> Result<(), LogFailed> {
        let mut state = self.state.lock();
        if let Some(failed) = &state.failed {
            return Err(failed.clone());
        }
        let job = prepare();
        if let Operation::Record(Record::Forget) = job.operation {
            state.waiting.committed.remove(&job.shard);
        }
        state.waiting.jobs.push(job);
        // Notify after unlocking: a writer woken under the lock would be handed it, and would block everyone
        // until scheduled.
        drop(state);
        self.changed.notify_one();
        Ok(())
    }

    /// Records a commit hint without waking the writer.
    pub(crate) fn push_committed(&self, shard: ShardId, id: Option<LogId>) -> Result<(), LogFailed> {
        let mut state = self.state.lock();
        if let Some(failed) = &state.failed {
            return Err(failed.clone());
        }
        state.waiting.committed.insert(shard, id);
        Ok(())
    }

    pub(crate) fn take(&self) -> PendingWork {
        std::mem::take(&mut self.state.lock().waiting)
    }

    pub(crate) fn has_jobs(&self) -> bool {
        !self.state.lock().waiting.jobs.is_empty()
    }

    /// Waits for something to do, or for `quiet` at most if it is given.
    pub(crate) fn wait(&self, quiet: Option<Duration>) -> Wake {
        let mut state = self.state.lock();
        loop {
            if state.closing || state.failed.is_some() {
                return Wake::Close;
            }
            if !state.waiting.jobs.is_empty() {
                return Wake::Work;
            }
            match quiet {
                None => self.changed.wait(&mut state),
                Some(quiet) => {
                    if self.changed.wait_for(&mut state, quiet).timed_out() && state.waiting.jobs.is_empty() {
                        return if state.closing { Wake::Close } else { Wake::Quiet };
                    }
                }
            }
        }
    }

    pub(crate) fn close(&self) {
        self.state.lock().closing = true;
        self.changed.notify_one();
    }

    pub(crate) fn failed(&self) -> Option<LogFailed> {
        self.state.lock().failed.clone()
    }

    /// Latches the failure, unless one is latched already, and fails all queued jobs.
    pub(crate) fn fail(&self, failure: LogFailed) {
        let mut state = self.state.lock();
        let failed = state.failed.get_or_insert(failure).clone();
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        for job in waiting.jobs {
            job.on_durable.fire(Err(failed.clone()));
        }
    }
}
