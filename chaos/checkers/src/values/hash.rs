//! The model's hashes. A field's deadline never passes, unless it is zero.

use std::collections::{BTreeMap, BTreeSet};

use super::collections::{ALL, only_page, unknown};
use super::reply::{Answer, Reply, integer};

#[derive(Clone, Debug, Default)]
pub(super) struct Hash {
    fields: BTreeMap<String, String>,
    pub expiring: BTreeSet<String>,
}

impl Hash {
    pub fn all(&self) -> Reply {
        fields_and_values(&self.fields)
    }

    pub fn apply(&mut self, name: &str, arguments: &[&str]) -> Answer {
        let reply = match (name, arguments) {
            ("HSETEX", ["PX", _, "FIELDS", "1", field, text]) => {
                self.fields.insert((*field).to_owned(), (*text).to_owned());
                self.expiring.insert((*field).to_owned());
                Reply::count(1)
            }
            (_, [options @ .., "FIELDS", "1", field]) => {
                Reply::Array(vec![self.apply_to_field(name, options, field)])
            }
            ("HSET" | "HMSET", pairs) => {
                for pair in pairs.chunks(2) {
                    self.expiring.remove(pair[0]);
                }
                apply_to_hash(&mut self.fields, name, arguments)?
            }
            _ => apply_to_hash(&mut self.fields, name, arguments)?,
        };
        self.expiring.retain(|field| self.fields.contains_key(field));
        Ok(reply)
    }

    fn apply_to_field(&mut self, name: &str, options: &[&str], field: &str) -> Reply {
        let Some(text) = self.fields.get(field).cloned() else {
            return if name.starts_with("HGET") { Reply::Nil } else { Reply::Integer(-2) };
        };
        let one_if = |holds| Reply::Integer(if holds { 1 } else { -1 });
        match (name, options) {
            ("HPEXPIRE" | "HPEXPIREAT", ["0"]) => {
                self.fields.remove(field);
                Reply::count(2)
            }
            ("HEXPIRE" | "HEXPIREAT", [_, "NX"]) => Reply::count(self.expiring.insert(field.to_owned())),
            ("HPERSIST", []) => one_if(self.expiring.remove(field)),
            ("HTTL" | "HPTTL" | "HEXPIRETIME" | "HPEXPIRETIME", []) => one_if(self.expiring.contains(field)),
            ("HGETEX", ["EX", _]) => {
                self.expiring.insert(field.to_owned());
                Reply::Text(text)
            }
            ("HGETDEL", []) => Reply::text(self.fields.remove(field)),
            _ => unknown(name, options),
        }
    }
}

fn fields_and_values(fields: &BTreeMap<String, String>) -> Reply {
    Reply::texts(fields.iter().flat_map(|(field, text)| [field, text]))
}

fn apply_to_hash(fields: &mut BTreeMap<String, String>, name: &str, arguments: &[&str]) -> Answer {
    Ok(match (name, arguments) {
        ("HSET" | "HMSET", pairs) => {
            let before = fields.len();
            for pair in pairs.chunks(2) {
                fields.insert(pair[0].to_owned(), pair[1].to_owned());
            }
            let added = fields.len() - before;
            if name == "HSET" { Reply::count(added) } else { Reply::ok() }
        }
        ("HSETNX", [field, _]) if fields.contains_key(*field) => Reply::count(0),
        ("HSETNX", pair) => apply_to_hash(fields, "HSET", pair)?,
        ("HGET", [field]) => Reply::text(fields.get(*field)),
        ("HMGET", names) => Reply::Array(names.iter().map(|field| Reply::text(fields.get(*field))).collect()),
        ("HGETALL", []) => fields_and_values(fields),
        ("HSCAN", ["0", "COUNT", _]) => only_page(fields_and_values(fields)),
        ("HDEL", names) => {
            let before = fields.len();
            for name in names {
                fields.remove(*name);
            }
            Reply::count(before - fields.len())
        }
        ("HEXISTS", [field]) => Reply::count(fields.contains_key(*field)),
        ("HKEYS", []) | ("HRANDFIELD", [ALL]) => Reply::texts(fields.keys()),
        ("HVALS", []) => {
            let mut texts: Vec<_> = fields.values().collect();
            texts.sort();
            Reply::texts(texts)
        }
        ("HSTRLEN", [field]) => Reply::count(fields.get(*field).map_or(0, String::len)),
        ("HLEN", []) => Reply::count(fields.len()),
        ("HINCRBY", [field, amount]) => {
            let sum = fields.get(*field).map_or(Ok(0), |text| integer(text))? + integer(amount)?;
            fields.insert((*field).to_owned(), sum.to_string());
            Reply::Integer(sum)
        }
        _ => unknown(name, arguments),
    })
}
