//! RESTORE of a stream that Redis dumped.
//!
//! The payload is converted before it enters the log. If the replicas converted it, two builds might read the
//! same payload differently, and the replicas would diverge.

use bytes::Bytes;
use rivermark_acl::Permissions;
use rivermark_commands::Command;
use rivermark_protocol::commands::table;
use rivermark_protocol::{ReplyError, Request};
use rivermark_stream::{RdbError, convert_dump, dead_letters_in_dump};

/// Converts the payload if the command is a RESTORE.
///
/// # Errors
/// The payload holds no stream, a stream that cannot be restored, or a policy whose dead-letter stream the user may not write.
#[inline]
pub fn convert_restore_payload(
    command: &mut Command,
    permissions: Option<&Permissions>,
) -> Result<(), ReplyError> {
    let Command::Restore(restore) = command else { return Ok(()) };
    restore.payload = convert_dump(&restore.payload).map_err(refusal)?;
    let spec = table::find(b"restore").expect("the command exists");
    let may_write = |name: Bytes| {
        let request = Request::from_arguments([&b"restore"[..], &name, b"0", b""]);
        permissions.is_none_or(|it| it.check(spec, &request, restore.key.database()).is_ok())
    };
    dead_letters_in_dump(&restore.payload)
        .into_iter()
        .all(may_write)
        .then_some(())
        .ok_or(ReplyError::KeyForbidden)
}

fn refusal(error: RdbError) -> ReplyError {
    match error {
        RdbError::InvalidFooter => ReplyError::PayloadInvalid,
        RdbError::OtherType(what) => ReplyError::PayloadOfOtherType(Bytes::from_static(what.as_bytes())),
        RdbError::Malformed(_) => ReplyError::PayloadMalformed,
        RdbError::TooLarge => ReplyError::DumpTooLarge,
    }
}
