//! Adds, finds and removes keys of any type.

use std::sync::Arc;

use rivermark_commands::DeferredDrop;
use rivermark_types::{KeyPosition, StreamKey, UnixMillis};

use super::Keyspace;
use crate::alarms::Alarms;
use crate::keyspace::object::{Object, ObjectRef, in_key_order};
use crate::stream::Stream;
use crate::usage::Usage;
use crate::value::Value;

/// Anything smaller is freed at once.
const DISCARDED_BYTES_MIN: usize = 256 * 1024;

impl Keyspace {
    pub fn object(&self, key: &StreamKey) -> Option<ObjectRef<'_>> {
        self.get(key).map(ObjectRef::Stream).or_else(|| self.value(key).map(ObjectRef::Value))
    }

    pub fn contains(&self, key: &StreamKey) -> bool {
        self.object(key).is_some()
    }

    /// In key order.
    pub fn objects(&self) -> impl Iterator<Item = (&StreamKey, ObjectRef<'_>)> {
        in_key_order(self.iter(), self.values.by_key().iter())
    }

    /// Calls `visit` for each key in order, starting at a position, until it returns false.
    pub fn visit_from(&self, from: KeyPosition, mut visit: impl FnMut(&StreamKey, ObjectRef<'_>) -> bool) {
        let start = StreamKey::lower_bound(from);
        let streams = self.streams.range_from(&start).map(|(key, stream)| (key, &**stream));
        _ = in_key_order(streams, self.values.by_key().range_from(&start)).all(|(key, it)| visit(key, it));
    }

    /// Adds a key exactly as given, deadline and version included; false if it already exists.
    pub fn restore(&mut self, key: StreamKey, object: Object) -> bool {
        if self.contains(&key) {
            return false;
        }
        self.counts_mut(&key).keys += 1;
        self.index_deadline(&key, None, object.view().deadline());
        self.restore_version(object.view().version());
        match object {
            Object::Value(value) => self.values.insert(key, value),
            Object::Stream(stream) => {
                let usage = Usage::with_key(&key, &stream);
                self.totals.usage += usage;
                if usage.fresh_bytes > 0 {
                    self.totals.fresh.insert(key.clone(), ());
                }
                self.totals.alarms.update(&key, &Alarms::NONE, &stream.alarms());
                self.streams.insert(key, Arc::new(stream));
            }
        }
        true
    }

    /// Stores an object under a key and gives it a new version. Whatever else is there is replaced.
    pub fn put(&mut self, key: &StreamKey, mut object: Object) {
        self.remove_unrecorded(key);
        object.set_version(self.totals.version + 1);
        self.restore(key.detached(), object);
    }

    pub fn remove(&mut self, key: &StreamKey) -> bool {
        self.record_removal(key);
        self.remove_unrecorded(key)
    }

    /// For a key that is replaced, or that no client can have seen.
    pub fn remove_unrecorded(&mut self, key: &StreamKey) -> bool {
        if let Some(stream) = self.detach_stream(key) {
            self.discard(stream.memory_bytes(), stream);
            return true;
        }
        let Some(value) = self.detach_value(key) else { return false };
        if value.memory_bytes() >= DISCARDED_BYTES_MIN {
            self.discarded.push(Arc::new(value));
        }
        true
    }

    /// Like [`Self::remove`], but the dead letters that wait for the key are dropped too.
    pub fn remove_with_letters(&mut self, key: &StreamKey) {
        let freed = self.freed_letters.len();
        self.remove(key);
        self.freed_letters.truncate(freed);
    }

    pub fn take(&mut self, key: &StreamKey) -> Option<Object> {
        self.record_removal(key);
        let stream = self.detach_stream(key).map(|stream| Arc::unwrap_or_clone(stream).into());
        stream.or_else(|| self.detach_value(key).map(Object::Value))
    }

    /// Drops something removed of this size, or leaves that to the host if it is large.
    pub fn discard(&mut self, bytes: usize, removed: DeferredDrop) {
        if bytes >= DISCARDED_BYTES_MIN {
            self.discarded.push(removed);
        }
    }

    /// Sets or clears a key's deadline. Does nothing if the key is missing.
    pub fn set_deadline(&mut self, key: &StreamKey, deadline: Option<UnixMillis>) {
        let of_stream = self.get_mut(key).map(|mut stream| {
            stream.touch();
            std::mem::replace(&mut stream.deadline, deadline)
        });
        let of_value = |value: &mut Value| {
            let before = value.deadline();
            value.set_deadline(deadline);
            (before, true)
        };
        if let Some(before) = of_stream.or_else(|| self.change_value(key, of_value)) {
            self.index_deadline(key, before, deadline);
        }
    }

    pub fn value(&self, key: &StreamKey) -> Option<&Value> {
        self.values.by_key().get(key)
    }

    /// Lets `change` edit a value, but not its deadline. It also returns whether WATCH is to notice.
    pub fn change_value<T>(
        &mut self,
        key: &StreamKey,
        change: impl FnOnce(&mut Value) -> (T, bool),
    ) -> Option<T> {
        self.values.change(key, |value| {
            let (result, is_noticed) = change(value);
            if is_noticed {
                self.totals.version += 1;
                value.version = self.totals.version;
            }
            result
        })
    }

    fn detach_stream(&mut self, key: &StreamKey) -> Option<Arc<Stream>> {
        let stream = self.streams.remove(key)?;
        self.totals.usage -= Usage::with_key(key, &stream);
        self.totals.alarms.update(key, &stream.alarms(), &Alarms::NONE);
        self.totals.fresh.remove(key);
        self.count_garbage(ObjectRef::Stream(&stream));
        self.count_removal(key, stream.deadline);
        Some(stream)
    }

    fn detach_value(&mut self, key: &StreamKey) -> Option<Value> {
        let mut value = self.values.remove(key)?;
        self.freed_letters.extend(value.take_letters().map(|letters| (key.detached(), letters)));
        self.count_removal(key, value.deadline());
        Some(value)
    }

    fn record_removal(&mut self, key: &StreamKey) {
        if let (Some(version), Some(removed)) =
            (self.object(key).map(ObjectRef::version), &mut self.removed_keys)
        {
            removed.record(key, version);
        }
    }

    fn count_removal(&mut self, key: &StreamKey, deadline: Option<UnixMillis>) {
        self.removed += 1;
        self.counts_mut(key).keys -= 1;
        self.index_deadline(key, deadline, None);
    }

    fn index_deadline(&mut self, key: &StreamKey, before: Option<UnixMillis>, after: Option<UnixMillis>) {
        if let Some(before) = before {
            self.deadlines.remove(&(before, key.clone()));
            self.counts_mut(key).expiring -= 1;
        }
        if let Some(after) = after {
            self.deadlines.insert((after, key.detached()), ());
            self.counts_mut(key).expiring += 1;
        }
    }
}
