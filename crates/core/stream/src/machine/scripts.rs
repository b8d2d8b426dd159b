//! Replaces the scripts of a batch by what they did, so that only the leader runs them.
//!
//! The leader applies the whole batch to a clone of its machine, and records the writes and the outcome of each script as an
//! [`Evaluated`]. Those hold only for that very state, so they carry the machine's position. At any other position, and if a
//! script has reached the log as it was sent, no part of the batch is applied, and the routers send the parts again.
//!
//! A machine counts its position only from the first such batch on. Until then, its leader does not even look for scripts.

use std::collections::BTreeMap;

use rivermark_commands::codec::{encode_command, encode_outcome};
use rivermark_commands::command::{Evaluated, Route, ScriptCall, Step};
use rivermark_commands::script::ScriptLimit;
use rivermark_commands::{
    Batch, BlobResult, Blobs, Command, MissingBlob, Outcome, Part, Rejection, Unreadable,
};
use rivermark_types::limits::{BATCH_BYTES_MAX, BATCH_BYTES_TARGET, SCRIPT_OUTPUT_BYTES_MAX};
use rivermark_types::{SLOT_COUNT, Slot, UnixMillis};

use crate::bounds::contains;
use crate::commands::transaction::{self, evaluated};
use crate::commands::{self, Change};
use crate::damage;
use crate::machine::Machine;
use crate::machine::decoded::DecodedBatch;
use crate::queries;

/// Once the scripts of a batch have produced this much, the others wait for the next batch.
const OUTPUT_BYTES_TARGET: usize = 4 * BATCH_BYTES_TARGET;

pub trait Interpret {
    /// # Errors
    /// The script has not finished, and nothing of it may be written.
    fn run(&mut self, call: &ScriptCall, shard: &mut ScriptShard<'_, '_>) -> Result<Outcome, Abort>;

    /// Whether another script may begin in this batch.
    fn has_time(&self) -> bool;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Abort {
    Refused(Rejection),
    Missing(MissingBlob),
}

impl From<ScriptLimit> for Abort {
    fn from(limit: ScriptLimit) -> Self {
        Self::Refused(Rejection::ScriptExceeded(limit))
    }
}

/// The shard as a script sees it.
pub struct ScriptShard<'a, 'c> {
    change: &'a mut Change<'c>,
    recording: &'a mut Recording,
}

/// What a script, or a transaction with scripts, has done so far.
#[derive(Default)]
struct Recording {
    writes: Vec<Command>,
    /// The writes and outcomes so far, to know their size.
    encoded: Vec<u8>,
    /// What the shard stored before the first write.
    memory_bytes: usize,
    has_used_key: bool,
    /// How many scripts of a transaction have run.
    scripts: usize,
}

impl ScriptShard<'_, '_> {
    /// Time stands still during a batch.
    pub fn now(&self) -> UnixMillis {
        self.change.stamp
    }

    /// The cluster version, as far as the shard's log has recorded it.
    pub fn version(&self) -> u32 {
        self.change.version()
    }

    /// Runs one call of a script.
    ///
    /// # Errors
    /// The call must wait, is refused for load, concerns another shard, or exceeds a limit.
    pub fn execute(&mut self, call: &ScriptCall, step: Step) -> Result<Outcome, Abort> {
        self.check_slots(call, &step)?;
        let memory_max = call.limits.memory_bytes as usize;
        let reservations = &self.change.cross_shard.reservations;
        if let Some(message_id) = reservations.blocking(step.reach(), step.keys()) {
            return Err(Abort::Refused(Rejection::Reserved(message_id)));
        }
        if matches!(&step, Step::Command(command) if command.needs_memory()) {
            if call.is_router_full && !call.ignores_maxmemory {
                return Err(Abort::Refused(Rejection::OutOfMemory));
            }
            let counted = if call.ignores_maxmemory { 0 } else { self.recording.memory_bytes as u64 };
            if let Some(shortage) = self.change.bounds.shortage(counted, self.now()) {
                return Err(Abort::Refused(shortage));
            }
        }
        let outcome = self.apply(step)?;
        let grown = self.change.memory_bytes().saturating_sub(self.recording.memory_bytes);
        if grown.max(outcome.bulk_bytes()) > memory_max {
            Err(ScriptLimit::Memory.into())
        } else {
            Ok(outcome)
        }
    }

    /// A call without keys, such as KEYS, concerns all slots.
    fn check_slots(&mut self, call: &ScriptCall, step: &Step) -> Result<(), Abort> {
        let bounds = &*self.change.bounds;
        let slots = if bounds.accept_any_key() { &call.initial_slots } else { &bounds.slots };
        if step.keys().next().is_none() && slots.iter().map(width).sum::<usize>() < SLOT_COUNT.into() {
            return Err(Abort::Refused(Rejection::ScriptCrossesShards { first_key: None }));
        }
        for key in step.keys() {
            if !contains(slots, key.slot()) {
                let is_first = !self.recording.has_used_key && call.keys.is_empty();
                return Err(Abort::Refused(Rejection::ScriptCrossesShards {
                    first_key: is_first.then(|| key.detached()),
                }));
            }
            self.recording.has_used_key = true;
        }
        Ok(())
    }

    fn apply(&mut self, step: Step) -> Result<Outcome, Abort> {
        let outcome = match step {
            Step::Query(query) => queries::answer(&self.change.view(), &query),
            Step::Command(command) => {
                if let Some(rejection) = self.change.queues.refusal(&command) {
                    return Err(Abort::Refused(rejection));
                }
                encode_command(&command, &mut self.recording.encoded);
                self.check_output()?;
                let outcome = commands::apply(self.change, &command);
                self.recording.writes.push(command);
                outcome
            }
        };
        match outcome.map_err(Abort::Missing)? {
            Outcome::Rejected(rejection) if rejection.depends_on_load() => Err(Abort::Refused(rejection)),
            outcome => Ok(outcome),
        }
    }

    /// Runs a step of a transaction.
    fn run_step(&mut self, step: &Step, interpreter: &mut dyn Interpret) -> Result<Outcome, Abort> {
        if let Step::Command(Command::Script(call)) = step {
            return self.run_script(call, interpreter);
        }
        let outcome = self.apply(step.clone())?;
        self.counted(outcome)
    }

    fn run_script(&mut self, call: &ScriptCall, interpreter: &mut dyn Interpret) -> Result<Outcome, Abort> {
        let outcome = interpreter.run(call, self)?;
        self.recording.scripts += 1;
        self.counted(outcome)
    }

    fn counted(&mut self, outcome: Outcome) -> Result<Outcome, Abort> {
        encode_outcome(&outcome, &mut self.recording.encoded);
        self.check_output().map(|()| outcome)
    }

    fn check_output(&self) -> Result<(), Abort> {
        if self.recording.encoded.len() > SCRIPT_OUTPUT_BYTES_MAX {
            Err(ScriptLimit::Output.into())
        } else {
            Ok(())
        }
    }

    /// Whether this is the first script of its command. The scripts of a transaction share one limit of time.
    pub fn is_first_script(&self) -> bool {
        self.recording.scripts == 0
    }
}

impl Recording {
    /// Runs a script, or a transaction with scripts.
    fn run(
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
            return ScriptShard { change, recording: self }.run_script(call, interpreter);
        }
        let Command::Transaction(whole) = command else { unreachable!("the command has a script") };
        if transaction::has_changed_watch(change, whole) {
            return Ok(Outcome::WatchFailed);
        }
        let outcomes = transaction::run_steps(change, &whole.steps, |change, step| {
            ScriptShard { change, recording: self }.run_step(step, interpreter)
        })?;
        Ok(Outcome::Transaction(outcomes))
    }
}

fn width((first, last): &(Slot, Slot)) -> usize {
    usize::from(last.get() - first.get()) + 1
}

/// The scripts of one batch.
struct Evaluation<'a> {
    machine: &'a Machine,
    decoded: &'a DecodedBatch<'a>,
    unreadable: &'a Unreadable,
    interpreter: &'a mut dyn Interpret,
    /// By the index of the command.
    results: BTreeMap<usize, Evaluated>,
    output_bytes: usize,
    /// Set when the clone has writes of a script that was aborted. The batch is then applied to a new one.
    is_tainted: bool,
}

impl Evaluation<'_> {
    fn on_script(&mut self, change: &mut Change<'_>, index: usize) -> BlobResult<Outcome> {
        if let Some(known) = self.results.get(&index) {
            return evaluated::apply(change, known);
        }
        let is_first = self.results.is_empty();
        if !is_first && !self.has_capacity() || self.is_tainted {
            return Ok(Outcome::Rejected(Rejection::Skipped));
        }
        let mut recording = Recording { memory_bytes: change.memory_bytes(), ..Recording::default() };
        let result =
            recording.run(change, self.decoded.route(index), &self.decoded.commands[index], self.interpreter);
        let Recording { writes, encoded, .. } = recording;
        let position = self.machine.position;
        let rejection = match result {
            Ok(outcome) if self.fits(encoded.len()) => {
                self.output_bytes += encoded.len();
                self.results.insert(index, Evaluated { position, writes, outcome: outcome.clone() });
                return Ok(outcome);
            }
            Ok(_) if is_first => Rejection::ScriptExceeded(ScriptLimit::Output),
            Ok(_) => Rejection::Skipped,
            Err(Abort::Refused(rejection)) => rejection,
            Err(Abort::Missing(missing)) => self.damage(missing, change.context.blobs)?,
        };
        self.is_tainted = !writes.is_empty();
        self.results.insert(index, Evaluated::refusal(position, rejection.clone()));
        Ok(Outcome::Rejected(rejection))
    }

    fn has_capacity(&self) -> bool {
        self.output_bytes < OUTPUT_BYTES_TARGET && self.interpreter.has_time()
    }

    /// Whether the log entry has room for more output.
    fn fits(&self, bytes: usize) -> bool {
        let sent: usize = self.decoded.batch.parts.iter().map(|part| part.commands.len()).sum();
        if sent + self.output_bytes + bytes <= BATCH_BYTES_MAX {
            return true;
        }
        let mut others = Vec::new();
        for command in self.decoded.commands.iter().filter(|command| !command.has_script()) {
            encode_command(command, &mut others);
        }
        others.len() + self.output_bytes + bytes <= BATCH_BYTES_MAX
    }

    /// The answer for a script that needs an unreadable blob. It waits as long as a replica may still have that.
    fn damage(&self, missing: MissingBlob, blobs: &dyn Blobs) -> BlobResult<Rejection> {
        let is_lost = self.unreadable.is_lost(missing)?;
        let neighbours = if is_lost { &self.unreadable.lost } else { &self.unreadable.suspected };
        let locations = damage::locate_around(self.machine, missing.0, neighbours, blobs);
        let lost = locations
            .iter()
            .find(|location| is_lost || damage::recorded_range(self.machine, location).is_some());
        Ok(lost.map_or(Rejection::Skipped, |lost| Rejection::EntriesDamaged(lost.first, lost.last)))
    }
}

/// Returns the batch to propose as the machine's next one. A script that has not run is skipped, so that its router sends it again.
///
/// # Errors
/// A blob is missing that is not known to be unreadable.
pub fn evaluate(
    machine: &Machine,
    batch: &Batch,
    unreadable: &Unreadable,
    blobs: &dyn Blobs,
    interpreter: &mut dyn Interpret,
) -> BlobResult<Batch> {
    let decoded = &DecodedBatch::new(batch);
    if !decoded.commands.iter().any(Command::has_script) {
        return Ok(batch.clone());
    }
    if machine.missing_for(decoded.with_migration()).is_some() {
        return evaluate(machine, &separate_attach(machine, batch), unreadable, blobs, interpreter);
    }
    let mut evaluation = Evaluation {
        machine,
        decoded,
        unreadable,
        interpreter,
        results: BTreeMap::new(),
        output_bytes: 0,
        is_tainted: false,
    };
    loop {
        let mut clone = machine.clone();
        clone.keyspace.is_scratch = true;

        let applied =
            clone.apply_with(decoded, blobs, &mut |change, index| evaluation.on_script(change, index));
        // The leader's next check takes out the command that needs this blob.
        if let Err(missing) = applied {
            unreadable.is_lost(missing)?;
        }
        if !std::mem::take(&mut evaluation.is_tainted) {
            break;
        }
    }
    let mut parts = Vec::new();
    let mut first = 0;
    for part in &batch.parts {
        parts.push(part.map_commands(|index, command| {
            if command.has_script() {
                let result = evaluation.results.remove(&(first + index));
                let skipped = || Evaluated::refusal(machine.position, Rejection::Skipped);
                *command = Command::Evaluated(Box::new(result.unwrap_or_else(skipped)));
            }
        }));
        first += part.count as usize;
    }
    Ok(Batch { stamp: batch.stamp, parts })
}

/// Only the applier can get a slot image, so a batch cannot have both scripts and an Attach. Whichever comes later is skipped, because
/// that also skips the rest of its session.
fn separate_attach(machine: &Machine, batch: &Batch) -> Batch {
    let is_attach = |command: &Command| machine.missing_for(std::slice::from_ref(command)).is_some();
    let mut commands = batch.parts.iter().flat_map(Part::iter).flatten();
    let attach_is_first =
        commands.find(|it| it.has_script() || is_attach(it)).is_some_and(|first| is_attach(&first));
    let skip_later = |_, command: &mut Command| {
        let is_later = if attach_is_first { command.has_script() } else { is_attach(command) };
        if is_later {
            *command = Command::Evaluated(Box::new(Evaluated::refusal(machine.position, Rejection::Skipped)));
        }
    };
    Batch {
        stamp: batch.stamp,
        parts: batch.parts.iter().map(|part| part.map_commands(skip_later)).collect(),
    }
}
