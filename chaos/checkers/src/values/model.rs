//! A naive model of Redis's values. It knows the forms of the commands that the workload sends.
//!
//! Scores are integers, a stream is only a length, and a deadline never passes.

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::xxh3_64;

use super::collections::{Value, positions};
use super::reply::{Answer, ERR, Reply, WRONG_TYPE, integer};

/// Stands for the payload of the last DUMP, in its reply and in RESTORE.
pub const DUMP: &str = "$dump";

/// The keys that exist.
pub type Contents = BTreeMap<String, Summary>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// As TYPE returns it.
    pub type_name: String,
    pub expires: bool,
    pub expiring_fields: BTreeSet<String>,
    /// The reply to GET, HGETALL, SMEMBERS, ZRANGE with WITHSCORES, LRANGE or XLEN.
    pub all: Reply,
}

#[derive(Clone, Debug)]
struct Stored {
    value: Value,
    expires: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Model {
    keys: BTreeMap<String, Stored>,
    dumped: Option<Value>,
}

impl Model {
    /// # Panics
    /// If the workload does not send such a command.
    pub fn apply(&mut self, words: &[String]) -> Reply {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        self.try_apply(&words).unwrap_or_else(|code| Reply::Error(code.to_owned()))
    }

    pub fn contents(&self) -> Contents {
        let summary = |Stored { value, expires }: &Stored| Summary {
            type_name: value.type_name().to_owned(),
            expires: *expires,
            expiring_fields: if let Value::Hash(hash) = value {
                hash.expiring.clone()
            } else {
                BTreeSet::new()
            },
            all: value.all(),
        };
        self.keys.iter().map(|(key, stored)| (key.clone(), summary(stored))).collect()
    }

    pub fn type_name(&self, key: &str) -> &'static str {
        self.keys.get(key).map_or("none", |stored| stored.value.type_name())
    }

    fn try_apply(&mut self, words: &[&str]) -> Answer {
        Ok(match *words {
            ["SET", key, text, ref options @ ..] => self.set(key, text, options)?,
            ["SETNX", key, text] => Reply::count(self.set(key, text, &["NX"])? != Reply::Nil),
            ["SETEX" | "PSETEX", key, time, text] => self.set(key, text, &["PX", time])?,
            ["GET", key] => Reply::text(self.string(key)?),
            ["MGET", ref keys @ ..] => {
                Reply::Array(keys.iter().map(|key| Reply::text(self.string(key).ok().flatten())).collect())
            }
            ["GETDEL", key] => {
                let text = Reply::text(self.string(key)?);
                self.keys.remove(key);
                text
            }
            ["DELEX", key, "IFEQ", text] => self.delete_if(key, text).map_err(|_| ERR)?,
            // The script that releases a lock.
            ["EVALSHA", _, "1", key, token] => self.delete_if(key, token)?,
            ["INCRBY", key, amount] => {
                let sum = self.string(key)?.map_or(Ok(0), integer)? + integer(amount)?;
                self.set(key, &sum.to_string(), &["KEEPTTL"])?;
                Reply::Integer(sum)
            }
            ["DEL", key] => Reply::count(self.keys.remove(key).is_some()),
            ["EXISTS", ref keys @ ..] => Reply::count(keys.iter().filter(|key| self.exists(key)).count()),
            ["TYPE", key] => Reply::text(Some(self.type_name(key))),
            ["TTL", key] => {
                Reply::Integer(self.keys.get(key).map_or(-2, |it| if it.expires { 1 } else { -1 }))
            }
            ["EXPIRE", key, _] => Reply::count(self.keys.get_mut(key).map(|it| it.expires = true).is_some()),
            ["PERSIST", key] => {
                Reply::count(self.keys.get_mut(key).is_some_and(|it| std::mem::take(&mut it.expires)))
            }
            ["RENAME", from, to] => self.rename(from, to).map(|()| Reply::ok())?,
            ["RENAMENX", from, to] if self.exists(from) && self.exists(to) => Reply::count(0),
            ["RENAMENX", from, to] => self.rename(from, to).map(|()| Reply::count(1))?,
            ["COPY", _, to] if self.exists(to) => Reply::count(0),
            ["COPY", from, to] | ["COPY", from, to, "REPLACE"] => Reply::count(
                self.keys.get(from).cloned().map(|it| self.keys.insert(to.to_owned(), it)).is_some(),
            ),
            ["DUMP", key] => {
                let Some(stored) = self.keys.get(key) else { return Ok(Reply::Nil) };
                self.dumped = Some(stored.value.clone());
                Reply::text(Some(DUMP))
            }
            ["RESTORE", key, "0", DUMP, "REPLACE"] => {
                let value = self.dumped.clone().ok_or(ERR)?;
                self.keys.insert(key.to_owned(), Stored { value, expires: false });
                Reply::ok()
            }
            _ => self.apply_derived(words)?,
        })
    }

    /// The commands that can be explained by simpler ones.
    fn apply_derived(&mut self, words: &[&str]) -> Answer {
        Ok(match *words {
            ["MSET", key, text, other, other_text] => {
                self.set(key, text, &[])?;
                self.set(other, other_text, &[])?
            }
            ["MSETEX", "2", key, text, other, other_text, "NX", "PX", time] => {
                let are_new = !self.exists(key) && !self.exists(other);
                if are_new {
                    self.set(key, text, &["PX", time])?;
                    self.set(other, other_text, &["PX", time])?;
                }
                Reply::count(are_new)
            }
            ["INCREX", key, "BYINT", amount, "EX", time] => {
                let sum = self.try_apply(&["INCRBY", key, amount])?;
                self.try_apply(&["EXPIRE", key, time])?;
                Reply::Array(vec![sum, Reply::Integer(integer(amount)?)])
            }
            ["BITOP", "OR", to, from] => {
                let text = self.string(from)?.unwrap_or_default().to_owned();
                self.keys.remove(to);
                if !text.is_empty() {
                    self.set(to, &text, &[])?;
                }
                Reply::count(text.len())
            }
            ["PFADD", key, element] => self.add_distinct(key, BTreeSet::from([element.to_owned()])),
            ["PFMERGE", to, from] => {
                self.add_distinct(to, self.distinct(from));
                Reply::ok()
            }
            ["PFCOUNT", ref keys @ ..] => {
                Reply::count(keys.iter().flat_map(|key| self.distinct(key)).collect::<BTreeSet<_>>().len())
            }
            ["MSETNX", key, text] => self.try_apply(&["SETNX", key, text])?,
            ["GETSET", key, text] => self.set(key, text, &["GET"])?,
            ["GETEX", key, "PERSIST"] => {
                self.try_apply(&["PERSIST", key])?;
                Reply::text(self.string(key)?)
            }
            ["INCRBYFLOAT", key, amount] => self.try_apply(&["INCRBY", key, amount])?.into_text(),
            ["HINCRBYFLOAT", key, field, amount] => {
                self.try_apply(&["HINCRBY", key, field, amount])?.into_text()
            }
            ["APPEND", key, text] => self.edit(key, |old| format!("{old}{text}"))?,
            ["SETRANGE", key, "0", text] => self.edit(key, |old| format!("{text}{}", &old[text.len()..]))?,
            ["SETBIT", key, "7", "1"] => {
                let first = self.string(key)?.map_or(0, |text| text.as_bytes()[0]);
                self.edit(key, |old| format!("{}{}", char::from(first | 1), &old[1..]))?;
                Reply::count(first & 1)
            }
            ["BITFIELD", key, "SET", "u1", offset, bit] => {
                Reply::Array(vec![self.try_apply(&["SETBIT", key, offset, bit])?])
            }
            ["STRLEN", key] => Reply::count(self.string(key)?.map_or(0, str::len)),
            ["GETRANGE" | "SUBSTR", key, start, stop] => {
                let text = self.string(key)?.unwrap_or_default();
                Reply::text(Some(&text[positions(start, stop, text.len())?]))
            }
            ["GETBIT", key, "7"] => Reply::count(self.string(key)?.map_or(0, |text| text.as_bytes()[0] & 1)),
            ["BITCOUNT", key] => {
                Reply::count(self.string(key)?.unwrap_or_default().bytes().map(u8::count_ones).sum::<u32>())
            }
            ["BITPOS", key, "1"] => {
                let bytes = self.string(key)?.unwrap_or_default().as_bytes();
                match bytes.iter().position(|byte| *byte != 0) {
                    Some(index) => Reply::count(index * 8 + bytes[index].leading_zeros() as usize),
                    None => Reply::Integer(-1),
                }
            }
            ["DIGEST", key] => {
                Reply::text(self.string(key)?.map(|text| format!("{:016x}", xxh3_64(text.as_bytes()))))
            }
            ["BITFIELD_RO", key, "GET", "u1", offset] => {
                Reply::Array(vec![self.try_apply(&["GETBIT", key, offset])?])
            }
            [name @ ("SUNION" | "SINTER" | "SDIFF"), first, second]
            | [name @ ("ZUNION" | "ZINTER" | "ZDIFF"), "2", first, second, "WITHSCORES"] => {
                self.combine(name, [first, second]).0.all()
            }
            [name @ ("SINTERCARD" | "SUNIONCARD" | "SDIFFCARD" | "ZINTERCARD"), "2", first, second] => {
                Reply::count(self.combine(name, [first, second]).1)
            }
            ["LPUSHX" | "RPUSHX" | "LINSERT", key, ..] if !self.exists(key) => Reply::count(0),
            [name @ ("LPUSHX" | "RPUSHX"), key, item] => {
                self.try_apply(&[name.trim_end_matches('X'), key, item])?
            }
            ["RPOPLPUSH", from, to] => {
                let last = self.try_apply(&["LINDEX", from, "-1"])?;
                if let Reply::Text(item) = &last {
                    self.try_apply(&["LPUSH", to, item])?;
                    self.try_apply(&["LREM", from, "-1", item])?;
                }
                last
            }
            ["SMOVE", from, to, member] => {
                let is_member = self.try_apply(&["SISMEMBER", from, member])?;
                if is_member == Reply::count(1) && from != to {
                    self.try_apply(&["SADD", to, member])?;
                    self.try_apply(&["SREM", from, member])?;
                }
                is_member
            }
            ["ZREMRANGEBYLEX", key, "-", "+"] => self.try_apply(&["ZREMRANGEBYRANK", key, "0", "-1"])?,
            ["ZRANGESTORE", to, from, "0", "-1"] => self.store("ZUNIONSTORE", to, [from, ""]),
            [name, to, .., first, second] if name.ends_with("STORE") => self.store(name, to, [first, second]),
            [name, key, ref arguments @ ..] => self.apply_to_collection(name, key, arguments)?,
            _ => panic!("the model does not know {words:?}"),
        })
    }

    fn distinct(&self, key: &str) -> BTreeSet<String> {
        match self.keys.get(key).map(|stored| &stored.value) {
            Some(Value::HyperLogLog(elements)) => elements.clone(),
            _ => BTreeSet::new(),
        }
    }

    /// Replies whether any element was new.
    fn add_distinct(&mut self, key: &str, added: BTreeSet<String>) -> Reply {
        let before = self.distinct(key);
        let value = Value::HyperLogLog(&before | &added);
        let expires = self.keys.get(key).is_some_and(|stored| stored.expires);
        self.keys.insert(key.to_owned(), Stored { value, expires });
        Reply::count(!added.is_subset(&before))
    }

    /// Replies with the new length.
    fn edit(&mut self, key: &str, change: impl FnOnce(&str) -> String) -> Answer {
        let text = change(self.string(key)?.unwrap_or_default());
        self.set(key, &text, &["KEEPTTL"])?;
        Ok(Reply::count(text.len()))
    }

    /// The result of SUNION, ZINTER and the like, and the number of its members.
    fn combine(&self, name: &str, sources: [&str; 2]) -> (Value, usize) {
        let [mut scores, others] = sources.map(|key| match self.keys.get(key).map(|stored| &stored.value) {
            Some(Value::SortedSet(scores)) => scores.clone(),
            Some(Value::Set(members)) => members.iter().map(|member| (member.clone(), 1)).collect(),
            _ => BTreeMap::new(),
        });
        let is_union = name.contains("UNION");
        scores.retain(|member, _| is_union || others.contains_key(member) == name.contains("INTER"));
        for (member, score) in others {
            if is_union || scores.contains_key(&member) {
                *scores.entry(member).or_default() += score;
            }
        }
        let count = scores.len();
        let value = if name.starts_with('Z') {
            Value::SortedSet(scores)
        } else {
            Value::Set(scores.into_keys().collect())
        };
        (value, count)
    }

    fn store(&mut self, name: &str, to: &str, sources: [&str; 2]) -> Reply {
        let (value, count) = self.combine(name, sources);
        self.keys.remove(to);
        if count > 0 {
            self.keys.insert(to.to_owned(), Stored { value, expires: false });
        }
        Reply::count(count)
    }

    fn exists(&self, key: &str) -> bool {
        self.keys.contains_key(key)
    }

    fn string(&self, key: &str) -> Result<Option<&str>, &'static str> {
        match self.keys.get(key).map(|stored| &stored.value) {
            None => Ok(None),
            Some(Value::String(text)) => Ok(Some(text)),
            Some(_) => Err(WRONG_TYPE),
        }
    }

    fn set(&mut self, key: &str, text: &str, options: &[&str]) -> Answer {
        let is_set = match options {
            ["NX", ..] => !self.exists(key),
            ["XX", ..] => self.exists(key),
            ["IFEQ", expected, ..] => self.string(key)? == Some(expected),
            _ => true,
        };
        let reply = if options.contains(&"GET") {
            Reply::text(self.string(key)?)
        } else {
            Reply::text(is_set.then_some("OK"))
        };
        let keeps = options.contains(&"KEEPTTL") && self.keys.get(key).is_some_and(|stored| stored.expires);
        if is_set {
            let value = Value::String(text.to_owned());
            let expires = keeps || options.contains(&"PX");
            self.keys.insert(key.to_owned(), Stored { value, expires });
        }
        Ok(reply)
    }

    fn delete_if(&mut self, key: &str, text: &str) -> Answer {
        Ok(Reply::count(self.string(key)? == Some(text) && self.keys.remove(key).is_some()))
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<(), &'static str> {
        let stored = self.keys.remove(from).ok_or(ERR)?;
        self.keys.insert(to.to_owned(), stored);
        Ok(())
    }

    fn apply_to_collection(&mut self, name: &str, key: &str, arguments: &[&str]) -> Answer {
        let value = Value::empty_for(name);
        let type_name = value.type_name();
        let stored = self.keys.entry(key.to_owned()).or_insert(Stored { value, expires: false });
        if stored.value.type_name() != type_name {
            return Err(WRONG_TYPE);
        }
        let answer = stored.value.apply(name, arguments);
        if stored.value.is_empty() {
            self.keys.remove(key);
        }
        answer
    }
}
