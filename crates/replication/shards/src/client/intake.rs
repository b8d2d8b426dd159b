//! The queue of submissions for a shard's session, and the limits at which it applies backpressure.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rivermark_types::limits::{BATCH_BYTES_TARGET, BATCH_COMMANDS_MAX};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::cancellation::Cancellation;
use super::encoded::{EncodedCommands, Piece};
use super::origin::Origin;
use super::submitted::{ClientOptions, Reply, SubmitFuture};
use super::window::{Caller, Submission};
use crate::counters::Counters;

/// A part times out with its oldest caller, so callers that arrived much later must not share it.
const PART_SPAN_MAX: Duration = Duration::from_millis(250);

/// Callers fill it, and the session's task empties it.
pub(super) struct Intake {
    queue: Mutex<Queue>,
    /// Notified when the task has something to take.
    filled: Notify,
    /// Notified when callers in [`Self::room`] should recheck.
    drained: Notify,
    options: ClientOptions,
    counters: Arc<Counters>,
}

#[derive(Default)]
struct Queue {
    submissions: VecDeque<Submission<Reply>>,
    /// Commands that are not answered, including those in flight.
    commands: u64,
    /// The commands' size, including those in flight.
    bytes: u64,
    closed: bool,
}

impl Intake {
    pub(super) fn new(options: ClientOptions, counters: Arc<Counters>) -> Self {
        Self { queue: Mutex::default(), filled: Notify::new(), drained: Notify::new(), options, counters }
    }

    /// Returns when the queue is below its bounds.
    pub(super) async fn room(&self) {
        loop {
            let drained = self.drained.notified();
            tokio::pin!(drained);
            drained.as_mut().enable();
            if self.has_room() {
                return;
            }
            drained.await;
        }
    }

    pub(super) fn has_room(&self) -> bool {
        let queue = self.queue.lock();
        queue.bytes < self.options.queue_bytes_max && queue.commands < self.options.queue_commands_max
    }

    /// Queues commands. The session keeps the order of the calls.
    pub(super) fn submit(&self, origin: &Origin, commands: EncodedCommands) -> SubmitFuture {
        let has_scripts = commands.has_scripts;
        if has_scripts && origin.turn() == 0 {
            origin.end_turn();
        }
        let pieces = match commands.into_pieces() {
            Ok(pieces) => pieces,
            Err(error) => return SubmitFuture::failed(error),
        };
        let since = Instant::now();
        let mut queue = self.queue.lock();
        let mut replies = pieces.map(|Piece { bytes: commands, count, consumes }| {
            let cancellation = if consumes { Cancellation::current() } else { None };
            let (caller, replied) = Reply::new(origin, has_scripts, cancellation);
            self.counters.commands.add(u64::from(count));
            self.counters.queued_commands.add(u64::from(count));
            self.counters.queued_bytes.add(commands.len() as u64);
            queue.commands += u64::from(count);
            queue.bytes += commands.len() as u64;
            queue.submissions.push_back(Submission { commands, count, caller, since });
            replied
        });
        let Some(first) = replies.next() else { return SubmitFuture::done() };
        let submitted = SubmitFuture::queued(first, replies.collect());
        drop(queue);
        self.filled.notify_one();
        submitted
    }

    /// Returns after one or more submissions, and after [`Self::close`].
    pub(super) async fn filled(&self) {
        self.filled.notified().await;
    }

    pub(super) fn close(&self) {
        self.queue.lock().closed = true;
        self.filled.notify_one();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.queue.lock().closed
    }

    /// Takes the waiting submissions, but no more than fit into one part.
    pub(super) fn take_part(&self) -> Vec<Submission<Reply>> {
        let mut queue = self.queue.lock();
        let mut bytes = 0;
        let mut commands = 0;
        let mut taken = 0;
        for submission in &queue.submissions {
            bytes += submission.commands.len();
            commands += submission.count as usize;
            let is_late = submission.since > queue.submissions[0].since + PART_SPAN_MAX;
            if taken > 0 && (is_late || bytes > BATCH_BYTES_TARGET || commands > BATCH_COMMANDS_MAX) {
                break;
            }
            taken += 1;
        }
        queue.submissions.drain(..taken).collect()
    }

    /// Takes the callers that have waited since `limit` or longer.
    pub(super) fn take_expired(&self, limit: Instant) -> Vec<Caller<Reply>> {
        let mut queue = self.queue.lock();
        let expired = queue.submissions.iter().take_while(|submission| submission.since <= limit).count();
        queue.submissions.drain(..expired).map(Caller::from).collect()
    }

    pub(super) fn take_all(&self) -> Vec<Submission<Reply>> {
        self.queue.lock().submissions.drain(..).collect()
    }

    /// Counts submissions again that were released without an answer.
    pub(super) fn count(&self, submissions: &[Submission<Reply>]) {
        let (commands, bytes) = total(submissions.iter().map(Submission::size));
        self.counters.queued_commands.add(commands);
        self.counters.queued_bytes.add(bytes);
        let mut queue = self.queue.lock();
        queue.commands += commands;
        queue.bytes += bytes;
    }

    /// Puts released submissions back at the front of the queue.
    pub(super) fn put_back(&self, submissions: Vec<Submission<Reply>>) {
        self.count(&submissions);
        let mut queue = self.queue.lock();
        for submission in submissions.into_iter().rev() {
            queue.submissions.push_front(submission);
        }
    }

    /// For a leader that is working through more scripts than fit a batch. Each origin keeps its order, and all wait again.
    pub(super) fn take_turns(&self) {
        let now = Instant::now();
        let mut queue = self.queue.lock();
        // Another shard's session may end an origin's turn at any moment, so each is read once.
        let mut turns = BTreeMap::new();
        queue.submissions.make_contiguous().sort_by_cached_key(|submission| {
            let origin = &submission.caller.origin;
            *turns.entry(origin.address()).or_insert_with(|| origin.turn())
        });
        for submission in &mut queue.submissions {
            submission.since = now;
        }
    }

    /// Releases the capacity of submissions of these sizes, because they have been answered or set aside.
    pub(super) fn settle(&self, sizes: impl Iterator<Item = (u32, u64)>) {
        let (commands, bytes) = total(sizes);
        self.counters.queued_commands.subtract(commands);
        self.counters.queued_bytes.subtract(bytes);
        let mut queue = self.queue.lock();
        queue.commands -= commands;
        queue.bytes -= bytes;
        drop(queue);
        self.drained.notify_waiters();
    }
}

fn total(sizes: impl Iterator<Item = (u32, u64)>) -> (u64, u64) {
    sizes.fold((0, 0), |all, (commands, bytes)| (all.0 + u64::from(commands), all.1 + bytes))
}

impl From<Submission<Reply>> for Caller<Reply> {
    fn from(submission: Submission<Reply>) -> Self {
        Self { count: submission.count, bytes: submission.commands.len() as u64, reply: submission.caller }
    }
}

#[cfg(test)]
mod tests {
    use rivermark_commands::Command;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_late_caller_does_not_share_the_deadline_of_early_ones() {
        let intake = Intake::new(ClientOptions::new(15_000), Arc::default());
        for _ in 0..3 {
            drop(intake.submit(&Origin::default(), vec![Command::FlushAll].into()));
            tokio::time::advance(PART_SPAN_MAX).await;
        }
        assert_eq!([intake.take_part().len(), intake.take_part().len()], [2, 1]);
    }
}
