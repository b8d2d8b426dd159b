//! Removes the fields of hashes that have expired. Until then, reads hide them.

use rivermark_commands::command::HashWrite;
use rivermark_types::StreamKey;
use rivermark_types::limits::EXPIRED_FIELDS_PER_BATCH;

use crate::commands::Change;

/// Finding a hash, and packing or freeing it, takes as long as removing so many fields.
const FIELDS_PER_HASH: usize = 8;

/// Does the share of a batch with so many commands. Each of those may have created such a hash.
pub(crate) fn remove_some(change: &mut Change<'_>, commands: usize) {
    let now = change.stamp;
    let mut budget = EXPIRED_FIELDS_PER_BATCH + commands * FIELDS_PER_HASH;
    while budget > 0
        && let Some(key) = change.keyspace.first_with_expired_field(now).cloned()
    {
        // It takes the whole hash if no field is left.
        change.expire(&key);
        let removed =
            change.keyspace.change_value(&key, |hash| (hash.remove_expired_fields(now, budget), true));
        change.tally.expired_fields += removed.unwrap_or(0) as u64;
        budget = budget.saturating_sub(FIELDS_PER_HASH + removed.unwrap_or(0));
    }
}

/// Removes those that a write names, and as many others, so that removing keeps up with a client that adds such fields. A hash that
/// exists has a field that has not expired.
pub(in crate::commands) fn remove_before(change: &mut Change<'_>, key: &StreamKey, write: &HashWrite) {
    let now = change.stamp;
    if change.keyspace.first_with_expired_field(now).is_none() {
        return;
    }
    let Some(hash) = change.keyspace.value(key).filter(|hash| hash.count_expired_fields(now) > 0) else {
        return;
    };
    let named = hash.expired_among(write.fields(), now);
    let removed = change.keyspace.change_value(key, |hash| {
        (hash.remove_fields(&named) + hash.remove_expired_fields(now, write.fields().count()), true)
    });
    change.tally.expired_fields += removed.unwrap_or(0) as u64;
}
