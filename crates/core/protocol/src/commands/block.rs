//! Timeouts: BLOCK, WAIT, CLIENT PAUSE and blocking pops.

use rivermark_types::Score;

use super::args::Arguments;
use super::parsed::Block;
use crate::reply_error::ReplyError;

/// Redis rejects a timeout that overflows when it is added to the current time. The grammar has no clock, so
/// it rejects any timeout that would overflow at some time before the year 2248.
pub(super) const FUTURE_MS_MAX: i64 = i64::MAX - (1 << 43);

/// Takes a timeout in milliseconds. Zero means forever.
pub(super) fn timeout(arguments: &mut Arguments<'_>) -> Result<Block, ReplyError> {
    of_millis(arguments.integer_or(ReplyError::TimeoutNotAnInteger)?)
}

/// Takes a timeout in seconds, which may have a fraction.
pub(super) fn timeout_in_seconds(arguments: &mut Arguments<'_>) -> Result<Block, ReplyError> {
    let seconds = Score::parse_number(arguments.text()?).ok_or(ReplyError::TimeoutNotAFloat)?;
    of_millis((seconds.get() * 1000.0).ceil() as i64)
}

fn of_millis(ms: i64) -> Result<Block, ReplyError> {
    match u64::try_from(ms) {
        Err(_) => Err(ReplyError::TimeoutNegative),
        Ok(_) if ms > FUTURE_MS_MAX => Err(ReplyError::TimeoutOutOfRange),
        Ok(0) => Ok(Block::Forever),
        Ok(ms) => Ok(Block::Ms(ms)),
    }
}
