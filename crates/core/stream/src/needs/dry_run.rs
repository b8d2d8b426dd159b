//! Tries a batch on a copy of the machine, and takes out exactly those commands that need unreadable entries. Once committed, such
//! a command could be neither applied nor skipped.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rivermark_commands::command::{Evaluated, Fence, QueueCommand, Step};
use rivermark_commands::{
    Batch, BlobLocation, BlobResult, Blobs, Command, InFlight, MissingBlob, Part, PartBuilder, Rejection,
    Substitute, Unreadable,
};
use rivermark_types::{BlobRef, SessionId, Stamp, StreamKey, versions};

use crate::damage;
use crate::machine::Machine;
use crate::machine::decoded::DecodedBatch;
use crate::stream::blob::Position;

struct DryRun<'a> {
    /// The machine behind the batches in flight.
    initial: Machine,
    unreadable: &'a Unreadable,
    blobs: &'a dyn Blobs,
    /// What precedes the batch, for each stream.
    records: BTreeMap<StreamKey, QueueCommand>,
    stamp: Stamp,
    parts: Vec<Option<Part>>,
}

/// Implements [`rivermark_commands::Tiered::dry_run`].
pub(crate) fn dry_run(
    machine: &Machine,
    payload: &Bytes,
    earlier: &[InFlight],
    unreadable: &Unreadable,
    blobs: &dyn Blobs,
) -> BlobResult<Option<Substitute>> {
    let Ok(Batch { stamp, parts }) = Batch::decode(payload) else { return Ok(None) };
    let mut initial = machine.clone();
    initial.keyspace.is_scratch = true;
    for batch in earlier.iter().flat_map(|earlier| Batch::decode(&earlier.payload)) {
        if let Err(missing) = try_unless_attach(&mut initial, &batch, blobs) {
            // The payload will wait behind an amendment anyway.
            return unreadable.is_lost(missing).map(|_| None);
        }
    }
    let parts = parts.into_iter().map(Some).collect();
    let mut run = DryRun { initial, unreadable, blobs, records: BTreeMap::new(), stamp, parts };
    let mut is_changed = false;
    while let Some((missing, position)) = run.attempt()
        && run.avoid(missing, position)?
    {
        is_changed = true;
    }
    Ok(is_changed.then(|| Substitute {
        record: run.record().as_ref().map(Batch::encode),
        stamp,
        parts: run.parts,
    }))
}

/// Tries a batch, unless it has an Attach. Only the applier can get a slot image.
fn try_unless_attach(machine: &mut Machine, batch: &Batch, blobs: &dyn Blobs) -> BlobResult<()> {
    let decoded = DecodedBatch::new(batch);
    if machine.missing_for(decoded.with_migration()).is_none() {
        machine.apply_decoded(&decoded, blobs)?;
    }
    Ok(())
}

impl DryRun<'_> {
    /// Returns the batch that records the damage found so far. The record has no stamp of its own, so that no further timer is due
    /// in it.
    fn record(&self) -> Option<Batch> {
        let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
        for record in self.records.values() {
            part.push(&record.clone().into());
        }
        (part.count() > 0).then(|| Batch { stamp: Stamp::default(), parts: vec![part.finish()] })
    }

    /// Tries the batch, and returns which blob is missing where. `None` if it succeeds.
    fn attempt(&self) -> Option<(MissingBlob, Position)> {
        let mut machine = self.initial.clone();
        let parts = self.parts.iter().flatten().cloned().collect();
        let mut batches = self.record().into_iter().chain([Batch { stamp: self.stamp, parts }]);
        let missing =
            batches.try_for_each(|batch| try_unless_attach(&mut machine, &batch, self.blobs)).err()?;
        Some((missing, machine.torn_at))
    }

    /// Returns false if nothing can be changed to avoid the blob.
    fn avoid(&mut self, missing: MissingBlob, position: Position) -> BlobResult<bool> {
        let is_lost = self.unreadable.is_lost(missing)?;
        let place = position.command.and_then(|command| self.place_of(command));
        let command = place.and_then(|(part, at)| self.parts[part].as_ref()?.iter().nth(at)?.ok());
        let neighbours = if is_lost { &self.unreadable.lost } else { &self.unreadable.suspected };
        let locations = self.locate(missing.0, neighbours, command.as_ref());
        // A leader that has restarted cannot find that out again while a replica is down.
        let is_lost = is_lost
            || locations.iter().any(|location| damage::recorded_range(&self.initial, location).is_some());
        if locations.iter().filter(|location| self.add_record(location, is_lost)).count() > 0 {
            return Ok(true);
        }
        let (Some((part, at)), Some(mut command), Some(lost)) = (place, command, locations.first()) else {
            return Ok(false);
        };
        if is_lost && !refuse(&mut command, position.step, Command::Refused(lost.first, lost.last)) {
            return Ok(false);
        }
        self.parts[part] =
            if is_lost { self.parts[part].as_ref().map(|part| replaced(part, at, &command)) } else { None };
        self.defer_scripts_behind(part, at);
        Ok(true)
    }

    /// Postpones the scripts behind a command. Scripts have seen the effects of the commands before them, so they must run again
    /// once one of those is taken out.
    fn defer_scripts_behind(&mut self, first_part: usize, at: usize) {
        for (number, part) in self.parts.iter_mut().enumerate().skip(first_part) {
            let Some(part) = part else { continue };
            *part = part.map_commands(|index, command| {
                if let Command::Evaluated(evaluated) = command
                    && (number > first_part || index > at)
                {
                    **evaluated = Evaluated::refusal(evaluated.position, Rejection::Skipped);
                }
            });
        }
    }

    /// The part that has the batch's command with this number, and its number there.
    fn place_of(&self, mut command: usize) -> Option<(usize, usize)> {
        for (number, part) in self.parts.iter().enumerate() {
            match command.checked_sub(part.as_ref().map_or(0, |part| part.count as usize)) {
                Some(rest) => command = rest,
                None => return Some((number, command)),
            }
        }
        None
    }

    /// Finds the entries that a blob holds. All streams are searched only if the command's own do not have the blob.
    fn locate(
        &self,
        blob: BlobRef,
        neighbours: &BTreeSet<BlobRef>,
        command: Option<&Command>,
    ) -> Vec<BlobLocation> {
        let own = self.initial.excerpt(command.into_iter().flat_map(Command::keys));
        let found = damage::locate_around(&own, blob, neighbours, self.blobs);
        if found.is_empty() {
            damage::locate_around(&self.initial, blob, neighbours, self.blobs)
        } else {
            found
        }
    }

    /// Returns false if the stream has all that it can be told.
    fn add_record(&mut self, BlobLocation { key, first, last }: &BlobLocation, is_lost: bool) -> bool {
        let version = self.initial.version();
        if version < versions::QUEUES {
            return false;
        }
        let Some(stream) = self.initial.keyspace.get(key) else {
            return false;
        };
        let earlier = self.records.get(key);
        let key = key.clone();
        let record = if is_lost && version >= versions::ACCOUNTS {
            let mut ranges = if let Some(QueueCommand::SetDamaged { ranges, .. }) = earlier {
                ranges.clone()
            } else {
                stream.damaged().to_vec()
            };
            if ranges.iter().any(|range| range.0 <= *first && *last <= range.1) {
                return false;
            }
            ranges.retain(|range| range.1 < *first || *last < range.0);
            ranges.insert(ranges.partition_point(|range| range.1 < *first), (*first, *last));
            QueueCommand::SetDamaged { key: key.clone(), ranges }
        } else if earlier.is_none() && !stream.is_suspended() {
            QueueCommand::Suspend { key: key.clone(), is_suspended: true }
        } else {
            return false;
        };
        self.records.insert(key, record);
        true
    }
}

/// Replaces a command or its step. Returns false for what another shard has committed to, and so cannot be refused.
fn refuse(command: &mut Command, step: Option<usize>, refusal: Command) -> bool {
    let is_dead_letter =
        |command: &Command| matches!(command, Command::Queue(command) if command.carries_dead_letter());
    let mut is_refused = false;
    let is_transaction = command.change_transaction(|transaction| {
        let step = step.and_then(|step| transaction.steps.get_mut(step));
        if let Some(step) =
            step.filter(|step| !matches!(step, Step::Command(command) if is_dead_letter(command)))
        {
            *step = Step::Command(refusal.clone());
            is_refused = true;
        }
    });
    if !is_transaction
        && !is_dead_letter(command)
        && (command.fence() == Fence::Planned || matches!(command, Command::Erase(_)))
    {
        *command = refusal;
        is_refused = true;
    }
    is_refused
}

fn replaced(part: &Part, at: usize, replacement: &Command) -> Part {
    part.map_commands(|index, command| {
        if index == at {
            *command = replacement.clone();
        }
    })
}
