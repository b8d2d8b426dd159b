//! Runs the scripts of a batch at a shard's leader. Start reading at [`Runner`].
//!
//! `rivermark_stream::scripts` applies the batch to a clone of the machine, and `rivermark_lua` interprets. This crate joins the
//! two: it takes each call of a script through `rivermark_request`, as a connection would, and encodes its reply.

mod calls;
mod extension;
mod refusal;
mod sources;
#[cfg(test)]
mod tests;

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use rivermark_acl::Permissions;
use rivermark_cluster::User;
use rivermark_commands::command::ScriptCall;
use rivermark_commands::script::{KillSwitch, Publish, Script, ScriptOutcome};
use rivermark_commands::{
    Batch, BlobResult, Blobs, Command, EvaluatedBatch, Outcome, Part, Rejection, ScriptRunner, StateMachine,
    Unreadable,
};
pub use rivermark_lua::{Clock, Clocks, THREAD_STACK_BYTES};
use rivermark_lua::{Interpreter, Invocation};
use rivermark_protocol::Protocol;
use rivermark_stream::Machine;
use rivermark_stream::scripts::{self, Abort, Interpret, Read, ScriptShard, SizeLimits, WaitingSessions};
use rivermark_types::{StreamKey, UnixMillis};

use crate::calls::Calls;
use crate::extension::{Budget, ScriptId, Shortage, Withheld};
pub use crate::refusal::{Cause, Refusal};
pub use crate::sources::Sources;

/// The time after which no further script of a batch begins, so that the others get their replies.
const BATCH_TIME_TARGET: Duration = Duration::from_millis(100);

const CACHED_USERS_MAX: usize = 256;
/// How much of a name a [`Refusal`] has.
const REPORTED_NAME_BYTES_MAX: usize = 128;

pub type CountSubscribers = Box<dyn Fn(&Publish) -> u64 + Send + Sync>;

/// The interpreters of a node. It has as many as shards have ever run scripts at the same time.
pub struct Runner {
    pub sources: Sources,
    clocks: Clocks,
    idle: Mutex<Vec<Worker>>,
    withheld: Mutex<Withheld>,
    /// The memory that the machine had left a moment ago.
    spare_bytes: AtomicUsize,
    on_refusal: Box<dyn Fn(Refusal) + Send + Sync>,
    count_subscribers: OnceLock<CountSubscribers>,
}

struct Worker {
    interpreter: Interpreter,
    /// The permissions of users, by their encoding.
    permissions: BTreeMap<Bytes, Permissions>,
}

struct ShardRunner {
    runner: Arc<Runner>,
    shortage: Mutex<Shortage>,
    waiting: Mutex<WaitingSessions>,
}

/// Runs the scripts of one batch.
struct BatchRun<'a> {
    shard: &'a ShardRunner,
    worker: &'a mut Worker,
    kill_switch: &'a Arc<KillSwitch>,
    began: Duration,
    /// The sources of the current command, by their hashes.
    sources: BTreeMap<Bytes, Bytes>,
    /// The last script of the current command that has run.
    last: Option<LastScript>,
}

struct LastScript {
    id: ScriptId,
    first_key: Option<StreamKey>,
    budget: Budget,
    /// The limit on its memory when it ended.
    memory_bytes: u64,
}

impl Runner {
    pub fn new(clocks: Clocks, on_refusal: Box<dyn Fn(Refusal) + Send + Sync>) -> Self {
        let spare_bytes = AtomicUsize::new(usize::MAX);
        Self {
            sources: Sources::default(),
            clocks,
            idle: Mutex::default(),
            withheld: Mutex::default(),
            spare_bytes,
            on_refusal,
            count_subscribers: OnceLock::new(),
        }
    }

    pub fn for_shard(self: &Arc<Self>) -> Arc<dyn ScriptRunner> {
        Arc::new(ShardRunner::new(self))
    }

    /// See [`scripts::read`].
    ///
    /// # Errors
    /// A blob is missing.
    pub fn read(
        self: &Arc<Self>,
        clone: &mut Machine,
        now: UnixMillis,
        call: &ScriptCall,
        blobs: &dyn Blobs,
        kill_switch: &Arc<KillSwitch>,
    ) -> BlobResult<Read> {
        ShardRunner::new(self).with_run(kill_switch, |run| scripts::read(clone, now, call, blobs, run))
    }

    /// Sets the function that counts subscribers for the reply to PUBLISH.
    pub fn count_subscribers_with(&self, count: CountSubscribers) {
        self.count_subscribers.get_or_init(|| count);
    }

    /// Sets the memory that the machine has left. Limits are extended only as far as that allows.
    pub fn set_spare_memory(&self, bytes: u64) {
        self.spare_bytes.store(usize::try_from(bytes).unwrap_or(usize::MAX), Relaxed);
    }

    pub fn with_interpreter<T>(&self, work: impl FnOnce(&mut Interpreter) -> T) -> T {
        self.with_worker(|worker| work(&mut worker.interpreter))
    }

    fn with_worker<T>(&self, work: impl FnOnce(&mut Worker) -> T) -> T {
        let idle = self.idle.lock().expect("no holder panics").pop();
        let mut worker = idle.unwrap_or_else(|| Worker {
            interpreter: Interpreter::new(self.clocks.clone()),
            permissions: BTreeMap::new(),
        });
        // The scripts of a batch share one stack.
        let result = rivermark_lua::with_stack(|| work(&mut worker));
        self.idle.lock().expect("no holder panics").push(worker);
        result
    }

    fn now(&self) -> Duration {
        (self.clocks.elapsed)()
    }
}

impl ScriptRunner for ShardRunner {
    fn has_scripts(&self, payload: &Bytes) -> bool {
        let has_any =
            |batch: Batch| batch.parts.iter().flat_map(Part::iter).flatten().any(|it| it.has_script());
        Batch::decode(payload).is_ok_and(has_any)
    }

    fn evaluate(
        &self,
        machine: &dyn StateMachine,
        payload: &Bytes,
        unreadable: &Unreadable,
        blobs: &dyn Blobs,
        kill_switch: &Arc<KillSwitch>,
    ) -> BlobResult<EvaluatedBatch> {
        let machine: &Machine =
            (machine as &dyn Any).downcast_ref().expect("only stream shards have scripts");
        let batch = Batch::decode(payload).expect("the payload has scripts");
        let waiting = &mut self.waiting.lock().expect("no holder panics");
        let (evaluated, after) = self.with_run(kill_switch, |run| {
            scripts::evaluate(machine, &batch, unreadable, blobs, run, waiting)
        })?;
        Ok(EvaluatedBatch { payload: evaluated.encode(), after: after.map(|after| Box::new(after) as _) })
    }
}

impl ShardRunner {
    fn new(runner: &Arc<Runner>) -> Self {
        Self { runner: Arc::clone(runner), shortage: Mutex::default(), waiting: Mutex::default() }
    }

    fn with_run<T>(&self, kill_switch: &Arc<KillSwitch>, work: impl FnOnce(&mut BatchRun<'_>) -> T) -> T {
        self.runner.with_worker(|worker| {
            let began = self.runner.now();
            work(&mut BatchRun {
                shard: self,
                worker,
                kill_switch,
                began,
                sources: BTreeMap::new(),
                last: None,
            })
        })
    }

    /// Decides on the limits of a script, and gives the shard those that it enforces.
    fn budget(&self, id: &ScriptId, call: &ScriptCall, shard: &mut ScriptShard<'_, '_>) -> Budget {
        let runner = &self.runner;
        let now = runner.now();
        let shortage = shard.shortage();
        let is_withheld = runner.withheld.lock().expect("no holder panics").contains(id, now);
        // It may be a follower that is short of memory.
        let spare_bytes =
            if shortage == Some(Rejection::MemoryShort) { 0 } else { runner.spare_bytes.load(Relaxed) };
        let budget = Budget::new(call.limits, call.extension.caps, is_withheld, spare_bytes);
        let mut known = self.shortage.lock().expect("no holder panics");
        shard.set_limits(SizeLimits {
            memory_bytes: (budget.initial.memory_bytes as usize, budget.caps.memory_bytes as usize),
            output_bytes: budget.output_bytes,
            stored_bytes_when_short: known.stored_bytes_max(shortage.is_some(), shard.stored_bytes(), now),
        });
        budget
    }
}

impl Interpret for BatchRun<'_> {
    fn begin_command(&mut self, command: &Command) -> Result<(), Abort> {
        self.last = None;
        self.worker.interpreter.begin_command(Arc::clone(self.kill_switch));
        let known = &self.shard.runner.sources;
        self.sources.clear();
        for ScriptCall { script, .. } in command.script_calls() {
            if script.has_source() {
                known.remember(script);
                self.sources.insert(script.hash.clone(), script.source.clone());
            } else if !self.sources.contains_key(&script.hash) {
                let source = known.get(&script.hash).ok_or(Abort::Refused(Rejection::SourceMissing))?;
                self.sources.insert(script.hash.clone(), source);
            }
        }
        Ok(())
    }

    fn run(&mut self, call: &ScriptCall, shard: &mut ScriptShard<'_, '_>) -> Result<Outcome, Abort> {
        let id = ScriptId::of(call);
        let budget = self.shard.budget(&id, call, shard);
        let invocation = Invocation {
            script: &Script { hash: id.hash.clone(), source: self.sources[&id.hash].clone() },
            function: call.function.as_deref(),
            keys: call.keys.iter().map(|key| &key.name()[..]).collect(),
            arguments: call.arguments.iter().map(|argument| &argument[..]).collect(),
            protocol: if call.caller.is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 },
            seed: call.seed,
            time: (Duration::from_millis(budget.initial.time_ms), Duration::from_millis(budget.caps.time_ms)),
        };
        let Worker { interpreter, permissions } = self.worker;
        let permissions = call.caller.user.as_ref().map(|(_, encoded)| permissions_of(permissions, encoded));
        let mut calls = Calls::new(call, shard, permissions, &self.shard.runner);
        self.kill_switch.begin_script();
        let began = self.shard.runner.now();
        let reply = interpreter.run(&invocation, &mut calls);
        let is_killed = self.kill_switch.end_script();
        let report = calls.finish(self.shard.runner.now().saturating_sub(began));
        let memory_bytes = shard.earned().memory_bytes as u64;
        self.last = Some(LastScript { id, first_key: call.keys.first().cloned(), budget, memory_bytes });
        if is_killed {
            return Err(Abort::Refused(Rejection::ScriptKilled));
        }
        Ok(Outcome::Script(Box::new(ScriptOutcome { report: report?, reply: reply? })))
    }

    fn refuse(&mut self, rejection: Rejection) -> Rejection {
        let runner = &self.shard.runner;
        let Some(LastScript { id, first_key, budget, memory_bytes }) = self.last.take() else {
            return rejection;
        };
        if rejection.defers() || self.kill_switch.is_cancelled() {
            return rejection;
        }
        let (rejection, has_wasted_extension) =
            budget.judge(rejection, self.worker.interpreter.timer(), memory_bytes);
        if has_wasted_extension {
            runner.withheld.lock().expect("no holder panics").insert(&id, runner.now());
        }
        if let Some(cause) = Cause::of(&rejection) {
            let script = match &id.function {
                Some(name) => format!("function {}", reported(name)),
                None => format!("script {}", reported(&id.hash)),
            };
            (runner.on_refusal)(Refusal { script, key: first_key.map(|key| reported(key.name())), cause });
        }
        rejection
    }

    fn has_time(&self) -> bool {
        self.shard.runner.now() < self.began + BATCH_TIME_TARGET
    }
}

fn reported(name: &[u8]) -> String {
    name[..name.len().min(REPORTED_NAME_BYTES_MAX)].escape_ascii().to_string()
}

/// Decodes the permissions of a user, and caches them. A user whose rules this release does not know may do nothing.
fn permissions_of<'a>(cache: &'a mut BTreeMap<Bytes, Permissions>, encoded: &[u8]) -> &'a Permissions {
    if !cache.contains_key(encoded) {
        if cache.len() >= CACHED_USERS_MAX {
            cache.clear();
        }
        cache.insert(
            Bytes::copy_from_slice(encoded),
            Permissions::of(&User::decode(encoded).unwrap_or_default()),
        );
    }
    &cache[encoded]
}
