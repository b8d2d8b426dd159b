//! Reads what a batch needs before it is proposed, and takes out the commands whose entries no replica can read.
//!
//! The machine can usually tell which blobs a batch may read, and that it can read them all is then enough. Otherwise the batch is
//! tried on a copy of the machine. A batch with scripts always is, which replaces them by their writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rivermark_commands::{
    BlobResult, Blobs, EvaluatedBatch, InFlight, MissingBlob, PrefetchPlan, ScriptRunner, StateMachine,
    Substitute, Tiered, Unreadable,
};
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_tasks::{drop_in_background, offload, spawn};
use rivermark_tiering::Fetcher;
use rivermark_tiering::{EntryBlobs, MachineCell, ReplicaHistory};
use rivermark_types::BlobRef;
use tokio::time::{Instant, timeout};

use crate::replica::propose::queue::{ProposeQueue, ScriptRun};

/// All writes to the shard wait for a repair. One that takes longer goes on in the background.
const REPAIR_TIMEOUT: Duration = Duration::from_millis(250);

/// The batch for deadlines counts as in flight until a moment after it is applied.
const EXPIRY_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A copy that has run scripts shares less and less memory with the machine, so a new one replaces it after this time.
const KEPT_COPY_AGE_MAX: Duration = Duration::from_millis(100);

type Attempt<T> =
    dyn Fn(&dyn StateMachine, &[InFlight], &Unreadable, &dyn Blobs) -> BlobResult<T> + Send + Sync;

/// The number of a batch; `None` for the one that makes deadlines take effect.
pub(super) type BatchNumber = Option<u64>;

pub(super) enum Scripts {
    /// The payload with their writes.
    Ran(Bytes),
    /// They cannot run before the batches in flight are applied.
    MustWait,
}

pub(crate) struct Preflight {
    history: Arc<ReplicaHistory>,
    cell: Arc<MachineCell>,
    queue: Arc<ProposeQueue>,
    /// What the machine may not show yet, in log order, and the batch that each was proposed for.
    in_flight: Vec<InFlight>,
    numbers: Vec<BatchNumber>,
    scripts: Option<Arc<dyn ScriptRunner>>,
    /// The end of the log when this node became the leader. What those log entries do is known only once they are applied.
    inherited_next: u64,
    checks: u64,
    /// The machine behind the last batch with scripts, so that the next one need not apply the batches in flight again.
    kept: Option<Box<dyn StateMachine>>,
    kept_since: Instant,
}

/// While this guard exists, the queue reports that the proposer is reading for a batch.
struct RunningCheck(Arc<ProposeQueue>);

impl RunningCheck {
    fn begin(queue: Arc<ProposeQueue>, number: u64) -> Self {
        *queue.preflight.lock() = Some(number);
        Self(queue)
    }
}

impl Drop for RunningCheck {
    fn drop(&mut self) {
        *self.0.preflight.lock() = None;
    }
}

/// While this guard exists, the queue reports that scripts run. If the term ends first, nobody needs their result.
struct RunningScripts(Arc<ProposeQueue>);

impl RunningScripts {
    fn begin(queue: Arc<ProposeQueue>, run: Arc<ScriptRun>) -> Self {
        *queue.running_scripts.lock() = Some(run);
        Self(queue)
    }
}

impl Drop for RunningScripts {
    fn drop(&mut self) {
        if let Some(run) = self.0.running_scripts.lock().take() {
            *self.0.script_time.lock() += run.since.elapsed();
            run.kill_switch.cancel();
        }
    }
}

/// Passes reads on to `source`. The scripts count as computing while this exists, except during those reads.
struct ScriptBlobs<'a> {
    source: &'a dyn Blobs,
    run: &'a ScriptRun,
}

impl<'a> ScriptBlobs<'a> {
    fn new(source: &'a dyn Blobs, run: &'a ScriptRun) -> Self {
        run.is_computing.store(true, Ordering::Relaxed);
        Self { source, run }
    }
}

impl Drop for ScriptBlobs<'_> {
    fn drop(&mut self) {
        self.run.is_computing.store(false, Ordering::Relaxed);
    }
}

impl Blobs for ScriptBlobs<'_> {
    fn cached(&self, blob: BlobRef) -> Option<Bytes> {
        self.source.cached(blob)
    }

    fn get(&self, blob: BlobRef) -> BlobResult<Bytes> {
        self.run.is_computing.store(false, Ordering::Relaxed);
        let read = self.source.get(blob);
        self.run.is_computing.store(true, Ordering::Relaxed);
        read
    }

    fn index_bytes_max(&self) -> u64 {
        self.source.index_bytes_max()
    }

    fn note_progress(&self) {
        self.source.note_progress();
    }
}

impl Preflight {
    pub(crate) fn new(
        history: Arc<ReplicaHistory>,
        cell: Arc<MachineCell>,
        queue: Arc<ProposeQueue>,
        scripts: Option<Arc<dyn ScriptRunner>>,
    ) -> Self {
        Self {
            scripts,
            history,
            cell,
            queue,
            in_flight: Vec::new(),
            numbers: Vec::new(),
            inherited_next: 0,
            checks: 0,
            kept: None,
            kept_since: Instant::now(),
        }
    }

    pub(super) fn begin_term(&mut self, log_next: u64) {
        self.inherited_next = log_next;
        self.drop_kept_copy();
    }

    pub(super) fn drop_kept_copy(&mut self) {
        if let Some(kept) = self.kept.take() {
            drop_in_background(kept);
        }
        self.kept_since = Instant::now();
    }

    pub(super) fn forget_answered(&mut self) {
        let answered = self.numbers.iter().take_while(|number| !self.queue.is_in_flight(**number)).count();
        self.numbers.drain(..answered);
        self.in_flight.drain(..answered);
    }

    /// Must be called for every payload that is proposed. Returns false if the payload needs [`Self::prefetch_or_dry_run`] first.
    pub(super) fn admit(&mut self, number: BatchNumber, payload: &Bytes) -> bool {
        self.forget_answered();
        let (next, needs) = self.plan_prefetch(payload.clone());
        let is_ready =
            matches!(needs, PrefetchPlan::Blobs(missing) if missing.is_empty()) && !self.awaits_inherited();
        if !is_ready && !mutants::is_on(Mutant::LogLostCommands) {
            return false;
        }
        self.push(number, next);
        true
    }

    /// For what [`Self::prefetch_or_dry_run`] has passed or returned.
    pub(super) fn admit_checked(&mut self, number: BatchNumber, payload: Bytes) {
        let (next, _) = self.plan_prefetch(payload);
        self.push(number, next);
    }

    fn push(&mut self, number: BatchNumber, next: InFlight) {
        self.numbers.push(number);
        self.in_flight.push(next);
    }

    fn plan_prefetch(&self, payload: Bytes) -> (InFlight, PrefetchPlan) {
        let mut next = InFlight { payload, summary: None };
        let needs =
            self.cell.read(|machine| machine.plan_prefetch(&mut next, &self.in_flight, &*self.history));
        (next, needs)
    }

    fn awaits_inherited(&self) -> bool {
        self.inherited_next > 0
            && *self.cell.applied_next().borrow() < self.inherited_next
            && self.cell.read(Tiered::footprint).cold > 0
    }

    /// `None` if the payload can be proposed as it is.
    pub(super) async fn prefetch_or_dry_run(&mut self, payload: &Bytes) -> Option<Substitute> {
        if self.awaits_inherited() {
            let _ = self.cell.applied_next().wait_for(|next| *next >= self.inherited_next).await;
        }
        self.inherited_next = 0;
        self.checks += 1;
        let _check = RunningCheck::begin(Arc::clone(&self.queue), self.checks);
        if self.fetch_planned(payload).await {
            return None;
        }
        let payload = payload.clone();
        self.try_on_fork(Arc::new(move |fork, earlier, unreadable, blobs| {
            fork.dry_run(&payload, earlier, unreadable, blobs)
        }))
        .await?
    }

    /// False until the shard's first script, so that a shard without scripts need not decode each batch.
    pub(super) fn must_run_scripts(&self, payload: &Bytes) -> bool {
        self.cell.read(StateMachine::position) > 0
            && self.scripts.as_ref().is_some_and(|runner| runner.has_scripts(payload))
    }

    pub(super) fn can_run_ahead(&self) -> bool {
        self.cell.read(StateMachine::can_run_ahead)
    }

    /// Replaces the scripts by their writes: once the log is applied up to `log_next`, or without that, behind the batches in flight.
    /// `None` if the node is stopping.
    pub(super) async fn run_scripts(&mut self, payload: Bytes, log_next: Option<u64>) -> Option<Scripts> {
        if let Some(log_next) = log_next {
            let mut applied_next = self.cell.applied_next();
            applied_next.wait_for(|next| *next >= log_next).await.ok()?;
            // The batch without a number is the one for expired keys and timers.
            while self.queue.is_in_flight(None) {
                let _ = timeout(EXPIRY_POLL_INTERVAL, applied_next.changed()).await;
            }
        }
        let runner = self.scripts.clone()?;
        let script_run = Arc::new(ScriptRun {
            since: Instant::now(),
            kill_switch: Arc::default(),
            is_computing: AtomicBool::new(false),
        });
        let _running = RunningScripts::begin(Arc::clone(&self.queue), Arc::clone(&script_run));
        if self.kept_since.elapsed() > KEPT_COPY_AGE_MAX {
            self.drop_kept_copy();
        }
        let kept = Mutex::new(self.kept.take());
        let evaluated = self.try_on_fork(Arc::new(move |fork, earlier, unreadable, source| {
            let blobs = &ScriptBlobs::new(source, &script_run);
            let kept = kept.lock().take();
            let run = |machine: &dyn StateMachine| {
                runner.evaluate(machine, &payload, unreadable, blobs, &script_run.kill_switch).map(Some)
            };
            if earlier.is_empty() || mutants::is_on(Mutant::AcceptMisplacedScript) {
                return run(fork);
            }
            fork.fork_behind(earlier, kept, blobs).map_or(Ok(None), |behind| run(&*behind))
        }));
        let Some(EvaluatedBatch { payload, after }) = evaluated.await? else {
            return Some(Scripts::MustWait);
        };
        self.kept = after;
        Some(Scripts::Ran(payload))
    }

    /// Repeats an attempt on another thread, until each blob that it needs is repaired or known to be unreadable.
    async fn try_on_fork<T: Send + 'static>(&mut self, attempt: Arc<Attempt<T>>) -> Option<T> {
        let mut repaired = None;
        loop {
            self.forget_answered();
            let attempt = Arc::clone(&attempt);
            let earlier = self.in_flight.clone();
            let unreadable = self.history.unreadable();
            let (fork, blobs) = self.history.pinned(StateMachine::fork);
            match offload(move || attempt(&*fork, &earlier, &unreadable, &blobs)).await.ok()? {
                Ok(result) => return Some(result),
                // The repair could be neither stored nor cached.
                Err(MissingBlob(blob)) if repaired.replace(blob) == Some(blob) => {
                    self.history.note_unreadable(blob, false);
                }
                Err(MissingBlob(blob)) => {
                    let history = Arc::clone(&self.history);
                    let repair = spawn(async move { _ = Fetcher::new(&history).repair_or_note(blob).await });
                    if timeout(REPAIR_TIMEOUT, repair).await.is_err() {
                        self.history.note_unreadable(blob, false);
                    }
                }
            }
        }
    }

    /// Whether the machine knows all that the payload may read, and it could be read.
    async fn fetch_planned(&mut self, payload: &Bytes) -> bool {
        let history = Arc::clone(&self.history);
        let mut next = InFlight { payload: payload.clone(), summary: None };
        let mut blobs = EntryBlobs::new(&history);
        loop {
            self.forget_answered();
            let PrefetchPlan::Blobs(missing) =
                self.cell.read(|machine| machine.plan_prefetch(&mut next, &self.in_flight, &blobs))
            else {
                return false;
            };
            if missing.is_empty() {
                return true;
            }
            if !blobs.fetch(missing).await.unwrap_or(false) {
                return false;
            }
        }
    }
}
