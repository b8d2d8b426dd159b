//! Stages the edits that lead a standby's shard to the next point, and swaps them in once that point is committed.

use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::command::{AssignedRole, Fragment, Role, StageMode, StandbyCommand};
use rivermark_commands::point::CommittedPoint;
use rivermark_commands::{BlobResult, Effect, Outcome, Rejection};
use rivermark_types::StreamKey;

use super::Change;
use super::queue::import;
use crate::delta::patch;
use crate::keyspace::object::{Object, ObjectRef};
use crate::sizes::steps_of_bytes;
use crate::snapshot::RestoreError;
use crate::staging::StagedPoint;
use crate::view::View;

pub(super) fn apply(change: &mut Change<'_>, command: &StandbyCommand) -> BlobResult<Outcome> {
    match command {
        StandbyCommand::Stage { epoch, point, mode, fragments } => {
            with_staged(change, *epoch, *point, |change, staged| {
                fragments.iter().try_for_each(|fragment| stage(change, staged, *mode, fragment))
            })
        }
        StandbyCommand::StageCopy { epoch, point, from, to } => {
            with_staged(change, *epoch, *point, |change, staged| {
                staged.put(to, clone_of(change, from));
                Ok(())
            })
        }
        StandbyCommand::Swap { point } => {
            swap(change, *point);
            Ok(Outcome::Done)
        }
        StandbyCommand::SetRole { assigned, point } => Ok(set_role(change, *assigned, Some(*point))),
        StandbyCommand::Restage { epoch, from, to } => Ok(restage(change, *epoch, *from, *to)),
    }
}

pub(super) fn steps(view: &View<'_>, command: &StandbyCommand) -> u64 {
    let staged = view.cross_shard.staged.as_deref();
    match command {
        StandbyCommand::Stage { fragments, .. } => {
            let waiting =
                staged.into_iter().flat_map(|staged| staged.waiting.values().flatten().map(Bytes::len));
            // An edit has about ten bytes or more, and takes a step.
            let bytes: usize = fragments.iter().map(Fragment::bytes).chain(waiting).sum();
            steps_of_bytes(bytes).max(bytes as u64 / 10)
        }
        StandbyCommand::StageCopy { .. } | StandbyCommand::Restage { .. } => 1,
        StandbyCommand::Swap { .. } | StandbyCommand::SetRole { .. } => {
            staged.map_or(1, |staged| staged.keys().len() as u64)
        }
    }
}

/// `committed` is the last point that was committed before the role changed. Nothing else that is staged can be committed any more.
pub(super) fn set_role(change: &mut Change<'_>, assigned: AssignedRole, committed: Option<u64>) -> Outcome {
    if assigned.epoch > change.queues.assigned.epoch {
        if let Some(point) = committed {
            swap(change, point);
        }
        if let Some(staged) = change.cross_shard.staged.take() {
            change.keyspace.note_garbage(staged.bytes);
            change.keyspace.discard(staged.bytes as usize, Arc::new(staged));
        }
        change.queues.holds_point = committed.is_some() && assigned.role != Role::Primary;
        if committed.is_some() && assigned.role == Role::Primary {
            // Workers need time to find the promoted cluster, as after an election.
            change.queues.begin_term(change.keyspace);
        }
    }
    import::set_role(change, assigned)
}

/// Changes the keys of a standby's clone into those of its source at the committed point.
pub(crate) fn show_committed(
    change: &mut Change<'_>,
    committed: &CommittedPoint,
) -> Result<(), RestoreError> {
    swap(change, committed.point);
    let mut unfinished = StagedPoint::default();
    committed
        .completion
        .iter()
        .try_for_each(|fragment| stage(change, &mut unfinished, StageMode::Direct, fragment))
}

fn admits_follower(change: &Change<'_>, epoch: u64) -> bool {
    !change.queues.is_primary() && change.queues.assigned.epoch == epoch
}

fn restage(change: &mut Change<'_>, epoch: u64, from: u64, to: u64) -> Outcome {
    if !admits_follower(change, epoch) {
        return Outcome::Rejected(Rejection::NotFollower);
    }
    if let Some(staged) = &mut change.cross_shard.staged {
        if staged.point != from {
            return Outcome::Rejected(Rejection::PayloadInvalid);
        }
        staged.point = to;
        // The rest of these steps will never come.
        staged.waiting.clear();
    }
    change.cross_shard.staged.take_if(|staged| staged.is_empty());
    Outcome::Integer(change.cross_shard.staged.is_some().into())
}

fn with_staged(
    change: &mut Change<'_>,
    epoch: u64,
    point: u64,
    act: impl FnOnce(&mut Change<'_>, &mut StagedPoint) -> Result<(), RestoreError>,
) -> BlobResult<Outcome> {
    if !admits_follower(change, epoch) {
        return Ok(Outcome::Rejected(Rejection::NotFollower));
    }
    let mut staged = match change.cross_shard.staged.take() {
        Some(staged) if staged.point == point => staged,
        // The other point may be committed.
        Some(other) => {
            change.cross_shard.staged = Some(other);
            return Ok(Outcome::Rejected(Rejection::PayloadInvalid));
        }
        // A migration waits until nothing is staged, because a slot image has only the visible keys.
        None if change.migration.is_fenced() => return Ok(Outcome::Rejected(Rejection::Fenced)),
        None => Box::new(StagedPoint::new(point, 0)),
    };
    let result = act(change, &mut staged);
    change.cross_shard.staged = Some(staged).filter(|staged| !staged.is_empty());
    result.map_or_else(RestoreError::into_rejection, |()| Ok(Outcome::Done))
}

fn stage(
    change: &mut Change<'_>,
    staged: &mut StagedPoint,
    mode: StageMode,
    fragment: &Fragment,
) -> Result<(), RestoreError> {
    let Fragment { key, edits, ends_step } = fragment;
    staged.bytes += fragment.bytes() as u64;
    if !ends_step {
        staged.waiting.entry(key.detached()).or_default().push(Bytes::copy_from_slice(edits));
        return Ok(());
    }
    let edits = match staged.waiting.remove(key) {
        Some(mut earlier) => {
            earlier.push(edits.clone());
            earlier.concat().into()
        }
        None => edits.clone(),
    };
    let object = staged.take(key).unwrap_or_else(|| clone_of(change, key));
    let object = patch(object, &edits, change.version(), change.context)?;
    if mode == StageMode::Direct {
        staged.bytes = staged.waiting.values().flatten().map(|edits| edits.len() as u64).sum();
        show(change, key, object);
    } else {
        staged.put(key, object);
    }
    Ok(())
}

fn clone_of(change: &mut Change<'_>, key: &StreamKey) -> Option<Object> {
    change.note_shared_blobs();
    let object = change.keyspace.object(key)?;
    if let Some(stream) = object.stream() {
        // They would miss the new entries. The next read builds them again.
        drop(stream.entries.take_indexes());
    }
    Some(ObjectRef::to_object(object))
}

fn swap(change: &mut Change<'_>, point: u64) {
    let Some(staged) = change.cross_shard.staged.take_if(|staged| staged.point == point) else { return };
    for (key, object) in staged.keys() {
        show(change, key, object.cloned());
    }
}

fn show(change: &mut Change<'_>, key: &StreamKey, object: Option<Object>) {
    if object.as_ref().and_then(Object::stream).is_some() {
        change.effects.entry_added(key);
    } else if change.keyspace.get(key).is_some() {
        change.effects.push(Effect::KeyRemoved(key.clone()));
    }
    change.keyspace.replace(key, object);
    change.keyspace.merged.forget_flush(key.database());
    change.queues.holds_point = true;
}
