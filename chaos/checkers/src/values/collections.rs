//! What a key of the model holds, and the commands of each type of collection.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::hash::Hash;
use super::reply::{Answer, ERR, HYPERLOGLOG, Reply, integer};

/// A count of random members that covers any collection of the workload.
pub(super) const ALL: &str = "100";

#[derive(Clone, Debug)]
pub(super) enum Value {
    String(String),
    /// A string in the format of a HyperLogLog, with so few elements that its count is exact.
    HyperLogLog(BTreeSet<String>),
    Hash(Hash),
    Set(BTreeSet<String>),
    SortedSet(BTreeMap<String, i64>),
    List(Vec<String>),
    /// The stream's length.
    Stream(usize),
}

impl Value {
    pub(super) fn empty_for(command: &str) -> Self {
        match command.chars().next() {
            Some('H') => Self::Hash(Hash::default()),
            Some('S') => Self::Set(BTreeSet::new()),
            Some('Z') => Self::SortedSet(BTreeMap::new()),
            Some('X') => Self::Stream(0),
            _ => Self::List(Vec::new()),
        }
    }

    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Self::String(_) | Self::HyperLogLog(_) => "string",
            Self::Hash(_) => "hash",
            Self::Set(_) => "set",
            Self::SortedSet(_) => "zset",
            Self::List(_) => "list",
            Self::Stream(_) => "stream",
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        matches!(self, Self::Stream(0)) || self.all() == Reply::Array(Vec::new())
    }

    pub(super) fn all(&self) -> Reply {
        match self {
            Self::String(text) => Reply::text(Some(text)),
            Self::HyperLogLog(_) => Reply::text(Some(HYPERLOGLOG)),
            Self::Hash(hash) => hash.all(),
            Self::Set(members) => Reply::texts(members),
            Self::SortedSet(scores) => with_scores(&ranked(scores)),
            Self::List(items) => Reply::texts(items),
            Self::Stream(length) => Reply::count(*length),
        }
    }

    pub(super) fn apply(&mut self, name: &str, arguments: &[&str]) -> Answer {
        match (self, name) {
            (Self::Hash(hash), _) => hash.apply(name, arguments),
            (Self::Set(members), _) => Ok(apply_to_set(members, name, arguments)),
            (Self::SortedSet(scores), _) => apply_to_sorted_set(scores, name, arguments),
            (Self::List(items), _) => apply_to_list(items, name, arguments),
            (Self::Stream(length), "XLEN") => Ok(Reply::count(*length)),
            // With the id `1-*`.
            (Self::Stream(length), "XADD") => {
                *length += 1;
                Ok(Reply::Text(format!("1-{}", *length - 1)))
            }
            _ => unknown(name, arguments),
        }
    }
}

pub(super) fn unknown(name: &str, arguments: &[&str]) -> ! {
    panic!("the model does not know {name} with {arguments:?}")
}

/// The reply of a scan whose COUNT covers the collection.
pub(super) fn only_page(items: Reply) -> Reply {
    Reply::Array(vec![Reply::text(Some(0)), items])
}

fn apply_to_set(members: &mut BTreeSet<String>, name: &str, arguments: &[&str]) -> Reply {
    match (name, arguments) {
        ("SADD", names) => {
            let before = members.len();
            members.extend(names.iter().map(|name| (*name).to_owned()));
            Reply::count(members.len() - before)
        }
        ("SREM", names) => {
            let before = members.len();
            for name in names {
                members.remove(*name);
            }
            Reply::count(before - members.len())
        }
        ("SMISMEMBER", names) => {
            Reply::Array(names.iter().map(|name| Reply::count(members.contains(*name))).collect())
        }
        ("SMEMBERS", []) | ("SRANDMEMBER", [ALL]) => Reply::texts(&*members),
        ("SSCAN", ["0", "COUNT", _]) => only_page(Reply::texts(&*members)),
        ("SISMEMBER", [member]) => Reply::count(members.contains(*member)),
        ("SCARD", []) => Reply::count(members.len()),
        _ => unknown(name, arguments),
    }
}

fn ranked(scores: &BTreeMap<String, i64>) -> Vec<(i64, String)> {
    let pairs: BTreeSet<_> = scores.iter().map(|(member, score)| (*score, member.clone())).collect();
    pairs.into_iter().collect()
}

fn with_scores(ranked: &[(i64, String)]) -> Reply {
    Reply::texts(ranked.iter().flat_map(|(score, member)| [member.clone(), score.to_string()]))
}

fn apply_to_sorted_set(scores: &mut BTreeMap<String, i64>, name: &str, arguments: &[&str]) -> Answer {
    let ranked = ranked(scores);
    let mut in_order: Vec<&str> = ranked.iter().map(|(_, member)| member.as_str()).collect();
    if name.starts_with("ZREV") {
        in_order.reverse();
    }
    let between = |min, max| -> Result<Vec<&String>, &'static str> {
        let range = integer(min)?..=integer(max)?;
        Ok(ranked.iter().filter(|(score, _)| range.contains(score)).map(|(_, member)| member).collect())
    };
    Ok(match (name, arguments) {
        ("ZADD", pairs) => {
            for pair in pairs.chunks(2) {
                scores.insert(pair[1].to_owned(), integer(pair[0])?);
            }
            Reply::count(scores.len() - ranked.len())
        }
        ("ZREM", names) => {
            let before = scores.len();
            for name in names {
                scores.remove(*name);
            }
            Reply::count(before - scores.len())
        }
        ("ZSCORE", [member]) => Reply::text(scores.get(*member)),
        ("ZMSCORE", names) => Reply::Array(names.iter().map(|name| Reply::text(scores.get(*name))).collect()),
        ("ZRANK" | "ZREVRANK", [member]) => {
            in_order.iter().position(|it| it == member).map_or(Reply::Nil, Reply::count)
        }
        ("ZRANGEBYLEX", ["-", "+"]) | ("ZREVRANGEBYLEX", ["+", "-"]) => Reply::texts(in_order),
        ("ZREVRANGE", [start, stop]) => Reply::texts(&in_order[positions(start, stop, ranked.len())?]),
        ("ZREVRANGEBYSCORE", [max, min]) => Reply::texts(between(min, max)?.iter().rev()),
        ("ZRANDMEMBER", [ALL]) => Reply::texts(scores.keys()),
        ("ZSCAN", ["0", "COUNT", _]) => only_page(with_scores(&ranked)),
        ("ZCARD", []) | ("ZLEXCOUNT", ["-", "+"]) => Reply::count(scores.len()),
        ("ZCOUNT", [min, max]) => Reply::count(between(min, max)?.len()),
        ("ZRANGE", [start, stop, "WITHSCORES"]) => {
            with_scores(&ranked[positions(start, stop, ranked.len())?])
        }
        ("ZRANGEBYSCORE", [min, max]) => Reply::texts(between(min, max)?),
        ("ZREMRANGEBYSCORE", [min, max]) => {
            let before = scores.len();
            for name in between(min, max)? {
                scores.remove(name);
            }
            Reply::count(before - scores.len())
        }
        ("ZREMRANGEBYRANK", [start, stop]) => {
            for (_, member) in &ranked[positions(start, stop, ranked.len())?] {
                scores.remove(member);
            }
            Reply::count(ranked.len() - scores.len())
        }
        ("ZINCRBY", [amount, member]) => {
            let score = scores.entry((*member).to_owned()).or_default();
            *score += integer(amount)?;
            Reply::text(Some(score))
        }
        ("ZPOPMIN", []) => {
            let popped = &ranked[..ranked.len().min(1)];
            for (_, member) in popped {
                scores.remove(member);
            }
            with_scores(popped)
        }
        _ => unknown(name, arguments),
    })
}

/// A negative index counts from the end, and both ends are included.
pub(super) fn positions(start: &str, stop: &str, length: usize) -> Result<Range<usize>, &'static str> {
    let absolute = |index: i64| if index < 0 { index + length as i64 } else { index };
    let wanted = absolute(integer(start)?)..=absolute(integer(stop)?);
    let found: Vec<usize> = (0..length).filter(|position| wanted.contains(&(*position as i64))).collect();
    Ok(found.first().map_or(0..0, |first| *first..first + found.len()))
}

fn apply_to_list(items: &mut Vec<String>, name: &str, arguments: &[&str]) -> Answer {
    let length = items.len();
    Ok(match (name, arguments) {
        ("LPUSH" | "RPUSH", added) => {
            for item in added {
                items.insert(if name == "LPUSH" { 0 } else { items.len() }, (*item).to_owned());
            }
            Reply::count(items.len())
        }
        ("LINSERT", ["BEFORE", pivot, item]) => {
            let Some(position) = items.iter().position(|other| other == pivot) else {
                return Ok(Reply::Integer(-1));
            };
            items.insert(position, (*item).to_owned());
            Reply::count(items.len())
        }
        ("LPOS", [item]) => items.iter().position(|other| other == item).map_or(Reply::Nil, Reply::count),
        ("LLEN", []) => Reply::count(length),
        ("LRANGE", [start, stop]) => Reply::texts(&items[positions(start, stop, length)?]),
        ("LINDEX", [index]) => Reply::text(items[positions(index, index, length)?].first()),
        ("LSET", [index, item]) => {
            *items[positions(index, index, length)?].first_mut().ok_or(ERR)? = (*item).to_owned();
            Reply::ok()
        }
        ("LREM", [count, item]) => {
            let count = integer(count)?;
            let equal: Vec<usize> = (0..length).filter(|position| items[*position] == *item).collect();
            let kept = if count == 0 { 0 } else { equal.len().saturating_sub(count.unsigned_abs() as usize) };
            let removed = if count < 0 { &equal[kept..] } else { &equal[..equal.len() - kept] };
            for position in removed.iter().rev() {
                items.remove(*position);
            }
            Reply::count(removed.len())
        }
        ("LTRIM", [start, stop]) => {
            *items = items[positions(start, stop, length)?].to_vec();
            Reply::ok()
        }
        _ => unknown(name, arguments),
    })
}
