//! RESTORE of a stream that Redis dumped.
//!
//! The payload is converted before it enters the log. If the replicas converted it, two builds might read the
//! same payload differently, and the replicas would diverge.

use bytes::Bytes;
use rivermark_commands::Command;
use rivermark_commands::command::Restore;
use rivermark_protocol::ReplyError;
use rivermark_stream::{ForeignError, restorable};

/// Converts the payload if the command is a RESTORE.
///
/// # Errors
/// The payload holds no stream, or a stream that cannot be restored.
pub fn in_own_form(command: Command) -> Result<Command, ReplyError> {
    let Command::Restore(restore) = command else { return Ok(command) };
    let payload = restorable(&restore.payload).map_err(refusal)?;
    Ok(Command::Restore(Restore { payload, ..restore }))
}

fn refusal(error: ForeignError) -> ReplyError {
    match error {
        ForeignError::Seal => ReplyError::PayloadInvalid,
        ForeignError::OtherType(what) => ReplyError::PayloadOfOtherType(Bytes::from_static(what.as_bytes())),
        ForeignError::Malformed(_) => ReplyError::PayloadMalformed,
        ForeignError::TooLarge => ReplyError::DumpTooLarge,
    }
}
