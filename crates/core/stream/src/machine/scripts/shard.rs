//! The shard as a script sees it. It applies the script's calls, records the writes, and enforces the limits on sizes.

use rivermark_commands::codec::{encode_command, encode_outcome};
use rivermark_commands::command::{PackedWrites, Route, ScriptCall, Step};
use rivermark_commands::limit::FullDatabase;
use rivermark_commands::script::{Publish, ScriptLimit};
use rivermark_commands::{Command, Outcome, Query, Rejection};
use rivermark_types::limits::SCRIPT_OUTPUT_BYTES_MAX;
use rivermark_types::{SLOT_COUNT, Slot, StreamKey, UnixMillis};

use super::progress::Progress;
use super::{Abort, Interpret};
use crate::bounds::contains;
use crate::commands::{self, Change, transaction};
use crate::{queries, sizes};

/// How many writes stay decoded. Later ones are packed.
const DECODED_WRITES_MAX: usize = 1024;

/// The limits on sizes that the leader has set for a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SizeLimits {
    /// The limit on memory, which grows from the first to the second as the script works through existing data.
    pub memory_bytes: (usize, usize),
    pub output_bytes: usize,
    /// The size up to which the script may make the shard grow while a replica is short of memory or disk space.
    pub stored_bytes_when_short: usize,
}

/// What a script may use by now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Earned {
    /// The existing data that its command has worked through.
    pub work_bytes: usize,
    pub memory_bytes: usize,
    pub reply_bytes: usize,
}

pub struct ScriptShard<'a, 'c> {
    change: &'a mut Change<'c>,
    recording: &'a mut Recording,
    /// Whether this script has removed data. It may then go on writing in a full shard, so that workers can drain a queue.
    has_removed: bool,
}

/// What a script, or a transaction with scripts, has done so far.
pub(super) struct Recording {
    writes: Vec<Command>,
    packed: Vec<u8>,
    /// The encoded size of the writes and the outcomes.
    pub output_bytes: usize,
    /// A buffer for measuring those.
    scratch: Vec<u8>,
    /// What the shard stored before the first write.
    stored_bytes: usize,
    /// The databases that were at a limit then.
    full_databases: Vec<FullDatabase>,
    has_used_key: bool,
    limits: SizeLimits,
    progress: Progress,
}

impl ScriptShard<'_, '_> {
    /// Returns the reply to TIME, in microseconds. All scripts of a batch have one stamp, but programs make ids from TIME. So each
    /// call of this returns a later time than the one before it, also at a new leader.
    pub fn next_time_us(&mut self) -> u64 {
        let micros = self.now().get().saturating_mul(1000).max(self.change.script_time_us.saturating_add(1));
        *self.change.script_time_us = micros;
        self.recording.add_write(Command::ScriptTime(micros));
        micros
    }

    /// Returns the cluster version, as far as the shard's log has recorded it.
    pub fn version(&self) -> u32 {
        self.change.version()
    }

    pub fn stored_bytes(&self) -> usize {
        self.change.memory_bytes()
    }

    /// Returns the rejection for writes that need memory, if a replica's machine is short of memory or disk space.
    pub fn shortage(&self) -> Option<Rejection> {
        self.change.bounds.shortage(0, self.now())
    }

    pub fn set_limits(&mut self, limits: SizeLimits) {
        self.recording.limits = limits;
    }

    pub fn earned(&self) -> Earned {
        let Recording { limits, progress, output_bytes, .. } = &*self.recording;
        let (initial, cap) = limits.memory_bytes;
        Earned {
            work_bytes: progress.work_bytes(),
            memory_bytes: initial.saturating_add(progress.memory_bytes()).min(cap),
            reply_bytes: limits.output_bytes.saturating_sub(*output_bytes),
        }
    }

    /// Runs one call of a script.
    ///
    /// # Errors
    /// The call must wait, is refused for load, concerns another shard, or exceeds a limit.
    pub fn execute(&mut self, call: &ScriptCall, step: Step) -> Result<Outcome, Abort> {
        self.check_slots(call, &step)?;
        let reservations = &self.change.cross_shard.reservations;
        if let Some(message_id) = reservations.blocking(step.reach(), step.keys()) {
            return Err(Abort::Refused(Rejection::Reserved(message_id)));
        }
        let needs_memory = matches!(&step, Step::Command(command) if command.needs_memory());
        if needs_memory && !self.has_removed {
            self.check_room(call)?;
            self.check_database(&step)?;
        }
        let outcome = self.apply(step)?;
        let grown = self.stored_bytes().saturating_sub(self.recording.stored_bytes);
        if needs_memory
            && grown > 0
            && self.stored_bytes() > self.recording.limits.stored_bytes_when_short
            && let Some(shortage) = self.shortage()
        {
            return Err(Abort::Refused(shortage));
        }
        if grown.max(outcome.bulk_bytes()) > self.earned().memory_bytes {
            Err(ScriptLimit::Memory.into())
        } else {
            Ok(outcome)
        }
    }

    /// Adds a message to the writes, and returns its number.
    ///
    /// # Errors
    /// The output is too large.
    pub fn publish(&mut self, message: Publish) -> Result<u64, Abort> {
        let number = *self.change.published;
        // The clone's effects are dropped, so it only counts the message.
        *self.change.published += 1;
        self.recording.add_write(Command::Publish(message));
        self.recording.check_output().map(|()| number)
    }

    fn now(&self) -> UnixMillis {
        self.change.stamp
    }

    fn check_room(&self, call: &ScriptCall) -> Result<(), Abort> {
        if call.is_router_full && !call.ignores_maxmemory {
            return Err(Abort::Refused(Rejection::OutOfMemory));
        }
        let counted = if call.ignores_maxmemory { 0 } else { self.recording.stored_bytes as u64 };
        self.change
            .bounds
            .shortage(counted, self.now())
            .map_or(Ok(()), |shortage| Err(Abort::Refused(shortage)))
    }

    /// The flag `allow-oom` does not count here, because any user could lift a limit with it.
    fn check_database(&self, step: &Step) -> Result<(), Abort> {
        let grows = |full: &&FullDatabase| matches!(step, Step::Command(command) if command.grows(**full));
        match self.recording.full_databases.iter().find(grows) {
            Some(full) => Err(Abort::Refused(Rejection::DatabaseFull(full.database, full.limit))),
            None => Ok(()),
        }
    }

    /// Checks that the shard has the call's slots. A call without keys, such as KEYS, concerns all slots.
    fn check_slots(&mut self, call: &ScriptCall, step: &Step) -> Result<(), Abort> {
        let bounds = &*self.change.bounds;
        let slots = if bounds.accept_any_key() { &call.initial_slots } else { &bounds.slots };
        if step.keys().next().is_none() && slots.iter().map(width).sum::<usize>() < SLOT_COUNT.into() {
            return Err(Abort::Refused(Rejection::ScriptCrossesShards { first_key: None }));
        }
        for key in step.keys() {
            if !contains(slots, key.slot()) {
                let is_first = !self.recording.has_used_key && call.keys.is_empty();
                let own = call.keys.first().or(call.routing_key.as_ref());
                return Err(Abort::Refused(match own {
                    Some(own) if !is_first => {
                        Rejection::ScriptUsesOtherShard(Box::new((own.detached(), key.detached())))
                    }
                    _ => Rejection::ScriptCrossesShards { first_key: is_first.then(|| key.detached()) },
                }));
            }
            self.recording.has_used_key = true;
        }
        Ok(())
    }

    fn apply(&mut self, step: Step) -> Result<Outcome, Abort> {
        let outcome = match step {
            Step::Query(query) => self.read(&query)?,
            Step::Command(command) => self.write(command)?,
        };
        match outcome {
            Outcome::Rejected(rejection) if rejection.depends_on_load() => Err(Abort::Refused(rejection)),
            outcome => Ok(outcome),
        }
    }

    fn read(&mut self, query: &Query) -> Result<Outcome, Abort> {
        let outcome = queries::answer(&self.change.view(), query).map_err(Abort::Missing)?;
        let key = query.keys().next();
        let size = self.size_of(key);
        self.recording.progress.note_read(hash_of(key), size, size_as_stored(&outcome));
        Ok(outcome)
    }

    fn write(&mut self, mut command: Command) -> Result<Outcome, Abort> {
        if let Some(rejection) = self.change.queues.refusal(&command) {
            return Err(Abort::Refused(rejection));
        }
        // Job queues delete half a dozen keys for each job, of which most do not exist. They would fill the log entry.
        if let Command::Delete(keys) = &mut command {
            keys.retain(|key| self.change.keyspace.contains(key));
            if keys.is_empty() {
                return Ok(Outcome::Integer(0));
            }
        }
        let mut sizes: Vec<_> = command.keys().map(|key| (Some(key), self.size_of(Some(key)))).collect();
        if sizes.is_empty() {
            sizes.push((None, self.size_of(None)));
        }
        let outcome = commands::apply(self.change, &command);
        for (key, before) in sizes {
            let after = self.size_of(key);
            self.has_removed |= after < before;
            self.recording.progress.note_write(hash_of(key), before, after);
        }
        self.recording.add_write(command);
        self.recording.check_output()?;
        outcome.map_err(Abort::Missing)
    }

    /// Returns the size of a key, or of the whole shard. A deleted entry keeps its memory until its block is removed, so entries count too.
    fn size_of(&self, key: Option<&StreamKey>) -> usize {
        let Some(key) = key else { return self.stored_bytes() };
        self.change.keyspace.object(key).map_or(0, |object| {
            object.memory_bytes()
                + object.stream().map_or(0, |stream| stream.length() as usize * sizes::MEMBER)
        })
    }
}

impl Recording {
    pub fn new(change: &Change<'_>) -> Self {
        Self {
            writes: Vec::new(),
            packed: Vec::new(),
            output_bytes: 0,
            scratch: Vec::new(),
            stored_bytes: change.memory_bytes(),
            full_databases: change.bounds.full_databases(change.keyspace).collect(),
            has_used_key: false,
            // A transaction may begin with other steps than scripts.
            limits: SizeLimits {
                memory_bytes: (0, 0),
                output_bytes: SCRIPT_OUTPUT_BYTES_MAX,
                stored_bytes_when_short: 0,
            },
            progress: Progress::default(),
        }
    }

    /// Runs a script, or a transaction with scripts.
    pub fn run(
        &mut self,
        change: &mut Change<'_>,
        route: &Route,
        command: &Command,
        interpreter: &mut dyn Interpret,
    ) -> Result<Outcome, Abort> {
        if let Some(rejection) = change.refusal(route, command) {
            return Err(Abort::Refused(rejection));
        }
        if let Command::Script(call) = command {
            return self.run_script(change, call, interpreter);
        }
        let Command::Transaction(whole) = command else { unreachable!("the command has a script") };
        if transaction::has_changed_watch(change, whole) {
            return Ok(Outcome::WatchFailed);
        }
        let outcomes = transaction::run_steps(change, &whole.steps, |change, step| {
            if let Step::Command(Command::Script(call)) = step {
                return self.run_script(change, call, interpreter);
            }
            let outcome = ScriptShard { change, recording: self, has_removed: false }.apply(step.clone())?;
            self.counted(outcome)
        })?;
        Ok(Outcome::Transaction(outcomes))
    }

    pub fn has_written(&self) -> bool {
        !self.writes.is_empty()
    }

    pub fn into_writes(mut self) -> Vec<Command> {
        if !self.packed.is_empty() {
            self.writes.push(Command::Packed(PackedWrites { encoded: self.packed.into() }));
        }
        self.writes
    }

    fn run_script(
        &mut self,
        change: &mut Change<'_>,
        call: &ScriptCall,
        interpreter: &mut dyn Interpret,
    ) -> Result<Outcome, Abort> {
        let outcome =
            interpreter.run(call, &mut ScriptShard { change, recording: self, has_removed: false })?;
        self.counted(outcome)
    }

    fn add_write(&mut self, command: Command) {
        self.scratch.clear();
        encode_command(&command, &mut self.scratch);
        self.output_bytes += self.scratch.len();
        if self.writes.len() == DECODED_WRITES_MAX {
            self.packed.extend_from_slice(&self.scratch);
        } else {
            self.writes.push(command);
        }
    }

    fn counted(&mut self, outcome: Outcome) -> Result<Outcome, Abort> {
        self.scratch.clear();
        encode_outcome(&outcome, &mut self.scratch);
        self.output_bytes += self.scratch.len();
        self.check_output().map(|()| outcome)
    }

    fn check_output(&self) -> Result<(), Abort> {
        if self.output_bytes > self.limits.output_bytes { Err(ScriptLimit::Output.into()) } else { Ok(()) }
    }
}

fn width((first, last): &(Slot, Slot)) -> usize {
    usize::from(last.get() - first.get()) + 1
}

fn hash_of(key: Option<&StreamKey>) -> u64 {
    key.map_or(0, |key| key.position().get() ^ u64::from(key.database().get()))
}

/// Estimates what the data in the outcome of a read counts in its key.
fn size_as_stored(outcome: &Outcome) -> usize {
    let members = match outcome {
        Outcome::Value(value) => value.members(),
        Outcome::Entries(entries) => entries.len(),
        Outcome::Streams(read) => read.streams.iter().map(|stream| stream.entries.len()).sum(),
        _ => 1,
    };
    outcome.bulk_bytes() + members * sizes::MEMBER
}
