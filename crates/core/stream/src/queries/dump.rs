//! DUMP.

use bytes::Bytes;
use rivermark_commands::BlobResult;
use rivermark_commands::outcome::{Outcome, Rejection};
use rivermark_types::limits::RESTORE_PAYLOAD_BYTES_MAX;
use rivermark_types::{StreamKey, versions};

use crate::keyspace::object::Object;
use crate::keyspace::object::ObjectRef;
use crate::snapshot::dump;
use crate::snapshot::undump;
use crate::stream::blob::BlobContext;
use crate::view::{QuerySource, View};

/// The stream or the value as bytes for RESTORE. It is rejected if RESTORE would not accept that many.
pub(super) fn answer(view: &View<'_>, key: &StreamKey) -> BlobResult<Outcome> {
    let Some(object) = view.object(key) else { return Ok(Outcome::Nil) };
    let without_expired = object.value().filter(|hash| hash.count_expired_fields(view.now) > 0).map(|hash| {
        let mut copy = hash.clone();
        copy.remove_expired_fields(view.now, usize::MAX);
        copy
    });
    let object = without_expired.as_ref().map_or(object, ObjectRef::Value);
    // Sessions store the outcome of a transaction, so it must be the same on replicas of earlier releases.
    let is_legacy = view.source == QuerySource::Transaction && view.version < versions::ACCOUNTS;
    Ok(match dump(object, RESTORE_PAYLOAD_BYTES_MAX, !is_legacy, view.blobs)? {
        Some(payload) => Outcome::Bytes(Bytes::from(payload)),
        None => Outcome::Rejected(Rejection::DumpTooLarge),
    })
}

/// The RESTORE that follows reports an invalid payload.
pub(super) fn prepare_restore(view: &View<'_>, payload: &Bytes) -> Outcome {
    if let Ok(Object::Value(value)) = undump(payload, &BlobContext::detached()) {
        view.keyspace.prepared.set(payload.clone(), value, view.now);
    }
    Outcome::Done
}
