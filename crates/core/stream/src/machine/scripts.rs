//! Replaces the scripts of a batch by what they did, so that only the leader runs them.
//!
//! The leader applies the whole batch to a clone of its machine, and records the writes and the outcome of each script as an
//! [`Evaluated`]. Those hold only for that very state, so they carry the machine's position. At any other position, and if a
//! script has reached the log as it was sent, no part of the batch is applied, and the routers send the parts again.
//!
//! A machine has a position only from the first such batch on. Until then, its leader does not even look for scripts.

mod progress;
mod shard;
mod waiting_sessions;

use std::collections::{BTreeMap, BTreeSet};

use rivermark_commands::codec::encode_command;
use rivermark_commands::command::{Evaluated, Route, ScriptCall};
use rivermark_commands::script::ScriptLimit;
use rivermark_commands::{
    Batch, BlobResult, Blobs, Command, MissingBlob, Outcome, Part, Rejection, Unreadable,
};
use rivermark_types::limits::{BATCH_BYTES_TARGET, EXTENDED_BATCH_BYTES_MAX};
use rivermark_types::{SessionId, UnixMillis};

use self::shard::Recording;
pub use self::shard::{Earned, ScriptShard, SizeLimits};
pub use self::waiting_sessions::WaitingSessions;
use crate::commands::Change;
use crate::commands::transaction::evaluated;
use crate::damage;
use crate::machine::Machine;
use crate::machine::decoded::DecodedBatch;

/// The output of a batch from which its other scripts wait for the next batch.
const OUTPUT_BYTES_TARGET: usize = 4 * BATCH_BYTES_TARGET;

pub trait Interpret {
    /// Prepares for a command. The scripts of a transaction are one command, and share the cap on their time.
    ///
    /// # Errors
    /// The source of one of them is missing.
    fn begin_command(&mut self, command: &Command) -> Result<(), Abort>;

    /// Runs one script.
    ///
    /// # Errors
    /// The script has not finished, and nothing of it may be written.
    fn run(&mut self, call: &ScriptCall, shard: &mut ScriptShard<'_, '_>) -> Result<Outcome, Abort>;

    /// Learns that the command is refused, and returns what its client is to be told.
    fn refuse(&mut self, rejection: Rejection) -> Rejection;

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

/// The scripts of one batch.
struct Evaluation<'a> {
    machine: &'a Machine,
    decoded: &'a DecodedBatch<'a>,
    unreadable: &'a Unreadable,
    interpreter: &'a mut dyn Interpret,
    waiting: &'a mut WaitingSessions,
    /// The session that may run a script although the batch has had its time, and those that have run one.
    favoured: Option<SessionId>,
    served: BTreeSet<SessionId>,
    /// What the scripts did, by the index of the command.
    results: BTreeMap<usize, Evaluated>,
    output_bytes: usize,
    /// Whether the clone has writes of a script that was aborted. The batch is then applied to a new one.
    is_tainted: bool,
}

impl Evaluation<'_> {
    fn on_script(&mut self, change: &mut Change<'_>, index: usize) -> BlobResult<Outcome> {
        if let Some(known) = self.results.get(&index) {
            return evaluated::apply(change, known);
        }
        if self.is_tainted {
            return Ok(Outcome::Rejected(Rejection::Skipped));
        }
        let command = &self.decoded.commands[index];
        let is_first = self.results.is_empty();
        if !self.take_turn(self.session_of(index), is_first) {
            return Ok(self.refuse(index, Rejection::Postponed));
        }
        let mut recording = Recording::new(change);
        let begun = self.interpreter.begin_command(command);
        let result =
            begun.and_then(|()| recording.run(change, self.decoded.route(index), command, self.interpreter));
        let position = self.machine.position;
        let rejection = match result {
            Ok(outcome) if self.fits(recording.output_bytes) => {
                self.output_bytes += recording.output_bytes;
                let writes = recording.into_writes();
                self.results.insert(index, Evaluated { position, writes, outcome: outcome.clone() });
                return Ok(outcome);
            }
            Ok(_) if is_first => Rejection::ScriptExceeded(ScriptLimit::Output),
            Ok(_) => Rejection::Postponed,
            Err(Abort::Refused(rejection)) => rejection,
            Err(Abort::Missing(missing)) => self.damage(missing, change.context.blobs)?,
        };
        let rejection = self.interpreter.refuse(rejection);
        self.is_tainted = recording.has_written();
        Ok(self.refuse(index, rejection))
    }

    fn refuse(&mut self, index: usize, rejection: Rejection) -> Outcome {
        self.results.insert(index, Evaluated::refusal(self.machine.position, rejection.clone()));
        Outcome::Rejected(rejection)
    }

    /// Whether a script of this session may begin.
    fn take_turn(&mut self, session: SessionId, is_first: bool) -> bool {
        let is_favoured = self.favoured == Some(session) && !self.served.contains(&session);
        let has_time = is_favoured || self.interpreter.has_time();
        let may_begin = is_first || has_time && self.output_bytes < OUTPUT_BYTES_TARGET;
        if may_begin {
            self.served.insert(session);
            self.waiting.note_served(session);
        } else if !self.served.contains(&session) {
            self.waiting.note_postponed(session);
        }
        may_begin
    }

    fn session_of(&self, mut index: usize) -> SessionId {
        for part in &self.decoded.batch.parts {
            match index.checked_sub(part.count as usize) {
                Some(rest) => index = rest,
                None => return part.session,
            }
        }
        unreachable!("the command is in the batch")
    }

    /// Whether the log entry has room for more output.
    fn fits(&self, bytes: usize) -> bool {
        let sent: usize = self.decoded.batch.parts.iter().map(|part| part.commands.len()).sum();
        if sent + self.output_bytes + bytes <= EXTENDED_BATCH_BYTES_MAX {
            return true;
        }
        let mut others = Vec::new();
        for command in self.decoded.commands.iter().filter(|command| !command.has_script()) {
            encode_command(command, &mut others);
        }
        others.len() + self.output_bytes + bytes <= EXTENDED_BATCH_BYTES_MAX
    }

    /// Returns the answer for a script that needs an unreadable blob. It waits as long as a replica may still have that.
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

/// Returns the batch to propose as the machine's next one, and the machine behind it if that is known. A script that has not run is
/// skipped, so that its router sends it again.
///
/// # Errors
/// A blob is missing that is not known to be unreadable.
pub fn evaluate(
    machine: &Machine,
    batch: &Batch,
    unreadable: &Unreadable,
    blobs: &dyn Blobs,
    interpreter: &mut dyn Interpret,
    waiting: &mut WaitingSessions,
) -> BlobResult<(Batch, Option<Machine>)> {
    let decoded = &DecodedBatch::new(batch);
    if !decoded.commands.iter().any(Command::has_script) {
        return Ok((batch.clone(), None));
    }
    if machine.missing_for(decoded.with_migration()).is_some() {
        return evaluate(machine, &separate_attach(machine, batch), unreadable, blobs, interpreter, waiting);
    }
    let mut evaluation = Evaluation {
        machine,
        decoded,
        unreadable,
        interpreter,
        favoured: waiting.next(|session| batch.parts.iter().any(|part| part.session == session)),
        waiting,
        served: BTreeSet::new(),
        results: BTreeMap::new(),
        output_bytes: 0,
        is_tainted: false,
    };
    let mut after = loop {
        let mut clone = machine.clone();
        clone.keyspace.is_scratch = true;

        let applied =
            clone.apply_with(decoded, blobs, &mut |change, index| evaluation.on_script(change, index));
        // The leader's next check takes out the command that needs this blob.
        if let Err(missing) = &applied {
            unreadable.is_lost(*missing)?;
        }
        if !std::mem::take(&mut evaluation.is_tainted) {
            break (applied.is_ok() && machine.has_chained_positions()).then_some(clone);
        }
    };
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
    let evaluated = Batch { stamp: batch.stamp, parts };
    if let Some(after) = &mut after {
        after.advance_position(Some(&evaluated));
    }
    Ok((evaluated, after))
}

/// The outcome of a read-only script that has run outside the log.
pub struct Read {
    pub outcome: Outcome,
    /// Whether the outcome holds only as part of a log entry, because the script has called TIME or published.
    pub has_written: bool,
}

/// Runs a read-only script on a clone. The caller checks the slot epoch, as for any query.
///
/// # Errors
/// A blob is missing.
pub fn read(
    clone: &mut Machine,
    now: UnixMillis,
    call: &ScriptCall,
    blobs: &dyn Blobs,
    interpreter: &mut dyn Interpret,
) -> BlobResult<Read> {
    let command = Command::Script(Box::new(call.clone()));
    let route = Route { slot_epoch: clone.slot_epoch(), ..Route::default() };
    clone.keyspace.is_scratch = true;
    let ((result, has_written), ..) = clone.change(now, blobs, |change, _| {
        let mut recording = Recording::new(change);
        let begun = interpreter.begin_command(&command);
        let result = begun.and_then(|()| recording.run(change, &route, &command, interpreter));
        Ok((result, recording.has_written()))
    })?;
    match result {
        Ok(outcome) => Ok(Read { outcome, has_written }),
        Err(Abort::Refused(rejection)) => {
            Ok(Read { outcome: Outcome::Rejected(interpreter.refuse(rejection)), has_written: false })
        }
        Err(Abort::Missing(missing)) => Err(missing),
    }
}

/// Skips either the scripts or the Attach of a batch that has both, because only the applier can get a slot image. Whichever comes later
/// is skipped, because that also skips the rest of its session.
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
