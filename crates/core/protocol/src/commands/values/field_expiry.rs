//! The commands on hashes that have the argument FIELDS. The same mistake has different errors among them, as in Redis.

use bytes::Bytes;
use rivermark_commands::command::{Deadline, Existing, ExpireCondition, HashWrite, SetExpiry, ValueWrite};
use rivermark_commands::query::{HashRead, ValueRead};
use rivermark_types::limits::FIELD_DEADLINE_MS_MAX;

use super::{Parsing, read};
use crate::ReplyError;
use crate::commands::args::{Arguments, clipped};

const CONDITIONS: [(&str, ExpireCondition); 4] = [
    ("NX", ExpireCondition::IfNone),
    ("XX", ExpireCondition::IfSome),
    ("GT", ExpireCondition::IfLater),
    ("LT", ExpireCondition::IfEarlier),
];
/// Each option, the milliseconds of its unit, and whether it counts from now.
const TIMES: [(&str, i64, bool); 4] =
    [("EX", 1000, true), ("PX", 1, true), ("EXAT", 1000, false), ("PXAT", 1, false)];

fn write(arguments: Arguments<'_>, rest: impl FnOnce(&mut Arguments<'_>) -> Parsing<HashWrite>) -> Parsing {
    super::write(arguments, |arguments| rest(arguments).map(ValueWrite::Hash))
}

/// `HEXPIRE | HPEXPIRE | HEXPIREAT | HPEXPIREAT key time [NX | XX | GT | LT] FIELDS numfields field [field ...]`
pub(crate) fn expire(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| {
        let unit_ms = if it.command().starts_with("hp") { 1 } else { 1000 };
        let deadline = deadline(it, unit_ms, !it.command().ends_with("at"))?;
        let mut conditions = Vec::new();
        let fields =
            among_options(it, 1, (ReplyError::FieldsEmpty, ReplyError::FieldCountNotAboveZero), |it| {
                let found = CONDITIONS.into_iter().find(|(word, _)| it.option(word, 0));
                conditions.extend(found.map(|(_, condition)| condition));
                Ok(found.is_some())
            })?;
        conditions.dedup();
        match conditions[..] {
            [] => Ok(HashWrite::Expire(deadline, ExpireCondition::Always, fields)),
            [condition] => Ok(HashWrite::Expire(deadline, condition, fields)),
            _ => Err(ReplyError::SeveralConditions),
        }
    })
}

/// `HGETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST] FIELDS numfields field [field ...]`
pub(crate) fn get_and_expire(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| {
        let mut expiry = None;
        let fields = among_options(it, 1, (it.wrong_arity(), ReplyError::InvalidFieldCount), |it| {
            expiry_option(it, &mut expiry, ("PERSIST", SetExpiry::Never))
        })?;
        Ok(HashWrite::GetAndExpire(expiry.unwrap_or(SetExpiry::Keep), fields))
    })
}

/// `HSETEX key [FNX | FXX] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL] FIELDS numfields field value [field value ...]`
pub(crate) fn set_and_expire(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| {
        let mut condition = Existing::Any;
        let mut expiry = None;
        let words = among_options(it, 2, (it.wrong_arity(), ReplyError::InvalidFieldCount), |it| {
            let new = if it.option("FNX", 0) {
                Existing::None
            } else if it.option("FXX", 0) {
                Existing::All
            } else {
                return expiry_option(it, &mut expiry, ("KEEPTTL", SetExpiry::Keep));
            };
            if std::mem::replace(&mut condition, new) != Existing::Any {
                return Err(ReplyError::OnlyOneOf("FXX or FNX".into()));
            }
            Ok(true)
        })?;
        let pairs = words.as_chunks().0.iter().map(|[field, value]| (field.clone(), value.clone())).collect();
        Ok(HashWrite::SetAndExpire(condition, expiry.unwrap_or(SetExpiry::Never), pairs))
    })
}

/// `HPERSIST key FIELDS numfields field [field ...]`
pub(crate) fn persist(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| only_fields(it).map(HashWrite::Persist))
}

/// `HGETDEL key FIELDS numfields field [field ...]`
pub(crate) fn take(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| only_fields(it).map(HashWrite::Take))
}

/// `HTTL | HPTTL | HEXPIRETIME | HPEXPIRETIME key FIELDS numfields field [field ...]`
pub(crate) fn time_to_live(arguments: Arguments<'_>) -> Parsing {
    read(arguments, |it| {
        let name = it.command();
        Ok(ValueRead::Hash(HashRead::TimeToLive(
            name.ends_with("ttl"),
            !name.starts_with("hp"),
            only_fields(it)?,
        )))
    })
}

fn only_fields(it: &mut Arguments<'_>) -> Parsing<Vec<Bytes>> {
    if !it.option("FIELDS", 0) {
        return Err(ReplyError::FieldsMisplaced);
    }
    let count = it.at_least(1, ReplyError::FieldCountNotPositive)?;
    if count == it.left() as u64 { it.rest() } else { Err(ReplyError::FieldCountDiffers) }
}

/// Returns the words of FIELDS, which may stand anywhere among the options. `option` takes one of those, or returns false. The errors
/// are for a FIELDS at the end, and for an invalid count.
fn among_options(
    it: &mut Arguments<'_>,
    words_per_field: u64,
    (at_end, invalid_count): (ReplyError, ReplyError),
    mut option: impl FnMut(&mut Arguments<'_>) -> Parsing<bool>,
) -> Parsing<Vec<Bytes>> {
    let mut words = None;
    while it.left() > 0 {
        if it.option("FIELDS", 0) {
            if words.is_some() {
                return Err(ReplyError::FieldsTwice);
            }
            if it.left() < 2 {
                return Err(at_end);
            }
            let count = it.at_least(1, invalid_count.clone())?.saturating_mul(words_per_field);
            if count > it.left() as u64 {
                return Err(ReplyError::FieldCountTooLarge);
            }
            words = Some((0..count).map(|_| it.bytes()).collect::<Parsing<_>>()?);
        } else if !option(it)? {
            return Err(ReplyError::UnknownArgument(clipped(&it.bytes()?)));
        }
    }
    words.ok_or(ReplyError::FieldsMissing)
}

/// Takes an option with a time, or the command's own one. Returns false if the next word is neither.
fn expiry_option(
    it: &mut Arguments<'_>,
    expiry: &mut Option<SetExpiry>,
    own: (&str, SetExpiry),
) -> Parsing<bool> {
    let time = TIMES.into_iter().find(|(word, ..)| it.option(word, 0));
    if time.is_none() && !it.option(own.0, 0) {
        return Ok(false);
    }
    if expiry.is_some() {
        return Err(ReplyError::OnlyOneOf(format!("EX, PX, EXAT, PXAT or {}", own.0).into()));
    }
    *expiry = Some(match time {
        Some(_) if it.left() == 0 => return Err(ReplyError::ExpireTimeMissing),
        Some((_, unit_ms, is_relative)) => SetExpiry::At(deadline(it, unit_ms, is_relative)?),
        None => own.1,
    });
    Ok(true)
}

fn deadline(it: &mut Arguments<'_>, unit_ms: i64, is_relative: bool) -> Parsing<Deadline> {
    let time = it.integer()?;
    if time < 0 {
        return Err(ReplyError::ExpireTimeNegative);
    }
    let ms = time.checked_mul(unit_ms).filter(|ms| *ms <= FIELD_DEADLINE_MS_MAX);
    let ms = ms.ok_or_else(|| ReplyError::InvalidExpireTime(it.command().into()))?;
    Ok(if is_relative { Deadline::InMs(ms) } else { Deadline::AtUnixMs(ms) })
}
