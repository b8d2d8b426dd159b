//! `XNACK key group SILENT|FAIL|FATAL IDS numids id [id ...] [RETRYCOUNT count] [FORCE] [DELAY time] [REASON text]`,
//! with the options in any order.

use rivermark_commands::Command;
use rivermark_commands::command::{Force, GroupRef, NackDetails, NackMode, XNack};
use rivermark_types::limits::{COMMAND_BYTES_MAX, NACK_REASON_BYTES_MAX};

use super::options::policy;
use crate::commands::args::{Arguments, clipped};
use crate::commands::parsed::Parsed;
use crate::commands::streams::options::references::IdBlock;
use crate::commands::streams::options::unknown;
use crate::reply_error::ReplyError;

pub(super) fn parse(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    const MODES: [(&str, NackMode); 3] =
        [("SILENT", NackMode::Silent), ("FAIL", NackMode::Fail), ("FATAL", NackMode::Fatal)];
    let target = GroupRef { key: arguments.key()?, group: arguments.group()? };
    let mode = MODES.into_iter().find(|(word, _)| arguments.option(word, 0)).map(|(_, mode)| mode);
    let mode = mode.ok_or(ReplyError::NackMode)?;
    let mut listed = None;
    let mut retry_count = None;
    let mut force = Force::No;
    let mut details = NackDetails::default();
    while arguments.left() > 0 {
        if arguments.option("IDS", 1) {
            let not_positive = ReplyError::NackIdCountNotPositive;
            let mismatch = ReplyError::NackIdCountMismatch;
            listed = Some(IdBlock::take(&mut arguments, not_positive, mismatch)?);
        } else if arguments.option("FORCE", 0) {
            force = Force::Yes;
        } else if arguments.option("RETRYCOUNT", 1) {
            retry_count = Some(u64::try_from(arguments.integer()?).map_err(|_| ReplyError::NackRetryCount)?);
        } else if arguments.option("DELAY", 1) {
            details.delay_ms = Some(policy::milliseconds("DELAY", arguments.bytes()?)?);
        } else if arguments.option("REASON", 1) {
            details.reason = Some(arguments.bytes()?);
        } else if ["DELAY", "REASON"].iter().any(|option| arguments.clone().option(option, 0)) {
            return Err(unknown::error(&arguments, &["DELAY REASON"]));
        } else {
            return Err(ReplyError::UnknownNackOption(clipped(&arguments.bytes()?)));
        }
    }
    let ids = listed.ok_or(ReplyError::NackIdsMissing)?.parse()?;
    // Each entry keeps the reason.
    let bytes_max = NACK_REASON_BYTES_MAX.min(COMMAND_BYTES_MAX / ids.len().max(1));
    details.reason = details.reason.map(|reason| policy::text("REASON", reason, bytes_max)).transpose()?;
    Ok(Parsed::Command(Command::XNack(XNack { target, mode, ids, retry_count, force, details })))
}
