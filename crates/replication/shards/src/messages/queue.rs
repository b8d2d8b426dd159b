//! The latest messages of one shard's log, and how far this node has sent them as its leader. This code is pure.
//!
//! A term begins by repeating the messages that the replica still has, because the former leader may not have sent them. The other
//! nodes tell from the numbers what is new to them, and whether they have missed something.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use rivermark_commands::script::Publish;
use rivermark_types::Term;
use tokio::time::Instant;

/// What a replica keeps for a term that it may lead. Subscribers that have missed more are disconnected.
const KEPT_BYTES_MAX: usize = 4 << 20;
const KEPT_FOR: Duration = Duration::from_secs(30);
/// Beyond this, a leader drops messages that it has not sent. Their publishers are waiting, so it takes a long outage.
const UNSENT_BYTES_MAX: usize = 128 << 20;
/// What a message counts besides its text.
const OVERHEAD_BYTES: usize = 96;
/// A chunk takes no more messages, so that a node with many subscribers still responds in time.
const CHUNK_MESSAGES_MAX: usize = 256;
const CHUNK_BYTES_MAX: usize = 1 << 20;
/// For how many of the last messages a leader remembers the number of receivers.
const RECEIVERS_KEPT: usize = 1 << 17;

/// How far a shard's messages go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub term: Term,
    /// The number of the next message.
    pub next: u64,
    /// The one before it was committed by this time.
    pub committed_by: Instant,
}

/// Consecutive messages that are sent together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// Where they begin. For repeated ones, where the term began instead.
    pub position: Position,
    /// The number of the first one, if they are from earlier terms.
    pub repeated_from: Option<u64>,
    pub messages: Vec<Publish>,
}

#[derive(Debug)]
pub(super) struct MessageQueue {
    /// Each with the time at which it was applied.
    messages: VecDeque<(Publish, Instant)>,
    bytes: usize,
    /// The number of the first of them, and when the one before it was applied.
    first: u64,
    before_first_at: Instant,
    term_start: Option<Position>,
    /// `None` until this node has sent the first chunk of the term.
    sent_below: Option<u64>,
    /// Those of the last messages below `sent_below`.
    receivers: VecDeque<u32>,
}

impl MessageQueue {
    pub fn new(now: Instant) -> Self {
        Self {
            messages: VecDeque::new(),
            bytes: 0,
            first: 0,
            before_first_at: now,
            term_start: None,
            sent_below: None,
            receivers: VecDeque::new(),
        }
    }

    pub fn begin_term(&mut self, term: Term, published: u64, now: Instant) {
        self.continue_at(published, now);
        self.sent_below = if published == 0 { Some(0) } else { None };
        self.receivers = VecDeque::new();
        self.trim(false, now);
        self.term_start =
            Some(Position { term, next: published, committed_by: self.applied_before(published) });
    }

    pub fn push(&mut self, number: u64, message: &Publish, leads: bool, now: Instant) {
        self.continue_at(number, now);
        // Its texts are slices of a log entry, which they would keep in memory.
        let (channel, payload) =
            (Bytes::copy_from_slice(&message.channel), Bytes::copy_from_slice(&message.payload));
        self.bytes += size_of(message);
        self.messages.push_back((Publish { is_for_shard: message.is_for_shard, channel, payload }, now));
        self.trim(leads, now);
    }

    /// The term whose first entry the replica has applied last.
    pub fn term(&self) -> Option<Term> {
        self.term_start.map(|start| start.term)
    }

    /// The number of the next message that is applied.
    pub fn end(&self) -> u64 {
        self.first + self.messages.len() as u64
    }

    pub fn has_chunk(&self) -> bool {
        self.sent_below != Some(self.end())
    }

    /// What the leader must send next. It is the same until [`Self::complete`], except that it may grow.
    pub fn next_chunk(&self) -> Option<Chunk> {
        let start = self.term_start.filter(|_| self.has_chunk())?;
        let from = self.sent_below.unwrap_or(0).max(self.first);
        let is_repeat = self.sent().is_none();
        let (from, end) = if is_repeat { (from.min(start.next), start.next) } else { (from, self.end()) };
        let mut messages = Vec::new();
        let mut bytes = 0;
        for number in (from..end).take(CHUNK_MESSAGES_MAX) {
            let (message, _) = &self.messages[(number - self.first) as usize];
            bytes += size_of(message);
            if bytes > CHUNK_BYTES_MAX && !messages.is_empty() {
                break;
            }
            messages.push(message.clone());
        }
        let position = if is_repeat {
            start
        } else {
            Position { next: from, committed_by: self.applied_before(from), ..start }
        };
        Some(Chunk { position, repeated_from: is_repeat.then_some(from), messages })
    }

    /// Every node has got the chunk, or a majority knows which ones have not.
    pub fn complete(&mut self, chunk: &Chunk, receivers: &[u64], now: Instant) {
        if self.term() != Some(chunk.position.term) {
            return;
        }
        let from = chunk.repeated_from.unwrap_or(chunk.position.next);
        if self.sent_below != Some(from) {
            self.receivers.clear();
        }
        self.sent_below = Some(from + chunk.messages.len() as u64);
        self.receivers.extend(receivers.iter().map(|count| u32::try_from(*count).unwrap_or(u32::MAX)));
        self.receivers.drain(..self.receivers.len().saturating_sub(RECEIVERS_KEPT));
        self.trim(true, now);
    }

    /// How far the leader has sent. `None` while it repeats: a node that took this position would then accept old messages.
    pub fn sent(&self) -> Option<Position> {
        let start = self.term_start?;
        let next = self.sent_below.filter(|below| *below >= start.next)?;
        Some(Position { next, committed_by: self.applied_before(next), ..start })
    }

    /// For a message that was sent; 0 if that is too long ago.
    pub fn receivers_of(&self, number: u64) -> u32 {
        let later = self.sent_below.and_then(|below| below.checked_sub(number + 1));
        later.and_then(|later| self.receivers.iter().nth_back(later as usize)).copied().unwrap_or(0)
    }

    /// A snapshot skips messages, and a recovery may take some back.
    fn continue_at(&mut self, number: u64, now: Instant) {
        if number != self.end() {
            *self = Self { first: number, ..Self::new(now) };
        }
    }

    /// When the message before this number was applied, or a later time.
    fn applied_before(&self, number: u64) -> Instant {
        let index = number.checked_sub(self.first + 1);
        index.and_then(|index| self.messages.get(index as usize)).map_or(self.before_first_at, |(_, at)| *at)
    }

    fn trim(&mut self, leads: bool, now: Instant) {
        while let Some((message, at)) = self.messages.front() {
            let is_unsent = leads && self.sent_below.is_none_or(|below| below <= self.first);
            let is_kept = if is_unsent {
                self.bytes <= UNSENT_BYTES_MAX
            } else {
                self.bytes <= KEPT_BYTES_MAX && now < *at + KEPT_FOR
            };
            if is_kept {
                return;
            }
            self.bytes -= size_of(message);
            self.before_first_at = *at;
            self.first += 1;
            self.messages.pop_front();
        }
    }
}

fn size_of(message: &Publish) -> usize {
    OVERHEAD_BYTES + message.channel.len() + message.payload.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(queue: &mut MessageQueue, numbers: std::ops::Range<u64>, bytes: usize, leads: bool) {
        for number in numbers {
            let message =
                Publish { is_for_shard: false, channel: Bytes::new(), payload: vec![0; bytes].into() };
            queue.push(number, &message, leads, Instant::now());
        }
    }

    /// Sends all chunks, and returns the position, the first repeated number and the length of each.
    fn send(queue: &mut MessageQueue) -> Vec<(u64, Option<u64>, usize)> {
        let mut sent = Vec::new();
        while let Some(chunk) = queue.next_chunk() {
            assert_eq!(queue.sent().is_none(), chunk.repeated_from.is_some());
            queue.complete(&chunk, &vec![7; chunk.messages.len()], Instant::now());
            sent.push((chunk.position.next, chunk.repeated_from, chunk.messages.len()));
        }
        sent
    }

    #[test]
    fn a_new_leader_repeats_what_it_has_kept_before_it_sends_its_own_messages() {
        let mut queue = MessageQueue::new(Instant::now());
        push(&mut queue, 10..310, 1, false);
        queue.begin_term(Term::new(2), 310, Instant::now());
        push(&mut queue, 310..312, 1, true);
        assert_eq!(send(&mut queue), [(310, Some(10), 256), (310, Some(266), 44), (310, None, 2)]);
        assert_eq!([9, 10, 311, 312].map(|number| queue.receivers_of(number)), [0, 7, 7, 0]);
    }

    #[test]
    fn a_leader_without_kept_messages_still_says_where_its_term_begins() {
        let mut queue = MessageQueue::new(Instant::now());
        queue.begin_term(Term::new(1), 0, Instant::now());
        assert_eq!(send(&mut queue), []);
        queue.begin_term(Term::new(2), 5, Instant::now());
        assert_eq!(send(&mut queue), [(5, Some(5), 0)]);
    }

    #[test]
    fn a_follower_keeps_little_and_a_leader_much_of_what_is_unsent() {
        let megabyte = CHUNK_BYTES_MAX - OVERHEAD_BYTES;
        let mut queue = MessageQueue::new(Instant::now());
        push(&mut queue, 0..10, megabyte, false);
        queue.begin_term(Term::new(1), 10, Instant::now());
        assert_eq!(send(&mut queue)[0], (10, Some(6), 1));
        push(&mut queue, 10..140, megabyte, true);
        let sent = send(&mut queue);
        assert_eq!((sent[0], sent.len()), ((12, None, 1), 128), "the position shows the gap");
    }
}
