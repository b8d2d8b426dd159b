//! The answers that are queued for the link to a peer. Short ones overtake long ones, which are sent in chunks.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use futures_util::Stream;
use parking_lot::Mutex;
use rivermark_commands::Outcome;
use rivermark_raft::offload;
use rivermark_types::limits::{LINK_ANSWERS_BYTES_MAX, LINK_CHUNK_BYTES_MAX, LINK_MESSAGE_BYTES_TARGET};
use rivermark_wire::peer as wire;
use tokio::sync::Notify;
use tonic::Status;

use super::messages;
use crate::endpoint::Refusal;

const ANSWER_BYTES_ESTIMATE: usize = 32;

#[derive(Default)]
pub(super) struct AnswerQueue {
    state: Mutex<State>,
    /// Notified when the peer has disconnected.
    pub abandoned: Notify,
}

#[derive(Default)]
struct State {
    short: Fifo,
    long: Fifo,
    waker: Option<Waker>,
    closed: bool,
}

#[derive(Default)]
struct Fifo {
    answers: VecDeque<wire::Answer>,
    /// The size of the pieces among them.
    bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Length {
    Short,
    Long,
}

impl State {
    fn fifo(&mut self, length: Length) -> &mut Fifo {
        if length == Length::Long { &mut self.long } else { &mut self.short }
    }
}

impl Fifo {
    fn pop(&mut self) -> Option<wire::Answer> {
        let answer = self.answers.pop_front()?;
        self.bytes -= piece_bytes(&answer);
        Some(answer)
    }
}

impl AnswerQueue {
    pub fn push(&self, tag: u64, answer: wire::answer::Answer) {
        self.push_all(Length::Short, [wire::Answer { tag, answer: Some(answer) }]);
    }

    pub fn refuse(&self, tag: u64, refusal: Refusal) {
        self.push(tag, wire::answer::Answer::Refusal(messages::refusal_to_wire(refusal)));
    }

    /// The answer to a proposal is never refused: sessions bound them, and only this answer has their outcomes.
    pub fn push_payload(&self, tag: u64, payload: Bytes) {
        self.push_all(Length::Short, pieces(tag, payload));
    }

    /// The answer to queries. A peer that does not read its answers must not fill this node's memory.
    pub async fn push_outcomes(&self, tag: u64, outcomes: Vec<Outcome>) {
        let is_long = outcomes.iter().map(Outcome::bulk_bytes).sum::<usize>() > LINK_CHUNK_BYTES_MAX;
        let length = if is_long { Length::Long } else { Length::Short };
        if self.state.lock().fifo(length).bytes >= LINK_ANSWERS_BYTES_MAX {
            return self.refuse(tag, Refusal::Overloaded);
        }
        let encode = move || messages::encode_outcomes(&outcomes);
        match if is_long { offload(encode).await } else { Ok(encode()) } {
            Ok(payload) => self.push_all(length, pieces(tag, payload)),
            Err(_) => self.refuse(tag, Refusal::ShuttingDown),
        }
    }

    fn push_all(&self, length: Length, answers: impl IntoIterator<Item = wire::Answer>) {
        let mut state = self.state.lock();
        if state.closed {
            return;
        }
        let fifo = state.fifo(length);
        for answer in answers {
            fifo.bytes += piece_bytes(&answer);
            fifo.answers.push_back(answer);
        }
        if let Some(waker) = state.waker.take() {
            waker.wake();
        }
    }

    pub fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        if let Some(waker) = state.waker.take() {
            waker.wake();
        }
    }
}

/// The response stream of a link. A message is assembled when the link is ready to send one.
pub struct Answers(pub(super) Arc<AnswerQueue>);

impl Stream for Answers {
    type Item = Result<wire::LinkResponse, Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut state = self.0.state.lock();
        let mut answers = Vec::new();
        let mut bytes = 0;
        while bytes < LINK_MESSAGE_BYTES_TARGET
            && let Some(answer) = state.short.pop()
        {
            bytes += piece_bytes(&answer) + ANSWER_BYTES_ESTIMATE;
            answers.push(answer);
        }
        answers.extend(state.long.pop());
        if !answers.is_empty() {
            return Poll::Ready(Some(Ok(wire::LinkResponse { answers })));
        }
        if state.closed {
            return Poll::Ready(None);
        }
        state.waker = Some(context.waker().clone());
        Poll::Pending
    }
}

impl Drop for Answers {
    fn drop(&mut self) {
        self.0.abandoned.notify_one();
    }
}

fn pieces(tag: u64, mut payload: Bytes) -> impl Iterator<Item = wire::Answer> {
    (0..payload.len().div_ceil(LINK_CHUNK_BYTES_MAX).max(1)).map(move |_| {
        let bytes = payload.split_to(payload.len().min(LINK_CHUNK_BYTES_MAX));
        let piece = wire::Piece { bytes, last: payload.is_empty() };
        wire::Answer { tag, answer: Some(wire::answer::Answer::Piece(piece)) }
    })
}

fn piece_bytes(answer: &wire::Answer) -> usize {
    match &answer.answer {
        Some(wire::answer::Answer::Piece(piece)) => piece.bytes.len(),
        _ => 0,
    }
}
