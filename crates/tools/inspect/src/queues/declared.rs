//! Finds the queues that libraries have declared.

use bytes::Bytes;
use rivermark_stream::Machine;
use rivermark_stream::inspect::libraries::{
    BULL_PREFIX, BULL_PROOFS, CELERY_SEPARATOR, Declaration, Library, RESQUE_PREFIX, is_internal,
};
use rivermark_stream::inspect::{FOLLOWED_KEYS_MAX, FollowedKey};
use rivermark_types::{DatabaseIndex, StreamKey, UnixMillis};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LibraryQueue {
    pub(super) library: Library,
    pub(super) db: DatabaseIndex,
    pub(super) prefix: Bytes,
    pub(super) name: Bytes,
    /// Celery's.
    separator: &'static [u8],
}

impl LibraryQueue {
    /// The keys that one of [`Library::keys`] stands for.
    pub(super) fn keys(&self, template: &str) -> Vec<StreamKey> {
        match template.strip_suffix('#') {
            Some(start) => {
                let base = self.expand(start);
                (b'1'..=b'9').map(|priority| self.key(&[&base, self.separator, &[priority]])).collect()
            }
            None => vec![self.key(&[&self.expand(template)])],
        }
    }

    pub(super) fn main_key(&self) -> StreamKey {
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
        let mut members_left = FOLLOWED_KEYS_MAX;
        for (key, kind) in machine.declaring_keys(declaration) {
            let Some((_, prefix)) = Declaration::of(kind, key.name()) else { continue };
            let Some(set) = machine.key_view(&key, now) else { continue };
            for member in set.members_from(0).take(members_left) {
                queues.extend(match declaration {
                    Declaration::Bindings => LibraryQueue::of_binding(key.database(), prefix, &member.value),
                    _ => Some(LibraryQueue::of_registry(key.database(), prefix, &member.value)),
                });
            }
            let Some(left) = members_left.checked_sub(set.length() as usize) else {
                has_more = true;
                break;
            };
            members_left = left;
        }
    }
    (queues, has_more)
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
        let exists = |ending| {
            let proof = StreamKey::new(key.database(), [name, ending].concat().into());
            machine.key_view(&proof, now).is_some()
        };
        let library = if declaration == Declaration::Laravel {
            Library::Laravel
        } else {
            let proven =
                BULL_PROOFS.into_iter().find(|(ending, _)| exists(ending)).map(|(_, library)| library);
            proven.or(name.starts_with(BULL_PREFIX).then_some(Library::BullMq))?
        };
        Some(LibraryQueue::new(library, key.database(), b"", name))
    };
    (all.filter_map(queue_of).collect(), has_more)
}
