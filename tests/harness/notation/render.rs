//! Renders actual replies in the notation.

use super::expected::{Expected, MapKind, Pattern, Rest, SequenceKind};
use super::matching::{is_generated_id, is_near};
use crate::resp::Reply;

pub fn shown(reply: &Reply) -> String {
    both(reply, reply).map(|expected| expected.show()).unwrap_or_default()
}

/// One expectation that fits the replies in both protocols, RESP2 first; `None` if there is none.
pub fn both(two: &Reply, three: &Reply) -> Option<Expected> {
    Some(match (two, three) {
        (Reply::Simple(two), Reply::Simple(three)) if two == three => Expected::Simple(two.clone()),
        (Reply::Error(two), Reply::Error(three)) if two == three => {
            Expected::Error(two.trim_end().to_owned())
        }
        (Reply::Integer(two), Reply::Boolean(three)) if *two == i64::from(*three) => {
            Expected::Boolean(*three)
        }
        (Reply::Boolean(value), Reply::Boolean(_)) => Expected::Boolean(*value),
        (Reply::Bulk(_), Reply::Double(text)) | (Reply::Double(text), Reply::Double(_)) => {
            Expected::Double(text.clone())
        }
        (Reply::Integer(two), Reply::Integer(three)) => integer(*two, *three),
        (Reply::Bulk(two), Reply::Bulk(three)) => bulk(two, three),
        (Reply::NilBulk, Reply::Null | Reply::NilBulk) | (Reply::Null, Reply::Null) => Expected::Nil,
        (Reply::NilArray, Reply::Null | Reply::NilArray) => Expected::NilArray,
        (Reply::Array(two), Reply::Array(three)) => sequence(SequenceKind::Array, two, three)?,
        (Reply::Array(two) | Reply::Set(two), Reply::Set(three)) => sequence(SequenceKind::Set, two, three)?,
        (Reply::Array(two) | Reply::Push(two), Reply::Push(three)) => {
            sequence(SequenceKind::Push, two, three)?
        }
        (Reply::Map(pairs), Reply::Map(_)) => {
            let written = pairs.iter().map(|(name, value)| Some((both(name, name)?, both(value, value)?)));
            Expected::Map(MapKind::Flat, written.collect::<Option<_>>()?, Rest::None)
        }
        (Reply::Array(two), Reply::Map(three)) => map(two, three)?,
        _ => return None,
    })
}

fn integer(two: i64, three: i64) -> Expected {
    let pattern = match (is_near(two) && is_near(three), near_seconds(two) && near_seconds(three)) {
        (true, _) => Pattern::UnixMs,
        (_, true) => Pattern::UnixSeconds,
        _ if two == three => return Expected::Integer(two),
        _ => Pattern::Integer,
    };
    Expected::Pattern(pattern, None)
}

fn near_seconds(value: i64) -> bool {
    value.checked_mul(1000).is_some_and(is_near)
}

fn bulk(two: &[u8], three: &[u8]) -> Expected {
    if is_generated_id(two) && is_generated_id(three) {
        return Expected::Pattern(Pattern::Id, None);
    }
    match two == three {
        true => Expected::Bulk(two.to_vec()),
        false => Expected::Pattern(Pattern::Text, None),
    }
}

fn sequence(kind: SequenceKind, two: &[Reply], three: &[Reply]) -> Option<Expected> {
    let items = || two.iter().zip(three).map(|(two, three)| both(two, three)).collect::<Option<_>>();
    (two.len() == three.len()).then(items)?.map(|items| Expected::Sequence(kind, items, Rest::None))
}

fn map(two: &[Reply], three: &[(Reply, Reply)]) -> Option<Expected> {
    let pair = |name: &Reply, value: &Reply, (name3, value3): &(Reply, Reply)| {
        Some((both(name, name3)?, both(value, value3)?))
    };
    if two.len() == three.len() * 2 && !two.is_empty() || three.is_empty() {
        let pairs = two.chunks(2).zip(three).map(|(two, three)| pair(&two[0], &two[1], three));
        return Some(Expected::Map(MapKind::Flat, pairs.collect::<Option<_>>()?, Rest::None));
    }
    let pairs = two.iter().zip(three).map(|(two, three)| match two.items() {
        [name, value] => pair(name, value, three),
        _ => None,
    });
    let pairs = (two.len() == three.len()).then(|| pairs.collect::<Option<_>>()).flatten()?;
    Some(Expected::Map(MapKind::Pairs, pairs, Rest::None))
}
