//! Makes replies of two servers comparable. Generated ids are replaced by their order of appearance, times
//! and sizes of the storage engine by words.

use std::collections::BTreeMap;

use rivermark_tests::Reply;

/// For one server and one sequence.
#[derive(Default)]
pub struct Normaliser {
    ids: GeneratedIds,
    /// The commands that each client has queued since MULTI.
    queued: BTreeMap<usize, Vec<Vec<Vec<u8>>>>,
}

impl Normaliser {
    /// A reply in which everything that may differ between two runs is replaced.
    pub fn reply(&mut self, client: usize, command: &[Vec<u8>], reply: &Reply) -> Reply {
        let reply = self.ids.replace(reply);
        match word(command, 0).as_str() {
            "EXEC" => exec(&self.queued.remove(&client).unwrap_or_default(), reply),
            "MULTI" | "DISCARD" => {
                self.queued.remove(&client);
                reply
            }
            _ => {
                if reply == Reply::Simple("QUEUED".to_owned()) {
                    self.queued.entry(client).or_default().push(command.to_vec());
                }
                one(command, reply)
            }
        }
    }
}

fn exec(queued: &[Vec<Vec<u8>>], reply: Reply) -> Reply {
    match reply {
        Reply::Array(items) if items.len() == queued.len() => {
            Reply::Array(queued.iter().zip(items).map(|(command, item)| one(command, item)).collect())
        }
        other => other,
    }
}

fn word(command: &[Vec<u8>], index: usize) -> String {
    command.get(index).map(|word| String::from_utf8_lossy(word).to_uppercase()).unwrap_or_default()
}

fn one(command: &[Vec<u8>], reply: Reply) -> Reply {
    match (word(command, 0).as_str(), word(command, 1).as_str()) {
        ("XPENDING" | "XREADGROUP", _) => idle_times(reply),
        ("XINFO", _) => info(reply),
        ("TTL" | "PTTL" | "EXPIRETIME" | "PEXPIRETIME", _) => match reply {
            Reply::Integer(value) if value > 0 => masked("time"),
            other => other,
        },
        ("HTTL" | "HPTTL" | "HEXPIRETIME" | "HPEXPIRETIME", _) if let Reply::Array(times) = &reply => {
            Reply::Array(times.iter().map(|time| one(&[b"TTL".to_vec()], time.clone())).collect())
        }
        // Redis orders a small hash by the deadlines of its fields.
        ("HGETALL", _) => sorted_pairs(reply),
        ("HSCAN", _) if let [cursor, items] = reply.items() => {
            let has_values = !command.iter().any(|word| word.eq_ignore_ascii_case(b"NOVALUES"));
            Reply::Array(vec![
                cursor.clone(),
                if has_values { sorted_pairs(items.clone()) } else { sorted(items.clone()) },
            ])
        }
        ("OBJECT", "ENCODING") if reply.text().is_some_and(|name| name != "stream") => masked("engine"),
        ("KEYS" | "SMEMBERS", _) => sorted(reply),
        ("SSCAN", _) if let [cursor, members] = reply.items() => {
            Reply::Array(vec![cursor.clone(), sorted(members.clone())])
        }
        ("SCAN", _) => match reply {
            Reply::Array(items) if items.len() == 2 => sorted(items[1].clone()),
            other => other,
        },
        _ => reply,
    }
}

fn masked(what: &str) -> Reply {
    Reply::Simple(format!("<{what}>"))
}

fn sorted_pairs(reply: Reply) -> Reply {
    match reply {
        Reply::Map(mut pairs) => {
            pairs.sort_by_key(|(name, _)| name.text());
            Reply::Map(pairs)
        }
        Reply::Array(items) => {
            let mut pairs: Vec<_> = items.chunks(2).collect();
            pairs.sort_by_key(|pair| pair[0].text());
            Reply::Array(pairs.concat())
        }
        other => other,
    }
}

fn sorted(reply: Reply) -> Reply {
    match reply {
        Reply::Array(mut items) => {
            items.sort_by_key(|item| item.text());
            Reply::Array(items)
        }
        Reply::Set(mut items) => {
            items.sort_by_key(|item| item.text());
            Reply::Set(items)
        }
        other => other,
    }
}

/// Masks the idle times in the rows of XPENDING, and in the entries of XREADGROUP with CLAIM. -1 stands for a released entry.
fn idle_times(reply: Reply) -> Reply {
    match reply {
        Reply::Array(mut cells) if matches!(cells[..], [_, _, Reply::Integer(0..), Reply::Integer(_)]) => {
            cells[2] = masked("idle");
            Reply::Array(cells)
        }
        Reply::Array(items) => Reply::Array(items.into_iter().map(idle_times).collect()),
        Reply::Map(pairs) => {
            Reply::Map(pairs.into_iter().map(|(key, entries)| (key, idle_times(entries))).collect())
        }
        other => other,
    }
}

/// Masks times and numbers of the storage engine.
fn info(reply: Reply) -> Reply {
    match reply {
        Reply::Map(pairs) => Reply::Map(fields(pairs)),
        Reply::Array(items) => {
            let names = items.len() % 2 == 0 && !items.is_empty() && items.iter().step_by(2).all(is_name);
            if names {
                let mut items = items.into_iter();
                let mut pairs = Vec::new();
                while let (Some(name), Some(value)) = (items.next(), items.next()) {
                    pairs.push((name, value));
                }
                Reply::Array(fields(pairs).into_iter().flat_map(|(name, value)| [name, value]).collect())
            } else {
                Reply::Array(items.into_iter().map(info).collect())
            }
        }
        // Delivery times in XINFO STREAM FULL.
        Reply::Integer(value) if (1_600_000_000_000..10_000_000_000_000).contains(&value) => masked("time"),
        other => other,
    }
}

const NAMES: &[&str] = &[
    "length",
    "radix-tree-keys",
    "radix-tree-nodes",
    "last-generated-id",
    "max-deleted-entry-id",
    "entries-added",
    "recorded-first-entry-id",
    "groups",
    "first-entry",
    "last-entry",
    "entries",
    "name",
    "last-delivered-id",
    "entries-read",
    "lag",
    "pel-count",
    "pending",
    "consumers",
    "seen-time",
    "active-time",
    "idle",
    "inactive",
    "idmp-duration",
    "idmp-maxsize",
    "pids-tracked",
    "iids-tracked",
    "iids-added",
    "iids-duplicates",
    "nacked-count",
];

fn is_name(reply: &Reply) -> bool {
    reply.text().is_some_and(|text| NAMES.contains(&text.as_str()))
}

fn fields(pairs: Vec<(Reply, Reply)>) -> Vec<(Reply, Reply)> {
    pairs
        .into_iter()
        .map(|(name, value)| {
            let value = match name.text().unwrap_or_default().as_str() {
                "radix-tree-keys" | "radix-tree-nodes" => masked("engine"),
                "seen-time" | "idle" | "active-time" | "inactive" if value != Reply::Integer(-1) => {
                    masked("time")
                }
                // After XSETID has lowered the number of added entries, Redis reports a negative lag.
                "lag" if matches!(value, Reply::Integer(..0)) => Reply::Integer(0),
                "first-entry" | "last-entry" | "entries" => value,
                _ => info(value),
            };
            (name, value)
        })
        .collect()
}

/// Ids made from the clock, numbered in order of appearance.
#[derive(Default)]
struct GeneratedIds(BTreeMap<String, usize>);

impl GeneratedIds {
    fn replace(&mut self, reply: &Reply) -> Reply {
        let all = |items: &[Reply], ids: &mut Self| items.iter().map(|item| ids.replace(item)).collect();
        match reply {
            Reply::Bulk(bytes) => match self.ordinal(bytes) {
                Some(ordinal) => Reply::Bulk(format!("<id {ordinal}>").into_bytes()),
                None => reply.clone(),
            },
            Reply::Array(items) => Reply::Array(all(items, self)),
            Reply::Set(items) => Reply::Set(all(items, self)),
            Reply::Push(items) => Reply::Push(all(items, self)),
            Reply::Map(pairs) => Reply::Map(
                pairs.iter().map(|(name, value)| (self.replace(name), self.replace(value))).collect(),
            ),
            other => other.clone(),
        }
    }

    fn ordinal(&mut self, bytes: &[u8]) -> Option<usize> {
        let text = std::str::from_utf8(bytes).ok()?;
        let (ms, seq) = text.split_once('-')?;
        let generated = ms.len() == 13 && ms.parse::<u64>().is_ok() && seq.parse::<u64>().is_ok();
        let next = self.0.len();
        generated.then(|| *self.0.entry(text.to_owned()).or_insert(next))
    }
}
