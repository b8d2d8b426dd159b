//! The messages of scripts and transactions. They are in their shard's log, and its leader sends them once they are applied.
//! See `docs/decisions/0041-a-subscriber-with-a-gap-is-disconnected.md`.
//!
//! This module keeps them in order. The node's pub/sub takes them from [`LoggedMessages::next_chunk`], and reaches the subscribers.

mod queue;

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use rivermark_commands::script::Publish;
use rivermark_raft::Replica;
use rivermark_types::{ShardId, Term};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use self::queue::MessageQueue;
pub use self::queue::{Chunk, Position};

/// A leader that has completed a chunk so recently is working through its messages.
const CHUNK_INTERVAL_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct LoggedMessages {
    by_shard: Mutex<BTreeMap<ShardId, ShardMessages>>,
    /// Is notified when a shard may have a chunk to send.
    pub filled: Notify,
}

struct ShardMessages {
    queue: MessageQueue,
    /// When the last chunk was completed.
    completed_at: watch::Sender<Option<Instant>>,
}

impl LoggedMessages {
    /// `None` if this node does not lead the replica's shard, or has nothing to send.
    pub fn next_chunk(&self, replica: &Replica) -> Option<Chunk> {
        self.as_leader(replica, |messages| messages.queue.next_chunk())?
    }

    pub fn has_chunk(&self, replica: &Replica) -> bool {
        self.as_leader(replica, |messages| messages.queue.has_chunk()).unwrap_or(false)
    }

    /// Takes the number of receivers of each message.
    pub fn complete(&self, shard: ShardId, chunk: &Chunk, receivers: &[u64]) {
        self.change(shard, |messages| {
            messages.queue.complete(chunk, receivers, Instant::now());
            messages.completed_at.send_replace(Some(Instant::now()));
        });
    }

    /// How far this node has sent the messages of a shard that it leads.
    pub fn sent(&self, replica: &Replica) -> Option<Position> {
        self.as_leader(replica, |messages| messages.queue.sent())?
    }

    pub(crate) fn begin_term(&self, shard: ShardId, term: Term, published: u64) {
        self.change(shard, |messages| {
            messages.queue.begin_term(term, published, Instant::now());
            messages.completed_at.send_replace(None);
        });
        self.filled.notify_one();
    }

    pub(crate) fn push(&self, shard: ShardId, numbered: &[(u64, Publish)], leads: bool) {
        let now = Instant::now();
        self.change(shard, |messages| {
            for (number, message) in numbered {
                messages.queue.push(*number, message, leads, now);
            }
        });
        if leads {
            self.filled.notify_one();
        }
    }

    /// Forgets the messages of the shards that this node no longer has a replica of.
    pub fn retain(&self, is_hosted: impl Fn(ShardId) -> bool) {
        self.by_shard.lock().retain(|shard, _| is_hosted(*shard));
    }

    pub(crate) fn is_working(&self, replica: &Replica) -> bool {
        let is_working = |messages: &ShardMessages| {
            messages.queue.has_chunk()
                && messages.completed_at.borrow().is_some_and(|at| at.elapsed() < CHUNK_INTERVAL_MAX)
        };
        self.as_leader(replica, is_working).unwrap_or(false)
    }

    /// See [`rivermark_commands::Query::Published`]. `None` if this node stops leading first.
    pub(crate) async fn wait(&self, replica: &Replica, numbers: &[u64]) -> Option<Vec<i64>> {
        let mut leadership = replica.leadership();
        let (mut completed, end) = self
            .change(replica.shard(), |messages| (messages.completed_at.subscribe(), messages.queue.end()));
        let wanted = numbers.iter().max().map_or(end, |last| last + 1);
        let receivers = |ShardMessages { queue, .. }: &ShardMessages| {
            queue.sent().filter(|sent| sent.next >= wanted)?;
            Some(numbers.iter().map(|number| queue.receivers_of(*number).into()).collect())
        };
        while leadership.borrow_and_update().is_local_leader {
            if let Some(receivers) = self.as_leader(replica, receivers).flatten() {
                return Some(receivers);
            }
            self.filled.notify_one();
            tokio::select! {
                biased;
                changed = completed.changed() => changed.ok()?,
                changed = leadership.changed() => changed.ok()?,
            }
        }
        None
    }

    /// `None` unless the replica leads, and has applied the first entry of its term. Before that, it may be replaying its log.
    fn as_leader<T>(&self, replica: &Replica, read: impl FnOnce(&ShardMessages) -> T) -> Option<T> {
        let leadership = *replica.leadership().borrow();
        let by_shard = self.by_shard.lock();
        let messages = by_shard.get(&replica.shard())?;
        (leadership.is_local_leader && messages.queue.term() == Some(leadership.term)).then(|| read(messages))
    }

    fn change<T>(&self, shard: ShardId, change: impl FnOnce(&mut ShardMessages) -> T) -> T {
        let new = || ShardMessages {
            queue: MessageQueue::new(Instant::now()),
            completed_at: watch::Sender::new(None),
        };
        change(self.by_shard.lock().entry(shard).or_insert_with(new))
    }
}
