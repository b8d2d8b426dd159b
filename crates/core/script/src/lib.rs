//! Runs the scripts of a batch at a shard's leader. Start reading at [`Runner`].
//!
//! `rivermark_stream::scripts` applies the batch to a clone of the machine, and `rivermark_lua` interprets. This crate joins the
//! two: it takes each call of a script through `rivermark_request`, as a connection would, and encodes its reply.

mod calls;

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use rivermark_acl::Permissions;
use rivermark_cluster::User;
use rivermark_commands::command::ScriptCall;
use rivermark_commands::script::{ScriptLimit, ScriptLimits, ScriptOutcome};
use rivermark_commands::{Batch, BlobResult, Blobs, Outcome, Part, ScriptRunner, StateMachine, Unreadable};
use rivermark_lua::{Clock, Interpreter, Invocation};
use rivermark_protocol::Protocol;
use rivermark_stream::Machine;
use rivermark_stream::scripts::{self, Abort, Interpret, ScriptShard};

use crate::calls::Calls;

/// After this time no further script of a batch begins, so that the others get their replies.
const BATCH_TIME_TARGET: Duration = Duration::from_millis(100);

const CACHED_USERS_MAX: usize = 256;

/// The interpreters of a node. It has as many as shards have ever run scripts at the same time.
pub struct Runner {
    clock: Clock,
    idle: Mutex<Vec<Worker>>,
}

struct Worker {
    interpreter: Interpreter,
    /// By their encoding.
    permissions: BTreeMap<Bytes, Permissions>,
    clock: Clock,
    batch_began: Duration,
    command_began: Duration,
}

impl Runner {
    pub fn new(clock: Clock) -> Self {
        Self { clock, idle: Mutex::default() }
    }

    pub fn with_interpreter<T>(&self, work: impl FnOnce(&mut Interpreter) -> T) -> T {
        self.with_worker(|worker| work(&mut worker.interpreter))
    }

    fn with_worker<T>(&self, work: impl FnOnce(&mut Worker) -> T) -> T {
        let idle = self.idle.lock().expect("no holder panics").pop();
        let mut worker = idle.unwrap_or_else(|| Worker {
            interpreter: Interpreter::new(Arc::clone(&self.clock)),
            permissions: BTreeMap::new(),
            clock: Arc::clone(&self.clock),
            batch_began: Duration::ZERO,
            command_began: Duration::ZERO,
        });
        worker.batch_began = (self.clock)();
        // The scripts of a batch share one stack.
        let result = rivermark_lua::with_stack(|| work(&mut worker));
        self.idle.lock().expect("no holder panics").push(worker);
        result
    }
}

impl ScriptRunner for Runner {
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
    ) -> BlobResult<Bytes> {
        let machine: &Machine =
            (machine as &dyn Any).downcast_ref().expect("only stream shards have scripts");
        let batch = Batch::decode(payload).expect("the payload has scripts");
        Ok(self.with_worker(|worker| scripts::evaluate(machine, &batch, unreadable, blobs, worker))?.encode())
    }
}

impl Interpret for Worker {
    fn run(&mut self, call: &ScriptCall, shard: &mut ScriptShard<'_, '_>) -> Result<Outcome, Abort> {
        let now = (self.clock)();
        if shard.is_first_script() {
            self.command_began = now;
        }
        let used_ms = now.saturating_sub(self.command_began).as_millis() as u64;
        let invocation = Invocation {
            script: &call.script,
            function: call.function.as_deref(),
            keys: call.keys.iter().map(|key| &key.name()[..]).collect(),
            arguments: call.arguments.iter().map(|argument| &argument[..]).collect(),
            protocol: if call.caller.is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 },
            seed: call.seed,
            limits: ScriptLimits {
                time_ms: call.limits.time_ms.checked_sub(used_ms).ok_or(ScriptLimit::Time)?,
                ..call.limits
            },
        };
        let permissions =
            call.caller.user.as_ref().map(|(_, encoded)| permissions_of(&mut self.permissions, encoded));
        let mut calls = Calls::new(call, shard, permissions, &self.clock);
        let reply = self.interpreter.run(&invocation, &mut calls);
        let report = calls.finish()?;
        Ok(Outcome::Script(Box::new(ScriptOutcome { reply: reply?, report })))
    }

    fn has_time(&self) -> bool {
        (self.clock)() < self.batch_began + BATCH_TIME_TARGET
    }
}

/// A user whose rules this release does not know may do nothing.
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
