//! RESTORE of a stream that Redis dumped.
//!
//! The payload is converted before it enters the log. If the replicas converted it, two builds might read the
//! same payload differently, and the replicas would diverge.

use bytes::Bytes;
use rivermark_commands::Command;
use rivermark_commands::command::Restore;
use rivermark_protocol::ReplyError;
use rivermark_stream::{RdbError, convert_dump};

/// Converts the payload if the command is a RESTORE.
///
/// # Errors
/// The payload holds no stream, or a stream that cannot be restored.
pub fn convert_restore_payload(command: Command) -> Result<Command, ReplyError> {
    let Command::Restore(restore) = command else { return Ok(command) };
    let payload = convert_dump(&restore.payload).map_err(refusal)?;
    Ok(Command::Restore(Restore { payload, ..restore }))
}

fn refusal(error: RdbError) -> ReplyError {
    match error {
        RdbError::InvalidFooter => ReplyError::PayloadInvalid,
        RdbError::OtherType(what) => ReplyError::PayloadOfOtherType(Bytes::from_static(what.as_bytes())),
        RdbError::Malformed(_) => ReplyError::PayloadMalformed,
        RdbError::TooLarge => ReplyError::DumpTooLarge,
    }
}
