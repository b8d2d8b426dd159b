//! Queries about keys, regardless of what they hold.

use rivermark_commands::outcome::{Changes, DatabaseCount, KeyType, Outcome, Rejection, ScanPage, Transfers};
use rivermark_commands::query::{DeadlineForm, KeyProperty, Keys, KeysInSlot, Property, Scan, TimeToLive};
use rivermark_types::glob::glob_matches;
use rivermark_types::limits::DATABASES;
use rivermark_types::{DatabaseIndex, KeyPosition, Slot, Stamp, StreamKey};

use crate::keyspace::object::ObjectRef;
use crate::queries::integer;
use crate::sizes;
use crate::view::{QuerySource, View};

pub(super) fn exists(view: &View<'_>, keys: &[StreamKey]) -> Outcome {
    integer(keys.iter().filter(|key| view.object(key).is_some()).count() as u64)
}

pub(super) fn key_type(view: &View<'_>, key: &StreamKey) -> Outcome {
    Outcome::KeyType(view.object(key).map_or(KeyType::None, ObjectRef::key_type))
}

/// TTL and its variants: -2 if the key is missing, -1 if it has no deadline. Seconds are rounded to the
/// nearest.
pub(super) fn time_to_live(view: &View<'_>, query: &TimeToLive) -> Outcome {
    let Some(object) = view.object(&query.key) else { return Outcome::Integer(-2) };
    let Some(deadline) = object.deadline() else { return Outcome::Integer(-1) };
    let left_ms = deadline.since_ms(view.now);
    let rounded = |ms: u64| ms.saturating_add(500) / 1000;
    integer(match query.form {
        DeadlineForm::SecondsLeft => rounded(left_ms),
        DeadlineForm::MillisLeft => left_ms,
        DeadlineForm::UnixSeconds => rounded(deadline.get()),
        DeadlineForm::UnixMillis => deadline.get(),
    })
}

pub(super) fn keys(view: &View<'_>, query: &Keys) -> Outcome {
    let found = view.keyspace.objects().filter(|(key, object)| {
        key.database() == query.database
            && object.is_alive_at(view.now)
            && glob_matches(&query.pattern, key.name())
    });
    Outcome::Keys(found.map(|(key, _)| key.into_owned()).collect())
}

/// SCAN. Keys may share a position, so a page ends only where the position changes. The next page then starts
/// there without skipping a key.
pub(super) fn scan(view: &View<'_>, query: &Scan) -> Outcome {
    let mut page = ScanPage { next: None, keys: Vec::new() };
    let mut looked_at = 0u64;
    let mut last: Option<KeyPosition> = None;
    view.keyspace.visit_from(query.from, |key, object| {
        if looked_at >= query.count.max(1) && last != Some(key.position()) {
            page.next = Some(key.position());
            return false;
        }
        looked_at += 1;
        last = Some(key.position());
        let wanted = query.pattern.as_ref().is_none_or(|pattern| glob_matches(pattern, key.name()))
            && query.key_type.is_none_or(|wanted| wanted == object.key_type());
        if wanted && key.database() == query.database && object.is_alive_at(view.now) {
            page.keys.push(key.clone());
        }
        true
    });
    Outcome::ScanPage(page)
}

/// DBSIZE.
pub(super) fn key_count(view: &View<'_>, database: Option<DatabaseIndex>) -> Outcome {
    let count = |database| view.keyspace.counts(database, view.now).keys;
    integer(match database {
        Some(database) => count(database),
        None => databases().map(count).sum(),
    })
}

/// INFO keyspace.
pub(super) fn keyspace_counts(view: &View<'_>) -> Outcome {
    let counts = databases().filter_map(|database| {
        let counts = view.keyspace.counts(database, view.now);
        let count = DatabaseCount { database: database.get(), keys: counts.keys, expiring: counts.expiring };
        (counts.keys > 0).then_some(count)
    });
    Outcome::KeyspaceCounts(counts.collect())
}

pub(super) fn expiring_hash_counts(view: &View<'_>) -> Outcome {
    let counts = databases().map(|database| {
        let keys = view.keyspace.values().expiring_hashes_in(database);
        DatabaseCount { database: database.get(), keys, expiring: keys }
    });
    Outcome::KeyspaceCounts(counts.filter(|count| count.keys > 0).collect())
}

/// CLUSTER COUNTKEYSINSLOT.
pub(super) fn count_in_slot(view: &View<'_>, slot: Slot) -> Outcome {
    let mut count = 0;
    visit_slot(view, slot, |_| {
        count += 1;
        true
    });
    integer(count)
}

/// CLUSTER GETKEYSINSLOT.
pub(super) fn keys_in_slot(view: &View<'_>, query: &KeysInSlot) -> Outcome {
    let mut keys = Vec::new();
    visit_slot(view, query.slot, |key| {
        let wanted = (keys.len() as u64) < query.count;
        if wanted {
            keys.push(key.clone());
        }
        wanted
    });
    Outcome::Keys(keys)
}

/// OBJECT and MEMORY USAGE.
pub(super) fn property(view: &View<'_>, query: &KeyProperty) -> Outcome {
    let Some(object) = view.object(&query.key) else { return Outcome::Nil };
    match query.property {
        Property::ReferenceCount => Outcome::Integer(1),
        Property::IdleTime => Outcome::Rejected(Rejection::IdleTimeNotTracked),
        Property::AccessFrequency => Outcome::Rejected(Rejection::AccessFrequencyNotTracked),
        Property::MemoryBytes => {
            let key_bytes = query.key.name().len() + sizes::KEY;
            let index_bytes = match view.source {
                QuerySource::Client => object.stream().map_or(0, |stream| stream.entries.index_bytes()),
                QuerySource::Transaction => 0,
            };
            integer((key_bytes + object.counted_bytes(view.version) + index_bytes) as u64)
        }
    }
}

/// WATCH.
pub(super) fn versions(view: &View<'_>, keys: &[StreamKey]) -> Outcome {
    let missing = view.keyspace.version_of_missing();
    Outcome::KeyVersions(
        keys.iter().map(|key| view.object(key).map_or(missing, ObjectRef::version)).collect(),
    )
}

fn visit_slot(view: &View<'_>, slot: Slot, mut visit: impl FnMut(&StreamKey) -> bool) {
    view.keyspace.visit_from(KeyPosition::of_slot(slot), |key, object| {
        key.slot() == slot && (!object.is_alive_at(view.now) || visit(key))
    });
}

fn databases() -> impl Iterator<Item = DatabaseIndex> {
    (0..DATABASES).filter_map(DatabaseIndex::new)
}

pub(super) fn changes(view: &View<'_>, after: u64, seen: Option<Stamp>) -> Outcome {
    let recent = &view.keyspace.recent;
    // A stream that its receiver has refused is under no key until it returns.
    let leaving = view.cross_shard.outbox.streams();
    let leaving = leaving.filter_map(|it| Some((it.moved.from.clone(), it.object.stream()?.identity?.uid)));
    Outcome::Changes(Box::new(Changes {
        index: recent.applied(),
        keys: recent.after(after),
        renames: recent.renames_after(after).map(|renames| renames.into_iter().chain(leaving).collect()),
        losses: view.keyspace.losses.clone(),
        stamp: view.keyspace.terms.latest(),
        is_rolled_back: seen.is_some_and(|stamp| !view.keyspace.terms.contains(stamp)),
        blocking_values: view.keyspace.values().with_dead_letters().map(|(key, _)| key.clone()).collect(),
        has_messages: view.cross_shard.outbox.oldest(1).next().is_some()
            || view.cross_shard.inbox.queued().next().is_some()
            || !view.cross_shard.held.is_empty(),
        transfers: transfers(view, after),
    }))
}

fn transfers(view: &View<'_>, after: u64) -> Transfers {
    // Between Detach and Attach, only the image has the held dead letters of its groups.
    let migrating = view.migration.image.iter().flat_map(|image| image.letters.streams());
    Transfers {
        sent: view.keyspace.recent.transfers_after(after).map(Vec::from_iter),
        in_outbox: view.cross_shard.outbox.letter_numbers().collect(),
        in_inbox: view.cross_shard.inbox.letter_numbers().collect(),
        held: view.cross_shard.held.streams().chain(migrating).cloned().collect(),
    }
}

pub(super) fn importing(view: &View<'_>) -> Outcome {
    const KEYS_MAX: usize = 256;
    Outcome::Keys(view.keyspace.importing().take(KEYS_MAX).cloned().collect())
}
