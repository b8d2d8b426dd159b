//! `XCFGSET key [IDMP-DURATION seconds] [IDMP-MAXSIZE pairs]`, also with the options of a policy, and
//! `XIDMPRECORD key producer id entry`

use rivermark_commands::Command;
use rivermark_commands::command::{IdempotentId, QueueCommand, XCfgSet, XIdmpRecord};
use rivermark_commands::policy::StreamPolicyChange;
use rivermark_types::limits::{IDEMPOTENT_PAIRS_MAX, IDEMPOTENT_S_MAX};

use crate::commands::args::Arguments;
use crate::commands::parsed::Parsed;
use crate::commands::streams::options::{ids, policy, unknown};
use crate::reply_error::ReplyError;

pub(super) fn parse(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let key = arguments.key()?;
    let mut duration_s = None;
    let mut pairs_max = None;
    let mut change = StreamPolicyChange::default();
    while arguments.left() > 0 {
        if arguments.option("IDMP-DURATION", 1) {
            if duration_s.is_some() {
                return Err(ReplyError::IdempotentDurationTwice);
            }
            duration_s =
                Some(bounded(&mut arguments, IDEMPOTENT_S_MAX)?.ok_or(ReplyError::IdempotentDuration)?);
        } else if arguments.option("IDMP-MAXSIZE", 1) {
            if pairs_max.is_some() {
                return Err(ReplyError::IdempotentSizeTwice);
            }
            pairs_max =
                Some(bounded(&mut arguments, IDEMPOTENT_PAIRS_MAX)?.ok_or(ReplyError::IdempotentSize)?);
        } else if !policy::take_of_stream(&mut arguments, &mut change)? {
            // Other words get the error of Redis.
            return Err(if unknown::resembles_option(&arguments) {
                unknown::error(&arguments, &[unknown::OF_STREAM])
            } else {
                ReplyError::Syntax
            });
        }
    }
    let idempotence = XCfgSet { key, duration_s, pairs_max };
    if change != StreamPolicyChange::default() {
        return Ok(Parsed::Command(QueueCommand::SetStreamPolicy { idempotence, change }.into()));
    }
    if duration_s.is_none() && pairs_max.is_none() {
        return Err(ReplyError::NothingToConfigure);
    }
    Ok(Parsed::Command(Command::XCfgSet(idempotence)))
}

pub(super) fn record(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let key = arguments.key()?;
    let pair = IdempotentId { producer: arguments.bytes()?, id: arguments.bytes()? };
    let entry = ids::single_entry(arguments.text()?)?;
    if pair.producer.is_empty() {
        return Err(ReplyError::ProducerEmpty);
    }
    if pair.id.is_empty() {
        return Err(ReplyError::IdempotentIdEmpty);
    }
    Ok(Parsed::Command(Command::XIdmpRecord(XIdmpRecord { key, pair, entry })))
}

/// Takes an integer. Returns `None` if it is not between 1 and `max`.
fn bounded(arguments: &mut Arguments<'_>, max: u32) -> Result<Option<u32>, ReplyError> {
    let value = arguments.integer()?;
    Ok(u32::try_from(value).ok().filter(|value| (1..=max).contains(value)))
}
