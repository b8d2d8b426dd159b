//! Acquires, extends and releases locks, as the scripts of client libraries do in Redis.

use rivermark_commands::command::{Deadline, Extension, Lock, LockAction};
use rivermark_commands::{Outcome, Rejection};
use rivermark_types::StreamKey;

use super::string;
use crate::commands::Change;
use crate::commands::keys::remove;
use crate::queries::integer;

pub(in crate::commands) fn apply(change: &mut Change<'_>, lock: &Lock) -> Result<Outcome, Rejection> {
    let Lock { keys, token, action } = lock;
    let is_held = |change: &Change<'_>, key: &StreamKey| {
        string::get(change, key).map(|text| text.is_some_and(|text| text[..] == token[..]))
    };
    match *action {
        LockAction::Acquire(_) if keys.iter().any(|key| change.keyspace.contains(key)) => {
            return Ok(integer(0));
        }
        LockAction::Acquire(ms) => {
            let deadline = Deadline::InMs(ms).time(change.stamp);
            for key in keys {
                string::store(change, key, token, Some(deadline));
            }
        }
        LockAction::Extend(extension) => {
            for key in keys {
                if !is_held(change, key)?
                    || extension.needs_deadline && string::deadline(change, key).is_none()
                {
                    return Ok(integer(0));
                }
            }
            for key in keys {
                extend(change, key, extension);
            }
        }
        LockAction::Release => {
            let held = keys.iter().map(|key| is_held(change, key)).collect::<Result<Vec<_>, _>>()?;
            let released = keys.iter().zip(held).filter(|(key, is_held)| *is_held && remove(change, key));
            return Ok(integer(released.count() as u64));
        }
    }
    Ok(integer(keys.len() as u64))
}

fn extend(change: &mut Change<'_>, key: &StreamKey, extension: Extension) {
    let from =
        if extension.adds { string::deadline(change, key).unwrap_or(change.stamp) } else { change.stamp };
    let deadline = Deadline::InMs(extension.ms).time(from);
    if deadline > change.stamp {
        change.keyspace.set_deadline(key, Some(deadline));
    } else if !extension.ignores_past {
        remove(change, key);
    }
}
