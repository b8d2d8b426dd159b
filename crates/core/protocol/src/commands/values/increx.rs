//! INCREX.

use bytes::Bytes;
use rivermark_commands::command::{BoundedIncrement, SetExpiry, StringWrite, ValueWrite};
use rivermark_types::parse_integer;

use super::strings::{Expiry, expiry_option, time};
use super::{Parsing, write};
use crate::ReplyError;
use crate::commands::args::Arguments;

/// `INCREX key [BYINT n | BYFLOAT n] [LBOUND n] [UBOUND n] [SATURATE] [EX s | PX ms | EXAT s | PXAT ms | PERSIST] [ENX]`
pub(crate) fn parse(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| {
        let increment = options(it)?;
        if increment.is_decimal {
            check_decimals(&increment)?
        } else {
            check_integers(&increment)?
        }
        match increment.expiry {
            SetExpiry::Keep if increment.keeps_deadline => Err(ReplyError::EnxWithoutExpiry),
            SetExpiry::Never if increment.keeps_deadline => Err(ReplyError::Syntax),
            _ => Ok(ValueWrite::String(StringWrite::IncrementWithin(Box::new(increment)))),
        }
    })
}

/// No option may be repeated. As in Redis, the increment is checked at once, and the bounds after all options.
fn options(it: &mut Arguments<'_>) -> Parsing<BoundedIncrement> {
    let mut parsed = BoundedIncrement {
        is_decimal: false,
        by: Bytes::from_static(b"1"),
        min: None,
        max: None,
        saturates: false,
        expiry: SetExpiry::Keep,
        keeps_deadline: false,
    };
    let mut has_increment = false;
    while it.left() > 0 {
        if !has_increment && it.option("BYINT", 1) {
            has_increment = true;
            parsed.by = it.bytes()?;
            integer(&parsed.by, "Increment")?;
        } else if !has_increment && it.option("BYFLOAT", 1) {
            has_increment = true;
            parsed.is_decimal = true;
            parsed.by = it.bytes()?;
            if decimal(&parsed.by, "Increment")?.is_infinite() {
                return Err(ReplyError::InfiniteIncrement);
            }
        } else if parsed.min.is_none() && it.option("LBOUND", 1) {
            parsed.min = Some(it.bytes()?);
        } else if parsed.max.is_none() && it.option("UBOUND", 1) {
            parsed.max = Some(it.bytes()?);
        } else if !parsed.saturates && it.option("SATURATE", 0) {
            parsed.saturates = true;
        } else if !parsed.keeps_deadline && it.option("ENX", 0) {
            parsed.keeps_deadline = true;
        } else if parsed.expiry != SetExpiry::Keep {
            return Err(ReplyError::Syntax);
        } else if it.option("PERSIST", 0) {
            parsed.expiry = SetExpiry::Never;
        } else {
            let option =
                expiry_option(it).filter(|option| *option != Expiry::Keep).ok_or(ReplyError::Syntax)?;
            parsed.expiry = time(it, option)?;
        }
    }
    Ok(parsed)
}

fn check_integers(BoundedIncrement { min, max, .. }: &BoundedIncrement) -> Parsing<()> {
    let min = min.as_ref().map_or(Ok(i64::MIN), |text| integer(text, "LBOUND"))?;
    let max = max.as_ref().map_or(Ok(i64::MAX), |text| integer(text, "UBOUND"))?;
    if min > max {
        return Err(ReplyError::BoundsCrossed);
    }
    Ok(())
}

fn check_decimals(BoundedIncrement { min, max, .. }: &BoundedIncrement) -> Parsing<()> {
    let min = min.as_ref().map_or(Ok(f64::MIN), |text| decimal(text, "LBOUND"))?;
    let max = max.as_ref().map_or(Ok(f64::MAX), |text| decimal(text, "UBOUND"))?;
    if min > max || min == f64::INFINITY || max == f64::NEG_INFINITY {
        return Err(ReplyError::BoundsCrossed);
    }
    Ok(())
}

fn integer(text: &[u8], what: &'static str) -> Parsing<i64> {
    parse_integer(text).ok_or(ReplyError::NotAnIntegerIn(what.into()))
}

fn decimal(text: &[u8], what: &'static str) -> Parsing<f64> {
    let parsed =
        str::from_utf8(text).ok().and_then(|text| text.parse::<f64>().ok()).filter(|it| !it.is_nan());
    let parsed = parsed.ok_or(ReplyError::NotAFloatIn(what.into()))?;
    // The shard calculates with a wider range, so only the word for infinity is infinite.
    Ok(if text.iter().any(u8::is_ascii_digit) { parsed.clamp(f64::MIN, f64::MAX) } else { parsed })
}
