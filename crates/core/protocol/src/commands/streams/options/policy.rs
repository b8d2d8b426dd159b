//! The options of policies, which XGROUP SETPOLICY, XCFGSET and XDEFAULT SET share.

use rivermark_types::parse_integer;
use std::ops::RangeInclusive;

use bytes::Bytes;
use rivermark_commands::policy::{Filter, GroupPolicyChange, Locator, Notation, StreamPolicyChange};
use rivermark_types::duration;
use rivermark_types::limits::{
    ACK_WAIT_MS_MIN, BACKOFF_STEPS_MAX, POLICY_COUNT_MAX, POLICY_MS_MAX, POLICY_NAME_BYTES_MAX,
    RETAIN_AGE_S_MAX,
};
use rivermark_types::size::{self, SizeError, Units};

use crate::commands::args::Arguments;
use crate::commands::args::clipped;
use crate::reply_error::ReplyError;
use crate::resp::Request;

const DEAD_LETTER: &str = "DEADLETTER";
/// The unit of a bare number, with its nanoseconds.
type Unit = (&'static str, u128);
const MILLISECONDS: Unit = ("milliseconds", 1_000_000);
const SECONDS: Unit = ("seconds", 1_000_000_000);
const BYTES_MAX: u64 = i64::MAX.cast_unsigned();

/// Takes an option of a group, except PAUSE, if one comes next with its value.
pub(crate) fn take_of_group(
    arguments: &mut Arguments<'_>,
    change: &mut GroupPolicyChange,
) -> Result<bool, ReplyError> {
    let count = |option, value: Bytes| number(option, &value, 0..=POLICY_COUNT_MAX);
    let positive = |option, value: Bytes| number(option, &value, 1..=POLICY_COUNT_MAX);
    let selection = &mut change.selection;
    Ok(take(arguments, "ACKWAIT", &mut change.ack_wait_ms, ack_wait)?
        || take(arguments, "BACKOFF", &mut change.backoff_ms, backoff)?
        || take(arguments, "MAXDELIVER", &mut change.max_deliver, count)?
        || take(arguments, DEAD_LETTER, &mut change.dead_letter, optional_name)?
        || take(arguments, "MAXPENDING", &mut change.max_pending, count)?
        || take(arguments, "PREFETCH", &mut change.prefetch, count)?
        || take(arguments, "CLOSEWAIT", &mut change.close_wait_ms, milliseconds)?
        || take_either(
            arguments,
            ["ORDERFIELD", "ORDERPATH"],
            (&mut selection.order_field, &mut selection.notations.order),
            order,
        )?
        || take(arguments, "MAXQUEUED", &mut selection.max_queued, positive)?
        || take_either(
            arguments,
            ["FILTER", "FILTERPATH"],
            (&mut selection.filter, &mut selection.notations.filter),
            filter,
        )?)
}

pub(crate) fn take_pause(
    arguments: &mut Arguments<'_>,
    change: &mut GroupPolicyChange,
) -> Result<bool, ReplyError> {
    take(arguments, "PAUSE", &mut change.pause_ms, milliseconds)
}

/// Takes an option of a stream if one comes next with its value.
pub(crate) fn take_of_stream(
    arguments: &mut Arguments<'_>,
    change: &mut StreamPolicyChange,
) -> Result<bool, ReplyError> {
    let age = |option, value: Bytes| time(option, &value, 0..=RETAIN_AGE_S_MAX, SECONDS);
    let is = |wanted| move |option, value: Bytes| switch(option, &value).map(|given| given == wanted);
    Ok(take(arguments, "RETAIN-AGE", &mut change.retain_age_s, age)?
        || take(arguments, "RETAIN-BYTES", &mut change.retain_bytes, bytes)?
        || take(arguments, "RETAIN-ACKED", &mut change.removes_acked, is(false))?
        || take(arguments, "DELAY-FIELD", &mut change.delay_field, optional_name)?
        || take(arguments, "GAP-ERROR", &mut change.gap_error, is(true))?
        || take(arguments, "FULL-ERROR", &mut change.full_error, is(true))?)
}

/// The index of the stream that a request names as DEADLETTER. Its options are pairs from the index `first` on.
pub(crate) fn dead_letter_position(request: &Request, first: usize) -> Option<usize> {
    let is_option =
        |at: &usize| request.get(*at).is_some_and(|word| word.eq_ignore_ascii_case(DEAD_LETTER.as_bytes()));
    let value = (first..request.len()).step_by(2).find(is_option)? + 1;
    request.get(value).is_some_and(|name| !name.is_empty()).then_some(value)
}

pub(crate) fn number(option: &str, text: &[u8], range: RangeInclusive<u64>) -> Result<u64, ReplyError> {
    let value = parse_integer(text).ok_or_else(|| {
        not_an_integer(option, format!("a whole number from {} to {}", range.start(), range.end()))
    })?;
    u64::try_from(value)
        .ok()
        .filter(|value| range.contains(value))
        .ok_or_else(|| out_of_range(option, &range, ""))
}

fn switch(option: &str, text: &[u8]) -> Result<bool, ReplyError> {
    if text.eq_ignore_ascii_case(b"yes") {
        return Ok(true);
    }
    if text.eq_ignore_ascii_case(b"no") {
        return Ok(false);
    }
    parse_integer(text).ok_or_else(|| not_an_integer(option, "0, 1, yes or no".to_owned()))?;
    Ok(number(option, text, 0..=1)? == 1)
}

pub(crate) fn name(option: &'static str, value: Bytes) -> Result<Bytes, ReplyError> {
    text(option, value, POLICY_NAME_BYTES_MAX)
}

pub(crate) fn text(option: &'static str, value: Bytes, bytes_max: usize) -> Result<Bytes, ReplyError> {
    if value.len() <= bytes_max {
        Ok(value)
    } else {
        Err(out_of_range(option, &(0..=bytes_max as u64), " bytes long"))
    }
}

/// A word that reads like "no name" is refused, because it would silently become one.
fn optional_name(option: &'static str, value: Bytes) -> Result<Bytes, ReplyError> {
    match ["off", "none", "no", "false", "null", "nil", "0"]
        .iter()
        .find(|word| value.eq_ignore_ascii_case(word.as_bytes()))
    {
        Some(word) => Err(invalid(
            option,
            format!("`{word}` is ambiguous: write \"\" to switch it off, or choose another name"),
        )),
        None => name(option, value),
    }
}

/// Takes an option that has one name for a field and another for a path.
fn take_either(
    arguments: &mut Arguments<'_>,
    [of_field, of_path]: [&'static str; 2],
    (text, notation): (&mut Option<Bytes>, &mut Notation),
    parse: fn(&'static str, Bytes, Notation) -> Result<Bytes, ReplyError>,
) -> Result<bool, ReplyError> {
    let (option, given) = if arguments.option(of_field, 1) {
        (of_field, Notation::Field)
    } else if arguments.option(of_path, 1) {
        (of_path, Notation::Path)
    } else {
        return Ok(false);
    };
    if text.is_some() && *notation == given {
        return Err(ReplyError::OptionTwice(option.into()));
    }
    if text.is_some() {
        return Err(invalid(
            option,
            format!("give either {of_field} or {of_path}, since each replaces the other"),
        ));
    }
    let value = parse(option, arguments.bytes()?, given)?;
    if !value.is_empty() {
        *notation = given;
    }
    *text = Some(value);
    Ok(true)
}

fn order(option: &'static str, value: Bytes, notation: Notation) -> Result<Bytes, ReplyError> {
    let value = optional_name(option, value)?;
    match Locator::new(&value, notation) {
        Err(reason) if !value.is_empty() => Err(invalid(option, reason)),
        _ => Ok(value),
    }
}

fn filter(option: &'static str, value: Bytes, notation: Notation) -> Result<Bytes, ReplyError> {
    let value = name(option, value)?;
    match Filter::parse(&value, notation) {
        Err(error) if !value.is_empty() => Err(invalid(option, error.to_string())),
        _ => Ok(value),
    }
}

/// A number in the option's unit, or a duration with its own, which is rounded up.
fn time(
    option: &'static str,
    text: &[u8],
    range: RangeInclusive<u64>,
    (unit, nanos): Unit,
) -> Result<u64, ReplyError> {
    if !text.first().is_some_and(u8::is_ascii_digit) || !text.iter().any(u8::is_ascii_alphabetic) {
        parse_integer(text)
            .ok_or_else(|| not_an_integer(option, format!("{unit}, or a duration such as 5m")))?;
        return number(option, text, range);
    }
    let duration =
        duration::parse_unambiguous(&String::from_utf8_lossy(&clipped(&Bytes::copy_from_slice(text))));
    let duration =
        duration.map_err(|reason| invalid(option, format!("{reason}; a bare number counts {unit}")))?;
    let value = u64::try_from(duration.as_nanos().div_ceil(nanos)).ok();
    value
        .filter(|value| range.contains(value))
        .ok_or_else(|| out_of_range(option, &range, &format!(" {unit}")))
}

fn not_an_integer(option: &str, expected: String) -> ReplyError {
    ReplyError::OptionNotAnInteger(option.to_owned().into(), expected.into())
}

fn invalid(option: &'static str, reason: String) -> ReplyError {
    ReplyError::OptionInvalid(option.into(), reason.into())
}

fn take<T>(
    arguments: &mut Arguments<'_>,
    option: &'static str,
    place: &mut Option<T>,
    parse: impl FnOnce(&'static str, Bytes) -> Result<T, ReplyError>,
) -> Result<bool, ReplyError> {
    if !arguments.option(option, 1) {
        return Ok(false);
    }
    if place.is_some() {
        return Err(ReplyError::OptionTwice(option.into()));
    }
    *place = Some(parse(option, arguments.bytes()?)?);
    Ok(true)
}

fn ack_wait(option: &'static str, value: Bytes) -> Result<u64, ReplyError> {
    if milliseconds(option, value.clone()) == Ok(0) {
        Ok(0)
    } else {
        time(option, &value, ACK_WAIT_MS_MIN..=POLICY_MS_MAX, MILLISECONDS)
    }
}

pub(crate) fn milliseconds(option: &'static str, value: Bytes) -> Result<u64, ReplyError> {
    time(option, &value, 0..=POLICY_MS_MAX, MILLISECONDS)
}

fn backoff(option: &'static str, value: Bytes) -> Result<Vec<u64>, ReplyError> {
    let steps = || value.split(|byte| *byte == b',');
    if value.is_empty() || steps().nth(BACKOFF_STEPS_MAX).is_some() {
        return Err(out_of_range(option, &(1..=BACKOFF_STEPS_MAX as u64), " steps long"));
    }
    steps().map(|step| time(option, step.trim_ascii(), 0..=POLICY_MS_MAX, MILLISECONDS)).collect()
}

pub(crate) fn bytes(option: &'static str, value: Bytes) -> Result<u64, ReplyError> {
    match std::str::from_utf8(&value).map_or(Err(SizeError::Invalid), |text| size::parse(text, Units::Redis))
    {
        Ok(bytes @ ..=BYTES_MAX) => Ok(bytes),
        Ok(_) | Err(SizeError::TooLarge) => Err(out_of_range(option, &(0..=BYTES_MAX), "")),
        Err(SizeError::Invalid) if parse_integer(&value).is_none() => {
            Err(not_an_integer(option, "bytes, or a size such as 1gb".to_owned()))
        }
        Err(SizeError::Invalid) => number(option, &value, 0..=BYTES_MAX),
    }
}

fn out_of_range(option: &str, range: &RangeInclusive<u64>, unit: &str) -> ReplyError {
    ReplyError::OptionOutOfRange(
        option.to_owned().into(),
        format!("{} and {}{unit}", range.start(), range.end()).into(),
    )
}
