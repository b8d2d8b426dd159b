//! The messages that wait for one subscriber. A publisher never waits for it: beyond its limit, it is disconnected.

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

/// What a waiting message takes besides its channel and its payload.
const MESSAGE_BYTES: usize = 64;

#[derive(Debug)]
pub(super) struct Mailbox {
    pub client: Arc<Client>,
    queue: Mutex<Queue>,
    ready: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    /// Each with the pattern that it has matched, if any.
    messages: VecDeque<(Option<Bytes>, Arc<Publication>)>,
    bytes: usize,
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

    pub fn push(&self, pattern: Option<&Bytes>, message: &Arc<Publication>, limit: &OutputLimit) -> Delivery {
        let mut queue = self.queue.lock();
        if queue.is_closed {
            return Delivery::Closed;
        }
        queue.bytes += bytes_of(message);
        let bytes = queue.bytes as u64;
        queue.above_soft_since =
            limit.is_above_soft(bytes).then(|| queue.above_soft_since.unwrap_or_else(Instant::now));
        if limit.is_exceeded(bytes, queue.above_soft_since.map(|since| since.elapsed())) {
            self.close_locked(&mut queue);
            return Delivery::TooSlow;
        }
        queue.messages.push_back((pattern.cloned(), Arc::clone(message)));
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
        let (mut queue, mut frames) = (self.queue.lock(), Vec::new());
        let left = queue.bytes.saturating_sub(bytes_max);
        while queue.bytes > left
            && let Some((pattern, message)) = queue.messages.pop_front()
        {
            queue.bytes -= bytes_of(&message);
            frames.push(frame(pattern, &message));
        }
        frames
    }

    fn close_locked(&self, queue: &mut Queue) -> bool {
        self.client.kill();
        !std::mem::replace(queue, Queue { is_closed: true, ..Queue::default() }).is_closed
    }
}

fn bytes_of(message: &Publication) -> usize {
    MESSAGE_BYTES + message.channel.len() + message.payload.len()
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
