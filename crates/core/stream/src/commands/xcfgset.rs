//! XCFGSET and XIDMPRECORD, which concern the idempotent ids that a stream remembers.

use rivermark_commands::BlobResult;
use rivermark_commands::command::{XCfgSet, XIdmpRecord};
use rivermark_commands::outcome::{Outcome, Rejection};
use rivermark_types::versions;

use super::Change;

/// XCFGSET: sets a stream's limits. If a limit changes, the stream forgets all idempotent ids.
pub(super) fn configure(change: &mut Change<'_>, command: &XCfgSet) -> Outcome {
    let watchers = change.metadata_watchers();
    let Some(mut stream) = change.keyspace.get_mut(&command.key) else {
        return Outcome::Rejected(Rejection::NoSuchKey);
    };
    stream.idempotence_mut().configure(command.duration_s, command.pairs_max, change.settings);
    stream.count_change(watchers);
    Outcome::Done
}

/// XIDMPRECORD: makes an idempotent id stand for an existing entry.
pub(super) fn record(change: &mut Change<'_>, command: &XIdmpRecord) -> BlobResult<Outcome> {
    let watchers = change.metadata_watchers();
    let version = change.version();
    let Some(mut stream) = change.keyspace.get_mut(&command.key) else {
        return Ok(Outcome::Rejected(Rejection::NoSuchKey));
    };
    if !stream.entries.contains(command.entry, change.context.blobs)? {
        return Ok(Outcome::Rejected(Rejection::NoSuchEntry));
    }
    let idempotence = stream.idempotence_mut();
    idempotence.forget_old(change.stamp, change.settings);
    Ok(match idempotence.find(&command.pair) {
        Some(entry) if entry == command.entry => Outcome::Done,
        Some(_) => Outcome::Rejected(Rejection::IdempotentIdTaken),
        None => {
            idempotence.insert(&command.pair, command.entry, change.settings);
            idempotence.added += u64::from(version >= versions::COPY_IDEMPOTENT_IDS);
            stream.count_change(watchers);
            Outcome::Done
        }
    })
}
