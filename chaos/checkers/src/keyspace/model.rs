//! A sequential model of a trial's commands, as a single Redis executes them.

use std::collections::BTreeMap;

use super::trial::{Action, Key, MoveKind, Value};

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Keyspace {
    streams: BTreeMap<Key, Stream>,
    watches: BTreeMap<u32, Watch>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Stream {
    /// Ids with their payloads.
    entries: Vec<(u64, u64)>,
    last_id: u64,
    has_deadline: bool,
    group: Option<Group>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    cursor: u64,
    /// The pending ids, and whether the reader owns each.
    pending: BTreeMap<u64, bool>,
    has_idle_consumer: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Watch {
    key: Key,
    was_missing: bool,
    is_changed: bool,
}

fn count(number: usize) -> Value {
    Value::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}

fn flag(is_set: bool) -> Value {
    Value::Integer(is_set.into())
}

/// The reply of XDELEX and XACKDEL for one id.
fn deletion(was_found: bool) -> Value {
    Value::Integer(if was_found { 1 } else { -1 })
}

impl Keyspace {
    pub fn keys(&self, shard: u32) -> impl Iterator<Item = Key> {
        self.streams.keys().copied().filter(move |key| key.shard == shard)
    }

    pub fn remove(&mut self, key: Key) {
        if self.streams.remove(&key).is_some() {
            self.touch(key);
        }
    }

    pub fn watch(&mut self, number: u32, key: Key) {
        let was_missing = !self.streams.contains_key(&key);
        self.watches.insert(number, Watch { key, was_missing, is_changed: false });
    }

    /// Whether EXEC is aborted. `None` if both are valid: before cluster version 10, a missing key that was created and removed leaves no trace.
    pub fn end_watch(&mut self, number: u32) -> Option<bool> {
        let Watch { key, was_missing, is_changed } = self.watches.remove(&number)?;
        let left_no_trace = is_changed && was_missing && !self.streams.contains_key(&key);
        (!left_no_trace).then_some(is_changed)
    }

    fn touch(&mut self, key: Key) {
        for watch in self.watches.values_mut().filter(|watch| watch.key == key) {
            watch.is_changed = true;
        }
    }

    fn put(&mut self, key: Key, stream: Stream) {
        self.streams.insert(key, stream);
        self.touch(key);
    }

    pub fn move_stream(&mut self, kind: MoveKind, from: Key, to: Key) -> Value {
        let is_rename = matches!(kind, MoveKind::Rename | MoveKind::Renamenx);
        let Some(stream) = self.streams.get(&from).cloned() else {
            return if is_rename { Value::Error } else { flag(false) };
        };
        if matches!(kind, MoveKind::Renamenx | MoveKind::Copy) && self.streams.contains_key(&to) {
            return flag(false);
        }
        if is_rename {
            self.remove(from);
        }
        self.put(to, stream);
        if kind == MoveKind::Rename { Value::Ok } else { flag(true) }
    }

    pub fn apply(&mut self, key: Key, action: Action) -> Value {
        match (action, self.streams.get_mut(&key)) {
            (Action::Restore { replace: false }, Some(_)) => Value::Error,
            (Action::Restore { .. }, _) => {
                self.put(key, Stream { entries: vec![(1, 0)], last_id: 1, ..Stream::default() });
                Value::Ok
            }
            (Action::ExpireNow, Some(_)) => {
                self.remove(key);
                flag(true)
            }
            (Action::Xadd { .. }, None) => {
                self.streams.insert(key, Stream::default());
                self.apply(key, action)
            }
            (_, Some(stream)) => {
                let before = (stream.entries.clone(), stream.has_deadline);
                let reply = stream.apply(action);
                // Redis does not count changes of groups, or of the last id alone.
                let is_same = (&before.0, before.1) == (&stream.entries, stream.has_deadline);
                if !is_same || matches!(action, Action::Expire(_)) {
                    self.touch(key);
                }
                reply
            }
            (Action::Pttl, None) => Value::Integer(-2),
            (Action::Expire(_) | Action::ExpireNow, None) => flag(false),
            (
                Action::Xsetid(_) | Action::XsetidForce(_) | Action::XgroupCreate | Action::XgroupDestroy,
                None,
            ) => Value::Error,
            (_, None) => Stream::default().apply(action),
        }
    }
}

impl Stream {
    fn apply(&mut self, action: Action) -> Value {
        match action {
            Action::Xadd { id, payload, max_len, .. } => {
                let id = id.unwrap_or(self.last_id + 1);
                if id <= self.last_id {
                    return Value::Error;
                }
                self.last_id = id;
                self.entries.push((id, payload));
                self.trim(max_len.unwrap_or(usize::MAX));
                Value::Integer(id.cast_signed())
            }
            Action::Xdel(id) => flag(self.delete(id)),
            Action::Xdelex(id) => deletion(self.delete(id)),
            Action::Xtrim(max_len) => count(self.trim(max_len)),
            Action::XtrimDelref(max_len) => {
                let removed: Vec<_> =
                    self.entries.drain(..self.entries.len().saturating_sub(max_len)).collect();
                for (id, _) in &removed {
                    self.ack(*id);
                }
                count(removed.len())
            }
            Action::Xsetid(id) | Action::XsetidForce(id)
                if self.entries.last().is_some_and(|(last, _)| *last > id) =>
            {
                Value::Error
            }
            Action::Xsetid(id) | Action::XsetidForce(id) => {
                self.last_id = id;
                Value::Ok
            }
            Action::Expire(_) => {
                self.has_deadline = true;
                flag(true)
            }
            Action::Persist => flag(std::mem::take(&mut self.has_deadline)),
            Action::Pttl => Value::Integer(if self.has_deadline { 1 } else { -1 }),
            Action::Xrange => Value::Entries(self.entries.clone()),
            Action::Xlen => count(self.entries.len()),
            Action::XgroupCreate if self.group.is_none() => {
                self.group = Some(Group::default());
                Value::Ok
            }
            Action::XgroupDestroy => flag(self.group.take().is_some()),
            Action::Xack(id) => flag(self.ack(id)),
            Action::Xackdel(id) => {
                let was_pending = self.ack(id);
                if was_pending {
                    self.delete(id);
                }
                deletion(was_pending)
            }
            _ => self.group.as_mut().map_or(Value::Error, |group| group.apply(action, &self.entries)),
        }
    }

    fn ack(&mut self, id: u64) -> bool {
        match &mut self.group {
            Some(group) => group.pending.remove(&id).is_some(),
            None => false,
        }
    }

    fn delete(&mut self, id: u64) -> bool {
        self.entries.extract_if(.., |entry| entry.0 == id).count() > 0
    }

    fn trim(&mut self, max_len: usize) -> usize {
        self.entries.drain(..self.entries.len().saturating_sub(max_len)).count()
    }
}

impl Group {
    fn apply(&mut self, action: Action, entries: &[(u64, u64)]) -> Value {
        match action {
            Action::XgroupSetid => {
                self.cursor = 0;
                Value::Ok
            }
            Action::XgroupCreateconsumer => flag(!std::mem::replace(&mut self.has_idle_consumer, true)),
            Action::XgroupDelconsumer => {
                count(self.pending.extract_if(.., |_, is_readers| *is_readers).count())
            }
            Action::Xreadgroup(most) => {
                let new: Vec<_> =
                    entries.iter().copied().filter(|(id, _)| *id > self.cursor).take(most).collect();
                for (id, _) in &new {
                    self.cursor = *id;
                    self.pending.insert(*id, true);
                }
                Value::Entries(new)
            }
            Action::Xnack(id) => {
                flag(self.pending.get_mut(&id).map(|is_readers| *is_readers = false).is_some())
            }
            Action::Xclaim(id) => self.claim(entries, |pending| pending == id),
            Action::Xautoclaim => self.claim(entries, |_| true),
            Action::Xpending => Value::Ids(self.pending.keys().copied().collect()),
            // XGROUP CREATE of a group that exists. Streams deal with all other actions.
            _ => Value::Error,
        }
    }

    /// A claim drops the record of an entry that is gone.
    fn claim(&mut self, entries: &[(u64, u64)], is_wanted: impl Fn(u64) -> bool) -> Value {
        self.pending.retain(|id, _| !is_wanted(*id) || entries.iter().any(|entry| entry.0 == *id));
        let claimed: Vec<u64> = self.pending.keys().copied().filter(|id| is_wanted(*id)).collect();
        self.pending.extend(claimed.iter().map(|id| (*id, false)));
        Value::Ids(claimed)
    }
}
