//! RESTORE of a key that Redis dumped.
//!
//! The payload is converted before it enters the log. If the replicas converted it, two builds might read the
//! same payload differently, and the replicas would diverge.

use bytes::Bytes;
use rivermark_acl::Permissions;
use rivermark_commands::command::Restore;
use rivermark_protocol::commands::table;
use rivermark_protocol::{ReplyError, Request};
use rivermark_stream::{RdbError, convert_dump, dead_letters_in_dump};

/// # Errors
/// The payload holds a key that cannot be restored, or a policy whose dead-letter stream the user may not write.
pub(crate) fn convert_payload(
    restore: &mut Restore,
    permissions: Option<&Permissions>,
) -> Result<(), ReplyError> {
    restore.payload = convert_dump(&restore.payload).map_err(refusal)?;
    let spec = table::find(b"restore").expect("the command exists");
    let may_write = |name: Bytes| {
        let request = Request::from_arguments([&b"restore"[..], &name, b"0", b""]);
        permissions.is_none_or(|it| it.check(spec, &request, restore.key.database()).is_ok())
    };
    if !dead_letters_in_dump(&restore.payload).into_iter().all(may_write) {
        return Err(ReplyError::KeyForbidden);
    }
    Ok(())
}

fn refusal(error: RdbError) -> ReplyError {
    match error {
        RdbError::InvalidFooter => ReplyError::PayloadInvalid,
        RdbError::OtherType(what) => ReplyError::PayloadOfOtherType(Bytes::from_static(what.as_bytes())),
        RdbError::Malformed(_) => ReplyError::PayloadMalformed,
        RdbError::TooLarge => ReplyError::DumpTooLarge,
    }
}
