//! Writes to values and keys as lines for redis-cli. Deadlines become dates, so that a repeated write does not last longer.

use bytes::Bytes;
use rivermark_commands::command::{
    BoundedIncrement, Comparison, Deadline, Existing, ExistingOnly, ExpireCondition, HashWrite, ListWrite,
    MultiKeyWrite, SetCondition, SetExpiry, SetString, SetWrite, SortedSetWrite, StringWrite, ValueWrite,
    ZAddOptions,
};
use rivermark_commands::value::{End, IndexRange, ScoreRange};
use rivermark_commands::{Command, operations};
use rivermark_types::{Score, StreamKey, UnixMillis};

use super::quote;

/// The command's name, and the words after the key.
type Words = (&'static str, String);

/// `None` for other commands, and for some rare ones that carry no data.
pub(super) fn line(command: &Command, stamp: UnixMillis) -> Option<String> {
    if let Command::MultiKey(write) = command {
        return of_several_keys(write, stamp);
    }
    let (name, rest) = if let Command::Value(value) = command {
        of_value(&value.write, stamp)?
    } else if let Command::Expire(expire) = command
        && expire.condition == ExpireCondition::Always
        && expire.existing_only == ExistingOnly::No
    {
        ("PEXPIREAT", expire.deadline.time(stamp).get().to_string())
    } else if let Command::Delete(_) = command {
        ("DEL", String::new())
    } else if let Command::Persist(_) = command {
        ("PERSIST", String::new())
    } else {
        return None;
    };
    Some(
        format!("{} {} {rest}", name.to_uppercase(), quoted(command.keys().map(|key| key.name())))
            .trim_end()
            .to_owned(),
    )
}

fn quoted<'a>(all: impl IntoIterator<Item = &'a Bytes>) -> String {
    all.into_iter().map(|text| quote(text)).collect::<Vec<_>>().join(" ")
}

fn of_several_keys(write: &MultiKeyWrite, stamp: UnixMillis) -> Option<String> {
    let keys = quoted(write.keys().map(|key| key.name()));
    let of_pairs =
        |pairs: &[(StreamKey, Bytes)]| quoted(pairs.iter().flat_map(|(key, text)| [key.name(), text]));
    let side = |end: &End| if *end == End::Front { "LEFT" } else { "RIGHT" };
    Some(match write {
        MultiKeyWrite::SetStrings(pairs) => format!("MSET {}", of_pairs(pairs)),
        MultiKeyWrite::SetNewStrings(pairs) => format!("MSETNX {}", of_pairs(pairs)),
        MultiKeyWrite::MoveItem { from_end, to_end, .. } => {
            format!("LMOVE {keys} {} {}", side(from_end), side(to_end))
        }
        MultiKeyWrite::MoveMember { member, .. } => format!("SMOVE {keys} {}", quote(member)),
        MultiKeyWrite::SetExpiringStrings { pairs, condition, expiry } => {
            format!(
                "MSETEX {} {}{}{}",
                pairs.len(),
                of_pairs(pairs),
                existing(*condition, ""),
                of_expiry(*expiry, stamp)
            )
        }
        MultiKeyWrite::MergeDistinct { .. } => format!("PFMERGE {keys}"),
        MultiKeyWrite::Pop(_)
        | MultiKeyWrite::StoreBits { .. }
        | MultiKeyWrite::StoreCombination { .. }
        | MultiKeyWrite::StoreRange { .. } => {
            return None;
        }
    })
}

/// The words of an operation, or `None` if its command has options.
macro_rules! of_positional {
    (($write:expr) $enum:ident: $(
        $tag:literal => $variant:ident $(($($field:ident: $type:ty),+))?, $function:path, $cell:expr, $grammar:tt, $name:literal, $spec:tt;
    )+) => {
        match $write {$(
            #[allow(unused_variables, reason = "only positional arguments are printed")]
            $enum::$variant $(($($field),+))? => words!($grammar, $name, $($($field)+)?),
        )+}
    };
}

macro_rules! words {
    (positional, $name:literal, $($field:ident)*) => { Some(($name, <[String]>::join(&[$($field.words()),*], " "))) };
    ([$parser:path], $($unused:tt)*) => { None };
}

fn of_value(write: &ValueWrite, stamp: UnixMillis) -> Option<Words> {
    Some(match write {
        ValueWrite::String(StringWrite::Set(set)) => of_set(set, stamp),
        ValueWrite::String(StringWrite::DeleteIf(comparison)) => ("DELEX", compared(comparison)),
        ValueWrite::String(StringWrite::SetRange(offset, text)) => {
            ("SETRANGE", format!("{offset} {}", quote(text)))
        }
        ValueWrite::String(StringWrite::SetBit(offset, bit)) => {
            ("SETBIT", format!("{offset} {}", u8::from(*bit)))
        }
        ValueWrite::Hash(HashWrite::Set(pairs, _)) => {
            ("HSET", quoted(pairs.iter().flat_map(|(field, value)| [field, value])))
        }
        ValueWrite::Hash(HashWrite::IncrementFloat(field, by)) => ("HINCRBYFLOAT", quoted([field, by])),
        ValueWrite::String(StringWrite::IncrementWithin(increment)) => of_increx(increment, stamp),
        ValueWrite::Hash(HashWrite::SetAndExpire(condition, expiry, pairs)) => {
            let words = quoted(pairs.iter().flat_map(|(field, value)| [field, value]));
            let options = existing(*condition, "F") + &of_expiry(*expiry, stamp);
            ("HSETEX", format!("FIELDS {} {words}{options}", pairs.len()))
        }
        ValueWrite::Hash(HashWrite::Expire(deadline, condition, fields)) => {
            of_hexpire(*deadline, *condition, fields, stamp)
        }
        ValueWrite::Hash(HashWrite::GetAndExpire(SetExpiry::At(deadline), fields)) => {
            of_hexpire(*deadline, ExpireCondition::Always, fields, stamp)
        }
        ValueWrite::Hash(HashWrite::Persist(fields) | HashWrite::GetAndExpire(SetExpiry::Never, fields)) => {
            ("HPERSIST", format!("FIELDS {} {}", fields.len(), quoted(fields)))
        }
        ValueWrite::Hash(HashWrite::Take(fields)) => ("HDEL", quoted(fields)),
        ValueWrite::Set(SetWrite::Pop(count, _)) => ("SPOP", count.unwrap_or(1).to_string()),
        ValueWrite::SortedSet(SortedSetWrite::Add(options, members)) => of_zadd(*options, members),
        ValueWrite::List(ListWrite::PushIfExists(End::Front, items)) => ("LPUSHX", quoted(items)),
        ValueWrite::List(ListWrite::PushIfExists(End::Back, items)) => ("RPUSHX", quoted(items)),
        ValueWrite::List(ListWrite::Pop(End::Front, count)) => ("LPOP", count.unwrap_or(1).to_string()),
        ValueWrite::List(ListWrite::Pop(End::Back, count)) => ("RPOP", count.unwrap_or(1).to_string()),
        ValueWrite::List(ListWrite::Insert(side, pivot, item)) => {
            let side = if *side == End::Front { "BEFORE" } else { "AFTER" };
            ("LINSERT", format!("{side} {}", quoted([pivot, item])))
        }
        ValueWrite::String(write) => operations!(StringWrite => of_positional!(write))?,
        ValueWrite::Hash(write) => operations!(HashWrite => of_positional!(write))?,
        ValueWrite::Set(write) => operations!(SetWrite => of_positional!(write))?,
        ValueWrite::SortedSet(write) => operations!(SortedSetWrite => of_positional!(write))?,
        ValueWrite::List(write) => operations!(ListWrite => of_positional!(write))?,
    })
}

fn of_set(SetString { text, condition, expiry, .. }: &SetString, stamp: UnixMillis) -> Words {
    let condition = match condition {
        SetCondition::Always => String::new(),
        SetCondition::IfMissing => " NX".to_owned(),
        SetCondition::IfExists => " XX".to_owned(),
        SetCondition::If(comparison) => format!(" {}", compared(comparison)),
    };
    ("SET", format!("{}{condition}{}", quote(text), of_expiry(*expiry, stamp)))
}

fn of_expiry(expiry: SetExpiry, stamp: UnixMillis) -> String {
    match expiry {
        SetExpiry::Never => String::new(),
        SetExpiry::Keep => " KEEPTTL".to_owned(),
        SetExpiry::At(deadline) => format!(" PXAT {}", deadline.time(stamp).get()),
    }
}

fn existing(condition: Existing, prefix: &str) -> String {
    match condition {
        Existing::Any => String::new(),
        Existing::None => format!(" {prefix}NX"),
        Existing::All => format!(" {prefix}XX"),
    }
}

fn of_hexpire(deadline: Deadline, condition: ExpireCondition, fields: &[Bytes], stamp: UnixMillis) -> Words {
    let condition = match condition {
        ExpireCondition::Always => "",
        ExpireCondition::IfNone => " NX",
        ExpireCondition::IfSome => " XX",
        ExpireCondition::IfLater => " GT",
        ExpireCondition::IfEarlier => " LT",
    };
    (
        "HPEXPIREAT",
        format!("{}{condition} FIELDS {} {}", deadline.time(stamp).get(), fields.len(), quoted(fields)),
    )
}

fn of_increx(increment: &BoundedIncrement, stamp: UnixMillis) -> Words {
    let mut words =
        format!("{} {}", if increment.is_decimal { "BYFLOAT" } else { "BYINT" }, quote(&increment.by));
    for (option, bound) in [("LBOUND", &increment.min), ("UBOUND", &increment.max)] {
        words.extend(bound.as_ref().map(|bound| format!(" {option} {}", quote(bound))));
    }
    words.extend(increment.saturates.then_some(" SATURATE"));
    match increment.expiry {
        SetExpiry::Keep => {}
        SetExpiry::Never => words += " PERSIST",
        at => words += &of_expiry(at, stamp),
    }
    words.extend(increment.keeps_deadline.then_some(" ENX"));
    ("INCREX", words)
}

fn compared(comparison: &Comparison) -> String {
    match comparison {
        Comparison::Equal(text) => format!("IFEQ {}", quote(text)),
        Comparison::NotEqual(text) => format!("IFNE {}", quote(text)),
        Comparison::DigestEqual(digest) => format!("IFDEQ {}", quote(digest)),
        Comparison::DigestNotEqual(digest) => format!("IFDNE {}", quote(digest)),
    }
}

fn of_zadd(options: ZAddOptions, members: &[(Score, Bytes)]) -> Words {
    let flags = [
        ("NX", options.nx),
        ("XX", options.xx),
        ("GT", options.gt),
        ("LT", options.lt),
        ("INCR", options.incr),
    ];
    let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag.to_owned());
    let members = members.iter().map(|(score, name)| format!("{:?} {}", score.get(), quote(name)));
    ("ZADD", flags.chain(members).collect::<Vec<_>>().join(" "))
}

/// A positional argument.
trait Argument {
    fn words(&self) -> String;
}

impl Argument for Bytes {
    fn words(&self) -> String {
        quote(self)
    }
}

impl Argument for Vec<Bytes> {
    fn words(&self) -> String {
        quoted(self)
    }
}

impl Argument for i64 {
    fn words(&self) -> String {
        self.to_string()
    }
}

impl Argument for Option<u64> {
    fn words(&self) -> String {
        self.unwrap_or(1).to_string()
    }
}

impl Argument for IndexRange {
    fn words(&self) -> String {
        format!("{} {}", self.start, self.stop)
    }
}

impl Argument for ScoreRange {
    fn words(&self) -> String {
        format!("{:?} {:?}", self.min.get(), self.max.get())
    }
}

#[cfg(test)]
mod tests {
    use rivermark_protocol::commands::resolve;
    use rivermark_protocol::{Parsed, Request};

    use super::*;

    fn printed(typed: &str) -> String {
        let request = Request::from_arguments(typed.split(' '));
        let Ok(Parsed::Command(command)) =
            resolve(&request).and_then(|spec| spec.parse(&request, Default::default()))
        else {
            panic!("{typed}")
        };
        line(&command, UnixMillis::new(1000)).expect(typed).replace('"', "")
    }

    #[test]
    fn a_write_is_printed_as_it_was_sent() {
        let all = "SET k v IFEQ w KEEPTTL|GETDEL k|DELEX k IFNE w|INCRBY k -3|HSET k a 1 b 2|HDEL k a|HINCRBY k a 2|SADD k a b|SREM k a|\
                   ZADD k XX GT 1.5 a -inf b|ZREM k a|ZREMRANGEBYSCORE k 0.5 inf|ZPOPMIN k 2|LPUSH k a|RPUSH k a b|LSET k -1 a|LREM k 0 a|\
                   LTRIM k 1 -1|DEL k l|PERSIST k|MSET k a l b|LMOVE k l RIGHT LEFT|APPEND k a|SETRANGE k 2 a|HSETNX k a 1|\
                   LINSERT k AFTER a b|RPUSHX k a|LPOP k 2|ZPOPMAX k 2|PFADD k a b|PFMERGE k l|MSETEX 1 k a XX PXAT 5|\
                   HSETEX k FIELDS 1 a b FNX KEEPTTL|HPEXPIREAT k 5 GT FIELDS 1 a|HPERSIST k FIELDS 1 a|\
                   INCREX k BYINT 2 UBOUND 9 SATURATE PXAT 5 ENX|SET k v IFDNE 0";
        for typed in all.split('|').chain([&*format!("SET k {}", "v".repeat(5000))]) {
            assert_eq!(printed(typed), typed);
        }
        assert_eq!(
            [printed("SET k v NX EX 2"), printed("EXPIRE k 2")],
            ["SET k v NX PXAT 3000", "PEXPIREAT k 3000"]
        );
    }
}
