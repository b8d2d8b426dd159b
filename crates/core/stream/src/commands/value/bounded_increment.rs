//! INCREX.

use bytes::Bytes;
use rivermark_commands::Rejection;
use rivermark_commands::command::BoundedIncrement;
use rivermark_commands::value::ValueOutcome;
use rivermark_types::parse_integer;

use super::string::{self, Target};
use crate::value::float;
use crate::value::reply::Answer;

/// The reply has the number and what was added to it. Nothing is stored for a sum that is refused for its bounds.
pub(super) fn apply((change, key): Target<'_, '_>, arguments: &BoundedIncrement) -> Answer {
    let current = string::get(change, key)?;
    let (text, reply) = if arguments.is_decimal {
        let (is_stored, numbers) = float::sum_within(current, arguments)?;
        let numbers = numbers.map(Bytes::from);
        (is_stored.then(|| numbers[0].clone()), numbers.map(ValueOutcome::Decimal))
    } else {
        let (is_stored, numbers) = sum_within(current, arguments)?;
        (is_stored.then(|| numbers[0].to_string().into()), numbers.map(ValueOutcome::Integer))
    };
    if let Some(text) = text {
        let kept = string::deadline(change, key).filter(|_| arguments.keeps_deadline);
        string::store(change, key, &text, kept.or(string::new_deadline(change, key, arguments.expiry)));
    }
    Ok(ValueOutcome::Mixed(reply.into()).into())
}

fn sum_within(current: Option<&[u8]>, arguments: &BoundedIncrement) -> Result<(bool, [i64; 2]), Rejection> {
    let parse = |text: Option<&[u8]>, default| {
        text.map_or(Some(default), parse_integer).ok_or(Rejection::NotAnInteger)
    };
    let current = parse(current, 0)?;
    let sum = i128::from(current) + i128::from(parse(Some(&arguments.by), 0)?);
    let min = parse(arguments.min.as_deref(), i64::MIN)?;
    let max = parse(arguments.max.as_deref(), i64::MAX)?;
    let nearest = sum.max(min.into()).min(max.into()) as i64;
    if i128::from(nearest) != sum && !arguments.saturates {
        return Ok((false, [current, 0]));
    }
    Ok((true, [nearest, nearest.checked_sub(current).ok_or(Rejection::AppliedIncrementOverflow)?]))
}
