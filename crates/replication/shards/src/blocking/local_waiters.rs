//! The blocked group readers and pops among this node's clients, in the order in which they started waiting.
//!
//! The leader wakes blocked readers in order. But a wakeup takes a moment, in which a new reader could take the entry.
//! So a new reader first notifies the reader that has waited longest on this node. That one resubmits its command, and
//! the new reader submits its own command right after it.
//!
//! The leader wakes several pops of a node together, and their tasks run in any order. So each waits until the older pops of
//! its key have submitted their commands.
//!
//! Readers on other nodes are unknown here, and a new reader may still overtake them.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;

use parking_lot::Mutex;
use rivermark_commands::command::{GroupReadFrom, XReadGroup};
use rivermark_types::StreamKey;
use tokio::sync::{Notify, oneshot};

use crate::endpoint::{PopWait, QueueName};

/// The blocked readers of a node. If there are none, checking for them costs one lock.
#[derive(Debug, Default)]
pub struct LocalWaiters {
    readers: Mutex<Readers>,
}

/// A blocked reader's position in the queue, which is removed on drop.
pub struct LocalWaiter<'a> {
    waiters: &'a LocalWaiters,
    read: &'a dyn Competes,
    id: LocalWaiterId,
    called: Arc<Notify>,
}

/// A reader with a lower id has waited longer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct LocalWaiterId(u64);

#[derive(Debug, Default)]
struct Readers {
    last: LocalWaiterId,
    all: BTreeMap<LocalWaiterId, Reader>,
    by_group: BTreeMap<Queue, Line>,
}

type Queue = (StreamKey, QueueName);

/// The readers of one queue. One whose command is in flight is not here until that command has found nothing.
#[derive(Debug, Default)]
struct Line {
    waiting: BTreeSet<LocalWaiterId>,
    /// Those among them that the leader has woken for this queue, and that wait for older ones.
    woken: BTreeSet<LocalWaiterId>,
}

#[derive(Debug, Default)]
struct Reader {
    queues: Vec<Queue>,
    /// The new readers that yield to this one. They proceed when these senders are dropped.
    new_readers: Vec<oneshot::Sender<Infallible>>,
    called: Arc<Notify>,
}

impl LocalWaiters {
    /// Whether a reader on this node waits for entries that this command could take.
    pub fn has_waiter_for(&self, read: &dyn Competes) -> bool {
        self.readers.lock().first(read, None).is_some()
    }

    /// Returns when the reader that has waited longest on this node has submitted its command again, or is gone.
    /// Returns immediately if nobody waits.
    pub async fn yield_to_oldest(&self, read: &dyn Competes) {
        let called = self.readers.lock().notify_oldest(read);
        if let Some(submitted) = called {
            // The sender is dropped, and never sends.
            let _ = submitted.await;
        }
    }

    /// Queues a reader that found nothing behind all others.
    pub fn join<'a>(&'a self, read: &'a dyn Competes) -> LocalWaiter<'a> {
        let (id, called) = self.readers.lock().join(read);
        LocalWaiter { waiters: self, read, id, called }
    }
}

impl LocalWaiter<'_> {
    /// Resolves when a new reader yields to this one. This reader must then submit its command.
    pub async fn called(&self) {
        loop {
            self.called.notified().await;
            // The new reader may have proceeded already, because the leader woke this reader at the same time.
            if self.waiters.readers.lock().is_notified(self.id) {
                return;
            }
        }
    }

    /// For a pop that the leader has woken for its key with this index. Returns when no older pop of this node waits for that key.
    pub async fn wait_for_older(&self, key: usize) {
        self.waiters.readers.lock().note_woken(self.id, key);
        while self.waiters.readers.lock().is_behind_older(self.id, key) {
            self.called.notified().await;
        }
    }

    /// The reader has submitted its command, so the new readers may submit theirs.
    pub fn submitted(&self) {
        self.waiters.readers.lock().submitted(self.id);
    }

    /// The command found nothing, and the reader resumes waiting at its old position.
    pub fn rearm(&self) {
        self.waiters.readers.lock().rearm(self.id);
    }

    /// Whether another reader on this node waits for entries that this one could take.
    pub fn is_shared(&self) -> bool {
        self.waiters.readers.lock().first(self.read, Some(self.id)).is_some()
    }
}

impl Drop for LocalWaiter<'_> {
    fn drop(&mut self) {
        self.waiters.readers.lock().leave(self.id);
    }
}

impl Readers {
    fn join(&mut self, read: &dyn Competes) -> (LocalWaiterId, Arc<Notify>) {
        self.last.0 += 1;
        let reader = Reader { queues: read.queues(), ..Reader::default() };
        let called = Arc::clone(&reader.called);
        self.all.insert(self.last, reader);
        self.rearm(self.last);
        (self.last, called)
    }

    fn leave(&mut self, id: LocalWaiterId) {
        self.submitted(id);
        self.all.remove(&id);
    }

    /// The reader that has waited longest for entries that this command could take, apart from `own`.
    fn first(&self, read: &dyn Competes, own: Option<LocalWaiterId>) -> Option<LocalWaiterId> {
        if self.by_group.is_empty() {
            return None;
        }
        let first_of = |queue| self.by_group.get(&queue)?.waiting.iter().copied().find(|id| Some(*id) != own);
        read.queues().into_iter().filter_map(first_of).min()
    }

    /// Notifies the oldest waiter on behalf of a newer reader. Returns the channel that the newer reader must wait on.
    fn notify_oldest(&mut self, read: &dyn Competes) -> Option<oneshot::Receiver<Infallible>> {
        let first = self.first(read, None)?;
        let reader = self.all.get_mut(&first)?;
        let (new_reader, submitted) = oneshot::channel();
        reader.new_readers.push(new_reader);
        reader.called.notify_one();
        Some(submitted)
    }

    fn is_notified(&self, id: LocalWaiterId) -> bool {
        let is_next = |queue| self.by_group.get(queue).and_then(Line::next) == Some(id);
        self.all
            .get(&id)
            .is_some_and(|reader| !reader.new_readers.is_empty() || reader.queues.iter().any(is_next))
    }

    fn note_woken(&mut self, id: LocalWaiterId, key: usize) {
        let queue = self.all.get(&id).and_then(|reader| reader.queues.get(key));
        if let Some(line) = queue.and_then(|queue| self.by_group.get_mut(queue)) {
            line.woken.insert(id);
            line.call_next(&self.all);
        }
    }

    fn is_behind_older(&self, id: LocalWaiterId, key: usize) -> bool {
        let line = self.all.get(&id).and_then(|reader| self.by_group.get(reader.queues.get(key)?));
        line.and_then(|line| line.waiting.first()).is_some_and(|first| *first < id)
    }

    fn submitted(&mut self, id: LocalWaiterId) {
        let Some(reader) = self.all.get_mut(&id) else { return };
        reader.new_readers.clear();
        for queue in &self.all[&id].queues {
            let Some(line) = self.by_group.get_mut(queue) else { continue };
            line.waiting.remove(&id);
            line.woken.remove(&id);
            line.call_next(&self.all);
            if line.waiting.is_empty() {
                self.by_group.remove(queue);
            }
        }
    }

    fn rearm(&mut self, id: LocalWaiterId) {
        for queue in self.all.get(&id).iter().flat_map(|reader| &reader.queues) {
            let line = self.by_group.entry(queue.clone()).or_default();
            line.waiting.insert(id);
            line.call_next(&self.all);
        }
    }
}

impl Line {
    /// The reader that must submit its command now, because it or a newer one has been woken.
    fn next(&self) -> Option<LocalWaiterId> {
        self.waiting.first().copied().filter(|_| !self.woken.is_empty())
    }

    fn call_next(&self, readers: &BTreeMap<LocalWaiterId, Reader>) {
        if let Some(reader) = self.next().and_then(|id| readers.get(&id)) {
            reader.called.notify_one();
        }
    }
}

/// A command that takes what it reads away from other readers.
pub trait Competes: Sync {
    fn queues(&self) -> Vec<(StreamKey, QueueName)>;
}

/// A command that also reads what its consumer has pending never waits.
impl Competes for XReadGroup {
    fn queues(&self) -> Vec<(StreamKey, QueueName)> {
        if self.streams.iter().any(|(_, from)| *from != GroupReadFrom::New) {
            return Vec::new();
        }
        self.streams.iter().map(|(key, _)| (key.clone(), QueueName::Group(self.group.clone()))).collect()
    }
}

impl Competes for PopWait {
    fn queues(&self) -> Vec<(StreamKey, QueueName)> {
        self.keys.iter().map(|key| (key.clone(), QueueName::Elements(self.kind))).collect()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use rivermark_commands::command::{Acknowledgement, ReadBudget};
    use rivermark_types::{ConsumerName, DatabaseIndex, EntryId};

    use rivermark_types::GroupName;

    use super::*;

    /// A read of the group and the streams that are named by these letters. A stream in capitals is read from the
    /// consumer's pending entries.
    fn read(group: &'static str, streams: &str) -> XReadGroup {
        let stream = |name: char| {
            let key = Bytes::from(name.to_ascii_lowercase().to_string());
            let is_new = name.is_ascii_lowercase();
            let from = if is_new { GroupReadFrom::New } else { GroupReadFrom::Pending(EntryId::MIN) };
            (StreamKey::new(DatabaseIndex::default(), key), from)
        };
        XReadGroup {
            group: GroupName::new(Bytes::from_static(group.as_bytes())),
            consumer: ConsumerName::new(Bytes::from_static(b"c")),
            count: None,
            budget: ReadBudget::UNLIMITED,
            claim_min_idle_ms: None,
            acknowledgement: Acknowledgement::Explicit,
            streams: streams.chars().map(stream).collect(),
            connection: None,
        }
    }

    #[test]
    fn the_oldest_waiter_for_the_same_entries_goes_first() {
        let waiting = [("g", "a"), ("g", "b"), ("h", "a"), ("g", "ab"), ("g", "a")];
        // The readers whose command is in flight, the new reader, and the reader that it yields to.
        for (reading, new_reader, expected) in [
            (&[][..], ("g", "a"), Some(1)),
            (&[], ("g", "b"), Some(2)),
            (&[], ("g", "ba"), Some(1)),
            (&[], ("h", "a"), Some(3)),
            (&[], ("h", "b"), None),
            (&[], ("i", "a"), None),
            (&[], ("g", "A"), None),
            (&[], ("g", "aB"), None),
            (&[1], ("g", "a"), Some(4)),
            (&[1, 4], ("g", "a"), Some(5)),
            (&[1, 4, 5], ("g", "a"), None),
        ] {
            let mut readers = Readers::default();
            for (group, streams) in waiting {
                readers.join(&read(group, streams));
            }
            for id in reading {
                readers.submitted(LocalWaiterId(*id));
            }
            let first = readers.first(&read(new_reader.0, new_reader.1), None);
            assert_eq!(first, expected.map(LocalWaiterId), "{new_reader:?} while {reading:?} read");
        }
    }

    #[test]
    fn a_reader_that_found_nothing_is_first_again() {
        let mut readers = Readers::default();
        let read = read("g", "a");
        let first = readers.join(&read).0;
        let second = readers.join(&read).0;
        readers.submitted(first);
        assert_eq!(readers.first(&read, None), Some(second));
        assert_eq!(readers.first(&read, Some(second)), None, "a reader does not wait for itself");
        readers.rearm(first);
        assert_eq!(readers.first(&read, None), Some(first));
    }

    #[test]
    fn a_new_reader_proceeds_when_the_oldest_waiter_has_submitted_or_left() {
        let read = read("g", "a");
        let ends: [fn(&mut Readers, LocalWaiterId); 2] = [Readers::submitted, Readers::leave];
        for end in ends {
            let mut readers = Readers::default();
            let first = readers.join(&read).0;
            let mut submitted = readers.notify_oldest(&read).expect("a reader waits");
            assert!(readers.is_notified(first));
            assert_eq!(submitted.try_recv(), Err(oneshot::error::TryRecvError::Empty));
            end(&mut readers, first);
            assert!(!readers.is_notified(first));
            assert_eq!(submitted.try_recv(), Err(oneshot::error::TryRecvError::Closed));
        }
    }

    #[test]
    fn woken_pops_submit_in_the_order_in_which_they_began_to_wait_for_that_key() {
        let mut readers = Readers::default();
        let [other_key, first, second, third] =
            ["b", "a", "a", "ba"].map(|keys| readers.join(&read("g", keys)).0);
        readers.note_woken(third, 1);
        for next in [first, second] {
            assert!(readers.is_behind_older(third, 1));
            let notified = [other_key, first, second].map(|id| readers.is_notified(id));
            assert_eq!(notified, [other_key, first, second].map(|id| id == next));
            readers.submitted(next);
        }
        assert!(!readers.is_behind_older(third, 1));
    }

    #[test]
    fn dropped_waiters_leave_no_state() {
        let waiters = LocalWaiters::default();
        let read = read("g", "aab");
        let waiter = waiters.join(&read);
        assert!(waiters.has_waiter_for(&read));
        assert!(!waiter.is_shared());
        let other = waiters.join(&read);
        assert!(waiter.is_shared() && other.is_shared());
        drop((waiter, other));
        assert!(!waiters.has_waiter_for(&read));
        assert!(waiters.readers.lock().by_group.is_empty());
    }

    #[tokio::test]
    async fn yielding_returns_immediately_without_a_waiter() {
        let waiters = LocalWaiters::default();
        let read = read("g", "a");
        waiters.yield_to_oldest(&read).await;
        let waiter = waiters.join(&read);
        let ((), ()) = tokio::join!(waiters.yield_to_oldest(&read), async {
            waiter.called().await;
            waiter.submitted();
        });
        waiters.yield_to_oldest(&read).await;
    }
}
