//! Runs read-only scripts as queries: each on a clone and on a thread of its own, without a log entry.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use rivermark_commands::command::ScriptCall;
use rivermark_commands::script::KillSwitch;
use rivermark_commands::{Blobs, Outcome, Rejection};
use rivermark_raft::mutants::{self, Mutant};
use rivermark_raft::{KILLABLE_AFTER, Replica};
use rivermark_script::Runner;
use rivermark_stream::Machine;
use rivermark_types::{ShardId, Stamp};
use tokio::sync::Semaphore;
use tokio::time::Instant;

pub(crate) struct ReadScripts {
    runner: Arc<Runner>,
    /// Each shard has its own, as for scripts that write, so that slow scripts hold up no other shard.
    threads: Mutex<BTreeMap<ShardId, Arc<Semaphore>>>,
    threads_per_shard: usize,
    running: Mutex<Vec<(ShardId, Instant, Arc<KillSwitch>)>>,
}

/// If it is dropped early, nobody needs the script's result.
struct Running<'a>(&'a ReadScripts, Arc<KillSwitch>);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.1.cancel();
        self.0.running.lock().retain(|(.., other)| !Arc::ptr_eq(other, &self.1));
    }
}

impl ReadScripts {
    /// A shard's scripts leave half of the `cores` to everything else, if there are more than two.
    pub(crate) fn new(runner: Arc<Runner>, cores: usize) -> Self {
        Self {
            runner,
            threads: Mutex::default(),
            threads_per_shard: (cores / 2).max(2),
            running: Mutex::default(),
        }
    }

    pub(crate) async fn run(&self, replica: &Replica, stamp: Stamp, call: &ScriptCall) -> Outcome {
        if !call.is_read_only {
            return Outcome::Rejected(Rejection::Skipped);
        }
        let thread = self.threads_of(replica.shard()).acquire_owned().await.expect("it is never closed");
        let kill_switch = Arc::<KillSwitch>::default();
        self.running.lock().push((replica.shard(), Instant::now(), Arc::clone(&kill_switch)));
        let _running = Running(self, Arc::clone(&kill_switch));
        let (clone, blobs) = replica.with_pinned(Machine::clone);
        let (runner, call) = (Arc::clone(&self.runner), call.clone());
        // The clone is dropped on that thread, because it may hold the last reference to large keys.
        let run = move |clone: &mut Option<Machine>, blobs: &dyn Blobs| {
            let _thread = &thread;
            let Some(mut clone) = clone.take() else { return Ok(None) };
            let now = clone.time_at(stamp);
            Ok(runner.read(&mut clone, now, &call, blobs, &kill_switch).ok())
        };
        match blobs.read(Some(clone), run).await {
            Ok((_, Some(read))) if read.has_written && !mutants::is_on(Mutant::ReadTimeWithoutLog) => {
                Outcome::Rejected(Rejection::Postponed)
            }
            Ok((_, Some(read))) => read.outcome,
            // The proposer repairs the entries that could not be read, or reports them.
            Ok((_, None)) | Err(_) => Outcome::Rejected(Rejection::Skipped),
        }
    }

    fn threads_of(&self, shard: ShardId) -> Arc<Semaphore> {
        Arc::clone(
            self.threads
                .lock()
                .entry(shard)
                .or_insert_with(|| Arc::new(Semaphore::new(self.threads_per_shard))),
        )
    }

    /// The switches of the shard's scripts that have run for long enough to be killed.
    pub(crate) fn killable(&self, shard: ShardId) -> Vec<Arc<KillSwitch>> {
        let running = self.running.lock();
        let long = running.iter().filter(|(of, since, _)| *of == shard && since.elapsed() >= KILLABLE_AFTER);
        long.map(|(.., kill_switch)| Arc::clone(kill_switch)).collect()
    }

    /// Whether any runs. They all end by themselves.
    pub(crate) fn is_busy(&self) -> bool {
        !self.running.lock().is_empty()
    }
}
