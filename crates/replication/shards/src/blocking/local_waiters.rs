//! The blocked readers of groups among this node's clients, in the order in which they began to wait.
//!
//! The leader wakes blocked readers in order. But a wake takes a moment, in which a reader that has just arrived
//! could take the entry. So a newcomer first calls the reader that has waited longest on this node. That one
//! submits its command again, and the newcomer submits its own command right after it.
//!
//! The readers of other nodes are unknown here, and a newcomer may still overtake them.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;

use parking_lot::Mutex;
use rivermark_commands::command::{GroupReadFrom, XReadGroup};
use rivermark_types::{GroupName, StreamKey};
use tokio::sync::{Notify, oneshot};

/// The blocked readers of a node. Without blocked readers, a look at them costs one lock.
#[derive(Debug, Default)]
pub struct Turns {
    readers: Mutex<Readers>,
}

/// The place of a blocked reader, which is given up when this is dropped.
pub struct Turn<'a> {
    turns: &'a Turns,
    read: &'a XReadGroup,
    id: TurnId,
    called: Arc<Notify>,
}

/// A reader with a lower id has waited longer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct TurnId(u64);

#[derive(Debug, Default)]
struct Readers {
    last: TurnId,
    all: BTreeMap<TurnId, Reader>,
    by_group: BTreeMap<(StreamKey, GroupName), BTreeSet<TurnId>>,
}

#[derive(Debug, Default)]
struct Reader {
    /// Whether its command is under way. Until that finds nothing, the reader does not count as waiting.
    is_reading: bool,
    /// Those that let this reader go first. They go on when these are dropped.
    newcomers: Vec<oneshot::Sender<Infallible>>,
    called: Arc<Notify>,
}

impl Turns {
    /// Whether a reader on this node waits for entries that this command could take.
    pub fn is_awaited(&self, read: &XReadGroup) -> bool {
        self.readers.lock().first(read, None).is_some()
    }

    /// Returns when the reader that has waited longest on this node has submitted its command again, or is gone.
    /// Returns at once if nobody waits.
    pub async fn let_first(&self, read: &XReadGroup) {
        let called = self.readers.lock().call(read);
        if let Some(submitted) = called {
            // The sender is dropped, and never sends.
            let _ = submitted.await;
        }
    }

    /// Queues a reader that found nothing behind all others.
    pub fn join<'a>(&'a self, read: &'a XReadGroup) -> Turn<'a> {
        let (id, called) = self.readers.lock().join(read);
        Turn { turns: self, read, id, called }
    }
}

impl Turn<'_> {
    /// Resolves when a newcomer lets this reader go first. The reader must then submit its command.
    pub async fn called(&self) {
        loop {
            self.called.notified().await;
            // The newcomer may have gone on already, because the leader woke this reader at the same time.
            if self.turns.readers.lock().is_called(self.id) {
                return;
            }
        }
    }

    /// The reader has submitted its command, so the newcomers may submit theirs.
    pub fn submitted(&self) {
        self.turns.readers.lock().submitted(self.id);
    }

    /// The command found nothing, and the reader waits on in its old place.
    pub fn wait_on(&self) {
        self.turns.readers.lock().wait_on(self.id);
    }

    /// Whether another reader on this node waits for entries that this one could take.
    pub fn is_shared(&self) -> bool {
        self.turns.readers.lock().first(self.read, Some(self.id)).is_some()
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.turns.readers.lock().leave(self.id, self.read);
    }
}

impl Readers {
    fn join(&mut self, read: &XReadGroup) -> (TurnId, Arc<Notify>) {
        self.last.0 += 1;
        let reader = Reader::default();
        let called = Arc::clone(&reader.called);
        self.all.insert(self.last, reader);
        for group in groups(read) {
            self.by_group.entry(group).or_default().insert(self.last);
        }
        (self.last, called)
    }

    fn leave(&mut self, id: TurnId, read: &XReadGroup) {
        self.all.remove(&id);
        for group in groups(read) {
            if let Some(queue) = self.by_group.get_mut(&group) {
                queue.remove(&id);
                if queue.is_empty() {
                    self.by_group.remove(&group);
                }
            }
        }
    }

    /// The reader that has waited longest for what this command could take, apart from `own`.
    fn first(&self, read: &XReadGroup, own: Option<TurnId>) -> Option<TurnId> {
        if self.all.is_empty() {
            return None;
        }
        let is_waiting =
            |id: &TurnId| Some(*id) != own && self.all.get(id).is_some_and(|reader| !reader.is_reading);
        let firsts =
            groups(read).filter_map(|group| self.by_group.get(&group)?.iter().copied().find(is_waiting));
        firsts.min()
    }

    /// Calls the first reader on behalf of a newcomer. Returns what the newcomer must wait for.
    fn call(&mut self, read: &XReadGroup) -> Option<oneshot::Receiver<Infallible>> {
        let first = self.first(read, None)?;
        let reader = self.all.get_mut(&first)?;
        let (newcomer, submitted) = oneshot::channel();
        reader.newcomers.push(newcomer);
        reader.called.notify_one();
        Some(submitted)
    }

    fn is_called(&self, id: TurnId) -> bool {
        self.all.get(&id).is_some_and(|reader| !reader.newcomers.is_empty())
    }

    fn submitted(&mut self, id: TurnId) {
        if let Some(reader) = self.all.get_mut(&id) {
            reader.is_reading = true;
            reader.newcomers.clear();
        }
    }

    fn wait_on(&mut self, id: TurnId) {
        if let Some(reader) = self.all.get_mut(&id) {
            reader.is_reading = false;
        }
    }
}

/// The groups whose new entries the command takes, each with its stream. A command that also reads what its
/// consumer has pending never waits, and has none.
fn groups(read: &XReadGroup) -> impl Iterator<Item = (StreamKey, GroupName)> + '_ {
    let is_for_new = read.streams.iter().all(|(_, from)| *from == GroupReadFrom::New);
    let streams = read.streams.iter().filter(move |_| is_for_new);
    streams.map(|(key, _)| (key.clone(), read.group.clone()))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use rivermark_commands::command::{Acknowledgement, ReadBudget};
    use rivermark_types::{ConsumerName, DatabaseIndex, EntryId};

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
        }
    }

    #[test]
    fn whoever_has_waited_longest_for_the_same_entries_goes_first() {
        let waiting = [("g", "a"), ("g", "b"), ("h", "a"), ("g", "ab"), ("g", "a")];
        // The readers whose command is under way, the newcomer, and who goes before it.
        for (reading, newcomer, expected) in [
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
            reading.iter().for_each(|id| readers.submitted(TurnId(*id)));
            let first = readers.first(&read(newcomer.0, newcomer.1), None);
            assert_eq!(first, expected.map(TurnId), "{newcomer:?} while {reading:?} read");
        }
    }

    #[test]
    fn a_reader_that_found_nothing_is_first_again() {
        let (mut readers, read) = (Readers::default(), read("g", "a"));
        let first = readers.join(&read).0;
        let second = readers.join(&read).0;
        readers.submitted(first);
        assert_eq!(readers.first(&read, None), Some(second));
        assert_eq!(readers.first(&read, Some(second)), None, "a reader does not wait for itself");
        readers.wait_on(first);
        assert_eq!(readers.first(&read, None), Some(first));
    }

    #[test]
    fn a_newcomer_goes_on_when_the_first_has_submitted_or_left() {
        let read = read("g", "a");
        let ends: [fn(&mut Readers, TurnId, &XReadGroup); 2] =
            [|readers, id, _| readers.submitted(id), |readers, id, read| readers.leave(id, read)];
        for end in ends {
            let mut readers = Readers::default();
            let first = readers.join(&read).0;
            let mut submitted = readers.call(&read).expect("a reader waits");
            assert!(readers.is_called(first));
            assert_eq!(submitted.try_recv(), Err(oneshot::error::TryRecvError::Empty));
            end(&mut readers, first, &read);
            assert!(!readers.is_called(first));
            assert_eq!(submitted.try_recv(), Err(oneshot::error::TryRecvError::Closed));
        }
    }

    #[test]
    fn nothing_is_left_of_readers_that_left() {
        let (turns, read) = (Turns::default(), read("g", "aab"));
        let turn = turns.join(&read);
        assert!(turns.is_awaited(&read));
        assert!(!turn.is_shared());
        let other = turns.join(&read);
        assert!(turn.is_shared() && other.is_shared());
        drop((turn, other));
        assert!(!turns.is_awaited(&read));
        assert!(turns.readers.lock().by_group.is_empty());
    }

    #[tokio::test]
    async fn nobody_waits_for_a_reader_that_is_not_there() {
        let (turns, read) = (Turns::default(), read("g", "a"));
        turns.let_first(&read).await;
        let turn = turns.join(&read);
        let ((), ()) = tokio::join!(turns.let_first(&read), async {
            turn.called().await;
            turn.submitted();
        });
        turns.let_first(&read).await;
    }
}
