//! EXPIRE and its variants, and PERSIST.

pub(crate) mod fields;
pub(super) mod reset_time;

use rivermark_commands::command::{ExistingOnly, Expire};
use rivermark_commands::outcome::Outcome;
use rivermark_types::{StreamKey, UnixMillis};

use super::Change;
use super::keys::remove;

/// Sets a key's deadline. The outcome is 1, or 0 if the key is missing or the condition does not hold. A
/// deadline in the past removes the key at once.
pub(super) fn expire(change: &mut Change<'_>, command: &Expire) -> Outcome {
    let Some(object) = change.keyspace.object(&command.key) else { return Outcome::Integer(0) };
    let at = command.deadline.resolve(change.stamp);
    if !holds(command, object.deadline(), at) {
        return Outcome::Integer(0);
    }
    match u64::try_from(at).map(UnixMillis::new) {
        Ok(deadline) if deadline > change.stamp => change.keyspace.set_deadline(&command.key, Some(deadline)),
        _ => {
            remove(change, &command.key);
        }
    }
    Outcome::Integer(1)
}

/// Clears a key's deadline. The outcome is 1, or 0 if there was none.
pub(super) fn persist(change: &mut Change<'_>, key: &StreamKey) -> Outcome {
    let expires = change.keyspace.object(key).is_some_and(|object| object.deadline().is_some());
    if expires {
        change.keyspace.set_deadline(key, None);
    }
    Outcome::Integer(i64::from(expires))
}

/// Whether the condition holds. No deadline counts as infinitely late.
fn holds(command: &Expire, current: Option<UnixMillis>, at: i64) -> bool {
    if command.existing_only == ExistingOnly::Yes && current.is_none() {
        return false;
    }
    command.condition.holds(current, at)
}
