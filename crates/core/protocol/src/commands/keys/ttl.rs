//! `TTL|PTTL|EXPIRETIME|PEXPIRETIME key`

use rivermark_commands::Query;
use rivermark_commands::query::{DeadlineForm, TimeToLive};

use crate::commands::args::Arguments;
use crate::commands::parsed::Parsed;
use crate::reply_error::ReplyError;

pub(crate) fn seconds_left(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    time_to_live(arguments, DeadlineForm::SecondsLeft)
}

pub(crate) fn millis_left(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    time_to_live(arguments, DeadlineForm::MillisLeft)
}

pub(crate) fn unix_seconds(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    time_to_live(arguments, DeadlineForm::UnixSeconds)
}

pub(crate) fn unix_millis(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    time_to_live(arguments, DeadlineForm::UnixMillis)
}

fn time_to_live(mut arguments: Arguments<'_>, form: DeadlineForm) -> Result<Parsed, ReplyError> {
    Ok(Parsed::Query(Query::TimeToLive(TimeToLive { key: arguments.key()?, form })))
}
