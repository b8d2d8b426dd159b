//! The messages that wait for one subscriber. Beyond its limit, it is disconnected.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rivermark_config::OutputLimit;
use rivermark_protocol::Frame;
use rivermark_wire::peer::Publication;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::clients::Client;
use crate::clients::reply_budget::{ReplyBudget, Share};

/// What a waiting message takes besides its channel and its payload.
const MESSAGE_BYTES: usize = 64;
/// The overhead of a message for `maxmemory-clients`, which needs the real size.
const ALLOCATED_BYTES: usize = 192;
/// An empty mailbox keeps room for this many messages, which does not count.
const KEPT_CAPACITY: usize = 16;

/// One copy of a message for all of its receivers.
#[derive(Debug)]
pub(super) struct SharedMessage {
    publication: Publication,
    receivers: usize,
}

/// A message counts against the budget until it has left the last mailbox and the last output.
struct CountedBytes {
    bytes: Vec<u8>,
    _share: Share,
}

impl AsRef<[u8]> for CountedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl SharedMessage {
    /// Copies it, because a waiting message would keep a whole network buffer in memory.
    pub fn new(message: &Publication, receivers: usize, budget: &Arc<ReplyBudget>) -> Arc<Self> {
        let bytes = [&message.channel[..], &message.payload].concat();
        let mut payload =
            Bytes::from_owner(CountedBytes { _share: budget.hold(ALLOCATED_BYTES + bytes.len()), bytes });
        let channel = payload.split_to(message.channel.len());
        Arc::new(Self { publication: Publication { channel, payload, ..*message }, receivers })
    }

    fn bytes(&self) -> usize {
        MESSAGE_BYTES + self.publication.channel.len() + self.publication.payload.len()
    }
}

/// With the pattern that it has matched, if any.
type Queued = (Option<Bytes>, Arc<SharedMessage>);

#[derive(Debug)]
pub(super) struct Mailbox {
    pub client: Arc<Client>,
    queue: Mutex<Queue>,
    ready: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    messages: VecDeque<Queued>,
    bytes: usize,
    /// With each message divided among its receivers.
    apportioned_bytes: usize,
    /// For the capacity of `messages`.
    share: Option<Share>,
    above_soft_since: Option<Instant>,
    /// The shard channels whose slots another node leads now.
    moved: BTreeSet<Bytes>,
    is_closed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    Queued,
    /// The subscriber is disconnected because of this message.
    TooSlow,
    Closed,
}

impl Mailbox {
    pub fn new(client: Arc<Client>) -> Self {
        Self { client, queue: Mutex::default(), ready: Notify::new() }
    }

    pub fn push(
        &self,
        pattern: Option<&Bytes>,
        message: &Arc<SharedMessage>,
        limit: &OutputLimit,
    ) -> Delivery {
        let mut queue = self.queue.lock();
        if queue.is_closed {
            return Delivery::Closed;
        }
        queue.bytes += message.bytes();
        queue.apportioned_bytes += message.bytes() / message.receivers;
        let bytes = queue.bytes as u64;
        queue.above_soft_since =
            limit.is_above_soft(bytes).then(|| queue.above_soft_since.unwrap_or_else(Instant::now));
        if limit.is_exceeded(bytes, queue.above_soft_since.map(|since| since.elapsed())) {
            self.close_locked(&mut queue);
            return Delivery::TooSlow;
        }
        queue.messages.push_back((pattern.cloned(), Arc::clone(message)));
        self.count(&mut queue);
        self.ready.notify_one();
        Delivery::Queued
    }

    /// Disconnects the subscriber. It gets no further message, so what it has got has no gap. Returns whether it was open.
    pub fn close(&self) -> bool {
        self.close_locked(&mut self.queue.lock())
    }

    pub fn note_moved(&self, channel: &Bytes) {
        self.queue.lock().moved.insert(channel.clone());
        self.ready.notify_one();
    }

    pub fn take_moved(&self) -> BTreeSet<Bytes> {
        std::mem::take(&mut self.queue.lock().moved)
    }

    /// Resolves when there is something to take.
    pub async fn ready(&self) {
        let is_empty = |queue: &Queue| queue.messages.is_empty() && queue.moved.is_empty();
        while is_empty(&self.queue.lock()) {
            self.ready.notified().await;
        }
    }

    /// Takes the oldest messages, until they have this many bytes.
    pub fn take(&self, bytes_max: usize) -> Vec<Frame> {
        let mut queue = self.queue.lock();
        let mut frames = Vec::new();
        let left = queue.bytes.saturating_sub(bytes_max);
        while queue.bytes > left
            && let Some((pattern, message)) = queue.messages.pop_front()
        {
            queue.bytes -= message.bytes();
            queue.apportioned_bytes -= message.bytes() / message.receivers;
            frames.push(frame(pattern, &message.publication));
        }
        if queue.messages.is_empty() {
            queue.messages.shrink_to(KEPT_CAPACITY);
        }
        self.count(&mut queue);
        frames
    }

    fn count(&self, queue: &mut Queue) {
        let own = queue.messages.capacity().saturating_sub(KEPT_CAPACITY) * size_of::<Queued>();
        queue.share.get_or_insert_with(|| self.client.budget.hold(0)).resize(own);
        let allocated = queue.bytes + queue.messages.len() * (ALLOCATED_BYTES - MESSAGE_BYTES);
        self.client.io_stats.set_messages(own + allocated, own + queue.apportioned_bytes);
    }

    fn close_locked(&self, queue: &mut Queue) -> bool {
        self.client.kill();
        !std::mem::replace(queue, Queue { is_closed: true, ..Queue::default() }).is_closed
    }
}

/// A message as its subscriber gets it.
pub(super) fn frame(pattern: Option<Bytes>, message: &Publication) -> Frame {
    let kind = match pattern {
        Some(_) => "pmessage",
        None if message.is_for_shard => "smessage",
        None => "message",
    };
    let texts = pattern.into_iter().chain([message.channel.clone(), message.payload.clone()]);
    Frame::Push(std::iter::once(Frame::literal(kind)).chain(texts.map(Frame::Bulk)).collect())
}
