//! The commands on strings.

use bytes::Bytes;
use rivermark_commands::Query;
use rivermark_commands::command::{
    Comparison, Deadline, Existing, MultiKeyWrite, SetCondition, SetExpiry, SetReply, SetString, StringWrite,
    ValueWrite,
};
use rivermark_commands::query::{StringRead, ValueRead};

use super::{Parsing, index_range, multi_key, read};
use crate::commands::args::Arguments;
use crate::commands::block::FUTURE_MS_MAX;
use crate::commands::parsed::Parsed;
use crate::reply_error::ReplyError;

/// The options of SET about expiry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Expiry {
    Seconds,
    Millis,
    AtSeconds,
    AtMillis,
    Keep,
}

fn write(arguments: Arguments<'_>, rest: impl FnOnce(&mut Arguments<'_>) -> Parsing<StringWrite>) -> Parsing {
    super::write(arguments, |arguments| rest(arguments).map(ValueWrite::String))
}

/// `SET key value [NX | XX | IFEQ value | IFNE value | IFDEQ digest | IFDNE digest] [GET] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL]`
///
/// As in Redis, an option may be repeated, and the last one counts.
pub(crate) fn set(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |arguments| {
        let mut set = plain(arguments.bytes()?);
        let mut expiry = None;
        while arguments.left() > 0 {
            if arguments.option("GET", 0) {
                set.reply = SetReply::Previous;
            } else if let Some(condition) = condition(arguments)? {
                if set.condition != SetCondition::Always && !is_same_option(&set.condition, &condition) {
                    return Err(ReplyError::Syntax);
                }
                set.condition = condition;
            } else {
                expiry = Some(repeatable_expiry(arguments, expiry)?);
            }
        }
        if let Some((option, mut at)) = expiry {
            set.expiry = time(&mut at, option)?;
        }
        Ok(StringWrite::Set(set))
    })
}

/// `SETNX key value`
pub(crate) fn set_if_missing(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |arguments| {
        let condition = SetCondition::IfMissing;
        let reply = SetReply::Count;
        Ok(StringWrite::Set(SetString { condition, reply, ..plain(arguments.bytes()?) }))
    })
}

/// `SETEX key seconds value`
pub(crate) fn set_for_seconds(arguments: Arguments<'_>) -> Parsing {
    set_expiring(arguments, Expiry::Seconds)
}

/// `PSETEX key milliseconds value`
pub(crate) fn set_for_millis(arguments: Arguments<'_>) -> Parsing {
    set_expiring(arguments, Expiry::Millis)
}

pub(crate) fn get(arguments: Arguments<'_>) -> Parsing {
    read(arguments, |_| Ok(ValueRead::String))
}

pub(crate) fn get_many(mut arguments: Arguments<'_>) -> Parsing {
    Ok(Parsed::Query(Query::Strings(arguments.keys()?)))
}

/// `DELEX key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest]`
pub(crate) fn delete_if(arguments: Arguments<'_>) -> Parsing {
    match arguments.left() {
        1 => crate::commands::keys::delete(arguments),
        3 => write(arguments, |it| {
            comparison(it)?.map(StringWrite::DeleteIf).ok_or(ReplyError::InvalidCondition)
        }),
        _ => Err(arguments.wrong_arity()),
    }
}

pub(crate) fn increment(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |_| Ok(StringWrite::Increment(1)))
}

pub(crate) fn decrement(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |_| Ok(StringWrite::Increment(-1)))
}

pub(crate) fn decrement_by(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| {
        it.integer()?.checked_neg().map(StringWrite::Increment).ok_or(ReplyError::DecrementOverflow)
    })
}

pub(crate) fn get_and_set(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| Ok(StringWrite::Set(SetString { reply: SetReply::Previous, ..plain(it.bytes()?) })))
}

/// `GETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST]`
pub(crate) fn get_and_expire(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| {
        let expiry = if it.left() == 0 {
            SetExpiry::Keep
        } else if it.option("PERSIST", 0) {
            SetExpiry::Never
        } else {
            let option = expiry_option(it).filter(|option| *option != Expiry::Keep && it.left() == 1);
            time(it, option.ok_or(ReplyError::Syntax)?)?
        };
        Ok(StringWrite::GetAndExpire(expiry))
    })
}

/// `MSET | MSETNX key value [key value ...]`
pub(crate) fn set_many(mut arguments: Arguments<'_>) -> Parsing {
    let mut pairs = Vec::new();
    while arguments.left() > 0 {
        pairs.push((arguments.key()?, arguments.bytes()?));
    }
    let write =
        if arguments.command() == "mset" { MultiKeyWrite::SetStrings } else { MultiKeyWrite::SetNewStrings };
    Ok(multi_key(write(pairs)))
}

/// `MSETEX numkeys key value [key value ...] [NX | XX] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL]`
pub(crate) fn set_many_expiring(mut arguments: Arguments<'_>) -> Parsing {
    let count = arguments.at_least(1, ReplyError::InvalidPairCount)?;
    if count > arguments.left() as u64 / 2 {
        return Err(ReplyError::PairsMissing);
    }
    let pairs = (0..count).map(|_| Ok((arguments.key()?, arguments.bytes()?))).collect::<Parsing<_>>()?;
    let mut condition = Existing::Any;
    let mut expiry = None;
    while arguments.left() > 0 {
        if condition != Existing::All && arguments.option("NX", 0) {
            condition = Existing::None;
        } else if condition != Existing::None && arguments.option("XX", 0) {
            condition = Existing::All;
        } else {
            expiry = Some(repeatable_expiry(&mut arguments, expiry)?);
        }
    }
    let expiry = expiry.map_or(Ok(SetExpiry::Never), |(option, mut at)| time(&mut at, option))?;
    Ok(multi_key(MultiKeyWrite::SetExpiringStrings { pairs, condition, expiry }))
}

pub(crate) fn set_range(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| {
        let offset = it.integer()?.try_into().map_err(|_| ReplyError::OffsetOutOfRange)?;
        Ok(StringWrite::SetRange(offset, it.bytes()?))
    })
}

pub(crate) fn get_range(arguments: Arguments<'_>) -> Parsing {
    read(arguments, |it| Ok(ValueRead::Substring(StringRead::Range(index_range(it)?))))
}

fn plain(text: Bytes) -> SetString {
    SetString { text, condition: SetCondition::Always, expiry: SetExpiry::Never, reply: SetReply::Status }
}

fn set_expiring(arguments: Arguments<'_>, option: Expiry) -> Parsing {
    write(arguments, |it| Ok(StringWrite::Set(SetString { expiry: time(it, option)?, ..plain(it.bytes()?) })))
}

fn condition(arguments: &mut Arguments<'_>) -> Parsing<Option<SetCondition>> {
    Ok(if arguments.option("NX", 0) {
        Some(SetCondition::IfMissing)
    } else if arguments.option("XX", 0) {
        Some(SetCondition::IfExists)
    } else {
        comparison(arguments)?.map(SetCondition::If)
    })
}

fn is_same_option(one: &SetCondition, other: &SetCondition) -> bool {
    match (one, other) {
        (SetCondition::If(one), SetCondition::If(other)) => {
            std::mem::discriminant(one) == std::mem::discriminant(other)
        }
        _ => one == other,
    }
}

fn comparison(arguments: &mut Arguments<'_>) -> Parsing<Option<Comparison>> {
    if arguments.option("IFEQ", 1) {
        arguments.bytes().map(Comparison::Equal).map(Some)
    } else if arguments.option("IFNE", 1) {
        arguments.bytes().map(Comparison::NotEqual).map(Some)
    } else if arguments.option("IFDEQ", 1) {
        arguments.bytes().map(Comparison::DigestEqual).map(Some)
    } else if arguments.option("IFDNE", 1) {
        arguments.bytes().map(Comparison::DigestNotEqual).map(Some)
    } else {
        Ok(None)
    }
}

/// Takes an option that may only repeat the `earlier` one. Returns it with its operand, which Redis checks after all options.
fn repeatable_expiry<'a>(
    arguments: &mut Arguments<'a>,
    earlier: Option<(Expiry, Arguments<'a>)>,
) -> Parsing<(Expiry, Arguments<'a>)> {
    let option = expiry_option(arguments).filter(|new| earlier.is_none_or(|(old, _)| old == *new));
    let option = option.ok_or(ReplyError::Syntax)?;
    let operand = arguments.clone();
    if option != Expiry::Keep {
        arguments.take();
    }
    Ok((option, operand))
}

pub(super) fn expiry_option(arguments: &mut Arguments<'_>) -> Option<Expiry> {
    use Expiry::{AtMillis, AtSeconds, Keep, Millis, Seconds};
    let options =
        [("EX", Seconds), ("PX", Millis), ("EXAT", AtSeconds), ("PXAT", AtMillis), ("KEEPTTL", Keep)];
    let found =
        options.into_iter().find(|(word, option)| arguments.option(word, usize::from(*option != Keep)));
    found.map(|(_, option)| option)
}

pub(super) fn time(arguments: &mut Arguments<'_>, option: Expiry) -> Parsing<SetExpiry> {
    let (unit_ms, is_relative) = match option {
        Expiry::Keep => return Ok(SetExpiry::Keep),
        Expiry::Seconds => (1000, true),
        Expiry::Millis => (1, true),
        Expiry::AtSeconds => (1000, false),
        Expiry::AtMillis => (1, false),
    };
    let ms = arguments
        .integer()?
        .checked_mul(unit_ms)
        .filter(|ms| *ms > 0 && (!is_relative || *ms <= FUTURE_MS_MAX));
    let ms = ms.ok_or_else(|| ReplyError::InvalidExpireTime(arguments.command().into()))?;
    Ok(SetExpiry::At(if is_relative { Deadline::InMs(ms) } else { Deadline::AtUnixMs(ms) }))
}
