//! DUMP.

use bytes::Bytes;
use rivermark_commands::BlobResult;
use rivermark_commands::outcome::{Outcome, Rejection};
use rivermark_types::StreamKey;
use rivermark_types::limits::RESTORE_PAYLOAD_BYTES_MAX;

use super::View;
use crate::snapshot::dump;

/// The stream as bytes for RESTORE. It is rejected if RESTORE would not accept that many.
pub(super) fn answer(view: &View<'_>, key: &StreamKey) -> BlobResult<Outcome> {
    let Some(stream) = view.get(key) else { return Ok(Outcome::Nil) };
    Ok(match dump(stream, RESTORE_PAYLOAD_BYTES_MAX, view.blobs)? {
        Some(payload) => Outcome::Bytes(Bytes::from(payload)),
        None => Outcome::Rejected(Rejection::DumpTooLarge),
    })
}
