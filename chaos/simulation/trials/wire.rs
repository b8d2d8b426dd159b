//! Translates the commands of a trial into RESP arguments, and the server's replies into outcomes.

use std::collections::BTreeMap;
use std::rc::Rc;

use rivermark_checkers::keyspace::{Action, Command, ExpireForm, Key, MoveKind, Outcome, Value};
use rivermark_tests::Reply as Wire;
use rivermark_workload::replies::{entries_with, payload_field};
use rivermark_workload::words;

const GROUP: &str = "group";
/// Errors which guarantee that the command was not applied, whatever the keys hold.
const REFUSALS: &[&str] = &["CLUSTERDOWN", "TRYAGAIN", "OOM", "LOADING", "EXECABORT", "CROSSSLOT"];
/// Errors that leave the outcome unknown.
const UNKNOWN: &[&str] = &["TIMEOUT", "ERR internal error"];
/// A time to live that no run outlasts, in seconds or in milliseconds.
const LONG_TTL: &str = "100000000";
const SHORT_TTL_MS: &str = "300";
/// The year 2100.
const FAR_UNIX_S: &str = "4102444800";
const FAR_UNIX_MS: &str = "4102444800000";

/// The names of a trial's keys.
pub struct Names {
    names: BTreeMap<Key, String>,
    dump: Rc<[u8]>,
}

impl Names {
    pub fn new(trial: usize, keys: &[Key], tags: &[String], dump: Rc<[u8]>) -> Self {
        let name = |key: &Key| format!("{}trial{trial}:key{}", tags[key.shard as usize], key.index);
        Self { names: keys.iter().map(|key| (*key, name(key))).collect(), dump }
    }

    pub fn keys(&self) -> impl Iterator<Item = Key> {
        self.names.keys().copied()
    }

    /// The commands that let all keys expire in a moment.
    pub fn expire_soon(&self) -> impl Iterator<Item = Vec<Vec<u8>>> {
        self.names.values().map(|name| words(&["PEXPIRE", name, SHORT_TTL_MS]))
    }

    /// For a transaction, only its last command.
    pub fn words(&self, command: &Command) -> Vec<Vec<u8>> {
        let with_keys = |name: &str, keys: &[Key]| {
            words(
                &[name]
                    .into_iter()
                    .chain(keys.iter().map(|key| self.names[key].as_str()))
                    .collect::<Vec<_>>(),
            )
        };
        match command {
            Command::Stream(key, action) => self.action_words(&self.names[key], *action),
            Command::Move(MoveKind::Rename, from, to) => with_keys("RENAME", &[*from, *to]),
            Command::Move(MoveKind::Renamenx, from, to) => with_keys("RENAMENX", &[*from, *to]),
            Command::Move(MoveKind::Copy, from, to) => with_keys("COPY", &[*from, *to]),
            Command::Move(MoveKind::CopyReplace, from, to) => {
                words(&["COPY", &self.names[from], &self.names[to], "REPLACE"])
            }
            Command::Del(keys) => with_keys("DEL", keys),
            Command::Unlink(keys) => with_keys("UNLINK", keys),
            Command::Exists(keys) => with_keys("EXISTS", keys),
            Command::Flushdb => words(&["FLUSHDB"]),
            Command::Flushall => words(&["FLUSHALL"]),
            Command::Dbsize => words(&["DBSIZE"]),
            Command::Keys => words(&["KEYS", "*"]),
            Command::Watch(_, key) => with_keys("WATCH", &[*key]),
            Command::Exec { .. } => words(&["EXEC"]),
        }
    }

    fn action_words(&self, key: &str, action: Action) -> Vec<Vec<u8>> {
        let id = |sequence: u64| format!("0-{sequence}");
        match action {
            Action::Xadd { id: sequence, payload, max_len, padding } => {
                let mut all = words(&["XADD", key]);
                all.extend(max_len.iter().flat_map(|max_len| words(&["MAXLEN", &max_len.to_string()])));
                all.extend(words(&[&sequence.map_or("0-*".to_owned(), id), "payload", &payload.to_string()]));
                if padding > 0 {
                    all.extend([b"padding".to_vec(), vec![b'x'; padding]]);
                }
                all
            }
            Action::Xdel(entry) => words(&["XDEL", key, &id(entry)]),
            Action::Xdelex(entry) => words(&["XDELEX", key, "IDS", "1", &id(entry)]),
            Action::Xtrim(max_len) => words(&["XTRIM", key, "MAXLEN", &max_len.to_string()]),
            Action::Xsetid(last) => words(&["XSETID", key, &id(last)]),
            Action::XtrimDelref(max_len) => {
                words(&["XTRIM", key, "MAXLEN", "~", &max_len.to_string(), "DELREF"])
            }
            Action::XsetidForce(last) => {
                words(&["XSETID", key, &id(last), "FORCE", "MAXDELETEDID", &id(last + 1)])
            }
            Action::Expire(ExpireForm::Seconds) => words(&["EXPIRE", key, LONG_TTL]),
            Action::Expire(ExpireForm::Millis) => words(&["PEXPIRE", key, LONG_TTL]),
            Action::Expire(ExpireForm::AtSeconds) => words(&["EXPIREAT", key, FAR_UNIX_S]),
            Action::Expire(ExpireForm::AtMillis) => words(&["PEXPIREAT", key, FAR_UNIX_MS]),
            Action::ExpireNow => words(&["PEXPIREAT", key, "1"]),
            Action::Persist => words(&["PERSIST", key]),
            Action::Restore { replace } => {
                let mut all = words(&["RESTORE", key, "0"]);
                all.push(self.dump.to_vec());
                if replace {
                    all.push(b"REPLACE".to_vec());
                }
                all
            }
            Action::XgroupCreate => words(&["XGROUP", "CREATE", key, GROUP, "0"]),
            Action::XgroupDestroy => words(&["XGROUP", "DESTROY", key, GROUP]),
            Action::XgroupSetid => words(&["XGROUP", "SETID", key, GROUP, "0"]),
            Action::XgroupCreateconsumer => words(&["XGROUP", "CREATECONSUMER", key, GROUP, "idle"]),
            Action::XgroupDelconsumer => words(&["XGROUP", "DELCONSUMER", key, GROUP, "reader"]),
            Action::Xreadgroup(count) => words(&[
                "XREADGROUP",
                "GROUP",
                GROUP,
                "reader",
                "COUNT",
                &count.to_string(),
                "STREAMS",
                key,
                ">",
            ]),
            Action::Xack(entry) => words(&["XACK", key, GROUP, &id(entry)]),
            Action::Xackdel(entry) => words(&["XACKDEL", key, GROUP, "IDS", "1", &id(entry)]),
            Action::Xnack(entry) => words(&["XNACK", key, GROUP, "FAIL", "IDS", "1", &id(entry)]),
            Action::Xclaim(entry) => words(&["XCLAIM", key, GROUP, "claimer", "0", &id(entry), "JUSTID"]),
            Action::Xautoclaim => words(&["XAUTOCLAIM", key, GROUP, "claimer", "0", "0", "JUSTID"]),
            Action::Xrange => words(&["XRANGE", key, "-", "+"]),
            Action::Xlen => words(&["XLEN", key]),
            Action::Xpending => words(&["XPENDING", key, GROUP, "-", "+", "100"]),
            Action::Pttl => words(&["PTTL", key]),
        }
    }

    /// # Panics
    /// If the reply has a form that the command never returns.
    pub fn outcome(&self, command: &Command, reply: &Wire) -> Outcome {
        let is_any = |error: &str, codes: &[&str]| codes.iter().any(|code| error.starts_with(code));
        match reply {
            Wire::Error(error) if is_any(error, REFUSALS) => Outcome::Refused(error.clone()),
            Wire::Error(error) if is_any(error, UNKNOWN) => Outcome::Unknown(error.clone()),
            _ => Outcome::Reply(
                self.value(command, reply).unwrap_or_else(|| panic!("{command:?} got the reply {reply:?}")),
            ),
        }
    }

    fn value(&self, command: &Command, reply: &Wire) -> Option<Value> {
        match (command, reply) {
            (Command::Stream(_, action), _) => action_value(*action, reply),
            (Command::Exec { .. }, Wire::NilArray) => Some(Value::Aborted),
            (Command::Exec { actions, .. }, Wire::Array(replies)) => {
                let values =
                    actions.iter().zip(replies).map(|((_, action), reply)| action_value(*action, reply));
                values.collect::<Option<_>>().map(Value::Replies)
            }
            (Command::Keys, Wire::Array(listed)) => {
                let key =
                    |name: &Wire| self.keys().find(|key| name.text().as_ref() == Some(&self.names[key]));
                listed.iter().map(key).collect::<Option<_>>().map(Value::Keys)
            }
            _ => scalar(reply),
        }
    }
}

fn action_value(action: Action, reply: &Wire) -> Option<Value> {
    let first = reply.items().first();
    match (action, reply) {
        (_, Wire::Error(_)) => Some(Value::Error),
        (Action::Xadd { .. }, _) => Some(Value::Integer(sequence(reply)?.cast_signed())),
        (Action::Xdelex(_) | Action::Xackdel(_), _) => scalar(first?),
        (Action::Pttl, Wire::Integer(ms)) => Some(Value::Integer((*ms).min(1))),
        (Action::Xrange, _) => entries(reply),
        (Action::Xreadgroup(_), Wire::NilArray) => Some(Value::Entries(Vec::new())),
        (Action::Xreadgroup(_), _) => entries(first?.items().get(1)?),
        (Action::Xclaim(_), _) => ids(reply.items().iter()),
        (Action::Xautoclaim, _) => ids(reply.items().get(1)?.items().iter()),
        (Action::Xpending, _) => ids(reply.items().iter().filter_map(|row| row.items().first())),
        _ => scalar(reply),
    }
}

fn scalar(reply: &Wire) -> Option<Value> {
    match reply {
        Wire::Simple(_) => Some(Value::Ok),
        Wire::Error(_) => Some(Value::Error),
        Wire::Integer(number) => Some(Value::Integer(*number)),
        _ => None,
    }
}

fn sequence(id: &Wire) -> Option<u64> {
    id.text()?.strip_prefix("0-")?.parse().ok()
}

fn ids<'a>(list: impl Iterator<Item = &'a Wire>) -> Option<Value> {
    list.map(sequence).collect::<Option<_>>().map(Value::Ids)
}

fn entries(list: &Wire) -> Option<Value> {
    let mut entries = Vec::new();
    for entry in entries_with(list, payload_field)? {
        if entry.id.ms != 0 {
            return None;
        }
        entries.push((entry.id.seq, entry.payload.parse().ok()?));
    }
    Some(Value::Entries(entries))
}
