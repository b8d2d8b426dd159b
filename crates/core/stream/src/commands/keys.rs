//! DEL, FLUSHDB and FLUSHALL, which remove keys.

use rivermark_commands::Effect;
use rivermark_commands::command::Slice;
use rivermark_commands::outcome::Outcome;
use rivermark_types::limits::DATABASES;
use rivermark_types::{DatabaseIndex, KeyPosition, StreamKey, versions};

use super::{Change, unfinished};
use crate::queries::integer;

/// DEL and UNLINK. The outcome is how many of the keys existed.
pub(super) fn delete(change: &mut Change<'_>, keys: &[StreamKey]) -> Outcome {
    integer(keys.iter().filter(|key| remove(change, key)).count() as u64)
}

pub(super) fn flush_database(change: &mut Change<'_>, database: DatabaseIndex) -> Outcome {
    change.record_loss(Some(database));
    change.keyspace.flush(database);
    clear_merges(change, database, KeyPosition::START, None);
    change.effects.push(Effect::Flushed(Some(database)));
    Outcome::Done
}

pub(super) fn flush_slice(change: &mut Change<'_>, database: DatabaseIndex, from: KeyPosition) -> Outcome {
    // However long the flush takes, no slots move between its slices.
    if change.version() >= versions::RESHARDING {
        change.cross_shard.leases.renew_for(database, change.stamp);
    }
    change.record_loss(Some(database));
    let next = change.keyspace.flush_slice(database, from);
    clear_merges(change, database, from, next);
    let is_whole = from == KeyPosition::START && next.is_none();
    change.effects.push(if is_whole {
        Effect::Flushed(Some(database))
    } else {
        Effect::PartlyFlushed(Some(database))
    });
    next.map_or(Outcome::Done, |from| unfinished(0, Slice::Flush { database, from }))
}

pub(super) fn flush_all(change: &mut Change<'_>) -> Outcome {
    change.record_loss(None);
    change.keyspace.flush_all();
    for database in (0..DATABASES).filter_map(DatabaseIndex::new) {
        clear_merges(change, database, KeyPosition::START, None);
    }
    change.effects.push(Effect::Flushed(None));
    Outcome::Done
}

fn clear_merges(
    change: &mut Change<'_>,
    database: DatabaseIndex,
    from: KeyPosition,
    below: Option<KeyPosition>,
) {
    if change.version() >= versions::JOINED_COLLECTIONS {
        change.keyspace.merged.flush(database, from, below, change.stamp);
    }
}

/// Removes a key, with an effect for readers that wait for its groups; false if it was missing.
pub(super) fn remove(change: &mut Change<'_>, key: &StreamKey) -> bool {
    if change.keyspace.get(key).is_some() {
        change.effects.push(Effect::KeyRemoved(key.clone()));
    }
    change.keyspace.remove(key)
}
