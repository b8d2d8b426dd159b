//! Finds the queues that libraries have declared.

use bytes::Bytes;
use rivermark_commands::value::ValueType;
use rivermark_stream::Machine;
use rivermark_stream::inspect::libraries::{
    BULL_PREFIX, BULL_PROOFS, BULLMQ_KEYS, CELERY_SEPARATOR, Declaration, Library, RESQUE_PREFIX, is_internal,
};
use rivermark_stream::inspect::{FOLLOWED_KEYS_MAX, FollowedKey};
use rivermark_types::{DatabaseIndex, StreamKey, UnixMillis};

/// Reading this many takes about ten milliseconds.
const REGISTERED_NAMES_MAX: usize = 10_000;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LibraryQueue {
    pub library: Library,
    pub db: DatabaseIndex,
    pub prefix: Bytes,
    pub(super) name: Bytes,
    /// Celery's.
    separator: &'static [u8],
}

impl LibraryQueue {
    /// The keys that one of [`Library::keys`] stands for.
    pub fn keys(&self, template: &str) -> Vec<StreamKey> {
        match template.strip_suffix('#') {
            Some(start) => {
                let base = self.expand(start);
                (b'1'..=b'9').map(|priority| self.key(&[&base, self.separator, &[priority]])).collect()
            }
            None => vec![self.key(&[&self.expand(template)])],
        }
    }

    pub fn main_key(&self) -> StreamKey {
        self.key(&[&self.expand(self.library.keys()[0].0)])
    }

    pub(super) fn expand(&self, template: &str) -> Vec<u8> {
        match template.split_once('*') {
            Some((before, after)) => [&self.prefix, before.as_bytes(), &self.name, after.as_bytes()].concat(),
            None => [&self.prefix, template.as_bytes()].concat(),
        }
    }

    pub(super) fn key(&self, parts: &[&[u8]]) -> StreamKey {
        StreamKey::new(self.db, parts.concat().into())
    }

    /// The queues that a set with these members declares.
    pub fn listed_in(set: &StreamKey, members: impl IntoIterator<Item = Bytes>) -> Vec<Self> {
        let Some((declaration, prefix)) = Declaration::of(ValueType::Set, set.name()) else {
            return Vec::new();
        };
        let queue_of = |member: Bytes| match declaration {
            Declaration::Bindings => Self::of_binding(set.database(), prefix, &member),
            _ => Some(Self::of_registry(set.database(), prefix, &member)),
        };
        members.into_iter().filter_map(queue_of).collect()
    }

    /// The queue that the name of a key reveals, whatever its type. BullMQ's queues are taken for Bull's.
    pub fn named_by(key: &StreamKey) -> Option<Self> {
        let (db, name) = (key.database(), &key.name()[..]);
        if let Some(prefix) = name.strip_suffix(b"unacked_index") {
            return Some(Self::new(Library::Celery, db, prefix, b"celery"));
        }
        if let Some((b'1'..=b'9', start)) = name.split_last()
            && let Some(queue) = start.strip_suffix(CELERY_SEPARATOR).filter(|queue| !is_internal(queue))
        {
            return Some(Self::new(Library::Celery, db, b"", queue));
        }
        if let Some(queue) = name.strip_prefix(b"rq:queue:") {
            return Some(Self::new(
                Library::Rq,
                db,
                b"rq:",
                queue.strip_suffix(b":intermediate").unwrap_or(queue),
            ));
        }
        match [ValueType::List, ValueType::SortedSet]
            .into_iter()
            .find_map(|kind| Declaration::of(kind, name))?
        {
            (Declaration::Laravel, queue) => Some(Self::new(Library::Laravel, db, b"", queue)),
            (_, queue) => queue.starts_with(BULL_PREFIX).then(|| Self::new(Library::Bull, db, b"", queue)),
        }
    }

    fn new(library: Library, db: DatabaseIndex, prefix: &[u8], name: &[u8]) -> Self {
        let [prefix, name] = [prefix, name].map(Bytes::copy_from_slice);
        Self { library, db, prefix, name, separator: CELERY_SEPARATOR }
    }

    /// A binding is a routing key, a pattern and a queue, with separators between them.
    fn of_binding(db: DatabaseIndex, prefix: &[u8], binding: &[u8]) -> Option<Self> {
        let (separator, at) = match memchr::memmem::rfind(binding, CELERY_SEPARATOR) {
            Some(at) => (CELERY_SEPARATOR, at + CELERY_SEPARATOR.len()),
            // The pattern is empty unless the exchange is for topics, and the queue's name may have colons too.
            None => (&b":"[..], memchr::memmem::find(binding, b"::")? + 2),
        };
        let name = Some(&binding[at..]).filter(|name| !name.is_empty() && !is_internal(name))?;
        Some(Self { separator, ..Self::new(Library::Celery, db, prefix, name) })
    }

    fn of_registry(db: DatabaseIndex, prefix: &[u8], member: &[u8]) -> Self {
        let start_of_keys = Self::new(Library::Rq, db, prefix, b"").main_key();
        match member.strip_prefix(&start_of_keys.name()[..]) {
            Some(name) => Self::new(Library::Rq, db, prefix, name),
            None if prefix.ends_with(RESQUE_PREFIX) => Self::new(Library::Resque, db, prefix, member),
            None => Self::new(Library::Sidekiq, db, prefix, member),
        }
    }
}

/// The queues that the sets of a shard name, and whether there are more. Other shards may have those queues.
pub fn registered_queues(machine: &Machine, now: UnixMillis) -> (Vec<LibraryQueue>, bool) {
    let mut queues = Vec::new();
    let mut has_more = false;
    for declaration in [Declaration::Bindings, Declaration::Registry] {
        let mut members = machine.declaring_keys(declaration).flat_map(|(key, _)| {
            let names = names_in(machine, &key, now).into_iter();
            names.map(move |name| LibraryQueue::listed_in(&key, [name]).pop())
        });
        queues.extend(members.by_ref().take(FOLLOWED_KEYS_MAX).flatten());
        // Libraries never remove a name, so most of a long registry is unused.
        let may_have_jobs = |queue: &LibraryQueue| {
            let key = queue.main_key();
            !machine.owns(&key) || machine.key_view(&key, now).is_some()
        };
        let further = members.by_ref().take(REGISTERED_NAMES_MAX - FOLLOWED_KEYS_MAX).flatten();
        queues.extend(further.filter(may_have_jobs).take(FOLLOWED_KEYS_MAX));
        has_more |= members.next().is_some();
    }
    (queues, has_more)
}

/// One more than are read, so that it shows if there are too many.
fn names_in(machine: &Machine, set: &StreamKey, now: UnixMillis) -> Vec<Bytes> {
    let Some(set) = machine.key_view(set, now) else { return Vec::new() };
    set.members_from(0).take(REGISTERED_NAMES_MAX + 1).map(|member| member.value).collect()
}

/// The queues that their own keys reveal, and whether there are more. An idle queue has no keys, but its workers ask for them.
pub(super) fn revealed_queues(
    machine: &Machine,
    followed: &[FollowedKey],
    now: UnixMillis,
) -> (Vec<LibraryQueue>, bool) {
    let mut keys = Vec::new();
    let mut has_more = false;
    for declaration in [Declaration::Laravel, Declaration::Bull] {
        let mut all = machine.declaring_keys(declaration);
        keys.extend(all.by_ref().take(FOLLOWED_KEYS_MAX));
        has_more |= all.next().is_some();
    }
    let all = keys.iter().map(|(key, kind)| (key, *kind)).chain(followed.iter().map(|it| (&it.key, it.kind)));
    let queue_of = |(key, kind): (&StreamKey, _)| {
        let (declaration, name) = Declaration::of(kind, key.name())?;
        let exists = |ending: &[u8]| {
            let proof = StreamKey::new(key.database(), [name, ending].concat().into());
            machine.key_view(&proof, now).is_some()
        };
        let library = if declaration == Declaration::Laravel {
            Library::Laravel
        } else if !name.starts_with(BULL_PREFIX) && !BULL_PROOFS.into_iter().any(exists) {
            return None;
        } else if exists(b":id") && !BULLMQ_KEYS.into_iter().any(exists) {
            Library::Bull
        } else {
            Library::BullMq
        };
        Some(LibraryQueue::new(library, key.database(), b"", name))
    };
    (all.filter_map(queue_of).collect(), has_more)
}
